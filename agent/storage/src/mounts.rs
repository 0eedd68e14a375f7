//! Lists the mount points of this process. `procfs` is not used here, because it neither decodes
//! escapes in paths nor accepts paths that are not UTF-8.

use std::collections::BTreeSet;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The kernel's mount table.
pub const MOUNTINFO: &str = "/proc/self/mountinfo";

/// Returns all mount points.
pub fn mount_points() -> io::Result<BTreeSet<PathBuf>> {
    Ok(parse_mount_points(&fs::read(MOUNTINFO)?))
}

/// Returns whether the mount of a directory is read-only. Unlike `statvfs`, this ignores the flag
/// of the file system, which the kernel also sets after an error.
pub(crate) fn is_read_only(directory: &Path) -> io::Result<bool> {
    let file = fs::File::open(directory)?;
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd()))?;
    let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:"));
    let table = fs::read(MOUNTINFO)?;
    Ok(id.is_some_and(|id| has_read_only_option(&String::from_utf8_lossy(&table), id.trim())))
}

fn has_read_only_option(table: &str, id: &str) -> bool {
    let line = table.lines().find(|line| line.split(' ').next() == Some(id));
    line.and_then(|line| line.split(' ').nth(5)?.split(',').next()) == Some("ro")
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
    fn a_read_only_file_system_is_not_a_read_only_mount() {
        let table = "36 1 8:0 / /a rw,noatime - ext4 /dev/x ro,errors=remount-ro\n\
                     3 1 8:1 / /b ro,noatime - ext4 /dev/y ro\n";
        assert_eq!(
            ["36", "3", "4"].map(|id| has_read_only_option(table, id)),
            [false, true, false]
        );
    }

    #[test]
    fn mount_points_of_a_table() {
        let table =
            b"36 35 98:0 / /mnt/a\\040b rw - ext4 /dev/x rw\n22 1 0:1 / / rw - tmpfs t rw\n";
        let points = parse_mount_points(table);
        assert_eq!(points, BTreeSet::from([PathBuf::from("/mnt/a b"), PathBuf::from("/")]));
    }
}
