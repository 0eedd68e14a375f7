//! `holdfast apply -f FILE`: submits several operations as one transaction. The file is the body of
//! `POST /api/v1/transaction` in JSON, YAML or TOML; agent names are resolved to ids.

use std::path::{Path, PathBuf};

use clap::Args;
use edge::input::json::describe;
use proto::json::check_names;
use proto::mesos::v1::offer::Operation;
use schema::mesos::{Raw, Slave};
use schema::{TransactionRequest, routes};
use serde_json::{Map, Value, json};

use super::quota;
use crate::cli::client::Client;
use crate::cli::mutation::Mutation;
use crate::cli::output::Output;
use crate::cli::resolve::agent;
use crate::exit::Failure;

const OPERATIONS: &str = "operations";
const VERSIONS: &str = "if_versions";

/// Description of the file format, for `--help`.
const FORMAT_HELP: &str = "\
The file: {\"operations\": [{\"agent_id\": \"S0\", \"type\": \"RESERVE\",
           \"reserve\": {\"resources\": [...]}}, ...], \"if_versions\": {\"S0\": 12}}
Each operation is Mesos' Offer.Operation plus an agent_id, which is an id, an id suffix or a
hostname. Each operation sees the results of the earlier ones.

To deploy a service, see: holdfast help service apply

Example: holdfast apply -f changes.json --dry-run";

/// Flags of `apply`.
#[derive(Debug, Args)]
#[command(after_help = FORMAT_HELP)]
pub(crate) struct Apply {
    /// File of operations in JSON, YAML or TOML; - reads standard input
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    mutation: Mutation,
}

/// Runs the command.
pub(crate) async fn run(client: &mut Client, output: Output, apply: Apply) -> Result<(), Failure> {
    let mut body = read(&apply.file)?;
    let agents = agent::all(client).await?;
    resolve(&mut body, &agents)?;
    let body = Value::Object(body);
    // The file is sent as it is, because the masters accept more of Mesos' JSON than the schema.
    let call = routes::apply_transaction(&TransactionRequest::default()).text(body.to_string());
    apply.mutation.send(client, output, call, None, "transaction applied").await?;
    if !apply.mutation.is_dry_run() {
        quota::warn_above_limits(client, &reserved_roles(&body)).await;
    }
    Ok(())
}

/// The roles that the operations reserve for, in either of Mesos' resource formats.
fn reserved_roles(body: &Value) -> Vec<&str> {
    let operations = body[OPERATIONS].as_array().into_iter().flatten();
    let resources = operations.filter_map(|it| it["reserve"]["resources"].as_array()).flatten();
    let roles = resources.map(|it| [&it["reservations"][0]["role"], &it["role"]]);
    roles.flatten().filter_map(Value::as_str).collect()
}

/// Reads and parses the file.
fn read(path: &Path) -> Result<Map<String, Value>, Failure> {
    let usage = |reason: String| Failure::Usage(format!("--file {}: {reason}", path.display()));
    let parsed = crate::document::read(path).map_err(usage)?;
    // The masters skip unknown keys, as Mesos does, so a misspelt one would change the operation.
    for (index, operation) in parsed[OPERATIONS].as_array().into_iter().flatten().enumerate() {
        let mut members = operation.as_object().cloned().unwrap_or_default();
        members.remove("agent_id");
        check_names::<Operation>(&members.into())
            .map_err(|unknown| usage(format!("{OPERATIONS}[{index}]: {}", describe(&unknown))))?;
    }
    match parsed {
        Value::Object(body) if body.get(OPERATIONS).is_some_and(Value::is_array) => Ok(body),
        _ => Err(usage(format!("expected an object with a list '{OPERATIONS}'"))),
    }
}

/// Replaces agent names with ids.
fn resolve(body: &mut Map<String, Value>, agents: &[Raw<Slave>]) -> Result<(), Failure> {
    let id = |name: &str| agent::find(agents, name).map(|agent| agent.id.clone());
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
    Ok(())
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
        resolve(object, &agents).unwrap();
        let expected = json!({"operations": [{"agent_id": "c1-S1"}, {"agent_id": {"value": "x"}}],
            "if_versions": {"c1-S1": 7}});
        assert_eq!(body, expected);
        let mut unknown = json!({"operations": [{"agent_id": "S2"}]});
        assert!(resolve(unknown.as_object_mut().unwrap(), &agents).is_err());
    }

    #[test]
    fn files() {
        let folder = tempfile::tempdir().unwrap();
        let written = |name: &str, text: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).unwrap();
            read(&path)
        };
        let operation = json!([{"agent_id": "S1", "type": "RESERVE"}]);
        let object =
            written("a.json", r#"{"operations": [{"agent_id": "S1", "type": "RESERVE"}]}"#);
        assert_eq!(object.unwrap()[OPERATIONS], operation);
        let table = "[[operations]]\nagent_id = \"S1\"\ntype = \"RESERVE\"\n";
        assert_eq!(written("a.toml", table).unwrap()[OPERATIONS], operation);
        let list = "operations:\n- agent_id: S1\n  type: RESERVE\n";
        assert_eq!(written("A.YAML", list).unwrap()[OPERATIONS], operation);
        for (name, text) in [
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
