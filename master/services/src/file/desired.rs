//! Reads the desired state of volumes and reservations, which `docs/volumes/declaring.md`
//! describes.

use std::collections::BTreeMap;

use edge::input::closest;
use master_leader::state::desired::{Amounts, DeclaredPlacement, Item, ItemKind, ItemName, Owner};
use master_leader::state::services::definition::{ITEMS_MAX, Spread};
use resources::format::parse::{self, ParsedValue};
use resources::operation::rules::is_file_name;
use resources::resource::lease::TTL_LABEL;
use resources::resource::stack::Stack;
use resources::resource::value::Value;
use resources::resource::{Label, Labels, Reservation, ReservationKind, standard_name};
use resources::types::id::{Principal, VolumeId};
use resources::types::role::Role;

use super::fields::{Field, Fields};
use super::{InvalidFile, quote, read, tree, units};

/// Maximum number of items in a file, including the volumes of reservations.
const FILE_ITEMS_MAX: usize = 10_000;
/// Maximum size of a file, and of the values that its aliases repeat.
const FILE_BYTES_MAX: usize = 4 << 20;

const COMMON_KEYS: &[&str] = &["disk", "principal", "absent"];
/// The keys that a nested volume takes from its reservation.
const TOP_LEVEL_KEYS: &[&str] = &["role", "agent", "attributes", "spread", "labels"];
const VOLUME_KEYS: &[&str] = &["id", "size", "path", "protected", "shared", "await_import"];
const RESERVATION_KEYS: &[&str] = &["name", "resources", "volumes", "parents", "static"];

const NESTED_VOLUME: &str = "{id: orders, size: 10GiB}";
const VOLUME: &str = "{id: orders, role: db, size: 10GiB}";
const RESERVATION: &str = "{name: batch, role: ads, resources: {cpus: 2}}";

/// Parses YAML or JSON. The lists of several YAML documents are joined.
///
/// # Errors
/// Reports the first error.
pub fn parse(text: &str) -> Result<Vec<Item>, InvalidFile> {
    parse_for(text, None)
}

/// Like [`parse()`], for a caller whose items may leave out its only role.
///
/// # Errors
/// Reports the first error.
pub fn parse_for(text: &str, default_role: Option<&Role>) -> Result<Vec<Item>, InvalidFile> {
    let too_large =
        |limit: String| InvalidFile::whole(format!("the file exceeds {limit}; split it"));
    if text.len() > FILE_BYTES_MAX {
        return Err(too_large(format!("{FILE_BYTES_MAX} bytes")));
    }
    let (mut items, mut lines) = (Vec::new(), BTreeMap::new());
    for node in &tree::documents(text.trim_start_matches('\u{feff}'), FILE_BYTES_MAX)? {
        if node.get("command").or(node.get("image")).is_some() {
            let message = "this is a service; deploy it with `holdfast service apply`";
            return Err(InvalidFile::at(node.line, message));
        }
        let lists = [("volumes", ItemKind::Volume), ("reservations", ItemKind::Reservation)];
        let example = format!("`volumes: [{VOLUME}]`");
        let file = fields(Field { key: "the file", node }, &example, &lists.map(|it| it.0))?;
        for ((key, kind), example) in lists.into_iter().zip([VOLUME, RESERVATION]) {
            for field in file.or_default(key, |it| it.list(&format!("[{example}]"), usize::MAX))? {
                let item = item(field, kind, default_role)?;
                check_distinct(&item, field.node.line, &mut lines)?;
                items.push(item);
            }
        }
    }
    if items.iter().map(|it| 1 + it.nested().len()).sum::<usize>() > FILE_ITEMS_MAX {
        return Err(too_large(format!("{FILE_ITEMS_MAX} items")));
    }
    Ok(items)
}

/// Like [`Field::fields`], whose hints are about the keys of services.
fn fields<'a>(field: Field<'a>, example: &str, keys: &[&str]) -> Result<Fields<'a>, InvalidFile> {
    if let tree::Value::Map(entries) = &field.node.value
        && let Some(entry) = entries.iter().find(|it| !keys.contains(&it.key.as_str()))
        && entry.key.chars().all(|it| it.is_ascii_alphabetic() || it == '_')
    {
        let hint = match closest(&entry.key, keys) {
            Some(meant) => format!("did you mean '{meant}'?"),
            None => format!("expected one of {}", keys.join(", ")),
        };
        let message = format!("unknown key {} in {}; {hint}", quote(&entry.key), field.key);
        return Err(InvalidFile::at(entry.line, message));
    }
    field.fields(example, keys)
}

