//! Typed access to the tree. Every error names the line, the key and what was expected.

use edge::input::closest;

use super::tree::{Entry, Node, Value};
use super::{InvalidFile, STANDARD_RESOURCES, excerpt, quote};

/// Our keys, each with those of Kubernetes, Nomad, Compose and Marathon that it replaces, in
/// lowercase and without `_`.
const SYNONYMS: &[(&str, &str)] = &[
    ("after", "dependson links"),
    ("capabilities", "capadd securitycontext"),
    ("command", "cmd entrypoint exec test"),
    ("cpus", "cores"),
    ("disk", "storageclassname"),
    ("env", "environment envfile envfrom secrets vault"),
    ("failures", "consecutivefailures failurethreshold retries"),
    ("files", "configs configmap template"),
    ("grace", "initialdelayseconds startperiod"),
    ("health", "check checkrestart livenessprobe startupprobe"),
    ("http", "httpget"),
    ("image", "container"),
    ("init", "initcontainers prestart"),
    ("instances", "count replicas"),
    ("interval", "periodseconds"),
    ("limits", "ulimit ulimits shmsize"),
    ("max_unavailable", "maxparallel update updatestrategy"),
    ("mem", "memory ram"),
    ("min_ready", "minreadyseconds minhealthytime"),
    ("mode", "perms defaultmode"),
    ("name", "id"),
    ("order", "podmanagementpolicy"),
    ("path", "containerpath destination mount mountpath target"),
    ("placement", "affinity constraint constraints nodeselector"),
    ("ports", "expose network"),
    ("ready", "readinessprobe"),
    ("scratch", "emptydir ephemeraldisk tmpfs"),
    ("secret", "secretkeyref valuefrom"),
    ("sidecars", "containers"),
    ("size", "storage"),
    ("stop", "killsignal lifecycle prestop stopsignal"),
    ("stop_grace", "killtimeout stopgraceperiod terminationgraceperiodseconds"),
    ("tcp", "tcpsocket"),
    ("template", "data"),
    ("timeout", "timeoutseconds"),
    ("uris", "artifact fetch"),
    ("user", "runasuser"),
    ("value", "uri url"),
    ("volumes", "volumeclaimtemplates volumemount volumemounts"),
];

/// The top-level keys of other systems' files.
const FOREIGN_FILES: [&str; 7] =
    ["apiVersion", "kind", "metadata", "spec", "services", "version", "job"];

/// Keys that are often indented wrongly, with the place where they belong.
const PLACES: [(&[&str], &str); 8] = [
    (&["cpus", "mem", "disk", "gpus"], "under resources"),
    (&["tcp", "http", "interval", "timeout", "grace", "failures"], "under health"),
    (&["spread", "attributes", "hosts"], "under placement"),
    (&["join", "leave"], "under members"),
    (&["signal"], "under stop"),
    (&["nofile", "memlock", "shm"], "under limits"),
    (&["size"], "in an entry of volumes"),
    (super::vocabulary::SERVICE, "at the top level"),
];

/// A value with the key under which it was found.
#[derive(Debug, Clone, Copy)]
pub(super) struct Field<'a> {
    pub(super) key: &'a str,
    pub(super) node: &'a Node,
}

impl<'a> Field<'a> {
    pub(super) fn error(self, message: impl std::fmt::Display) -> InvalidFile {
        InvalidFile::at(self.node.line, format!("{}: {message}", excerpt(self.key)))
    }

    pub(super) fn mismatch(self, expected: &str) -> InvalidFile {
        let found = match &self.node.value {
            Value::Null => "null".to_owned(),
            Value::Omitted => "nothing".to_owned(),
            Value::Text(text) => quote(text),
            Value::List(_) => "a list".to_owned(),
            Value::Map(_) => "a mapping".to_owned(),
        };
        self.error(format!("expected {expected}, found {found}"))
    }

    pub(super) fn is_list(self) -> bool {
        matches!(self.node.value, Value::List(_))
    }

    pub(super) fn is_map(self) -> bool {
        matches!(self.node.value, Value::Map(_))
    }

