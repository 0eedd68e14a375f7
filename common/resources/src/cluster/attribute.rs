//! The attributes of agents.

use serde::{Deserialize, Serialize};

use crate::resource::value::{Ranges, Scalar};

/// One attribute of an agent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Attribute {
    /// The attribute name.
    pub name: String,
    /// The attribute value.
    pub value: AttributeValue,
}

/// The value of an agent attribute.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AttributeValue {
    /// A number.
    Scalar(Scalar),
    /// Intervals.
    Ranges(Ranges),
    /// Any other text.
    Text(String),
}
