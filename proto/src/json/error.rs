//! Errors in decoding a request body. They keep Mesos' wording, because clients match on it.

use prost::DecodeError;
use thiserror::Error;

use crate::json::DEPTH_MAX;
use crate::limits::LimitExceeded;

/// An invalid JSON body.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum JsonError {
    /// The body is not valid JSON.
    #[error("Failed to parse body into JSON: {0}")]
    Syntax(String),
    /// The body is not a JSON object.
    #[error("Expecting a JSON object")]
    NotObject,
    /// A value of the wrong type.
    #[error("Not expecting a JSON {found} for field '{field}'")]
    WrongType {
        /// The JSON type found.
        found: &'static str,
        /// The field name.
        field: String,
    },
    /// A string cannot be parsed as a number or boolean.
    #[error("Failed to parse '{text}' as a JSON {expected} for field '{field}'")]
    NotParsed {
        /// The rejected string.
        text: String,
        /// `number` or `boolean`.
        expected: &'static str,
        /// The field name.
        field: String,
    },
    /// A number that the field cannot hold. Mesos truncates it instead.
    #[error("Number {number} is out of range for field '{field}'")]
    OutOfRange {
        /// The rejected number.
        number: String,
        /// The field name.
        field: String,
    },
    /// A string is not valid base64.
    #[error("Failed to base64 decode bytes field '{field}': {reason}")]
    Base64 {
        /// The field name.
        field: String,
        /// The decoding error.
        reason: String,
    },
    /// An unknown name in a required enum field.
    #[error("Failed to find enum for '{name}' of field '{field}'")]
    UnknownEnum {
        /// The unknown name.
        name: String,
        /// The field name.
        field: String,
    },
    /// Messages are nested deeper than [`DEPTH_MAX`].
    #[error("Messages are nested deeper than {DEPTH_MAX} levels at field '{field}'")]
    TooDeep {
        /// The field name.
        field: String,
    },
    /// Required fields that are not set.
    #[error("Missing required fields: {}", .0.join(", "))]
    Missing(Vec<String>),
    /// The request exceeds a limit.
    #[error(transparent)]
    Limit(#[from] LimitExceeded),
}

/// An invalid protobuf body.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BinaryError {
    /// The bytes cannot be decoded.
    #[error("Failed to parse body into a protobuf object: {0}")]
    Malformed(#[from] DecodeError),
    /// Required fields that are not set.
    #[error(
        "Failed to parse body into a protobuf object: Missing required fields: {}",
        .0.join(", ")
    )]
    Missing(Vec<String>),
    /// The request exceeds a limit.
    #[error(transparent)]
    Limit(#[from] LimitExceeded),
}
