//! Serializes tasks and agents for read endpoints. A response can hold hundreds of thousands, and
//! building each as a message takes about 30 allocations, so they are written directly. Tests check
//! that the bytes equal those of the built message.
//!
//! - `task.rs`, `agent.rs`, `resource.rs`: the v1 messages
//! - `unversioned.rs`, `summary.rs`: the JSON of the unversioned endpoints
//! - `stored.rs`: lazy access to stored `TaskInfo` and `TaskStatus` bytes

mod agent;
mod resource;
mod stored;
mod summary;
mod task;
pub mod unversioned;

use prost::Message;
use resources::types::time::Timestamp;

pub use self::agent::{ShownAgent, ShownAgentInfo};
pub use self::stored::GivenTask;
pub use self::summary::{Amount, Summary};
pub use self::task::{ShownTask, ShownTasks};
use super::status::time_info;
use crate::fields::put_sized;
use crate::writer::{Field, Json, Pen, Wire};

/// Typical encoded size of an element.
const USUAL_BYTES: usize = 512;

/// The output format for a run of list elements.
#[derive(Debug, Clone, Copy)]
pub enum Listed<'a> {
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
trait Shown: Sized {
    fn write(&self, pen: &mut impl Pen);

    fn build<M: Message + Default>(&self) -> M {
        let mut pen = Wire(Vec::with_capacity(USUAL_BYTES));
        self.write(&mut pen);
        M::decode(pen.0.as_slice()).expect("the writer produces a valid message")
    }
}

impl Listed<'_> {
    fn append(self, elements: impl ExactSizeIterator<Item: Shown>, out: &mut Vec<u8>) {
        match self {
            Self::Json => Json::append(out, |pen| {
                elements.for_each(|element| pen.object(|pen| element.write(pen)));
            }),
            Self::Wire { within, list } => Wire::append(out, |pen| {
                pen.within(within, USUAL_BYTES * elements.len(), |pen| {
                    for element in elements {
                        put_sized(list, USUAL_BYTES, pen, |pen| element.write(pen));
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
    pen: &mut impl Pen,
) {
    pen.message(field, |pen| {
        pen.list((1, "labels"), labels, |(key, value), pen| {
            pen.text((1, "key"), key);
            pen.optional_text((2, "value"), value);
        });
    });
}

/// `mesos.v1.TimeInfo`.
fn write_time(field: Field, at: Option<Timestamp>, pen: &mut impl Pen) {
    if let Some(time) = at.map(time_info) {
        pen.message(field, |pen| pen.number((1, "nanoseconds"), time.nanoseconds.unsigned_abs()));
    }
}
