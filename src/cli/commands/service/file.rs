//! Reads a definition file. It is checked with the masters' parser before it is sent, so that a
//! mistake is reported with the file's name, and without a cluster.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use crate::exit::Failure;

/// Bytes to read at most. The parser has a lower limit, and reports it.
const READ_BYTES_MAX: u64 = 1024 * 1024;

/// Returns the text of a valid definition.
pub(super) fn read(path: &Path) -> Result<String, Failure> {
    let is_stdin = path == Path::new("-");
    let name = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
    let usage = |reason: String| Failure::Usage(format!("{name}: {reason}"));
    let bytes = if is_stdin { read_all(io::stdin()) } else { File::open(path).and_then(read_all) };
    let text = decode(bytes.map_err(|error| usage(error.to_string()))?).map_err(usage)?;
    master::services::file::parse(&text).map_err(|error| usage(error.to_string()))?;
    Ok(text)
}

fn read_all(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if source.take(READ_BYTES_MAX).read_to_end(&mut bytes)? as u64 == READ_BYTES_MAX {
        return Err(io::Error::other("at 1 MiB or more, this is too large for a definition"));
    }
    Ok(bytes)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which PowerShell writes.
fn decode(bytes: Vec<u8>) -> Result<String, String> {
    let unit = match bytes.as_slice() {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => {
            return String::from_utf8(bytes).map_err(|error| {
                let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
                let line = valid.split(|byte| *byte == b'\n').count();
                format!("line {line}: invalid UTF-8; save the file as UTF-8")
            });
        }
    };
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    let text = String::from_utf16(&units).ok().filter(|_| rest.is_empty());
    text.ok_or_else(|| "invalid UTF-16; save the file as UTF-8".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf16_is_decoded_and_other_encodings_are_refused() {
        let text = "\u{feff}a: é\n";
        for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            assert_eq!(decode(text.encode_utf16().flat_map(to_bytes).collect()).unwrap(), text);
        }
        assert!(decode(b"a: b\nc: \xe9\n".to_vec()).unwrap_err().starts_with("line 2: invalid"));
    }
}
