//! Generates static tables of all messages for the JSON codec and the request limits. Loading
//! descriptors at runtime would cost each process megabytes, and its first call milliseconds.

use heck::{ToSnakeCase as _, ToUpperCamelCase as _};
use protox::prost_reflect::prost_types::{FieldDescriptorProto, FieldOptions};
use protox::prost_reflect::{
    DescriptorPool, EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor,
};

/// Fields and message types that count against a `Limit`. Other lists count as `OtherEntries`.
const LIMITS: &[(&str, &str)] = &[
    ("mesos.v1.Resource", "Resources"),
    ("mesos.v1.Value.Range", "RangesAndItems"),
    ("mesos.v1.Value.Set.item", "RangesAndItems"),
    ("mesos.v1.Offer.Operation", "Operations"),
    ("mesos.v1.TaskInfo", "Tasks"),
    ("mesos.v1.scheduler.Call.Accept.offer_ids", "AcceptedOffers"),
    ("mesos.v1.FrameworkInfo.roles", "Roles"),
    ("mesos.v1.WeightInfo", "Roles"),
    ("mesos.v1.quota.QuotaConfig", "Roles"),
    ("mesos.v1.MachineID", "Machines"),
    ("mesos.v1.scheduler.AttributeConstraint", "Constraints"),
    ("mesos.v1.scheduler.AttributeConstraint.Predicate.TextMatches", "Patterns"),
    ("mesos.v1.scheduler.AttributeConstraint.Predicate.TextNotMatches", "Patterns"),
    ("mesos.v1.scheduler.AttributeConstraint.Predicate.TextMatches.regex", "PatternBytes"),
    ("mesos.v1.scheduler.AttributeConstraint.Predicate.TextNotMatches.regex", "PatternBytes"),
];

/// Estimated memory of a map entry, with its share of a B-tree node.
const MAP_ENTRY_BYTES: usize = 128;

/// Arrays that responses include even when empty, as in Mesos.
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

/// All messages and enums, in table order.
struct Scope<'a> {
    /// Fields that the generated code keeps in a box.
    boxed: &'a [&'a str],
    messages: Vec<MessageDescriptor>,
    enums: Vec<EnumDescriptor>,
}

/// Returns a Rust expression of type `Tables`.
pub(crate) fn print(pool: &DescriptorPool, boxed: &[&str]) -> String {
    let mut scope =
        Scope { boxed, messages: pool.all_messages().collect(), enums: pool.all_enums().collect() };
    scope.messages.sort_by(|left, right| left.full_name().cmp(right.full_name()));
    let messages: String = scope.messages.iter().map(|message| scope.message(message)).collect();
    let enums: String = scope.enums.iter().map(enumeration).collect();
    format!("Tables {{ messages: &[\n{messages}], enums: &[\n{enums}] }}\n")
}

impl Scope<'_> {
    fn message(&self, message: &MessageDescriptor) -> String {
        let name = message.full_name();
        let mut fields: Vec<FieldDescriptor> = message.fields().collect();
        fields.sort_by_key(FieldDescriptor::number);
        let required = (0u32..).zip(&fields).filter(|(_, field)| field.is_required());
        let required: Option<u128> = required.map(|(at, _)| 1u128.checked_shl(at)).sum();
        let fields: String = fields.iter().map(|field| self.field(field)).collect();
        let has_oneof = message.oneofs().any(|oneof| !oneof.is_synthetic());
        format!(
            "MessageTable {{ name: {name:?}, has_oneof: {has_oneof}, required: {required:?}, \
             fields: &[\n{fields}] }},\n"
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
        let (heap_bytes, limit) = (self.heap_bytes(field), limit(field));
        format!(
            "Field {{ number: {number}, name: {name:?}, key: {key:?}, kind: FieldKind::{kind}, \
             shape: Shape::{shape}, is_required: {is_required}, default: {default:?}, \
             is_printed_empty: {is_printed_empty}, heap_bytes: {heap_bytes}, limit: {limit} }},\n"
        )
    }

    /// An expression for the memory that each value of the field takes outside its message.
    fn heap_bytes(&self, field: &FieldDescriptor) -> String {
        let is_boxed = self.boxed.contains(&format!(".{}", field.full_name()).as_str());
        match field.kind() {
            _ if field.is_map() => MAP_ENTRY_BYTES.to_string(),
            // prost also boxes a message that contains itself.
            Kind::Message(it) if field.is_list() || is_boxed || it == *field.parent_message() => {
                format!("size_of::<{}>()", rust_path(&it))
            }
            Kind::String | Kind::Bytes if field.is_list() => "size_of::<bytes::Bytes>()".into(),
            _ if field.is_list() => "size_of::<u64>()".into(),
            _ => "0".into(),
        }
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
            Kind::Enum(it) => format!("Enum(EnumIndex({}))", index_of(&self.enums, it)),
            Kind::Message(it) => format!("Message(MessageIndex({}))", index_of(&self.messages, it)),
            other => panic!("the tables support no field of type {other:?}"),
        }
    }
}

fn enumeration(descriptor: &EnumDescriptor) -> String {
    let values: Vec<_> =
        descriptor.values().map(|it| (it.number(), it.name().to_owned())).collect();
    format!("EnumTable(&{values:?}),\n")
}

fn index_of<T: PartialEq>(all: &[T], target: &T) -> usize {
    all.iter().position(|known| known == target).expect("the pool has every type that it uses")
}

/// An expression for the `Option<Limit>` of a field.
fn limit(field: &FieldDescriptor) -> String {
    let kind = field.kind();
    let names = [Some(field.full_name()), kind.as_message().map(MessageDescriptor::full_name)];
    let own = LIMITS.iter().find(|(name, _)| names.contains(&Some(name))).map(|(_, limit)| *limit);
    let other = (field.is_list() || field.is_map()).then_some("OtherEntries");
    own.or(other).map_or_else(|| "None".into(), |limit| format!("Some(Limit::{limit})"))
}

/// The path of the type that prost generates for a message.
fn rust_path(message: &MessageDescriptor) -> String {
    let parents = message.full_name().rsplit_once('.').map_or("", |(parents, _)| parents);
    let modules: Vec<String> = parents.split('.').map(|part| part.to_snake_case()).collect();
    format!("crate::{}::{}", modules.join("::"), message.name().to_upper_camel_case())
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
