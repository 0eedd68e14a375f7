//! Reads the desired state of volumes and reservations, which `docs/start/reservations.md`
//! describes.

use std::collections::BTreeMap;

use edge::input::closest;
use master_core::state::desired::{Amounts, Item, ItemKind, ItemName};
use master_core::state::services::definition::{DEFINITION_BYTES_MAX, ITEMS_MAX};
use resources::format::parse::{self, ParsedValue};
use resources::operation::rules::is_file_name;
use resources::resource::standard_name;
use resources::resource::value::Value;
use resources::types::id::VolumeId;

use super::fields::{Field, Fields};
use super::{InvalidFile, quote, read, tree, units};

/// Maximum number of items in a file. Their operations must fit one transaction.
const FILE_ITEMS_MAX: usize = 256;

const VOLUME: &str = "{id: orders, role: db, size: 10GiB}";
const RESERVATION: &str = "{name: batch, role: ads, resources: {cpus: 2}}";

/// Parses YAML or JSON. The lists of several YAML documents are joined.
///
/// # Errors
/// Reports the first error.
pub fn parse(text: &str) -> Result<Vec<Item>, InvalidFile> {
    let too_large =
        |limit: String| InvalidFile::whole(format!("the file exceeds {limit}; split it"));
    if text.len() > DEFINITION_BYTES_MAX {
        return Err(too_large(format!("{DEFINITION_BYTES_MAX} bytes")));
    }
    let (mut items, mut lines) = (Vec::new(), BTreeMap::new());
    for node in &tree::documents(text.trim_start_matches('\u{feff}'))? {
        if node.get("command").or(node.get("image")).is_some() {
            let message = "this is a service; deploy it with `holdfast service apply`";
            return Err(InvalidFile::at(node.line, message));
        }
        let lists = [("volumes", ItemKind::Volume), ("reservations", ItemKind::Reservation)];
        let example = format!("`volumes: [{VOLUME}]`");
        let file = fields(Field { key: "the file", node }, &example, &lists.map(|it| it.0))?;
        for ((key, kind), example) in lists.into_iter().zip([VOLUME, RESERVATION]) {
            for field in file.or_default(key, |it| it.list(&format!("[{example}]"), usize::MAX))? {
                let item = item(field, kind)?;
                if let Some(first) = lines.insert(item.name.clone(), field.node.line) {
                    let message = format!("{} is already on line {first}; remove one", item.name);
                    return Err(InvalidFile::at(field.node.line, message));
                }
                items.push(item);
            }
        }
    }
    if items.len() > FILE_ITEMS_MAX {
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

fn item(field: Field<'_>, kind: ItemKind) -> Result<Item, InvalidFile> {
    let (key, example, own): (_, _, &[&str]) = match kind {
        ItemKind::Volume => ("a volume", VOLUME, &["id", "size", "path", "protected"]),
        ItemKind::Reservation => ("a reservation", RESERVATION, &["name", "resources"]),
    };
    let keys = [own, &["role", "agent", "attributes", "absent"][..]].concat();
    let fields = fields(Field { key, ..field }, example, &keys)?;
    let name = fields.required(own[0], "orders", name)?;
    let role = fields.required("role", "db", |it| visible(it, "a role").and(read::role(it)))?;
    let amounts = match kind {
        _ if fields.or("absent", false, Field::flag)? => Amounts::new(),
        ItemKind::Volume => {
            let size = fields.required("size", "10GiB", read::size)?;
            Amounts::from([("disk".to_owned(), Value::Scalar(size))])
        }
        ItemKind::Reservation => fields.required("resources", read::RESOURCES_EXAMPLE, amounts)?,
    };
    let protected = fields.optional("protected", Field::flag)?;
    if protected == Some(true) && amounts.is_empty() {
        return Err(field.error(format!("{} is both protected and absent", quote(&name))));
    }
    let mut attributes = BTreeMap::new();
    for entry in fields.or_default("attributes", |it| it.entries("{rack: r1}"))? {
        attributes.insert(entry.key.to_owned(), entry.text("a value")?.to_owned());
    }
    Ok(Item {
        name: ItemName { kind, role, name },
        amounts,
        agent: fields.optional("agent", |it| read::word(it, "an id, id suffix or hostname"))?,
        attributes,
        path: fields.optional("path", path)?,
        protected,
    })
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
    let id = VolumeId::parse(visible(field, "a name")?);
    id.map(|it| it.to_string()).map_err(|error| field.error(error))
}

fn path(field: Field<'_>) -> Result<String, InvalidFile> {
    let expected = "one directory name such as data";
    let text = field.text(expected)?;
    if is_file_name(text) { Ok(text.to_owned()) } else { Err(field.mismatch(expected)) }
}

fn amounts(field: Field<'_>) -> Result<Amounts, InvalidFile> {
    let mut amounts = Amounts::new();
    for entry in field.entries(read::RESOURCES_EXAMPLE)? {
        if let Some(meant) = standard_name(entry.key).filter(|meant| *meant != entry.key) {
            return Err(entry.error(format!("unknown resource; did you mean '{meant}'?")));
        }
        let value = match entry.key {
            "cpus" => Value::Scalar(entry.parse("a number such as 0.5", units::cpus)?),
            "mem" | "disk" => Value::Scalar(read::size(entry)?),
            "ports" => ports(entry)?,
            _ => Value::Scalar(entry.parse("a number", units::amount)?),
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