    /// Returns a scalar exactly as it was written. `expected` describes it for the error.
    pub(super) fn raw_text(self, expected: &str) -> Result<&'a str, InvalidFile> {
        match &self.node.value {
            Value::Text(text) if text.contains('\0') => Err(self.error("contains a NUL character")),
            Value::Text(text) => Ok(text),
            Value::Null | Value::Omitted | Value::List(_) | Value::Map(_) => {
                Err(self.mismatch(expected))
            }
        }
    }

    /// Returns a scalar that is not blank, without surrounding white space.
    pub(super) fn text(self, expected: &str) -> Result<&'a str, InvalidFile> {
        match self.raw_text(expected)?.trim() {
            "" => Err(self.mismatch(expected)),
            text => Ok(text),
        }
    }

    /// Converts a scalar with `parse`.
    pub(super) fn parse<T>(
        self,
        expected: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<T, InvalidFile> {
        parse(self.text(expected)?).map_err(|message| self.error(message))
    }

    pub(super) fn flag(self) -> Result<bool, InvalidFile> {
        let expected = "true or false";
        match self.text(expected)?.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => Ok(true),
            "false" | "no" | "off" => Ok(false),
            _ => Err(self.mismatch(expected)),
        }
    }

    pub(super) fn count(self, max: u32) -> Result<u32, InvalidFile> {
        let expected = format!("a whole number from 0 to {max}");
        let text = self.text(&expected)?;
        let count = text.strip_suffix(".0").unwrap_or(text).parse().ok();
        count.filter(|count| *count <= max).ok_or_else(|| self.mismatch(&expected))
    }

    /// Returns the items of a list of at most `max`.
    pub(super) fn list(self, example: &str, max: usize) -> Result<Vec<Self>, InvalidFile> {
        match &self.node.value {
            Value::List(nodes) if nodes.len() > max => {
                Err(self.error(format!("{} entries exceed the limit of {max}", nodes.len())))
            }
            Value::List(nodes) => Ok(nodes.iter().map(|node| Self { node, ..self }).collect()),
            Value::Omitted => Ok(Vec::new()),
            Value::Null | Value::Text(_) | Value::Map(_) => {
                Err(self.mismatch(&format!("a list such as {example}")))
            }
        }
    }

    fn raw_entries(self, example: &str) -> Result<&'a [Entry], InvalidFile> {
        match &self.node.value {
            Value::Map(entries) => Ok(entries),
            Value::Omitted => Ok(&[]),
            Value::Null | Value::Text(_) | Value::List(_) => {
                Err(self.mismatch(&format!("a mapping such as {example}")))
            }
        }
    }

    /// Returns the entries of a mapping whose keys the user chooses.
    pub(super) fn entries(self, example: &str) -> Result<Vec<Self>, InvalidFile> {
        let entries = self.raw_entries(example)?.iter();
        Ok(entries.map(|entry| Self { key: &entry.key, node: &entry.node }).collect())
    }

    /// Returns a mapping that has no keys other than `keys`.
    pub(super) fn fields(self, example: &str, keys: &[&str]) -> Result<Fields<'a>, InvalidFile> {
        let entries = self.raw_entries(example)?;
        match entries.iter().find(|entry| !keys.contains(&entry.key.as_str())) {
            None => Ok(Fields { parent: self, entries }),
            Some(Entry { key, line, .. }) => {
                let (parent, hint) = (self.key, key_hint(key, keys));
                Err(InvalidFile::at(
                    *line,
                    format!("unknown key {} in {parent}; {hint}", quote(key)),
                ))
            }
        }
    }
}

/// A mapping with fixed keys. A key whose value is `null` counts as absent. A key without a value
/// does not: `user:` from an unset template variable must not mean the default user.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fields<'a> {
    parent: Field<'a>,
    entries: &'a [Entry],
}

impl<'a> Fields<'a> {
    pub(super) fn get(self, key: &str) -> Option<Field<'a>> {
        let entry = self.entries.iter().find(|entry| entry.key == key)?;
        let is_null = matches!(entry.node.value, Value::Null);
        (!is_null).then_some(Field { key: &entry.key, node: &entry.node })
    }

    pub(super) fn optional<T>(
        self,
        key: &str,
        read: impl FnOnce(Field<'a>) -> Result<T, InvalidFile>,
    ) -> Result<Option<T>, InvalidFile> {
        self.get(key).map(read).transpose()
    }

    pub(super) fn or<T>(
        self,
        key: &str,
        default: T,
        read: impl FnOnce(Field<'a>) -> Result<T, InvalidFile>,
    ) -> Result<T, InvalidFile> {
        self.get(key).map_or(Ok(default), read)
    }

    pub(super) fn or_default<T: Default>(
        self,
        key: &str,
        read: impl FnOnce(Field<'a>) -> Result<T, InvalidFile>,
    ) -> Result<T, InvalidFile> {
        self.or(key, T::default(), read)
    }

    pub(super) fn required<T>(
        self,
        key: &str,
        example: &str,
        read: impl FnOnce(Field<'a>) -> Result<T, InvalidFile>,
    ) -> Result<T, InvalidFile> {
        self.optional(key, read)?.ok_or_else(|| {
            let Field { key: parent, node } = self.parent;
            let empty = self.entries.iter().find(|entry| entry.key == key);
            let message = format!("{parent} has no {key}; add, for example, `{key}: {example}`");
            InvalidFile::at(empty.map_or(node.line, |entry| entry.line), message)
        })
    }
}

/// Guesses what an unknown key was meant to be.
fn key_hint(key: &str, known: &[&str]) -> String {
    if key.starts_with(|c: char| c.is_ascii_digit()) {
        return "a comma starts the next key, so write decimals with a point, as in 1.5".to_owned();
    }
    if let Some((name, value)) = key.split_once([':', '=']) {
        let is_amount = STANDARD_RESOURCES.contains(&name.trim());
        let value = if is_amount { value.trim() } else { "…" };
        return format!("did you mean `{}: {}`?", excerpt(name.trim()), excerpt(value));
    }
    if key.starts_with(char::is_whitespace) {
        return "indent with plain spaces".to_owned();
    }
    if FOREIGN_FILES.contains(&key) && known == super::vocabulary::SERVICE {
        return "write each service as one YAML document, with `---` between them; \
                docs/services/service-file.md maps the keys of Kubernetes, Nomad and Compose"
            .to_owned();
    }
    if let Some((_, place)) = PLACES.iter().find(|(keys, _)| keys.contains(&key)) {
        return format!("it belongs {place}");
    }
    let plain = key.to_lowercase().replace(['_', '-'], "");
    let synonym = SYNONYMS
        .iter()
        .find(|(ours, others)| known.contains(ours) && others.split(' ').any(|it| it == plain));
    match synonym.map(|(ours, _)| *ours).or_else(|| closest(key, known)) {
        Some(meant) => format!("did you mean '{meant}'?"),
        None => format!("expected one of {}", known.join(", ")),
    }
}
