//! Feature levels for rolling upgrades. A new kind of command is proposed only after every member
//! has announced support for it. A member that meets one anyway, after a downgrade, stops and
//! reports the level that it needs.
//!
//! Encoding: a batch above level 1 has an extra first field, `needs`, before those of [`Batch`]. A
//! plain `Batch` decoder ignores it.

use bytes::Bytes;
use serde::Serialize;

use resources::types::time::Timestamp;

use crate::adapter::codec::encode_batch;
use crate::error::ProposeError;
use crate::machine::{Batch, Machine};

/// Prefix of a batch above level 1: a MessagePack map of four fields, and the first field's name.
const LEVEL_PREFIX: &[u8] = b"\x84\xa5needs";

#[derive(Serialize)]
struct LeveledBatch<'a, C> {
    needs: u32,
    at: Timestamp,
    wall: Timestamp,
    commands: &'a [C],
}

/// Returns the feature level required to apply a batch.
fn needs<M: Machine>(batch: &Batch<M::Command>) -> u32 {
    let needs =
        |command| M::required_level(command).max(M::activated_level(command).unwrap_or_default());
    batch.commands.iter().map(needs).max().unwrap_or_default().max(1)
}

/// Encodes a command for [`Node::propose_encoded`](crate::Node::propose_encoded).
#[must_use]
pub fn encode_command<C: Serialize>(command: &C) -> Vec<u8> {
    msgpack::encode(command)
}

/// Encodes a batch around its `encoded` commands, with its required level if that is above 1.
pub(crate) fn encode<M: Machine>(batch: &Batch<M::Command>, encoded: &[Vec<u8>]) -> Bytes {
    assert_eq!(encoded.len(), batch.commands.len(), "one encoding for each command");
    assemble(needs::<M>(batch), batch.at, batch.wall, encoded)
}

fn assemble(needs: u32, at: Timestamp, wall: Timestamp, encoded: &[Vec<u8>]) -> Bytes {
    // The commands come last, and each of these placeholders takes one byte.
    let commands = vec![0_u8; encoded.len()];
    let frame = match needs {
        1 => encode_batch(&Batch { at, wall, commands }),
        _ => encode_batch(&LeveledBatch { needs, at, wall, commands: &commands }),
    };
    let mut parts = vec![&frame[..frame.len() - encoded.len()]];
    parts.extend(encoded.iter().map(Vec::as_slice));
    parts.concat().into()
}

/// Returns the level that an encoded batch requires, or `u32::MAX` if the level is unreadable.
pub(crate) fn encoded_level(bytes: &[u8]) -> u32 {
    let level = bytes.strip_prefix(LEVEL_PREFIX).map(msgpack::decode::<u32>);
    level.map_or(1, |level| level.unwrap_or(u32::MAX))
}

/// Checks that a batch may be proposed when `level` is active and all members support `known`.
pub(crate) fn check<M: Machine>(
    batch: &Batch<M::Command>,
    level: u32,
    known: u32,
) -> Result<(), ProposeError> {
    for command in &batch.commands {
        let (needs, has) = match M::activated_level(command) {
            Some(activated) => (activated, known),
            None => (M::required_level(command), level),
        };
        if needs > has {
            return Err(ProposeError::TooNew { needs, has });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adapter::codec;

    #[test]
    fn encoded_commands_give_the_bytes_of_the_whole_batch() {
        let (at, wall) = (Timestamp::from_nanos(5), Timestamp::from_nanos(1 << 60));
        for count in [0, 1, 15, 16, 1 << 16] {
            let commands: Vec<u64> = (0..count).collect();
            let encoded: Vec<_> = commands.iter().map(encode_command).collect();
            let leveled = LeveledBatch { needs: 3, at, wall, commands: &commands };
            assert_eq!(assemble(3, at, wall, &encoded), encode_batch(&leveled));
            let plain = Batch { at, wall, commands };
            assert_eq!(assemble(1, at, wall, &encoded), encode_batch(&plain));
        }
    }

    /// Bytes written by a released version must always decode.
    #[test]
    fn golden_bytes_of_a_leveled_batch() {
        let (at, wall) = (Timestamp::from_nanos(5), Timestamp::from_nanos(6));
        let golden = b"\x84\xa5needs\x03\xa2at\x05\xa4wall\x06\xa8commands\x91\x07";
        let encoded = msgpack::encode(&LeveledBatch { needs: 3, at, wall, commands: &[7_u64] });
        assert_eq!(encoded, golden);
        assert_eq!(encoded_level(golden), 3);
        let batch = Batch { at, wall, commands: vec![7] };
        assert_eq!(codec::decode_batch::<u64>(golden).unwrap(), batch);
        assert_eq!(encoded_level(&codec::encode_batch(&batch)), 1);
        assert_eq!(encoded_level(b"\x84\xa5needs"), u32::MAX, "cut off");
    }
}
