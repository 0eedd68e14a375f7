//! `settings.toml`: the flags that all masters or all agents share.

use std::io::ErrorKind;
use std::path::Path;

use clap::Args;
use edge::input;
use edge::settings::CHECKPOINTED;
use toml::{Table, Value};
use toml_edit::DocumentMut;

use super::inventory::toml_error;
use crate::document;
use crate::exit::Failure;
use crate::flags::shared::{Kind, check, definition, parse_flag};

pub(super) const SETTINGS: &str = "settings.toml";

const TEMPLATE: &str = "\
# Flags of all masters and of all agents. After an edit, run `holdfast init set`.
[master]

[agent]
";

/// Flags of `init set`.
#[derive(Debug, Default, Args)]
pub(super) struct Changes {
    /// Flag for all masters, also later ones; may be repeated
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(super) master_flag: Vec<String>,
    /// Flag for all agents, also those that join; may be repeated
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(super) agent_flag: Vec<String>,
    /// Return a flag of the masters to its default; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(super) unset_master_flag: Vec<String>,
    /// Return a flag of the agents to its default; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(super) unset_agent_flag: Vec<String>,
}

/// Valid settings, by the canonical names of their flags.
pub(super) struct Settings {
    /// The file, with the operator's comments.
    pub(super) text: String,
    master: Table,
    agent: Table,
}

impl Settings {
    /// Reads the settings of an output directory, which may have none, and applies `changes`.
    pub(super) fn read(out: &Path, changes: &Changes) -> Result<Self, Failure> {
        let path = out.join(SETTINGS);
        let text = match input::read_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(TEMPLATE.to_owned()),
            other => other.map_err(|error| error.to_string()),
        };
        text.and_then(|text| Self::parse(&text, changes)).map_err(|reason| {
            Failure::Usage(format!("init: shared settings ({}): {reason}", path.display()))
        })
    }

    fn parse(text: &str, changes: &Changes) -> Result<Self, String> {
        let file = text.parse::<DocumentMut>();
        let mut file = file.map_err(|it| toml_error(text, it.span(), it.message()))?;
        change(&mut file, Kind::Master, &changes.master_flag, &changes.unset_master_flag)?;
        change(&mut file, Kind::Agent, &changes.agent_flag, &changes.unset_agent_flag)?;
        let mut new = Self { text: file.to_string(), master: Table::new(), agent: Table::new() };
        for (key, value) in document::toml(&new.text)? {
            match (key.as_str(), value) {
                ("master", Value::Table(table)) => new.master = check(Kind::Master, table)?,
                ("agent", Value::Table(table)) => new.agent = check(Kind::Agent, table)?,
                _ => {
                    return Err(format!("found '{key}'; expected flags below [master] or [agent]"));
                }
            }
        }
        Ok(new)
    }

    /// Names the changes from `old` that may surprise. It quotes no value, which may be secret.
    pub(super) fn notes(&self, old: &Self) -> Vec<String> {
        let mut notes = Vec::new();
        for kind in [Kind::Master, Kind::Agent] {
            for (name, value) in old.of(kind) {
                if self.of(kind).get(name).is_some_and(|new| new != value) {
                    notes.push(format!(
                        "The {kind}s' earlier {name} is replaced. To extend a list, give all items."
                    ));
                }
            }
        }
        for name in CHECKPOINTED.into_iter().filter(|it| self.agent.get(*it) != old.agent.get(*it))
        {
            notes.push(format!(
                "Try one agent first: one that has run may refuse to restart after a change of \
                 {name}; see its --reconfiguration-policy."
            ));
        }
        notes
    }

    pub(super) fn of(&self, kind: Kind) -> &Table {
        match kind {
            Kind::Master => &self.master,
            Kind::Agent => &self.agent,
        }
    }
}

fn change(
    file: &mut DocumentMut,
    kind: Kind,
    set: &[String],
    unset: &[String],
) -> Result<(), String> {
    let (process, command) = (kind.process(), definition(kind));
    let mut all = Vec::new();
    for flag in set {
        let (name, value) = parse_flag(kind, &command, flag)?;
        all.push((name, Some(value)));
    }
    all.extend(unset.iter().map(|name| (process.canonical(name), None)));
    for (name, value) in &all {
        if all.iter().any(|other| other.0 == *name && other.1 != *value) {
            return Err(format!("{kind}: '{name}' is given twice; a list takes commas"));
        }
        let table = file.entry(&kind.to_string()).or_insert(toml_edit::table());
        let table = table.as_table_like_mut().ok_or_else(|| format!("expected [{kind}]"))?;
        let key = table.iter().map(|it| it.0.to_owned()).find(|it| process.canonical(it) == *name);
        match (value, key) {
            (Some(value), key) => {
                let item =
                    table.entry(key.as_ref().unwrap_or(name)).or_insert(toml_edit::value(""));
                let mut new = typed(value);
                *new.decor_mut() = item.as_value().map(|it| it.decor().clone()).unwrap_or_default();
                *item = toml_edit::Item::Value(new);
            }
            (None, Some(key)) => drop(table.remove(&key)),
            // A repeated removal succeeds, but a misspelled one must not.
            (None, None) => {
                process
                    .portable_arguments(&command, Table::from_iter([(name.clone(), "".into())]))?;
            }
        }
    }
    Ok(())
}

fn typed(text: &str) -> toml_edit::Value {
    match (text.parse::<bool>(), text.parse::<i64>()) {
        (Ok(is_on), _) => is_on.into(),
        (_, Ok(number)) if number.to_string() == text => number.into(),
        _ => text.into(),
    }
}