/// The first line of each item, by its identity and then by its `agent`.
type Lines = BTreeMap<(ItemName, Option<Stack>), BTreeMap<Option<String>, usize>>;

/// One name may be listed several times, but only with different agents.
fn check_distinct(item: &Item, line: usize, lines: &mut Lines) -> Result<(), InvalidFile> {
    for it in [item].into_iter().chain(item.nested()) {
        let earlier = lines.entry((it.name.clone(), item.stack.clone())).or_default();
        // Among reservations without a name, the one without `agent` is the one that is left.
        let first = match (&item.stack, &item.agent) {
            (Some(_), agent) => earlier.get(agent),
            (None, None) => earlier.values().next(),
            (None, agent) => earlier.get(agent).or_else(|| earlier.get(&None)),
        };
        if let Some(first) = first {
            let message = format!("{} is already on line {first}; remove one", it.name);
            return Err(InvalidFile::at(line, message));
        }
        earlier.insert(item.agent.clone(), line);
    }
    Ok(())
}

fn item(
    field: Field<'_>,
    kind: ItemKind,
    default_role: Option<&Role>,
) -> Result<Item, InvalidFile> {
    let (key, example, own) = match kind {
        ItemKind::Volume => ("a volume", VOLUME, VOLUME_KEYS),
        ItemKind::Reservation => ("a reservation", RESERVATION, RESERVATION_KEYS),
    };
    let field = Field { key, ..field };
    let fields = fields(field, example, &[own, COMMON_KEYS, TOP_LEVEL_KEYS].concat())?;
    let is_exact = kind == ItemKind::Reservation
        && fields.get("name").is_none()
        && fields.get("principal").is_some();
    let role = match default_role.filter(|_| fields.get("role").is_none()) {
        Some(role) => role.clone(),
        None if is_exact => fields.required("role", "db", read::role)?,
        None => fields.required("role", "db", |it| visible(it, "a role").and(read::role(it)))?,
    };
    let name = if is_exact { String::new() } else { fields.required(own[0], "orders", name)? };
    let mut item = common(fields, ItemName { kind, role, name })?;
    item.agent = fields.optional("agent", |it| read::word(it, "an id, id suffix or hostname"))?;
    item.labels = fields.optional("labels", |it| labels(it, is_exact))?;
    item.placement.placement.attributes = fields.or_default("attributes", read::attributes)?;
    (item.placement.group, item.placement.placement.spread) =
        fields.optional("spread", spread)?.unzip();
    if kind == ItemKind::Volume {
        return volume(field, fields, item, false);
    }
    if is_exact {
        let parents = fields.or_default("parents", |it| it.list("[{role: eng}]", ITEMS_MAX))?;
        let mut stack = parents.into_iter().map(parent).collect::<Result<Vec<_>, _>>()?;
        stack.push(stack_entry(fields, item.name.role.clone())?);
        item.stack = Some(stack.into());
    } else if let Some(key) = fields.get("parents").or(fields.get("static")) {
        return Err(key.error("is only for a reservation with `principal` and without `name`"));
    }
    reservation(field, fields, item)
}

/// Reads [`COMMON_KEYS`].
fn common(fields: Fields<'_>, name: ItemName) -> Result<Item, InvalidFile> {
    let disk = fields.optional("disk", read::disk)?;
    Ok(Item {
        name,
        stack: None,
        amounts: Amounts::new(),
        is_absent: fields.or("absent", false, Field::flag)?,
        volumes: None,
        agent: None,
        placement: DeclaredPlacement { disk, ..DeclaredPlacement::default() },
        labels: None,
        owner: fields.optional("principal", owner)?,
        path: None,
        protected: None,
        shared: None,
        awaits_import: false,
    })
}

/// With `is_exact`, here and below, a value describes what another program made. It is then not
/// checked for typing errors.
fn volume(
    field: Field<'_>,
    fields: Fields<'_>,
    mut item: Item,
    is_exact: bool,
) -> Result<Item, InvalidFile> {
    if !item.is_absent {
        let size = fields.required("size", "10GiB", read::size)?;
        item.amounts.insert("disk".to_owned(), Value::Scalar(size));
    }
    item.path = fields.optional("path", |it| {
        if is_exact { it.raw_text("a path").map(str::to_owned) } else { path(it) }
    })?;
    item.shared = fields.optional("shared", Field::flag)?;
    item.awaits_import = fields.or("await_import", false, Field::flag)?;
    item.protected = fields.optional("protected", Field::flag)?;
    if item.protected == Some(true) && item.is_absent {
        return Err(field.error(format!("{} is both protected and absent", quote(&item.name.name))));
    }
    Ok(item)
}

