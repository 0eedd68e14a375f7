//! A JSON value that borrows from its input. Building the owned strings of a `serde_json::Value`
//! would cost more than the rest of decoding.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Number;

use crate::json::JsonError;
use crate::limits::Limit;

/// A value takes two bytes or more with its separator, so shorter bodies need no count.
pub(super) const UNCOUNTED_BYTES_MAX: usize = 2 * Limit::JsonValues.max();

/// One JSON value.
#[derive(Debug, Clone, PartialEq)]
pub enum Node<'a> {
    Null,
    Bool(bool),
    Number(Number),
    String(Cow<'a, str>),
    Array(Vec<Node<'a>>),
    /// Members sorted by name. The last of duplicate names wins.
    Object(Vec<(Cow<'a, str>, Node<'a>)>),
}

/// Parses a JSON body into a [`Node`], or into a type that contains nodes.
///
/// # Errors
/// When it is not JSON of that type, or has more than [`Limit::JsonValues`] values.
pub fn parse<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, JsonError> {
    if json.len() > UNCOUNTED_BYTES_MAX {
        Limit::JsonValues.check(count_values(json))?;
    }
    // Validating the whole text once is faster than validating each string in it. For invalid
    // UTF-8 the slower parser reports the position.
    let value = match std::str::from_utf8(json) {
        Ok(text) => serde_json::from_str(text),
        Err(_) => serde_json::from_slice(json),
    };
    value.map_err(|error| JsonError::Syntax(error.to_string()))
}

/// Counts the values of a JSON text without parsing it.
fn count_values(json: &[u8]) -> usize {
    let (mut values, mut previous) = (1, b' ');
    let mut bytes = json.iter().copied();
    while let Some(byte) = bytes.next() {
        if byte.is_ascii_whitespace() {
            continue;
        }
        // Every value but the outermost starts after a comma or an opening bracket.
        if matches!(previous, b',' | b'[' | b'{') && !matches!(byte, b']' | b'}') {
            values += 1;
        }
        if byte == b'"' {
            while let Some(byte) = bytes.next().filter(|byte| *byte != b'"') {
                if byte == b'\\' {
                    bytes.next();
                }
            }
        }
        previous = byte;
    }
    values
}

impl Node<'_> {
    pub(super) const fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    pub(super) fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            Self::Null | Self::Bool(_) | Self::Number(_) | Self::Array(_) | Self::Object(_) => None,
        }
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Node<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let node: Node<'de> = deserializer.deserialize_any(NodeVisitor)?;
        Ok(node)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any valid JSON value")
    }

    fn visit_unit<E>(self) -> Result<Node<'de>, E> {
        Ok(Node::Null)
    }
    fn visit_bool<E>(self, value: bool) -> Result<Node<'de>, E> {
        Ok(Node::Bool(value))
    }
    fn visit_i64<E>(self, value: i64) -> Result<Node<'de>, E> {
        Ok(Node::Number(value.into()))
    }
    fn visit_u64<E>(self, value: u64) -> Result<Node<'de>, E> {
        Ok(Node::Number(value.into()))
    }
    fn visit_f64<E>(self, value: f64) -> Result<Node<'de>, E> {
        Ok(Number::from_f64(value).map_or(Node::Null, Node::Number))
    }
    fn visit_borrowed_str<E>(self, value: &'de str) -> Result<Node<'de>, E> {
        Ok(Node::String(Cow::Borrowed(value)))
    }
    fn visit_str<E>(self, value: &str) -> Result<Node<'de>, E> {
        Ok(Node::String(Cow::Owned(value.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node<'de>, A::Error> {
        collect(|| items.next_element()).map(Node::Array)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Node<'de>, A::Error> {
        let mut members: Vec<(Cow<'de, str>, Node<'de>)> = collect(|| {
            let entry = entries.next_entry();
            entry.map(|entry| entry.map(|(Key(name), value)| (name, value)))
        })?;
        if !members.is_sorted_by(|(one, _), (next, _)| one < next) {
            // Reverse before the stable sort, so that `dedup_by` keeps the last duplicate.
            members.reverse();
            members.sort_by(|(one, _), (other, _)| one.cmp(other));
            members.dedup_by(|(later, _), (kept, _)| later == kept);
        }
        Ok(Node::Object(members))
    }
}

/// Collects elements. A lone one gets an exact allocation: `Vec` would reserve room for four, and
/// most objects in Mesos' messages have one member.
fn collect<T, E>(mut next: impl FnMut() -> Result<Option<T>, E>) -> Result<Vec<T>, E> {
    let Some(first) = next()? else { return Ok(Vec::new()) };
    let Some(second) = next()? else { return Ok(vec![first]) };
    let mut all = Vec::with_capacity(4);
    all.extend([first, second]);
    while let Some(element) = next()? {
        all.push(element);
    }
    Ok(all)
}

/// The name of a member.
pub(super) struct Key<'a>(pub(super) Cow<'a, str>);

impl<'de> Deserialize<'de> for Key<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct KeyVisitor;
        impl<'de> Visitor<'de> for KeyVisitor {
            type Value = Key<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string key")
            }
            fn visit_borrowed_str<E>(self, name: &'de str) -> Result<Key<'de>, E> {
                Ok(Key(Cow::Borrowed(name)))
            }
            fn visit_str<E>(self, name: &str) -> Result<Key<'de>, E> {
                Ok(Key(Cow::Owned(name.to_owned())))
            }
        }
        deserializer.deserialize_str(KeyVisitor)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    fn owned(node: &Node<'_>) -> Value {
        match node {
            Node::Null => Value::Null,
            Node::Bool(value) => Value::Bool(*value),
            Node::Number(number) => Value::Number(number.clone()),
            Node::String(text) => Value::String(text.clone().into_owned()),
            Node::Array(items) => items.iter().map(owned).collect(),
            Node::Object(members) => members
                .iter()
                .map(|(name, value)| (name.clone().into_owned(), owned(value)))
                .collect(),
        }
    }

    /// Checks that `Node` and `serde_json::Value` give the same value and order, or the same error.
    fn check(text: &[u8]) {
        let node = serde_json::from_slice::<Node<'_>>(text).map_err(|error| error.to_string());
        let value = serde_json::from_slice::<Value>(text).map_err(|error| error.to_string());
        if let (Ok(Node::Object(members)), Ok(Value::Object(expected))) = (&node, &value) {
            assert!(members.iter().map(|(name, _)| name.as_ref()).eq(expected.keys()));
        }
        assert_eq!(node.map(|node| owned(&node)), value);
    }

    #[test]
    fn reads_what_serde_json_reads() {
        let deep = "[".repeat(200);
        for text in [
            r#"{"b":1,"a":{"x":[1,-2,3.5,1e400,null,true]},"b":2,"c":"\u00fc\n","a":0}"#,
            r#"{"b":1,"b":2}"#,
            r#"{"\u0061":1,"a":2}"#,
            "18446744073709551615",
            "18446744073709551616",
            "-9223372036854775809",
            "1e400",
            "{\"a\":}",
            "{1:2}",
            "[1,2",
            "",
            "nul",
            "\"\\ud800\"",
            "1 2",
            &deep,
        ] {
            check(text.as_bytes());
        }
        check(b"\"\xff\"");
    }

    #[test]
    fn values_are_counted_outside_strings_only() {
        for (text, values) in [
            ("1", 1),
            ("[ ]", 1),
            (r#"{"a": [1, 2, {}], "b": null}"#, 6),
            (r#"["[,{", "\",\\", [[0]]]"#, 6),
        ] {
            assert_eq!(count_values(text.as_bytes()), values, "{text}");
        }
    }

    proptest! {
        #[test]
        fn reads_any_text_as_serde_json_does(text in r#"[{}\[\],:"ab01e. -]{0,24}"#) {
            check(text.as_bytes());
        }
    }
}
