//! Converts the tree of a file to a `Definition`, with one function for each key.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use edge::auth::user::UserSpec;
use edge::input::closest;
use resources::resource::value::Scalar;
use resources::types::role::Role;

use super::fields::Field;
use super::tree::Node;
use super::{InvalidFile, STANDARD_RESOURCES, quote, units};
use crate::state::services::definition::{
    Definition, Health, INSTANCES_MAX, ITEMS_MAX, PEERS_MAX, Placement, Probe, Spread, Uri, Volume,
    check_name, port_variable,
};

/// The top-level keys.
pub(super) const KEYS: [&str; 16] = [
    "name",
    "role",
    "instances",
    "user",
    "image",
    "command",
    "env",
    "uris",
    "resources",
    "ports",
    "volumes",
    "health",
    "placement",
    "wait_for_peers",
    "stop_grace",
    "max_unavailable",
];

/// The variables that every instance gets, apart from those of its ports.
const INSTANCE_VARIABLES: [&str; 5] = [
    "HOLDFAST_SERVICE",
    "HOLDFAST_INSTANCE",
    "HOLDFAST_INDEX",
    "HOLDFAST_INSTANCES",
    "HOLDFAST_HOST",
];

const RESOURCES_EXAMPLE: &str = "{cpus: 0.5, mem: 256MiB}";
const VOLUME_EXAMPLE: &str = "{name: data, path: data, size: 1GiB}";

pub(super) fn definition(node: &Node) -> Result<Definition, InvalidFile> {
    let file = Field { key: "the service", node }.fields("`name: cache`", &KEYS)?;
    let ports = file.optional("ports", ports)?.unwrap_or_default();
    let image = file.optional("image", |it| word(it, "an image such as redis:7"))?;
    if image.is_none() {
        file.required("command", "exec ./server")?;
    }
    let instances = file.optional("instances", |it| it.count(INSTANCES_MAX))?.unwrap_or(1);
    let wait_for_peers = |field: Field<'_>| match field.flag()? {
        true if instances > PEERS_MAX => {
            Err(field.error(format!("allows at most {PEERS_MAX} instances, not {instances}")))
        }
        flag => Ok(flag),
    };
    Ok(Definition {
        name: name(file.required("name", "cache")?)?,
        role: role(file.required("role", "db")?)?,
        instances,
        command: file.optional("command", command)?,
        user: file.optional("user", user)?,
        image,
        env: file.optional("env", |it| environment(it, &ports))?.unwrap_or_default(),
        uris: file.optional("uris", uris)?.unwrap_or_default(),
        resources: amounts(file.required("resources", RESOURCES_EXAMPLE)?)?,
        volumes: file.optional("volumes", volumes)?.unwrap_or_default(),
        health: file.optional("health", |it| health(it, &ports))?,
        placement: file.optional("placement", placement)?.unwrap_or_default(),
        wait_for_peers: file.optional("wait_for_peers", wait_for_peers)?.unwrap_or(false),
        stop_grace_ms: file.optional("stop_grace", duration)?,
        max_unavailable: file.optional("max_unavailable", max_unavailable)?,
        ports,
    })
}

fn max_unavailable(field: Field<'_>) -> Result<u32, InvalidFile> {
    match field.count(INSTANCES_MAX)? {
        0 => Err(field.error("must be at least 1, or no instance could ever be updated or moved")),
        count => Ok(count),
    }
}

/// Reads a value that contains no white space.
fn word(field: Field<'_>, expected: &str) -> Result<String, InvalidFile> {
    field.parse(expected, |text| {
        if text.contains(|c: char| c.is_whitespace() || c.is_control()) {
            return Err(format!("expected {expected}, without spaces, found {}", quote(text)));
        }
        Ok(text.to_owned())
    })
}

fn user(field: Field<'_>) -> Result<String, InvalidFile> {
    let user = word(field, "a user name or id")?;
    UserSpec::parse(&user).map_err(|reason| field.error(reason))?;
    Ok(user)
}

fn command(field: Field<'_>) -> Result<String, InvalidFile> {
    field.text("a shell command as one string").map(str::to_owned)
}

fn duration(field: Field<'_>) -> Result<u64, InvalidFile> {
    field.parse("a duration such as 30s", units::duration_ms)
}

