//! The extended headers of the POSIX tar format (pax), with the keywords of GNU tar for extended
//! attributes and sparse files. The `tar` crate parses them by line, which breaks binary values.

use std::collections::BTreeMap;
use std::io;

use super::invalid;

/// The size of a header, and the unit to which data is padded.
pub(super) const TAR_BLOCK_BYTES: usize = 512;
/// The maximum number of data ranges in a sparse file.
pub(super) const EXTENTS_MAX: usize = 1 << 20;
const XATTR_PREFIX: &[u8] = b"SCHILY.xattr.";
const NANOS: i128 = 1_000_000_000;

/// The keywords and values of one extended header.
#[derive(Debug, Default)]
pub(super) struct Pax(BTreeMap<Vec<u8>, Vec<u8>>);

impl Pax {
    /// Parses records of the form `LENGTH KEYWORD=VALUE\n`, whose length includes itself.
    pub(super) fn parse(mut bytes: &[u8]) -> io::Result<Self> {
        let mut pax = Self::default();
        while !bytes.is_empty() {
            let mut next = || {
                let digits = bytes.iter().position(|byte| *byte == b' ')?;
                let (record, rest) = bytes.split_at_checked(parse_number(&bytes[..digits])?)?;
                let text = record.get(digits + 1..)?.strip_suffix(b"\n")?;
                let (keyword, value) = text.split_at(text.iter().position(|it| *it == b'=')?);
                bytes = rest;
                Some((keyword.to_vec(), value[1..].to_vec()))
            };
            let (keyword, value) = next().ok_or_else(|| invalid("malformed pax header"))?;
            pax.0.insert(keyword, value);
        }
        Ok(pax)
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

    pub(super) fn get(&self, keyword: &str) -> Option<&[u8]> {
        self.0.get(keyword.as_bytes()).map(Vec::as_slice)
    }

    pub(super) fn number(&self, keyword: &str) -> io::Result<Option<u64>> {
        let parse = |text| parse_number(text).ok_or_else(|| malformed(keyword, text));
        self.get(keyword).map(parse).transpose()
    }

    pub(super) fn keywords(&self) -> impl Iterator<Item = String> {
        self.0.keys().map(|keyword| String::from_utf8_lossy(keyword).into_owned())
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
        self.0.insert(keyword, value.to_vec());
    }

    pub(super) fn xattrs(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let xattr = |(keyword, value): (&Vec<u8>, &Vec<u8>)| {
            let (mut rest, mut name) = (keyword.strip_prefix(XATTR_PREFIX)?, Vec::new());
            loop {
                let byte;
                (byte, rest) = match rest {
                    [b'%', b'2', b'5', rest @ ..] => (b'%', rest),
                    [b'%', b'3', b'D', rest @ ..] => (b'=', rest),
                    [byte, rest @ ..] => (*byte, rest),
                    [] => return Some((name, value.clone())),
                };
                name.push(byte);
            }
        };
        self.0.iter().filter_map(xattr).collect()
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
