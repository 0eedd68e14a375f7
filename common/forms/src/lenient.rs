//! Serde helpers for Mesos' lenient JSON: `null` means unset, and numbers may be quoted.

use std::str::FromStr;

use serde::Deserialize;
use serde::de::value::StringDeserializer;
use serde::de::{Deserializer, Error, Unexpected};

/// `null` gives the default, as for a missing field.
pub(crate) fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    input: D,
) -> Result<T, D::Error> {
    Ok(Option::<T>::deserialize(input)?.unwrap_or_default())
}

/// An unknown value of an optional enum counts as unset.
pub(crate) fn known<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    input: D,
) -> Result<Option<T>, D::Error> {
    let name = Option::<String>::deserialize(input)?;
    Ok(name.and_then(|name| T::deserialize(StringDeserializer::<D::Error>::new(name)).ok()))
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a number, or a number in a string")]
enum Number {
    Unsigned(u64),
    Float(f64),
    Quoted(String),
}

/// A number, or a string that holds one.
pub(crate) fn number<'de, D: Deserializer<'de>, T: FromStr>(input: D) -> Result<T, D::Error> {
    let text = match Number::deserialize(input)? {
        Number::Unsigned(value) => value.to_string(),
        // A whole number is printed without a fraction, so it also parses as an integer.
        Number::Float(value) => value.to_string(),
        Number::Quoted(text) => text,
    };
    let expected = &"a number, which in a range is a non-negative integer";
    text.trim().parse().map_err(|_| Error::invalid_value(Unexpected::Str(&text), expected))
}