fn name(field: Field<'_>) -> Result<String, InvalidFile> {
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

fn role(field: Field<'_>) -> Result<Role, InvalidFile> {
    field.parse("a role", |text| match Role::parse(text) {
        Ok(role) if role.is_star() => Err("'*' cannot reserve resources; name a role".to_owned()),
        role => role.map_err(|error| error.to_string()),
    })
}

/// The names of ports or volumes, with their lines. `a-b` and `a_b` are the same name, because they
/// would share an environment variable.
#[derive(Default)]
struct Names(BTreeMap<String, usize>);

impl Names {
    fn add(&mut self, field: Field<'_>, kind: &str) -> Result<String, InvalidFile> {
        let name = name(field)?;
        match self.0.insert(port_variable(&name), field.node.line) {
            None => Ok(name),
            Some(first) => Err(field.error(format!(
                "a {kind} named '{name}' is already on line {first}; rename or remove one of them"
            ))),
        }
    }
}

fn ports(field: Field<'_>) -> Result<Vec<String>, InvalidFile> {
    let mut names = Names::default();
    let port = |item: Field<'_>| {
        let text = item.text("a name such as main")?;
        if text.starts_with(|c: char| c.is_ascii_digit()) {
            return Err(item.error(format!(
                "{} is not a name; Holdfast chooses the number, so write `ports: [main]` and use \
                 $PORT_MAIN in the command",
                quote(text)
            )));
        }
        names.add(item, "port")
    };
    field.list("[main]", ITEMS_MAX)?.into_iter().map(port).collect()
}

fn environment(
    field: Field<'_>,
    ports: &[String],
) -> Result<BTreeMap<String, String>, InvalidFile> {
    let variable = |entry: Field<'_>| {
        let key = entry.key;
        if key.is_empty() || key.contains(|c: char| c == '=' || c.is_whitespace() || c == '\0') {
            return Err(entry.error("is not a variable name; write `NAME: value`"));
        }
        let port = key.strip_prefix("PORT_").or_else(|| key.strip_prefix("HOLDFAST_PEERS_"));
        let is_of_port = port.is_some_and(|port| ports.iter().any(|it| port_variable(it) == port));
        if is_of_port || INSTANCE_VARIABLES.contains(&key) {
            return Err(entry.error("Holdfast sets this variable; choose another name"));
        }
        Ok((key.to_owned(), entry.raw_text("a string (\"\" for an empty one)")?.to_owned()))
    };
    field.entries("{NAME: value}")?.into_iter().map(variable).collect()
}

fn uris(field: Field<'_>) -> Result<Vec<Uri>, InvalidFile> {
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
    let plain = plain(fields.required("value", "https://example.com/app.tar.gz")?)?;
    let output_file = fields.optional("output_file", |it| it.text("a file name"))?;
    Ok(Uri {
        executable: fields.optional("executable", Field::flag)?.unwrap_or(plain.executable),
        extract: fields.optional("extract", Field::flag)?.unwrap_or(plain.extract),
        cache: fields.optional("cache", Field::flag)?.unwrap_or(plain.cache),
        output_file: output_file.map(str::to_owned),
        ..plain
    })
}

fn size(field: Field<'_>) -> Result<Scalar, InvalidFile> {
    field.parse("a size such as 256MiB", units::size)
}

fn amounts(field: Field<'_>) -> Result<BTreeMap<String, Scalar>, InvalidFile> {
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
    for entry in fields.optional("custom", |it| it.entries("{fpga: 1}"))?.unwrap_or_default() {
        if STANDARD_RESOURCES.contains(&entry.key) || entry.key == "ports" {
            return Err(entry.error("is not a custom resource; move it out of custom"));
        }
        amounts.insert(entry.key.to_owned(), entry.parse("a number", units::amount)?);
    }
    if amounts.is_empty() {
        return Err(field.error(format!("is empty; write, for example, {RESOURCES_EXAMPLE}")));
    }
    Ok(amounts)
}

fn volumes(field: Field<'_>) -> Result<Vec<Volume>, InvalidFile> {
    let mut names = Names::default();
    let mut volumes: Vec<Volume> = Vec::new();
    for item in field.list(&format!("[{VOLUME_EXAMPLE}]"), ITEMS_MAX)? {
        let item = Field { key: "a volume", ..item };
        let fields = item.fields(VOLUME_EXAMPLE, &["name", "path", "size"])?;
        let name = names.add(fields.required("name", "data")?, "volume")?;
        let path = fields.optional("path", |it| it.parse("a path", volume_path))?;
        let path = path.unwrap_or_else(|| name.clone());
        let is_nested = |one: &str, other: &str| Path::new(one).starts_with(other);
        let overlaps =
            |other: &&Volume| is_nested(&path, &other.path) || is_nested(&other.path, &path);
        if let Some(other) = volumes.iter().find(overlaps) {
            return Err(fields.get("path").unwrap_or(item).error(format!(
                "{} overlaps the path of the volume '{}'; give each volume its own directory",
                quote(&path),
                other.name
            )));
        }
        volumes.push(Volume { name, path, size: size(fields.required("size", "1GiB")?)? });
    }
    Ok(volumes)
}

