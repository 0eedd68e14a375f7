//! The extended headers of the POSIX tar format (pax), with the keywords of GNU tar and bsdtar for
//! extended attributes and sparse files. The `tar` crate parses them by line, which breaks binary
//! values.

use std::collections::BTreeMap;
use std::io;

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
use percent_encoding::percent_decode;

use super::{invalid, unsupported};

/// The size of a header, and the unit to which data is padded.
pub(super) const TAR_BLOCK_BYTES: usize = 512;
/// The maximum number of data ranges in a sparse file.
pub(super) const EXTENTS_MAX: usize = 1 << 20;
const XATTR_PREFIX: &[u8] = b"SCHILY.xattr.";
/// The prefix under which bsdtar stores an extended attribute in Base64.
const BSD_XATTR_PREFIX: &[u8] = b"LIBARCHIVE.xattr.";
/// The offsets and lengths of a file in sparse format 0.1, separated by commas.
pub(super) const SPARSE_MAP: &str = "GNU.sparse.map";
const NANOS: i128 = 1_000_000_000;

/// The keywords and values of one extended header.
#[derive(Debug, Clone, Default)]
pub(super) struct Pax(BTreeMap<Vec<u8>, Vec<u8>>);

impl Pax {
    /// Parses records of the form `LENGTH KEYWORD=VALUE\n`, whose length includes itself.
    pub(super) fn extend(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while bytes.first().is_some_and(|byte| *byte != 0) {
            let mut next = || {
                let digits = bytes.iter().position(|byte| *byte == b' ')?;
                let (record, rest) = bytes.split_at_checked(parse_number(&bytes[..digits])?)?;
                let text = record.get(digits + 1..)?.strip_suffix(b"\n")?;
                let (keyword, value) = text.split_at(text.iter().position(|it| *it == b'=')?);
                bytes = rest;
                Some((keyword.to_vec(), value[1..].to_vec()))
            };
            let (keyword, value) = next().ok_or_else(|| invalid("malformed pax header"))?;
            // Sparse format 0.0 repeats these keywords. Together they are the map of format 0.1.
            if matches!(&keyword[..], b"GNU.sparse.offset" | b"GNU.sparse.numbytes") {
                self.0.entry(SPARSE_MAP.into()).or_default().extend(value.iter().chain(b","));
            } else {
                self.0.insert(keyword, value);
            }
        }
        Ok(())
    }

    /// Parses a global header, and keeps its defaults for the entries that follow.
    pub(super) fn extend_global(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.extend(bytes)?;
        if self.get("GNU.volume.filename").is_some() {
            return Err(unsupported("multi-volume archives are not supported"));
        }
        if let Some(keyword) = ["path", "linkpath", "size"].iter().find(|it| self.get(it).is_some())
        {
            return Err(unsupported(format!("the global keyword {keyword:?} is unsupported")));
        }
        self.0.retain(|keyword, _| matches!(&keyword[..], b"uid" | b"gid" | b"mtime"));
        Ok(())
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (keyword, value) in &self.0 {
            let rest = keyword.len() + value.len() + " =\n".len();
            let digits = |number: usize| number.to_string().len();
            let length = format!("{} ", rest + digits(rest + digits(rest)));
            bytes.extend([length.as_bytes(), keyword, b"=", value, b"\n"].concat());
        }
        bytes
    }

    pub(super) fn set(&mut self, keyword: &str, value: impl Into<Vec<u8>>) {
        self.0.insert(keyword.into(), value.into());
    }

    /// Sets a path. Without the marker, bsdtar fails on one that is not UTF-8.
    pub(super) fn set_path(&mut self, keyword: &str, path: &[u8]) {
        if str::from_utf8(path).is_err() {
            self.set("hdrcharset", "BINARY");
        }
        self.set(keyword, path);
    }

    /// An empty value means that the keyword is not set.
    pub(super) fn get(&self, keyword: &str) -> Option<&[u8]> {
        self.0.get(keyword.as_bytes()).map(Vec::as_slice).filter(|value| !value.is_empty())
    }

    pub(super) fn number(&self, keyword: &str) -> io::Result<Option<u64>> {
        let parse = |text| parse_number(text).ok_or_else(|| malformed(keyword, text));
        self.get(keyword).map(parse).transpose()
    }

    pub(super) fn set_mtime(&mut self, (seconds, nanos): (i64, u32)) {
        let total = i128::from(seconds) * NANOS + i128::from(nanos);
        let sign = if total < 0 { "-" } else { "" };
        self.set("mtime", format!("{sign}{}.{:09}", total.abs() / NANOS, total.abs() % NANOS));
    }

    pub(super) fn mtime(&self) -> io::Result<Option<(i64, u32)>> {
        let parse = |text| parse_time(text).ok_or_else(|| malformed("mtime", text));
        self.get("mtime").map(parse).transpose()
    }

    pub(super) fn set_xattr(&mut self, name: &[u8], value: &[u8]) {
        let mut keyword = XATTR_PREFIX.to_vec();
        for byte in name {
            match byte {
                b'%' => keyword.extend(b"%25"),
                b'=' => keyword.extend(b"%3D"),
                _ => keyword.push(*byte),
            }
        }
        // bsdtar decodes a name only under its own prefix, about which GNU tar warns.
        let encoded = &keyword[XATTR_PREFIX.len()..];
        if encoded != name {
            let value = BASE64_STANDARD_NO_PAD.encode(value);
            self.0.insert([BSD_XATTR_PREFIX, encoded].concat(), value.into());
        }
        self.0.insert(keyword, value.to_vec());
    }

    pub(super) fn xattrs(&self) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
        let mut xattrs = BTreeMap::new();
        for (keyword, value) in &self.0 {
            if let Some(name) = keyword.strip_prefix(XATTR_PREFIX) {
                xattrs.insert(percent_decode(name).collect(), value.clone());
            } else if let Some(name) = keyword.strip_prefix(BSD_XATTR_PREFIX) {
                let unpadded = value.split(|byte| *byte == b'=').next().unwrap_or_default();
                let decoded = BASE64_STANDARD_NO_PAD.decode(unpadded);
                let decoded = decoded.map_err(|_| malformed("LIBARCHIVE.xattr", value))?;
                xattrs.insert(percent_decode(name).collect(), decoded);
            }
        }
        Ok(xattrs)
    }
}

pub(super) fn parse_number<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// Parses decimal seconds. Digits beyond nanoseconds are dropped.
fn parse_time(text: &[u8]) -> Option<(i64, u32)> {
    let text = str::from_utf8(text).ok()?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let nanos = i128::from(format!("{fraction:0<9.9}").parse::<u32>().ok()?);
    let nanos = if text.starts_with('-') { -nanos } else { nanos };
    let total = i128::from(seconds.parse::<i64>().ok()?) * NANOS + nanos;
    Some((total.div_euclid(NANOS).try_into().ok()?, total.rem_euclid(NANOS).try_into().ok()?))
}

fn malformed(keyword: &str, value: &[u8]) -> io::Error {
    let value = String::from_utf8_lossy(&value[..value.len().min(40)]);
    invalid(format!("the pax keyword '{keyword}' has the invalid value {value:?}"))
}

/// Returns the number of bytes that fill up the last block of this much data.
pub(super) fn padding(bytes: u64) -> usize {
    usize::try_from(bytes.wrapping_neg() % TAR_BLOCK_BYTES as u64).expect("less than a block")
}
