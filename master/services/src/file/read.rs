//! Reads the value of each key, and checks the rules that concern only that key.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use edge::auth::user::UserSpec;
use master_leader::state::services::definition::{
    DiskChoice, Health, INSTANCES_MAX, ITEMS_MAX, Members, PEERS_MAX, Placement, Probe, Ready,
    Spread, StartOrder, Uri, Volume, check_name, port_variable,
};
use resources::resource::value::Scalar;
use resources::types::role::Role;

use super::fields::{Field, Fields};
use super::{InvalidFile, STANDARD_RESOURCES, quote, units, vocabulary};

pub(super) const RESOURCES_EXAMPLE: &str = "{cpus: 0.5, mem: 256MiB}";
const VOLUME_EXAMPLE: &str = "{name: data, path: data, size: 1GiB}";

pub(super) fn instances(field: Field<'_>) -> Result<u32, InvalidFile> {
    field.count(INSTANCES_MAX)
}

pub(super) fn image(field: Field<'_>) -> Result<String, InvalidFile> {
    word(field, "an image such as redis:7")
}

pub(super) fn max_unavailable(field: Field<'_>) -> Result<u32, InvalidFile> {
    match field.count(INSTANCES_MAX)? {
        0 => Err(field.error("must be at least 1, or no instance could ever be updated or moved")),
        count => Ok(count),
    }
}

/// Reads a value that contains no white space.
pub(super) fn word(field: Field<'_>, expected: &str) -> Result<String, InvalidFile> {
    field.parse(expected, |text| {
        if text.contains(|c: char| c.is_whitespace() || c.is_control()) {
            return Err(format!("expected {expected}, without spaces, found {}", quote(text)));
        }
        Ok(text.to_owned())
    })
}

pub(super) fn user(field: Field<'_>) -> Result<String, InvalidFile> {
    let user = word(field, "a user name or id")?;
    UserSpec::parse(&user).map_err(|reason| field.error(reason))?;
    Ok(user)
}

pub(super) fn command(field: Field<'_>) -> Result<String, InvalidFile> {
    field.text("a shell command as one string").map(str::to_owned)
}

pub(super) fn duration(field: Field<'_>) -> Result<u64, InvalidFile> {
    field.parse("a duration such as 30s", |text| units::duration_ms(text, 24))
}

pub(super) fn name(field: Field<'_>) -> Result<String, InvalidFile> {
    field.parse("a name", |text| {
        check_name(text).map(|()| text.to_owned()).map_err(|rule| {
            let plain = text.to_lowercase().replace([' ', '.', '/'], "-");
            match check_name(&plain) {
                Ok(()) => format!("{rule}; did you mean '{plain}'?"),
                Err(_) => rule,
            }
        })
    })
}

pub(super) fn role(field: Field<'_>) -> Result<Role, InvalidFile> {
    field.parse("a role", |text| match Role::parse(text) {
        Ok(role) if role.is_star() => Err("'*' cannot reserve resources; name a role".to_owned()),
        role => role.map_err(|error| error.to_string()),
    })
}

/// The names of ports or volumes, with their lines. `a-b` and `a_b` are the same name, because they
/// would share an environment variable.
#[derive(Default)]
pub(super) struct Names(BTreeMap<String, usize>);

impl Names {
    fn add(&mut self, field: Field<'_>, kind: &str) -> Result<String, InvalidFile> {
        self.insert(name(field)?, field, kind)
    }

    pub(super) fn insert(
        &mut self,
        name: String,
        field: Field<'_>,
        kind: &str,
    ) -> Result<String, InvalidFile> {
        match self.0.insert(port_variable(&name), field.node.line) {
            None => Ok(name),
            Some(first) => Err(field.error(format!(
                "a {kind} named '{name}' is already on line {first}; rename or remove one of them"
            ))),
        }
    }
}

pub(super) fn ports(field: Field<'_>) -> Result<Vec<String>, InvalidFile> {
    let mut names = Names::default();
    if field.is_map() {
        let mut all = Vec::new();
        for entry in field.entries("{sql: 5432}")? {
            check_name(entry.key).map_err(|rule| entry.error(rule))?;
            all.push(names.insert(entry.key.to_owned(), entry, "port")?);
        }
        if all.len() > ITEMS_MAX {
            return Err(
                field.error(format!("{} entries exceed the limit of {ITEMS_MAX}", all.len()))
            );
        }
        // Tools reorder the keys of a mapping, which must not restart the service.
        all.sort();
        return Ok(all);
    }
    let port = |item: Field<'_>| {
        let text = item.text("a name such as main")?;
        if text.starts_with(|c: char| c.is_ascii_digit()) {
            return Err(item.error(format!(
                "{} is not a name; write `ports: {{main: 5432}}` for a fixed number, or \
                 `ports: [main]` and use $PORT_MAIN in the command",
                quote(text)
            )));
        }
        names.add(item, "port")
    };
    field.list("[main]", ITEMS_MAX)?.into_iter().map(port).collect()
}

