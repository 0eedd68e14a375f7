//! Generates arbitrary messages from their descriptors, so that new fields are covered
//! automatically. Values have the right types and favour edge cases.

use std::sync::LazyLock;

use proptest::collection::vec;
use proptest::prelude::*;
use prost::Name;
use protox::prost_reflect::{
    Cardinality, DescriptorPool, FieldDescriptor, Kind, MessageDescriptor,
};
use serde_json::{Value, json};

/// Average number of optional fields set in a message with at least twice as many fields.
const OPTIONAL_FIELDS: usize = 4;

const TEXTS: [&str; 16] = [
    "a",
    "a",
    "a",
    "b",
    "a/b",
    "cpus",
    "disk",
    "mem",
    "",
    "*",
    "..",
    "/",
    "10.0.0.1",
    "\0",
    "\"\\",
    "ü\u{1f600}",
];
const DOUBLES: [f64; 10] = [1.0, 1.0, 64.0, 0.5, 0.0, -1.0, 0.0004, 9.3e15, 1.9e19, f64::MAX];
const BYTES: [&str; 3] = ["BwcHBwcHBwcHBwcHBwcHBw==", "", "AQ=="];

static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let apis = ["master", "agent", "scheduler", "executor"];
    let files = apis.map(|api| format!("mesos/v1/{api}/{api}.proto"));
    let compiled = protox::compile(files, [concat!(env!("CARGO_MANIFEST_DIR"), "/proto")]);
    DescriptorPool::from_file_descriptor_set(compiled.unwrap()).unwrap()
});

/// The JSON of a message with all its required fields.
pub(crate) fn text<M: Name>() -> impl Strategy<Value = Vec<u8>> + use<M> {
    let descriptor = DESCRIPTORS.get_message_by_name(&M::full_name()).unwrap();
    vec(any::<u8>(), 0..300)
        .prop_map(move |choices| Choices(choices).message(&descriptor).to_string().into_bytes())
}

/// Like `text`, but decoded into the message.
pub(crate) fn message<M: Name + Default + std::fmt::Debug>() -> impl Strategy<Value = M> + use<M> {
    text::<M>().prop_map(|text| proto::json::decode(&text).unwrap())
}

/// A pre-generated sequence of random choices. Once it is exhausted, each choice is the simplest.
struct Choices(Vec<u8>);

impl Choices {
    fn index_below(&mut self, count: usize) -> usize {
        usize::from(self.0.pop().unwrap_or_default()) % count
    }

    fn one_of<T: Into<Value> + Copy>(&mut self, values: &[T]) -> Value {
        values[self.index_below(values.len())].into()
    }

    fn message(&mut self, descriptor: &MessageDescriptor) -> Value {
        let odds = (descriptor.fields().len() / OPTIONAL_FIELDS).max(2);
        let is_set = |field: &FieldDescriptor| {
            field.cardinality() == Cardinality::Required || self.index_below(odds) == 1
        };
        let fields: Vec<_> = descriptor.fields().filter(is_set).collect();
        fields.iter().map(|field| (field.name(), self.field(field))).collect()
    }

    fn field(&mut self, field: &FieldDescriptor) -> Value {
        match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let key = TEXTS[self.index_below(TEXTS.len())];
                json!({key: self.field(&entry.map_entry_value_field())})
            }
            kind if field.is_list() => {
                (0..=self.index_below(2)).map(|_| self.value(&kind)).collect()
            }
            kind => self.value(&kind),
        }
    }

    fn value(&mut self, kind: &Kind) -> Value {
        match kind {
            Kind::Message(descriptor) => self.message(descriptor),
            Kind::Enum(known) => {
                known.values().nth(self.index_below(known.values().len())).unwrap().name().into()
            }
            Kind::String => self.one_of(&TEXTS),
            Kind::Bytes => self.one_of(&BYTES),
            Kind::Bool => self.one_of(&[false, true]),
            Kind::Double => self.one_of(&DOUBLES),
            Kind::Int32 => self.one_of(&[1, 0, -1, i32::MIN, i32::MAX]),
            Kind::Int64 => self.one_of(&[1, 0, -1, i64::MIN, i64::MAX]),
            Kind::Uint32 => self.one_of(&[1, 0, 65_536, u32::MAX]),
            Kind::Uint64 => self.one_of(&[1, 0, 9, u64::MAX]),
            other => panic!("no field had the type {other:?}"),
        }
    }
}
