//! `holdfast apply -f FILE`: submits a desired state (`POST /api/v1/apply`), or several operations
//! (`POST /api/v1/transaction`), in JSON, YAML or TOML.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use edge::input::json::describe;
use master::services::file::desired;
use proto::json::check_names;
use proto::mesos::v1::offer::Operation;
use schema::mesos::{Raw, Slave};
use schema::{ApplyResult, DesiredState, ItemChange, TransactionRequest, routes};
use serde_json::{Map, Value, json};

use super::quota;
use crate::cli::client::{Client, decode};
use crate::cli::mutation::Mutation;
use crate::cli::output::{Output, print_data, print_line, print_warnings};
use crate::cli::resolve::agent;
use crate::document;
use crate::exit::{DETAIL_INDENT, Failure};
use crate::progress::Progress;

const OPERATIONS: &str = "operations";
const LISTS: [&str; 2] = ["volumes", "reservations"];
const VERSIONS: &str = "if_versions";

/// Description of the file format, for `--help`.
const FORMAT_HELP: &str = "\
The file states the result, so it is safe to apply again. Leaving an item out deletes nothing.

  volumes:       # optional: agent, attributes, path, protected, absent
    - {id: orders, role: db, size: 10GiB}
  reservations:  # optional: agent, attributes, absent
    - {name: batch, role: ads, resources: {cpus: 2, mem: 4GiB}}

