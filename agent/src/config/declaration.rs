//! Parses the flags that the checkpoint records: `--resources`, `--attributes` and `--hostname`.
//!
//! A value can have two readings. Read literally, as Mesos and earlier versions do,
//! `ports:[80,443]` is one range, but it is meant as two ports. The agent uses the meant reading,
//! unless `startup/literal.rs` finds the literal one in the checkpoint. A value that has only a
//! literal reading is accepted with a warning.

use std::collections::BTreeSet;
use std::path::Path;

use edge::input::{self, declaration};
use proto::mesos::v1;
use resources::cluster::attribute::Attribute;
use resources::format::parse as grammar;
use resources::format::wire::ResourceForm;
use resources::resource::value::Ranges;
use resources::resource::{DiskSourceKind, Resource};
use resources::set::Resources;
use resources::types::role::Role;

use crate::config::{ConfigError, invalid_flag, read_file};

const FLAG: &str = "resources";
const EXPECTED_FORMAT: &str =
    "'name:value;name(role):value', a JSON array of resources, or file:///path";

/// The resources and all names in the flag, including those with an amount of zero.
type Declared = (Resources, BTreeSet<String>);

/// The literal readings that differ from the meant ones.
#[derive(Debug, Clone, Default)]
pub struct Literal {
    pub(crate) resources: Option<Declared>,
    pub(crate) attributes: Option<Vec<Attribute>>,
    pub(crate) hostname: Option<String>,
}

/// Parses `--default-ports`, which has the syntax of `ports` in `--resources`.
pub(super) fn default_ports(flag: &str) -> Result<Ranges, ConfigError> {
    let strict = declaration::resources(&format!("ports:{}", input::unquote(flag))).ok();
    match strict.and_then(|text| grammar::value(text.strip_prefix("ports:")?).ok()) {
        Some(grammar::ParsedValue::Ranges(ranges)) => Ok(ranges),
        _ => Err(invalid_flag("default-ports", flag, "ranges such as [5432-5432,31000-32000]")),
    }
}

/// Returns the meant readings, and collects the literal ones and the warnings.
#[derive(Default)]
pub(super) struct Reader {
    pub(super) literal: Literal,
    pub(super) warnings: Vec<String>,
}

impl Reader {
    pub(super) fn resources(&mut self, flag: &str, role: &Role) -> Result<Declared, ConfigError> {
        let text = self.content(FLAG, flag)?;
        let json = input::unquote(&text);
        let declared = if json.starts_with(['[', '{']) {
            self.json_resources(json, role)?
        } else {
            let parse = |text: &str| {
                let resources = grammar::resources_text(text.trim(), role);
                resources.map(|it| (it, names_in_text(text))).map_err(|error| error.to_string())
            };
            // The literal reading of a file includes its byte order mark and carriage returns.
            let file = flag.strip_prefix("file://").filter(|path| Path::new(path).is_file());
            let raw = file.and_then(|path| std::fs::read_to_string(path).ok());
            let literal = parse(raw.as_deref().unwrap_or(&text)).ok();
            let meant = declaration::resources(&text).and_then(|strict| parse(&strict));
            let declared = self.or_literal(FLAG, meant, literal.as_ref(), EXPECTED_FORMAT)?;
            self.literal.resources = literal.filter(|literal| *literal != declared);
            declared
        };
        let doubts = declared.1.iter().filter_map(|name| declaration::name_warning(name));
        self.warnings.extend(doubts.map(|doubt| format!("--{FLAG}: {doubt}")));
        if input::has_quote(role.as_str()) {
            self.warnings.push(format!("--default-role: the quotes are part of the role {role}"));
        }
        declared.0.iter().try_for_each(check_disk)?;
        Ok(declared)
    }

    fn json_resources(&mut self, text: &str, role: &Role) -> Result<Declared, ConfigError> {
        let json: serde_json::Value = serde_json::from_str(text)
            .map_err(|error| invalid_flag(FLAG, error, EXPECTED_FORMAT))?;
        let unknown = proto::json::check_names::<v1::Resource>(&json).err();
        let unknown = unknown.as_ref().map(input::json::describe);
        self.warnings.extend(unknown.iter().map(|it| format!("--{FLAG}: skipping the {it}")));
        let list = if json.is_object() { vec![json].into() } else { json };
        from_json(list, role).map_err(|error| match unknown {
            Some(cause) => ConfigError { found: format!("{} ({cause})", error.found), ..error },
            None => error,
        })
    }