pub(super) fn fixed_ports(field: Field<'_>) -> Result<BTreeMap<String, u16>, InvalidFile> {
    let mut fixed = BTreeMap::new();
    for entry in if field.is_map() { field.entries("{sql: 5432}")? } else { Vec::new() } {
        let expected = "a number from 1 to 65535, or any";
        let text = entry.text(expected)?;
        if text == "any" {
            continue;
        }
        let number = text.parse::<u16>().ok().filter(|number| *number > 0);
        let number = number.ok_or_else(|| entry.mismatch(expected))?;
        if let Some((other, _)) = fixed.iter().find(|(_, it)| **it == number) {
            return Err(entry.error(format!("the port '{other}' already has the number {number}")));
        }
        fixed.insert(entry.key.to_owned(), number);
    }
    Ok(fixed)
}

pub(super) fn order(field: Field<'_>) -> Result<StartOrder, InvalidFile> {
    let expected = "serial or parallel";
    match field.text(expected)?.to_ascii_lowercase().as_str() {
        "serial" => Ok(StartOrder::Serial),
        "parallel" => Ok(StartOrder::Parallel),
        _ => Err(field.mismatch(expected)),
    }
}

pub(super) fn after(field: Field<'_>) -> Result<Vec<String>, InvalidFile> {
    let mut names = Vec::new();
    for item in field.list("[etcd]", ITEMS_MAX)? {
        let name = name(item)?;
        if names.contains(&name) {
            return Err(item.error(format!("'{name}' is listed twice; remove one of them")));
        }
        names.push(name);
    }
    Ok(names)
}

pub(super) fn uris(field: Field<'_>) -> Result<Vec<Uri>, InvalidFile> {
    field.list("[https://example.com/app.tar.gz]", ITEMS_MAX)?.into_iter().map(uri).collect()
}

fn uri(field: Field<'_>) -> Result<Uri, InvalidFile> {
    let plain = |field: Field<'_>| -> Result<Uri, InvalidFile> {
        let value = field.text("a URL or a path")?.to_owned();
        Ok(Uri { value, executable: false, extract: true, cache: false, output_file: None })
    };
    if !field.is_map() {
        return plain(field);
    }
    let keys = ["value", "executable", "extract", "cache", "output_file"];
    let fields = field.fields("{value: URL}", &keys)?;
    let plain = fields.required("value", "https://example.com/app.tar.gz", plain)?;
    let output_file = fields.optional("output_file", output_file)?;
    Ok(Uri {
        executable: fields.or("executable", plain.executable, Field::flag)?,
        extract: fields.or("extract", plain.extract, Field::flag)?,
        cache: fields.or("cache", plain.cache, Field::flag)?,
        output_file: output_file.map(str::to_owned),
        value: plain.value,
    })
}

fn output_file(field: Field<'_>) -> Result<&str, InvalidFile> {
    let text = field.text("a file name")?;
    if normal_path(text).is_none_or(|path| path.starts_with('/')) {
        return Err(field.error(format!("{} leaves the sandbox; write a file name", quote(text))));
    }
    Ok(text)
}

pub(super) fn size(field: Field<'_>) -> Result<Scalar, InvalidFile> {
    field.parse("a size such as 256MiB", units::size)
}

