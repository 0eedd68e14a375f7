//! Splits MessagePack into tokens. The input may be damaged, so nothing here panics, and no length
//! is trusted beyond the bytes that are left.

use std::fmt;

use rmp::Marker;
use serde::de::{Error as _, Unexpected};

/// The deepest nesting of arrays, maps and variants. It keeps damaged input within the stack.
const DEPTH_MAX: usize = 256;

/// The reason that a value cannot be decoded or encoded.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::box_collection, reason = "one word keeps every `Result` of a decoder small")]
pub struct Error(Box<String>);

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

impl serde::de::Error for Error {
    #[cold]
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self(Box::new(message.to_string()))
    }
}

/// A scalar, or the head of an array or a map with the number of its elements or entries.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Token<'a> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Str(&'a str),
    Bytes(&'a [u8]),
    Array(usize),
    Map(usize),
}

impl Token<'_> {
    #[cold]
    pub(crate) fn mismatch(self, expected: &str) -> Error {
        let found = match self {
            Self::Nil => Unexpected::Unit,
            Self::Bool(it) => Unexpected::Bool(it),
            Self::Unsigned(it) => Unexpected::Unsigned(it),
            Self::Signed(it) => Unexpected::Signed(it),
            Self::Float(it) => Unexpected::Float(it),
            Self::Str(_) => Unexpected::Other("string"),
            Self::Bytes(it) => Unexpected::Bytes(it),
            Self::Array(_) => Unexpected::Seq,
            Self::Map(_) => Unexpected::Map,
        };
        Error::invalid_type(found, &expected)
    }
}

/// Reads consecutive values from a slice. `&mut Reader` is a [`serde::Deserializer`].
#[derive(Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
    depth: usize,
}

impl<'a> Reader<'a> {
    /// Starts at the first byte.
    #[must_use]
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, depth: 0 }
    }

    /// Returns whether all bytes have been read.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Reads the next token. After the contents of an array or a map, call [`Self::close`].
    pub(crate) fn token(&mut self) -> Result<Token<'a>, Error> {
        let [first] = self.array()?;
        let marker = Marker::from_u8(first);
        let length = match marker {
            Marker::FixStr(it) | Marker::FixArray(it) | Marker::FixMap(it) => it.into(),
            Marker::Str8 | Marker::Bin8 => u8::from_be_bytes(self.array()?).into(),
            Marker::Str16 | Marker::Bin16 | Marker::Array16 | Marker::Map16 => {
                u16::from_be_bytes(self.array()?).into()
            }
            Marker::Str32 | Marker::Bin32 | Marker::Array32 | Marker::Map32 => {
                u32::from_be_bytes(self.array()?) as usize
            }
            _ => 0,
        };
        Ok(match marker {
            Marker::Null => Token::Nil,
            Marker::True => Token::Bool(true),
            Marker::False => Token::Bool(false),
            Marker::FixPos(it) => Token::Unsigned(it.into()),
            Marker::U8 => Token::Unsigned(u8::from_be_bytes(self.array()?).into()),
            Marker::U16 => Token::Unsigned(u16::from_be_bytes(self.array()?).into()),
            Marker::U32 => Token::Unsigned(u32::from_be_bytes(self.array()?).into()),
            Marker::U64 => Token::Unsigned(u64::from_be_bytes(self.array()?)),
            Marker::FixNeg(it) => Token::Signed(it.into()),
            Marker::I8 => Token::Signed(i8::from_be_bytes(self.array()?).into()),
            Marker::I16 => Token::Signed(i16::from_be_bytes(self.array()?).into()),
            Marker::I32 => Token::Signed(i32::from_be_bytes(self.array()?).into()),
            Marker::I64 => Token::Signed(i64::from_be_bytes(self.array()?)),
            Marker::F32 => Token::Float(f32::from_be_bytes(self.array()?).into()),
            Marker::F64 => Token::Float(f64::from_be_bytes(self.array()?)),
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
                Token::Str(str::from_utf8(self.take(length)?).map_err(Error::custom)?)
            }
            Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => Token::Bytes(self.take(length)?),
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                Token::Array(self.open(length)?)
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => Token::Map(self.open(length)?),
            _ => return Err(Error::custom(format_args!("unsupported marker {first:#04x}"))),
        })
    }

    /// Reads the name of a field or a variant.
    pub(crate) fn name(&mut self) -> Result<&'a str, Error> {
        match self.token()? {
            Token::Str(name) => Ok(name),
            other => Err(other.mismatch("a name")),
        }
    }

    /// Reads a 128-bit number, which is stored as 16 bytes. A narrower one is extended.
    pub(crate) fn wide_number(&mut self) -> Result<[u8; 16], Error> {
        match self.token()? {
            Token::Bytes(bytes) => bytes.try_into().map_err(Error::custom),
            Token::Unsigned(it) => Ok(u128::from(it).to_be_bytes()),
            Token::Signed(it) => Ok(i128::from(it).to_be_bytes()),
            other => Err(other.mismatch("a 128-bit number")),
        }
    }

    /// Consumes the next byte if it is this marker.
    #[inline]
    pub(crate) fn skip(&mut self, marker: Marker) -> bool {
        self.rest.strip_prefix(&[marker.to_u8()]).map(|rest| self.rest = rest).is_some()
    }

    /// Enters an array or a map of this length.
    pub(crate) fn open(&mut self, length: usize) -> Result<usize, Error> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(Error::custom(format_args!("nested deeper than {DEPTH_MAX} levels")));
        }
        // Each element takes at least one byte.
        if length > self.rest.len() { Err(truncated()) } else { Ok(length) }
    }

    /// Leaves an array or a map, of which `unread` elements were not asked for.
    pub(crate) fn close(&mut self, unread: usize) -> Result<(), Error> {
        self.depth -= 1;
        match unread {
            0 => Ok(()),
            _ => Err(Error::custom(format_args!("{unread} elements too many"))),
        }
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], Error> {
        self.rest.split_off(..length).ok_or_else(truncated)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or_else(truncated)?;
        self.rest = rest;
        Ok(*bytes)
    }
}

#[cold]
fn truncated() -> Error {
    Error::custom("unexpected end of input")
}
