//! The labels of a `TaskStatus`, in which a supervisor reports what Mesos has no field for.

use prost::Message;

use super::protobuf::{last_field, put_bytes};

/// The field `labels` of a `TaskStatus`.
const LABELS: u32 = 12;

/// The labels of one status.
#[derive(Message)]
pub struct StatusLabels(#[prost(message, repeated, tag = "1")] Vec<Label>);

#[derive(Message)]
struct Label {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    value: String,
}

impl StatusLabels {
    /// Reads an encoded `TaskStatus`.
    pub(super) fn of(status: &[u8]) -> Self {
        let field = last_field(status, LABELS.into()).and_then(|it| it.message());
        field.and_then(|it| Self::decode(it).ok()).unwrap_or_default()
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|it| it.key == key).map(|it| it.value.as_str())
    }

    pub(super) fn add(&mut self, key: &str, value: String) {
        self.0.push(Label { key: key.to_owned(), value });
    }

    /// Returns the field to append to an encoded `TaskStatus`. It is empty without a label.
    #[must_use]
    pub fn into_field(self) -> Vec<u8> {
        let mut field = Vec::new();
        if !self.0.is_empty() {
            put_bytes(&mut field, LABELS, &self.encode_to_vec());
        }
        field
    }
}
