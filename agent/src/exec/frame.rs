//! The encoding of messages between the agent's processes, and of the files that they share:
//! MessagePack with field names, after a 4-byte big-endian length.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Maximum frame size in both directions. The largest frame holds the plans of one task group.
const FRAME_BYTES_MAX: usize = 64 << 20;

/// Serializes a value with a length prefix.
pub(crate) fn encode_frame<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    msgpack::try_append(&mut body, value).map_err(io::Error::other)?;
    let length = u32::try_from(body.len()).map_err(io::Error::other)?;
    let mut frame = length.to_be_bytes().to_vec();
    frame.extend_from_slice(&body);
    Ok(frame)
}

/// Reads the next frame. Returns `None` at the end of the stream.
pub(crate) fn read_frame<T: DeserializeOwned>(stream: &mut impl Read) -> io::Result<Option<T>> {
    let mut length = [0; 4];
    match stream.read_exact(&mut length) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    }
    let length = u32::from_be_bytes(length) as usize;
    if length > FRAME_BYTES_MAX {
        return Err(io::Error::other(format!("frame of {length} bytes exceeds {FRAME_BYTES_MAX}")));
    }
    let mut body = vec![0; length];
    match stream.read_exact(&mut body) {
        // The record is still being written.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    }
    msgpack::decode(&body).map(Some).map_err(io::Error::other)
}

/// Replaces a file in a run directory with one value. It is not synced, because it describes
/// processes, which do not survive a crash of the host.
pub(crate) fn write_file<T: Serialize>(path: &Path, value: &T) -> io::Result<()> {
    let temp_path = path.with_extension("new");
    fs::write(&temp_path, encode_frame(value)?)?;
    fs::rename(&temp_path, path)
}

/// Reads the value that [`write_file`] has stored, if there is one.
pub(crate) fn read_file<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => read_frame(&mut file?),
    }
}