    pub(super) fn attributes(&mut self, flag: &str) -> Result<Vec<Attribute>, ConfigError> {
        let text = self.content("attributes", flag)?;
        let (meant, literal) = (declaration::attributes(&text), grammar::attributes(&text).ok());
        let attributes =
            self.or_literal("attributes", meant, literal.as_ref(), "name:value;name:value")?;
        self.literal.attributes = grammar::attributes(flag).ok().filter(|it| *it != attributes);
        Ok(attributes)
    }

    pub(super) fn hostname(&mut self, flag: &str) -> Result<Option<String>, ConfigError> {
        let hostname = input::unquote(&self.content("hostname", flag)?).to_owned();
        if hostname.contains(char::is_whitespace) {
            self.warnings.push(format!("--hostname: {hostname:?} is not a single name"));
        }
        self.literal.hostname = (hostname != flag).then(|| flag.to_owned());
        Ok(Some(hostname).filter(|name| !name.is_empty()))
    }

    fn or_literal<T: Clone>(
        &mut self,
        flag: &'static str,
        meant: Result<T, String>,
        literal: Option<&T>,
        expected: &str,
    ) -> Result<T, ConfigError> {
        meant.or_else(|reason| {
            let literal = literal.ok_or_else(|| invalid_flag(flag, &reason, expected))?;
            self.warnings.push(format!(
                "--{flag}: {reason}. The flag is read as in Mesos, which drops spaces and keeps \
                 quotes; check the result in /state"
            ));
            Ok(literal.clone())
        })
    }

    /// Returns the contents of a `file://` value, or else the value.
    fn content(&mut self, flag: &'static str, value: &str) -> Result<String, ConfigError> {
        let Some(path) = input::unquote(value).strip_prefix("file://") else {
            return Ok(value.to_owned());
        };
        let text = read_file(flag, path)?;
        if input::lines(&text).next().is_none() {
            self.warnings.push(format!("--{flag}: {path} is empty; using the default"));
        }
        Ok(text)
    }
}

fn from_json(json: serde_json::Value, default_role: &Role) -> Result<Declared, ConfigError> {
    // The form has no such field, so it would be dropped silently.
    if json.as_array().into_iter().flatten().any(|it| !it["disk"]["volume"]["host_path"].is_null())
    {
        return Err(invalid_flag(FLAG, "'host_path' is set in a volume", EXPECTED_FORMAT));
    }
    let forms: Vec<ResourceForm> =
        serde_json::from_value(json).map_err(|error| invalid_flag(FLAG, error, EXPECTED_FORMAT))?;
    let names = forms.iter().map(|form| form.name.clone()).collect();
    let resources = grammar::resources_forms(forms, default_role)
        .map_err(|error| invalid_flag(FLAG, error, EXPECTED_FORMAT))?;
    Ok((resources, names))
}

/// Returns the resource name of each `name(role):value` item.
fn names_in_text(text: &str) -> BTreeSet<String> {
    let items = text.split(';').filter_map(|item| item.split(['(', ':']).next());
    items.map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()).collect()
}

fn check_disk(resource: &Resource) -> Result<(), ConfigError> {
    let Some(source) = resource.disk_source() else { return Ok(()) };
    let has_root = source.root.as_ref().is_some_and(|root| !root.is_empty());
    match source.kind {
        DiskSourceKind::Path | DiskSourceKind::Mount if has_root => Ok(()),
        DiskSourceKind::Path | DiskSourceKind::Mount => {
            Err(invalid_flag(FLAG, resource, "a root for every PATH and MOUNT disk"))
        }
        DiskSourceKind::Block | DiskSourceKind::Raw => Err(invalid_flag(
            FLAG,
            resource,
            "PATH or MOUNT disks: others come from resource providers",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_items() {
        let names = names_in_text("cpus:0; mem(ads) : 64 ;ports:[1-2];");
        assert_eq!(names, BTreeSet::from(["cpus", "mem", "ports"].map(String::from)));
    }
}