fn nested_volume(field: Field<'_>, parent: &Item) -> Result<Item, InvalidFile> {
    let field = Field { key: "a reservation's volume", ..field };
    let keys = [VOLUME_KEYS, COMMON_KEYS].concat();
    if let Some(key) = TOP_LEVEL_KEYS.iter().find(|it| field.node.get(it).is_some()) {
        return Err(field.error(format!("`{key}` belongs to the reservation; move it there")));
    }
    let (fields, is_exact) = (fields(field, NESTED_VOLUME, &keys)?, parent.stack.is_some());
    let name = fields.required("id", "orders", |it| {
        if is_exact { volume_id(it, it.raw_text("an id")?) } else { name(it) }
    })?;
    let role = parent.name.role.clone();
    let mut item = common(fields, ItemName { kind: ItemKind::Volume, role, name })?;
    item.is_absent |= parent.is_absent;
    volume(field, fields, item, is_exact)
}

fn reservation(field: Field<'_>, fields: Fields<'_>, mut item: Item) -> Result<Item, InvalidFile> {
    let is_exact = item.stack.is_some();
    let volumes = fields.optional("volumes", |list| {
        let entries = list.list(&format!("[{NESTED_VOLUME}]"), usize::MAX)?;
        entries.into_iter().map(|it| nested_volume(it, &item)).collect::<Result<Vec<_>, _>>()
    })?;
    item.volumes = volumes.or_else(|| is_exact.then(Vec::new));
    let has_amounts = fields.get("resources").is_some();
    if fields.or("static", false, Field::flag)? {
        if has_amounts || item.is_absent {
            return Err(field.error("is static, so its agent sets its amounts; list only volumes"));
        }
    } else if !item.is_absent && (has_amounts || item.nested().is_empty()) {
        item.amounts =
            fields.required("resources", read::RESOURCES_EXAMPLE, |it| amounts(it, is_exact))?;
    }
    if let Some(disk) = fields.get("disk")
        && !item.is_absent
        && !item.amounts.contains_key("disk")
    {
        return Err(
            disk.error("chooses the disk of `resources`, which has none; move it to a volume")
        );
    }
    if is_exact {
        let labels = item
            .labels
            .iter()
            .flat_map(Labels::as_slice)
            .map(|it| format!("{}={}", it.key, it.value.as_deref().unwrap_or_default()));
        let volume = item.nested().first().map(|it| format!("with {}", it.name.name));
        let marks = Vec::from_iter(labels.chain(volume));
        if marks.is_empty() && item.agent.is_none() {
            return Err(field.error("needs a name, an agent, labels or volumes to identify it"));
        }
        let text = if marks.is_empty() { "unnamed".to_owned() } else { marks.join(" ") };
        item.name.name = format!("({text})");
    }
    Ok(item)
}

fn parent(field: Field<'_>) -> Result<Reservation, InvalidFile> {
    let keys = ["role", "principal", "labels", "static"];
    let fields = fields(Field { key: "a parent", ..field }, "{role: eng}", &keys)?;
    stack_entry(fields, fields.required("role", "eng", read::role)?)
}

fn stack_entry(fields: Fields<'_>, role: Role) -> Result<Reservation, InvalidFile> {
    let is_static = fields.or("static", false, Field::flag)?;
    Ok(Reservation {
        kind: if is_static { ReservationKind::Static } else { ReservationKind::Dynamic },
        role,
        principal: fields.optional("principal", owner)?.and_then(|it| it.0),
        labels: fields.or_default("labels", |it| labels(it, true))?,
    })
}

fn owner(field: Field<'_>) -> Result<Owner, InvalidFile> {
    let expected = "a principal, or \"\" for none";
    if field.raw_text(expected)?.is_empty() {
        return Ok(Owner(None));
    }
    Ok(Owner(Some(Principal::new(visible(field, expected)?))))
}

fn spread(field: Field<'_>) -> Result<(String, Spread), InvalidFile> {
    let fields = fields(field, "{group: kafka, by: rack}", &["group", "by"])?;
    Ok((fields.required("group", "kafka", name)?, fields.required("by", "agent", read::spread)?))
}

