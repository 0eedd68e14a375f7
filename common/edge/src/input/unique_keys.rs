//! Finds keys that a JSON object has twice. Parsers silently keep only the last value, which in a
//! file of permissions drops rules.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use resources::types::truncate;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

/// Checks the objects of a JSON text at any depth. Syntax errors are left to the text's parser.
///
/// # Errors
/// Names the first repeated key and its line.
pub fn check(json: &[u8]) -> Result<(), String> {
    check_as::<UniqueKeys>(json)
}

/// Like [`check`], but the outermost object may repeat keys.
pub(super) fn check_nested(json: &[u8]) -> Result<(), String> {
    check_as::<BTreeMap<String, UniqueKeys>>(json)
}

fn check_as<'de, T: Deserialize<'de>>(json: &'de [u8]) -> Result<(), String> {
    match serde_json::from_slice::<T>(json) {
        Err(error) if error.is_data() => Err(format!("{error}; merge the two values")),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Returns the entries of a JSON object in order, including those with a repeated key.
pub(super) fn entries(json: &str) -> serde_json::Result<Vec<(String, Value)>> {
    serde_json::Deserializer::from_str(json).deserialize_map(Entries)
}

struct Entries;

impl<'de> Visitor<'de> for Entries {
    type Value = Vec<(String, Value)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

struct UniqueKeys;

impl<'de> Deserialize<'de> for UniqueKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for UniqueKeys {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self, A::Error> {
        let mut keys = BTreeSet::new();
        while let Some(key) = map.next_key::<String>()? {
            if let Some(key) = keys.replace(key) {
                return Err(Error::custom(format!("duplicate key '{}'", truncate::text(&key))));
            }
            map.next_value::<Self>()?;
        }
        Ok(self)
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self, A::Error> {
        while list.next_element::<Self>()?.is_some() {}
        Ok(self)
    }
    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }
    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }
    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }
    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }
    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }
    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }
}