pub(super) fn amounts(field: Field<'_>) -> Result<BTreeMap<String, Scalar>, InvalidFile> {
    let fields =
        field.fields(RESOURCES_EXAMPLE, &[&STANDARD_RESOURCES[..], &["custom"]].concat())?;
    let mut amounts = BTreeMap::new();
    for entry in STANDARD_RESOURCES.into_iter().filter_map(|key| fields.get(key)) {
        let amount = match entry.key {
            "cpus" => entry.parse("a number such as 0.5", units::cpus)?,
            "gpus" => Scalar::from_milli(i64::from(entry.count(u16::MAX.into())?) * 1000),
            _ => size(entry)?,
        };
        if amount.is_positive() {
            amounts.insert(entry.key.to_owned(), amount);
        }
    }
    for entry in fields.or_default("custom", |it| it.entries("{fpga: 1}"))? {
        if STANDARD_RESOURCES.contains(&entry.key) || entry.key == "ports" {
            return Err(entry.error("is not a custom resource; move it out of custom"));
        }
        amounts.insert(entry.key.to_owned(), entry.parse("a number", units::amount)?);
    }
    match amounts.len() {
        0 => Err(field.error(format!("is empty; write, for example, {RESOURCES_EXAMPLE}"))),
        1..=ITEMS_MAX => Ok(amounts),
        count => Err(field.error(format!("{count} entries exceed the limit of {ITEMS_MAX}"))),
    }
}

pub(super) fn volumes(field: Field<'_>) -> Result<Vec<Volume>, InvalidFile> {
    let mut names = Names::default();
    let mut volumes: Vec<Volume> = Vec::new();
    for item in field.list(&format!("[{VOLUME_EXAMPLE}]"), ITEMS_MAX)? {
        let item = Field { key: "a volume", ..item };
        let fields = item.fields(VOLUME_EXAMPLE, &["name", "path", "size", "disk"])?;
        let name = fields.required("name", "data", |it| names.add(it, "volume"))?;
        let path = fields.or("path", name.clone(), |it| it.parse("a path", volume_path))?;
        if let Some(other) = volumes.iter().find(|other| overlap(&path, &other.path)) {
            return Err(fields.get("path").unwrap_or(item).error(format!(
                "{} overlaps the path of the volume '{}'; give each volume its own directory",
                quote(&path),
                other.name
            )));
        }
        let size = fields.required("size", "1GiB", size)?;
        volumes.push(Volume { name, path, size, disk: fields.optional("disk", disk)? });
    }
    Ok(volumes)
}

/// Returns whether the paths are equal, or one lies under the other.
pub(super) fn overlap(one: &str, other: &str) -> bool {
    Path::new(one).starts_with(other) || Path::new(other).starts_with(one)
}

/// Normalizes a path, so that `./data/` and `data` are the same definition. Returns `None` if it
/// contains `..` or no name.
pub(super) fn normal_path(text: &str) -> Option<String> {
    let path: PathBuf =
        Path::new(text).components().filter(|it| *it != Component::CurDir).collect();
    let has_parent = path.components().any(|it| it == Component::ParentDir);
    let text = (!has_parent && path.file_name().is_some()).then(|| path.to_string_lossy())?;
    // Without its `/`, the text `log /` ends in white space, which the next parse would remove.
    if text.trim() == text { Some(text.into_owned()) } else { normal_path(text.trim()) }
}

fn volume_path(text: &str) -> Result<String, String> {
    normal_path(text)
        .ok_or_else(|| format!("{} must name a directory without '..', such as data", quote(text)))
}

pub(super) fn disk(field: Field<'_>) -> Result<DiskChoice, InvalidFile> {
    let expected = "root, path, mount or the directory of a disk, such as /mnt/ssd";
    let text = field.text(expected)?;
    match (text.to_ascii_lowercase().as_str(), normal_path(text)) {
        ("root", _) => Ok(DiskChoice::Root),
        ("path", _) => Ok(DiskChoice::Path),
        ("mount", _) => Ok(DiskChoice::Mount),
        (_, Some(root)) if root.starts_with('/') => Ok(DiskChoice::At(root)),
        _ => Err(field.mismatch(expected)),
    }
}

fn probe(field: Field<'_>, fields: Fields<'_>) -> Result<Probe, InvalidFile> {
    let probe = match (fields.get("tcp"), fields.get("http"), fields.get("command")) {
        (Some(tcp), None, None) if tcp.is_map() => {
            let port = tcp.fields("{port: main}", &["port"])?.required("port", "main", port)?;
            Probe::Tcp { port }
        }
        (Some(tcp), None, None) => Probe::Tcp { port: port(tcp)? },
        (None, Some(http), None) => http_probe(http)?,
        (None, None, Some(field)) => Probe::Command(command(field)?),
        _ => return Err(field.error("needs exactly one of tcp, http and command")),
    };
    Ok(probe)
}

pub(super) fn positive_duration(field: Field<'_>) -> Result<u64, InvalidFile> {
    match duration(field)? {
        0 => Err(field.error("must be at least 1ms")),
        ms => Ok(ms),
    }
}

