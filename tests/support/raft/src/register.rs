//! A key-value map of numbers, used as the state machine in tests.

use std::collections::BTreeMap;

use raft::{Batch, Chunk, CorruptSnapshot, Machine};
use resources::types::id::LogIndex;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

/// Maps each key to its value and the log index that wrote it.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Register(BTreeMap<u64, (u64, LogIndex)>);

impl Register {
    /// Returns the value and the index of its entry.
    pub fn get(&self, key: u64) -> Option<(u64, LogIndex)> {
        self.0.get(&key).copied()
    }

    /// Flips one bit of a value.
    pub fn flip(&mut self, key: u64) {
        self.0.get_mut(&key).expect("the test wrote this key").0 ^= 1;
    }

    /// Number of keys.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Writes `value` under `key`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Put {
    /// The key.
    pub key: u64,
    /// The value.
    pub value: u64,
    /// Makes the entry as large as a test wants.
    #[serde(default)]
    pub padding: String,
}

/// The previous value of the key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replaced(pub Option<u64>);

impl Machine for Register {
    type Command = Put;
    type Response = Replaced;
    /// The key that changed.
    type Effect = u64;
    type Snapshot = Register;

    fn apply(
        &mut self,
        index: LogIndex,
        batch: &Batch<Put>,
        _: impl Fn(),
    ) -> Vec<(Replaced, Vec<u64>)> {
        let put = |put: &Put| {
            let before = self.0.insert(put.key, (put.value, index));
            (Replaced(before.map(|(value, _)| value)), vec![put.key])
        };
        batch.commands.iter().map(put).collect()
    }
    fn snapshot(&self) -> Register {
        self.clone()
    }
    fn chunks(snapshot: &Register) -> impl Iterator<Item = Chunk> {
        let rows: Vec<_> = snapshot.0.iter().collect();
        let chunks: Vec<Chunk> = rows
            .chunks(16)
            .map(|rows| {
                let line = |(key, (value, index)): &(&u64, &(u64, LogIndex))| {
                    format!("{key} {value} {index}\n")
                };
                Chunk(rows.iter().map(line).collect::<String>().into_bytes())
            })
            .collect();
        chunks.into_iter()
    }
    fn from_chunks(chunks: impl Iterator<Item = Chunk>) -> Result<Self, CorruptSnapshot> {
        let mut register = Self::default();
        for Chunk(bytes) in chunks {
            let text = String::from_utf8(bytes).map_err(CorruptSnapshot::new)?;
            for line in text.lines() {
                let numbers: Vec<u64> = line
                    .split(' ')
                    .map(|number| number.parse().map_err(CorruptSnapshot::new))
                    .collect::<Result<_, _>>()?;
                let [key, value, index] = numbers[..] else {
                    return Err(CorruptSnapshot::new(line));
                };
                register.0.insert(key, (value, LogIndex(index)));
            }
        }
        Ok(register)
    }
}

/// Returns a batch with one write.
pub fn put(key: u64, value: u64) -> Batch<Put> {
    padded(key, value, 0)
}

/// Returns a batch with one write of about `bytes` bytes.
pub fn padded(key: u64, value: u64, bytes: usize) -> Batch<Put> {
    let at = Timestamp::from_nanos(key);
    Batch { at, wall: at, commands: vec![Put { key, value, padding: "x".repeat(bytes) }] }
}
