//! Sums resources by name for the unversioned endpoints. Scalars become JSON numbers; ranges and
//! sets become strings.

use std::borrow::Cow;

use resources::resource::Resource;
use resources::resource::value::{Scalar, Value};
use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};

/// Names that a summary always holds.
const STANDARD_NAMES: [&str; 4] = ["cpus", "gpus", "mem", "disk"];

/// Amounts by name. There are few names, so that a list is faster than a map.
#[derive(Debug, Clone, PartialEq)]
pub struct Summary<'a>(Vec<(Cow<'a, str>, Value)>);

impl<'a> Summary<'a> {
    /// Sums the resources. A shared volume counts each time that it occurs.
    pub fn of(resources: impl IntoIterator<Item = &'a Resource>) -> Self {
        let standard =
            STANDARD_NAMES.into_iter().map(|name| (name.into(), Value::Scalar(Scalar::ZERO)));
        let mut sums = Self(standard.collect());
        resources.into_iter().for_each(|resource| sums.add(resource));
        sums
    }

    fn add(&mut self, resource: &'a Resource) {
        let name: Cow<'a, str> = if resource.revocable {
            format!("{}_revocable", resource.name).into()
        } else {
            resource.name.as_str().into()
        };
        match self.0.iter_mut().find(|(known, _)| *known == name) {
            Some((_, sum)) => *sum = sum.add(&resource.value),
            None => self.0.push((name, resource.value.clone())),
        }
    }

    /// Returns a summary that does not borrow from the resources.
    #[must_use]
    pub fn into_owned(self) -> Summary<'static> {
        let owned = self.0.into_iter().map(|(name, sum)| (name.into_owned().into(), sum));
        Summary(owned.collect())
    }
}

impl Serialize for Summary<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.0.len()))?;
        for (name, sum) in &self.0 {
            map.serialize_entry(name, &Amount::of(sum))?;
        }
        map.end()
    }
}

/// The JSON value of one sum.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Amount {
    /// A scalar.
    Number(f64),
    /// Ranges or a set, formatted as text.
    Text(String),
}

impl Amount {
    fn of(value: &Value) -> Self {
        match value {
            Value::Scalar(scalar) => Self::Number(scalar.to_f64()),
            Value::Ranges(ranges) => Self::Text(ranges.to_string()),
            Value::Set(items) => Self::Text(items.to_string()),
        }
    }
}