Or it lists operations, which run each time:

  {\"operations\": [{\"agent_id\": \"S0\", \"type\": \"RESERVE\",
   \"reserve\": {\"resources\": [...]}}, ...], \"if_versions\": {\"S0\": 12}}

Each operation is Mesos' Offer.Operation plus an agent_id, which is an id, an id suffix or a
hostname. Each operation sees the results of the earlier ones.

To deploy a service, see: holdfast help service apply

Example: holdfast apply -f volumes.yaml --dry-run";

/// Flags of `apply`.
#[derive(Debug, Args)]
#[command(after_help = FORMAT_HELP)]
pub(crate) struct Apply {
    /// File in JSON, YAML or TOML; - reads standard input
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    file: PathBuf,
    /// Allow smaller volumes, removing absent items, and empty volumes for those of gone agents
    #[arg(long)]
    allow_data_loss: bool,
    #[command(flatten)]
    mutation: Mutation,
}

#[derive(Debug, PartialEq)]
enum File {
    /// A desired state in YAML or JSON.
    Desired(String),
    Operations(Map<String, Value>),
}

/// Runs the command.
pub(crate) async fn run(client: &mut Client, output: Output, apply: Apply) -> Result<(), Failure> {
    let mut body = match read(&apply.file)? {
        File::Desired(text) => return declare(client, output, &apply, text).await,
        File::Operations(body) => body,
    };
    let agents = agent::all(client).await?;
    // A repeat must send the same ids, even if an agent has gone since.
    let found = resolve(&mut body.clone(), &agents, BTreeMap::new());
    let ids = client.recall("agents", found).await?;
    resolve(&mut body, &agents, ids)?;
    let body = Value::Object(body);
    // The file is sent as it is, because the masters accept more of Mesos' JSON than the schema.
    let call = routes::apply_transaction(&TransactionRequest::default()).text(body.to_string());
    apply.mutation.send(client, output, call, None, "transaction applied").await?;
    if !apply.mutation.is_dry_run() {
        quota::warn_above_limits(client, &reserved_roles(&body)).await;
    }
    Ok(())
}

async fn declare(
    client: &mut Client,
    output: Output,
    apply: &Apply,
    text: String,
) -> Result<(), Failure> {
    let call = routes::apply_state(&DesiredState::default()).text(text);
    let request =
        apply.mutation.request(client, call.flag("allow_data_loss", apply.allow_data_loss));
    let waits = apply.mutation.wait_timeout().is_some() && !apply.mutation.is_dry_run();
    let progress = waits.then(|| Progress::start("waiting for the agents"));
    let result = decode::<ApplyResult>(client.execute(request).await?)?;
    drop(progress);
    if output.is_data() {
        print_data(output, &result.json())?;
    } else {
        lines(&result, waits).iter().try_for_each(|line| print_line(line))?;
    }
    let items = || result.volumes.iter().chain(&result.reservations);
    print_warnings(&items().filter_map(|it| it.warning.clone()).collect::<Vec<_>>());
    if result.transaction_id.is_some() {
        let kept =
            items().filter(|it| matches!(it.change, ItemChange::Created | ItemChange::Changed));
        let roles: Vec<&str> = kept.map(|it| it.role.as_str()).collect();
        quota::warn_above_limits(client, &roles).await;
    }
    Ok(())
}

fn lines(result: &ApplyResult, has_waited: bool) -> Vec<String> {
    let (mut lines, verb) = (Vec::new(), if result.dry_run { "would be " } else { "" });
    for (kind, items) in [("volume", &result.volumes), ("reservation", &result.reservations)] {
        for it in items {
            let place =
                it.agent_id.as_ref().map_or("(absent)".to_owned(), |id| format!("on agent {id}"));
            lines.push(format!("{kind} {}/{} {verb}{} {place}", it.role, it.name, it.change));
            lines.extend(it.differences.iter().map(|line| format!("{DETAIL_INDENT}{line}")));
        }
    }
    if lines.is_empty() {
        lines.push("the file has no items; nothing was changed".to_owned());
    } else if result.dry_run {
        lines.push("dry run: nothing was changed".to_owned());
    } else if let Some(id) = result.transaction_id.as_ref().filter(|_| !has_waited) {
        lines.push(format!("to wait for the agents, run: holdfast operation wait {id}"));
    }
    lines
}

/// The roles that the operations reserve for, in either of Mesos' resource formats.
fn reserved_roles(body: &Value) -> Vec<&str> {
    let operations = body[OPERATIONS].as_array().into_iter().flatten();
    let resources = operations.filter_map(|it| it["reserve"]["resources"].as_array()).flatten();
    let roles = resources.map(|it| [&it["reservations"][0]["role"], &it["role"]]);
    roles.flatten().filter_map(Value::as_str).collect()
}

/// Reads and parses the file.
fn read(path: &Path) -> Result<File, Failure> {
    let usage = |reason: String| Failure::Usage(format!("--file {}: {reason}", path.display()));
    let (mut text, extension) = (document::text(path).map_err(usage)?, document::extension(path));
    let parsed = document::parse(&text, &extension);
    // Other formats are sent as they are, so that an id such as 007 stays what was typed.
    let is_toml = document::format(&text, &extension).map_err(usage)? == "toml";
    if is_toml {
        text = parsed.clone().map_err(usage)?.to_string();
    }
    let has_list = LISTS.iter().any(|key| text.contains(key));
    let has_operations =
        parsed.as_ref().map_or(text.contains(OPERATIONS), |it| it.get(OPERATIONS).is_some());
    match desired::parse(&text) {
        Ok(_) if has_list => return Ok(File::Desired(text)),
        Err(error) if !has_operations && (has_list || parsed.is_ok()) => {
            return Err(usage(if is_toml { error.message } else { error.to_string() }));
        }
        Ok(_) | Err(_) => {}
    }
    let parsed = parsed.map_err(usage)?;
    if let Some(key) = LISTS.into_iter().find(|key| parsed.get(*key).is_some()) {
        return Err(usage(format!("'{key}' and '{OPERATIONS}' must be in separate files")));
    }
    // The masters skip unknown keys, as Mesos does, so a misspelt one would change the operation.
    for (index, operation) in parsed[OPERATIONS].as_array().into_iter().flatten().enumerate() {
        let mut members = operation.as_object().cloned().unwrap_or_default();
        members.remove("agent_id");
        check_names::<Operation>(&members.into())
            .map_err(|unknown| usage(format!("{OPERATIONS}[{index}]: {}", describe(&unknown))))?;
    }
    match parsed {
        Value::Object(body) if body.get(OPERATIONS).is_some_and(Value::is_array) => {
            Ok(File::Operations(body))
        }
        _ => Err(usage(format!(
            "expected an object with a list 'volumes', 'reservations' or '{OPERATIONS}'"
        ))),
    }
}

/// Replaces agent names with ids. Adds those that it has to look up to `ids`, which it returns.
fn resolve(
    body: &mut Map<String, Value>,
    agents: &[Raw<Slave>],
    mut ids: BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, Failure> {
    let mut id = |name: &str| -> Result<String, Failure> {
        if !ids.contains_key(name) {
            ids.insert(name.to_owned(), agent::find(agents, name)?.id.clone());
        }
        Ok(ids[name].clone())
    };
    for operation in body.get_mut(OPERATIONS).and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(name) = operation["agent_id"].as_str() {
            operation["agent_id"] = json!(id(name)?);
        }
    }
    if let Some(versions) = body.get_mut(VERSIONS).and_then(Value::as_object_mut) {
        let named = std::mem::take(versions);
        for (name, version) in named {
            versions.insert(id(&name)?, version);
        }
    }
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn agents_by_name() {
        let agents = [json!({"id": "c1-S1", "hostname": "a"})].map(parsed);
        let mut body = json!({"operations": [{"agent_id": "S1"}, {"agent_id": {"value": "x"}}],
            "if_versions": {"a": 7}});
        let object = body.as_object_mut().unwrap();
        let ids = resolve(object, &agents, BTreeMap::new()).unwrap();
        let expected = json!({"operations": [{"agent_id": "c1-S1"}, {"agent_id": {"value": "x"}}],
            "if_versions": {"c1-S1": 7}});
        assert_eq!(body, expected);
        let mut unknown = json!({"operations": [{"agent_id": "S2"}]});
        assert!(resolve(unknown.as_object_mut().unwrap(), &agents, ids.clone()).is_err());
        let mut gone = json!({"if_versions": {"a": 7}});
        assert!(resolve(gone.as_object_mut().unwrap(), &[], ids).is_ok());
    }

    #[test]
    fn files() {
        let folder = tempfile::tempdir().unwrap();
        let written = |name: &str, text: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).unwrap();
            read(&path)
        };
        let operation =
            File::Operations(parsed(json!({OPERATIONS: [{"agent_id": "S1", "type": "RESERVE"}]})));
        let object =
            written("a.json", r#"{"operations": [{"agent_id": "S1", "type": "RESERVE"}]}"#);
        assert_eq!(object.unwrap(), operation);
        let table = "[[operations]]\nagent_id = \"S1\"\ntype = \"RESERVE\"\n";
        assert_eq!(written("a.toml", table).unwrap(), operation);
        let list = "operations:\n- agent_id: S1\n  type: RESERVE\n";
        assert_eq!(written("A.YAML", list).unwrap(), operation);
        let state = "volumes: [{id: 007, role: operations, size: 1GiB}]\n---\nreservations:\n";
        assert_eq!(written("state", state).unwrap(), File::Desired(state.to_owned()));
        let table = "[[volumes]]\nid = 'a'\nrole = 'db'\nsize = 64\n";
        assert!(matches!(written("state", table), Ok(File::Desired(_))));
        for (name, text) in [
            ("both.yaml", "volumes: []\noperations: []"),
            ("b.json", "[]"),
            ("c.json", "{"),
            ("d.toml", "="),
            ("e.yaml", "a: ["),
            ("g.yml", "a: 1"),
            ("f", "{}"),
            ("key.yaml", "operations: [{reserve: {resources: [{rol: a}]}}]"),
            ("value.yaml", "operations: [{type: RESERV}]"),
        ] {
            assert!(matches!(written(name, text), Err(Failure::Usage(_))), "{name}");
        }
    }
}
