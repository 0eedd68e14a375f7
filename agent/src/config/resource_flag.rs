//! Parses `--resources` from text, JSON or a file. The grammar is in the `resources` crate; see
//! `docs/reference/resources.md`.

use std::collections::BTreeSet;

use resources::format::parse as grammar;
use resources::format::wire::ResourceForm;
use resources::resource::{DiskSourceKind, Resource};
use resources::set::Resources;
use resources::types::role::Role;

use crate::config::{ConfigError, invalid_flag, read_file};

const FLAG: &str = "resources";
const EXPECTED_FORMAT: &str =
    "'name:value;name(role):value', a JSON array of resources, or file:///path";

/// Returns the resources and all names in the flag, including those with an amount of zero.
pub(crate) fn parse(
    text: &str,
    default_role: &Role,
) -> Result<(Resources, BTreeSet<String>), ConfigError> {
    let file = text.strip_prefix("file://").map(|path| read_file(FLAG, path)).transpose()?;
    let text = file.as_deref().unwrap_or(text).trim();
    if text.is_empty() {
        return Ok((Resources::new(), BTreeSet::new()));
    }
    let (resources, names) = match serde_json::from_str::<serde_json::Value>(text) {
        Ok(json) => from_json(json, default_role)?,
        Err(error) if text.starts_with('[') => {
            return Err(invalid_flag(FLAG, error, EXPECTED_FORMAT));
        }
        Err(_) => {
            let resources = grammar::resources_text(text, default_role)
                .map_err(|error| invalid_flag(FLAG, error, EXPECTED_FORMAT))?;
            (resources, names_in_text(text))
        }
    };
    for resource in resources.iter() {
        check_disk(resource)?;
    }
    Ok((resources, names))
}

fn from_json(
    json: serde_json::Value,
    default_role: &Role,
) -> Result<(Resources, BTreeSet<String>), ConfigError> {
    let forms: Vec<ResourceForm> =
        serde_json::from_value(json).map_err(|error| invalid_flag(FLAG, error, EXPECTED_FORMAT))?;
    let names = forms.iter().filter_map(|form| form.name.clone()).collect();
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