pub(super) fn ready(field: Field<'_>) -> Result<Ready, InvalidFile> {
    let keys = ["tcp", "http", "command", "interval", "timeout", "failures"];
    let fields = field.fields("{tcp: main}", &keys)?;
    let failures = |field: Field<'_>| match field.count(u16::MAX.into())? {
        0 => Err(field.error("must be at least 1")),
        count => Ok(count),
    };
    Ok(Ready {
        probe: probe(field, fields)?,
        interval_ms: fields.optional("interval", positive_duration)?,
        timeout_ms: fields.optional("timeout", positive_duration)?,
        failures: fields.optional("failures", failures)?,
    })
}

pub(super) fn members(field: Field<'_>) -> Result<Members, InvalidFile> {
    let fields = field.fields("{join: ./add, leave: ./remove}", &["join", "leave", "timeout"])?;
    let (join, leave) = (fields.optional("join", command)?, fields.optional("leave", command)?);
    if join.is_none() && leave.is_none() {
        return Err(field.error("needs join, leave or both"));
    }
    Ok(Members { join, leave, timeout_ms: fields.optional("timeout", positive_duration)? })
}

pub(super) fn scratch(field: Field<'_>) -> Result<Vec<String>, InvalidFile> {
    let path = |text: &str| {
        let path = volume_path(text)?;
        let hint = "must be absolute; all processes share the sandbox already";
        if path.starts_with('/') { Ok(path) } else { Err(format!("{} {hint}", quote(text))) }
    };
    let items = field.list("[/etc/app]", ITEMS_MAX)?;
    items.into_iter().map(|item| item.parse("an absolute path", path)).collect()
}

pub(super) fn health(field: Field<'_>) -> Result<Health, InvalidFile> {
    let fields = field.fields("{tcp: main}", vocabulary::HEALTH)?;
    Ok(Health {
        probe: probe(field, fields)?,
        interval_ms: fields.optional("interval", positive_duration)?,
        timeout_ms: fields.optional("timeout", positive_duration)?,
        grace_ms: fields.optional("grace", duration)?,
        failures: fields.optional("failures", |it| it.count(u16::MAX.into()))?,
    })
}

fn http_probe(field: Field<'_>) -> Result<Probe, InvalidFile> {
    let fields = field.fields("{port: main, path: /health}", &["port", "path"])?;
    let path = |field: Field<'_>| match word(field, "a path such as /health")? {
        path if path.starts_with('/') => Ok(path),
        path => Err(field.error(format!("did you mean {}?", quote(&format!("/{path}"))))),
    };
    Ok(Probe::Http {
        port: fields.required("port", "main", port)?,
        path: fields.or("path", "/".to_owned(), path)?,
    })
}

fn port(field: Field<'_>) -> Result<String, InvalidFile> {
    field.text("the name of a port").map(str::to_owned)
}

pub(super) fn spread(field: Field<'_>) -> Result<Spread, InvalidFile> {
    match word(field, "agent or the name of an attribute")? {
        name if name == "agent" => Ok(Spread::Agent),
        name if ["agent", "agents"].contains(&name.to_lowercase().as_str()) => {
            let name = quote(&name);
            Err(field.error(format!("{name} would name an attribute; did you mean 'agent'?")))
        }
        name => Ok(Spread::Attribute(name)),
    }
}

pub(super) fn attributes(field: Field<'_>) -> Result<BTreeMap<String, String>, InvalidFile> {
    let mut attributes = BTreeMap::new();
    for entry in field.entries("{rack: r1}")? {
        attributes.insert(entry.key.to_owned(), entry.text("the attribute's value")?.to_owned());
    }
    Ok(attributes)
}

pub(super) fn placement(field: Field<'_>) -> Result<Placement, InvalidFile> {
    let fields = field.fields("{spread: agent}", vocabulary::PLACEMENT)?;
    let attributes = fields.or_default("attributes", attributes)?;
    let hosts = |field: Field<'_>| match field.list("[db1, db2]", PEERS_MAX as usize)? {
        items if items.is_empty() => Err(field.error("is empty; name a host, or remove the key")),
        items => items.into_iter().map(|it| word(it, "a hostname or an address")).collect(),
    };
    let hosts = fields.or_default("hosts", hosts)?;
    Ok(Placement { spread: fields.optional("spread", spread)?, attributes, hosts })
}
