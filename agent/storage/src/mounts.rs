//! Lists the mount points of this process. `procfs` is not used here, because it neither decodes
//! escapes in paths nor accepts paths that are not UTF-8.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::{fs, io};

/// The kernel's mount table.
pub const MOUNTINFO: &str = "/proc/self/mountinfo";

/// Returns all mount points.
pub fn mount_points() -> io::Result<BTreeSet<PathBuf>> {
    Ok(parse_mount_points(&fs::read(MOUNTINFO)?))
}

/// Extracts the fifth field of each line, in which spaces and backslashes are octal escapes.
fn parse_mount_points(text: &[u8]) -> BTreeSet<PathBuf> {
    let field = |line: &[u8]| line.split(|byte| *byte == b' ').nth(4).map(unescape);
    text.split(|byte| *byte == b'\n')
        .filter_map(field)
        .map(|path| PathBuf::from(std::ffi::OsStr::from_bytes(&path)))
        .collect()
}

fn unescape(field: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(field.len());
    let mut rest = field;
    while let Some((&byte, tail)) = rest.split_first() {
        let digits = tail.get(..3).and_then(|digits| std::str::from_utf8(digits).ok());
        let escaped = digits.and_then(|digits| u8::from_str_radix(digits, 8).ok());
        match escaped {
            Some(escaped) if byte == b'\\' => {
                bytes.push(escaped);
                rest = &tail[3..];
            }
            Some(_) | None => {
                bytes.push(byte);
                rest = tail;
            }
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points_of_a_table() {
        let table =
            b"36 35 98:0 / /mnt/a\\040b rw - ext4 /dev/x rw\n22 1 0:1 / / rw - tmpfs t rw\n";
        let points = parse_mount_points(table);
        assert_eq!(points, BTreeSet::from([PathBuf::from("/mnt/a b"), PathBuf::from("/")]));
    }
}