/// Reads a mapping, or a list of mappings, in which a key can repeat.
fn labels(field: Field<'_>, is_exact: bool) -> Result<Labels, InvalidFile> {
    let (example, mut labels) = ("{app: kafka}", Vec::new());
    for mapping in if field.is_list() { field.list(example, usize::MAX)? } else { vec![field] } {
        if field.is_list() && mapping.node.get("key").and(mapping.node.get("value")).is_some() {
            return Err(mapping.error(format!("write a label as `KEY: VALUE`, as in {example}")));
        }
        for entry in mapping.entries(example)? {
            if !is_exact && entry.key.starts_with("holdfast.") && entry.key != TTL_LABEL {
                return Err(entry.error("the masters set this label; choose another key"));
            }
            let has_value = !matches!(entry.node.value, tree::Value::Null);
            let value =
                has_value.then(|| entry.raw_text("a value, or null for none")).transpose()?;
            labels.push(Label { key: entry.key.into(), value: value.map(Into::into) });
        }
    }
    Ok(labels.into())
}

/// Refuses what word processors and unfilled templates leave in a name. It would look like that of
/// an existing item, or be shared by several, and yet create a new one.
fn visible<'a>(field: Field<'a>, expected: &str) -> Result<&'a str, InvalidFile> {
    let text = field.text(expected)?;
    match text.chars().find(|it| !it.is_ascii() && !it.is_alphanumeric() || "${}".contains(*it)) {
        Some(odd) => Err(field.error(format!(
            "{} contains the character '{}'; type it again in plain text",
            quote(text),
            odd.escape_default()
        ))),
        None => Ok(text),
    }
}

fn name(field: Field<'_>) -> Result<String, InvalidFile> {
    volume_id(field, visible(field, "a name")?)
}

fn volume_id(field: Field<'_>, text: &str) -> Result<String, InvalidFile> {
    VolumeId::parse(text).map(|it| it.to_string()).map_err(|error| field.error(error))
}

fn path(field: Field<'_>) -> Result<String, InvalidFile> {
    let expected = "one directory name such as data";
    let text = field.text(expected)?;
    if is_file_name(text) { Ok(text.to_owned()) } else { Err(field.mismatch(expected)) }
}

fn amounts(field: Field<'_>, is_exact: bool) -> Result<Amounts, InvalidFile> {
    let mut amounts = Amounts::new();
    for entry in field.entries(read::RESOURCES_EXAMPLE)? {
        if let Some(meant) =
            standard_name(entry.key).filter(|meant| !is_exact && *meant != entry.key)
        {
            return Err(entry.error(format!("unknown resource; did you mean '{meant}'?")));
        }
        let value = match entry.key {
            "cpus" => Value::Scalar(entry.parse("a number such as 0.5", units::cpus)?),
            "mem" | "disk" => Value::Scalar(read::size(entry)?),
            "ports" => ports(entry)?,
            _ => match parse::value(entry.text("a number")?) {
                Ok(ParsedValue::Ranges(ranges)) if ranges.count() > 0 => Value::Ranges(ranges),
                Ok(ParsedValue::Set(items)) if !items.is_empty() => {
                    Value::Set(items.into_iter().collect())
                }
                _ => Value::Scalar(entry.parse("a number", units::amount)?),
            },
        };
        amounts.insert(entry.key.to_owned(), value);
    }
    match amounts.len() {
        1..=ITEMS_MAX => Ok(amounts),
        0 => Err(field.error("is empty; to release the reservation, write `absent: true`")),
        count => Err(field.error(format!("{count} entries exceed the limit of {ITEMS_MAX}"))),
    }
}

/// Reads numbers and ranges, in a list or separated by commas.
fn ports(field: Field<'_>) -> Result<Value, InvalidFile> {
    let (expected, mut ranges) = ("port numbers such as 31000-31009", Vec::new());
    for item in if field.is_list() { field.list(expected, usize::MAX)? } else { vec![field] } {
        for part in item.text(expected)?.trim_matches(['[', ']']).split(',') {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            ranges.push(format!("{first}-{last}"));
        }
    }
    match parse::value(&format!("[{}]", ranges.join(","))) {
        Ok(ParsedValue::Ranges(ports)) if ports.count() > 0 => Ok(Value::Ranges(ports)),
        _ => Err(field.mismatch(expected)),
    }
}
