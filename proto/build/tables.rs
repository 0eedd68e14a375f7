//! Prints what the JSON codec must know of each message as Rust. At run time the descriptors would
//! take megabytes of every process, and milliseconds of its first call. Next:
//! `../src/json/tables.rs`, which has the types.

use protox::prost_reflect::prost_types::{FieldDescriptorProto, FieldOptions};
use protox::prost_reflect::{
    DescriptorPool, EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor,
};

/// The packages that are ever JSON.
const PACKAGES: &str = "mesos.v1";

/// Arrays that answers print although empty, as Mesos' own writers do (spec §1.10).
const PRINTED_EMPTY: &[(&str, &[&str])] = &[
    ("mesos.v1.master.Response.GetAgents", &["agents", "recovered_agents"]),
    ("mesos.v1.master.Response.GetFrameworks", &["frameworks", "completed_frameworks"]),
    ("mesos.v1.master.Response.GetExecutors", &["executors"]),
    ("mesos.v1.master.Response.GetTasks", &["tasks", "completed_tasks", "unreachable_tasks"]),
    ("mesos.v1.agent.Response.GetFrameworks", &["frameworks", "completed_frameworks"]),
    ("mesos.v1.agent.Response.GetExecutors", &["executors", "completed_executors"]),
    (
        "mesos.v1.agent.Response.GetTasks",
        &["pending_tasks", "queued_tasks", "launched_tasks", "terminated_tasks", "completed_tasks"],
    ),
];

/// The messages and enums of [`PACKAGES`], each in its place.
struct Scope {
    messages: Vec<MessageDescriptor>,
    enums: Vec<EnumDescriptor>,
}

/// An expression of the type `Tables`.
pub(crate) fn print(pool: &DescriptorPool) -> String {
    let mut scope = Scope {
        messages: pool.all_messages().filter(|m| is_in_scope(m.package_name())).collect(),
        enums: pool.all_enums().filter(|e| is_in_scope(e.package_name())).collect(),
    };
    scope.messages.sort_by(|left, right| left.full_name().cmp(right.full_name()));
    let messages: String = scope.messages.iter().map(|message| scope.message(message)).collect();
    let enums: String = scope.enums.iter().map(enumeration).collect();
    format!("Tables {{ messages: &[\n{messages}], enums: &[\n{enums}] }}\n")
}

impl Scope {
    fn message(&self, message: &MessageDescriptor) -> String {
        let name = message.full_name();
        let mut fields: Vec<FieldDescriptor> = message.fields().collect();
        fields.sort_by_key(FieldDescriptor::number);
        let required = (0u32..).zip(&fields).filter(|(_, field)| field.is_required());
        let required: Option<u128> = required.map(|(at, _)| 1u128.checked_shl(at)).sum();
        let fields: String = fields.iter().map(|field| self.field(field)).collect();
        format!(
            "MessageTable {{ name: {name:?}, required: {required:?}, fields: &[\n{fields}] }},\n"
        )
    }

    fn field(&self, field: &FieldDescriptor) -> String {
        let (number, name, is_required) = (field.number(), field.name(), field.is_required());
        let (key, kind) = (format!("\"{name}\":"), self.kind(&field.kind()));
        let shape = match () {
            () if field.is_map() => "Map",
            () if field.is_list() => "List",
            () => "One",
        };
        let default = printed_default(&field.kind(), field.field_descriptor_proto());
        let is_printed_empty = PRINTED_EMPTY.iter().any(|(message, fields)| {
            *message == field.parent_message().full_name() && fields.contains(&name)
        });
        format!(
            "Field {{ number: {number}, name: {name:?}, key: {key:?}, kind: FieldKind::{kind}, \
             shape: Shape::{shape}, is_required: {is_required}, default: {default:?}, \
             is_printed_empty: {is_printed_empty} }},\n"
        )
    }

    fn kind(&self, kind: &Kind) -> String {
        match kind {
            Kind::Double => "Double".into(),
            Kind::Int32 => "Int32".into(),
            Kind::Int64 => "Int64".into(),
            Kind::Uint32 => "Uint32".into(),
            Kind::Uint64 => "Uint64".into(),
            Kind::Bool => "Bool".into(),
            Kind::String => "String".into(),
            Kind::Bytes => "Bytes".into(),
            Kind::Enum(it) => format!("Enum(EnumIndex({}))", place(&self.enums, it)),
            Kind::Message(it) => format!("Message(MessageIndex({}))", place(&self.messages, it)),
            other => panic!("Mesos' messages have no field of type {other:?}"),
        }
    }
}

fn enumeration(descriptor: &EnumDescriptor) -> String {
    let values: Vec<_> =
        descriptor.values().map(|it| (it.number(), it.name().to_owned())).collect();
    format!("EnumTable(&{values:?}),\n")
}

fn place<T: PartialEq>(all: &[T], one: &T) -> usize {
    all.iter().position(|known| known == one).expect("Mesos' messages hold no others")
}

fn is_in_scope(package: &str) -> bool {
    package.strip_prefix(PACKAGES).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Deprecated fields print no default. Descriptors hold defaults as text: numbers and booleans
/// as JSON has them, except for doubles without a fraction.
fn printed_default(kind: &Kind, field: &FieldDescriptorProto) -> Option<String> {
    if field.options.as_ref().is_some_and(FieldOptions::deprecated) {
        return None;
    }
    let text = field.default_value.as_deref()?;
    Some(match kind {
        Kind::String | Kind::Enum(_) => format!("\"{text}\""),
        Kind::Double if !text.contains(['.', 'e']) => format!("{text}.0"),
        _ => text.to_owned(),
    })
}
