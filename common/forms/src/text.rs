//! Reads text in the encodings and with the line ends that editors write.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Maximum size of a file.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The byte order mark.
pub const BOM: char = '\u{feff}';

/// Reads a text file; see [`read`].
///
/// # Errors
/// Fails if the file is unreadable, too large or not text.
pub fn read_file(path: impl AsRef<Path>) -> io::Result<String> {
    read(File::open(path)?)
}

/// Reads UTF-8, or UTF-16 with a byte order mark, which PowerShell writes. The result has no byte
/// order mark, and its lines end with `\n`.
///
/// # Errors
/// Fails if the source is unreadable, too large or not text.
pub fn read(source: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    if source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("too large; the limit is {FILE_BYTES_MAX} bytes")));
    }
    let text = decode(bytes)
        .map_err(|reason| io::Error::other(format!("{reason}; save the file as UTF-8")))?;
    Ok(text.trim_start_matches(BOM).replace("\r\n", "\n").replace('\r', "\n"))
}

fn decode(bytes: Vec<u8>) -> Result<String, String> {
    let unit = match bytes.as_slice() {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ if bytes.contains(&0) => return Err("found a NUL byte".to_owned()),
        _ => {
            return String::from_utf8(bytes).map_err(|error| {
                let line = line_at(error.as_bytes(), error.utf8_error().valid_up_to());
                format!("line {line}: invalid UTF-8")
            });
        }
    };
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    let text = String::from_utf16(&units).ok().filter(|_| rest.is_empty());
    text.ok_or_else(|| "invalid UTF-16".to_owned())
}

/// Returns the number of the line that contains a byte offset, counting from 1.
#[must_use]
pub fn line_at(text: &[u8], offset: usize) -> usize {
    text.iter().take(offset).filter(|byte| **byte == b'\n').count() + 1
}