/// Normalizes a path, so that `./data/` and `data` are the same definition.
fn volume_path(text: &str) -> Result<String, String> {
    let path: PathBuf =
        Path::new(text).components().filter(|it| *it != Component::CurDir).collect();
    if path.components().any(|it| it == Component::ParentDir) || path.file_name().is_none() {
        return Err(format!("{} must name a directory without '..', such as data", quote(text)));
    }
    Ok(path.to_string_lossy().into_owned())
}

fn health(field: Field<'_>, ports: &[String]) -> Result<Health, InvalidFile> {
    let keys = ["tcp", "http", "command", "interval", "timeout", "grace", "failures"];
    let fields = field.fields("{tcp: main}", &keys)?;
    let probe = match (fields.get("tcp"), fields.get("http"), fields.get("command")) {
        (Some(tcp), None, None) if tcp.is_map() => {
            let port = tcp.fields("{port: main}", &["port"])?.required("port", "main")?;
            Probe::Tcp { port: known_port(port, ports)? }
        }
        (Some(tcp), None, None) => Probe::Tcp { port: known_port(tcp, ports)? },
        (None, Some(http), None) => http_probe(http, ports)?,
        (None, None, Some(field)) => Probe::Command(command(field)?),
        _ => return Err(field.error("needs exactly one of tcp, http and command")),
    };
    let positive = |field: Field<'_>| match duration(field)? {
        0 => Err(field.error("must be at least 1ms")),
        ms => Ok(ms),
    };
    Ok(Health {
        probe,
        interval_ms: fields.optional("interval", positive)?,
        timeout_ms: fields.optional("timeout", positive)?,
        grace_ms: fields.optional("grace", duration)?,
        failures: fields.optional("failures", |it| it.count(u16::MAX.into()))?,
    })
}

fn http_probe(field: Field<'_>, ports: &[String]) -> Result<Probe, InvalidFile> {
    let fields = field.fields("{port: main, path: /health}", &["port", "path"])?;
    let path = |field: Field<'_>| match word(field, "a path such as /health")? {
        path if path.starts_with('/') => Ok(path),
        path => Err(field.error(format!("did you mean {}?", quote(&format!("/{path}"))))),
    };
    Ok(Probe::Http {
        port: known_port(fields.required("port", "main")?, ports)?,
        path: fields.optional("path", path)?.unwrap_or_else(|| "/".to_owned()),
    })
}

fn known_port(field: Field<'_>, ports: &[String]) -> Result<String, InvalidFile> {
    field.parse("the name of a port", |text| {
        let ports: Vec<&str> = ports.iter().map(String::as_str).collect();
        if ports.contains(&text) {
            return Ok(text.to_owned());
        }
        let hint = match (closest(text, &ports), ports.as_slice()) {
            (Some(meant), _) | (None, &[meant]) => format!("did you mean '{meant}'?"),
            (None, []) => "declare it first, as in `ports: [main]`".to_owned(),
            (None, _) => format!("expected one of {}", ports.join(", ")),
        };
        Err(format!("no port is named {}; {hint}", quote(text)))
    })
}

fn placement(field: Field<'_>) -> Result<Placement, InvalidFile> {
    let fields = field.fields("{spread: agent}", &["spread", "attributes"])?;
    let spread =
        |field: Field<'_>| match word(field, "agent or the name of an attribute")? {
            name if name == "agent" => Ok(Spread::Agent),
            name if ["agent", "agents"].contains(&name.to_lowercase().as_str()) => Err(field
                .error(format!("{} would name an attribute; did you mean 'agent'?", quote(&name)))),
            name => Ok(Spread::Attribute(name)),
        };
    let mut attributes = BTreeMap::new();
    for entry in fields.optional("attributes", |it| it.entries("{rack: r1}"))?.unwrap_or_default() {
        attributes.insert(entry.key.to_owned(), entry.text("the attribute's value")?.to_owned());
    }
    Ok(Placement { spread: fields.optional("spread", spread)?, attributes })
}
