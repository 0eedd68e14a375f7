//! Serializes tasks and agents for read endpoints. A response can hold hundreds of thousands, and
//! building each as a message takes about 30 allocations, so they are written directly. Tests check
//! that the bytes equal those of the built message.
//!
//! - `task.rs`, `agent.rs`, `resource.rs`: the v1 messages
//! - `unversioned.rs`, `summary.rs`: the JSON of the unversioned endpoints
//! - `stored.rs`: lazy access to stored `TaskInfo` and `TaskStatus` bytes

mod agent;
pub(super) mod resource;
mod stored;
mod summary;
mod task;
pub mod unversioned;

use prost::Message;
use resources::types::time::Timestamp;

pub use self::agent::{RenderedAgent, RenderedAgentInfo};
pub use self::stored::EncodedTask;
pub use self::summary::{Amount, Summary};
pub use self::task::{RenderedTask, RenderedTasks};
use super::status::time_info;
use crate::fields::put_sized;
use crate::writer::{Field, JsonWriter, MessageWriter, ProtobufWriter};

/// Typical encoded size of an element.
const TYPICAL_BYTES: usize = 512;

/// The output format for a run of list elements.
#[derive(Debug, Clone, Copy)]
pub enum ListFormat<'a> {
    /// As JSON, with commas between them.
    Json,
    /// As protobuf: in the field `list` of the message that the fields `within` lead to.
    Wire {
        /// Numbers of fields, the outermost first.
        within: &'a [u32],
        /// Number of the list.
        list: u32,
    },
}

/// A value that can be written as a message.
pub(super) trait Render: Sized {
    fn write(&self, writer: &mut impl MessageWriter);

    fn build<M: Message + Default>(&self) -> M {
        let mut writer = ProtobufWriter(Vec::with_capacity(TYPICAL_BYTES));
        self.write(&mut writer);
        M::decode(writer.0.as_slice()).expect("the writer produces a valid message")
    }
}

impl ListFormat<'_> {
    fn append(self, elements: impl ExactSizeIterator<Item: Render>, out: &mut Vec<u8>) {
        match self {
            Self::Json => JsonWriter::append(out, |writer| {
                elements.for_each(|element| writer.object(|writer| element.write(writer)));
            }),
            Self::Wire { within, list } => ProtobufWriter::append(out, |writer| {
                writer.within(within, TYPICAL_BYTES * elements.len(), |writer| {
                    for element in elements {
                        put_sized(list, TYPICAL_BYTES, writer, |writer| element.write(writer));
                    }
                });
            }),
        }
    }
}

/// `mesos.v1.Labels`.
fn write_labels<'a>(
    field: Field,
    labels: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    writer: &mut impl MessageWriter,
) {
    writer.message(field, |writer| {
        writer.list((1, "labels"), labels, |(key, value), writer| {
            writer.text((1, "key"), key);
            writer.optional_text((2, "value"), value);
        });
    });
}

/// `mesos.v1.TimeInfo`.
fn write_time(field: Field, at: Option<Timestamp>, writer: &mut impl MessageWriter) {
    if let Some(time) = at.map(time_info) {
        writer.message(field, |writer| {
            writer.number((1, "nanoseconds"), time.nanoseconds.unsigned_abs())
        });
    }
}
