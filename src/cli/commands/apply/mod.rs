//! `holdfast apply -f FILE`: submits a desired state (`POST /api/v1/apply`), or several operations
//! (`POST /api/v1/transaction`), in JSON, YAML or TOML.
//!
//! - `files.rs`: reads and joins the files

mod files;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use resources::types::role::Role;
use schema::mesos::{Raw, Slave};
use schema::{
    ApplyFailure, ApplyResult, DesiredState, ErrorReason, ItemChange, TransactionRequest, routes,
};
use serde_json::{Map, Value, json};

use self::files::{File, OPERATIONS};
use super::{quota, team};
use crate::cli::client::{Client, decode};
use crate::cli::mutation::{Mutation, show_dry_run};
use crate::cli::output::{Output, human, print_data, print_line, print_warnings};
use crate::cli::resolve::agent;
use crate::exit::{DETAIL_INDENT, DRIFT, Failure};
use crate::progress::Progress;

/// The time that each item adds to the timeout of the request.
const TIME_PER_ITEM: Duration = Duration::from_millis(20);
const VERSIONS: &str = "if_versions";

/// Description of the file format, for `--help`.
const FORMAT_HELP: &str = "\
The file states the result, so it is safe to apply again. Leaving an item out deletes nothing.

  volumes:       # optional: agent, attributes, spread, disk, protected, absent
    - {id: orders, role: db, size: 10GiB}
  reservations:  # optional: volumes, agent, attributes, spread, labels, absent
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
    /// File in JSON, YAML or TOML, or a directory of them; may be repeated; - reads standard input
    #[arg(short = 'f', long = "file", value_name = "FILE", required_unless_present = "export")]
    file: Vec<PathBuf>,
    /// Like --dry-run, but exit with 6 if the cluster differs from the file
    #[arg(long)]
    check: bool,
    /// Print the present reservations and volumes as a file
    #[arg(long, conflicts_with_all = ["file", "check", "allow_data_loss", "dry_run", "wait"])]
    export: bool,
    /// Export only this role
    #[arg(long, value_name = "ROLE", requires = "export", conflicts_with = "file")]
    role: Option<String>,
    /// Allow smaller volumes, removing absent items, and empty volumes in place of lost ones
    #[arg(long)]
    allow_data_loss: bool,
    #[command(flatten)]
    mutation: Mutation,
}

/// Runs the command.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    principal: Option<&str>,
    mut apply: Apply,
) -> Result<(), Failure> {
    if apply.check {
        apply.mutation.set_dry_run();
    }
    let result = if apply.export {
        export(client, output, apply.role.as_deref()).await
    } else {
        match load(client, principal, &apply.file).await {
            Ok(File::Desired(text, items)) => {
                let count = items.iter().map(|it| 1 + it.nested().len()).sum();
                declare(client, output, &apply, text, count).await
            }
            Ok(File::Operations(body)) => match transact(client, output, &apply, body).await {
                // This result lists its own failures.
                Ok(Some(dry_run)) => return show_dry_run(&dry_run, output),
                other => other.map(drop),
            },
            Err(failure) => Err(failure),
        }
    };
    result.or_else(|failure| fail(output, failure, client.last_error.take()))
}

async fn export(client: &mut Client, output: Output, role: Option<&str>) -> Result<(), Failure> {
    // The keys of a newer master belong in the file too.
    let call = routes::export_state().query(role.map(|it| ("role", it))).returning::<Value>();
    let file = client.get(call).await?;
    if file.response.header("holdfast-restore").is_some() {
        let text = "the masters were restored, so the file lacks what is newer than their backup; \
                    see: holdfast restore status";
        print_warnings(&[text.to_owned()]);
    }
    print_data(if output.is_data() { output } else { Output::Yaml }, &file.value)
}

/// Reads the files. Asks for the caller's role only if they lack nothing else.
async fn load(
    client: &mut Client,
    principal: Option<&str>,
    paths: &[PathBuf],
) -> Result<File, Failure> {
    let texts = files::read(paths)?;
    let with =
        |role: Option<&str>| files::join(&texts, role.and_then(|it| Role::parse(it).ok()).as_ref());
    match with(None) {
        Err(_) if principal.is_some() => {
            // Each file is checked alone, so that a duplicate is reported with its real role.
            for text in texts.chunks(1) {
                files::join(text, Role::parse("ROLE").ok().as_ref())?;
            }
            with(team::own_role(client, principal).await.as_deref())
        }
        result => result,
    }
}

/// Completes a failure from the master's JSON error, and prints that in the formats for programs.
fn fail(output: Output, mut failure: Failure, error: Option<Value>) -> Result<(), Failure> {
    let (reason, error) = match failure {
        Failure::Exit(_) | Failure::Help(_) => return Err(failure),
        Failure::Usage(_) => (ErrorReason::InvalidRequest, None),
        Failure::Refused(_) => (ErrorReason::InvalidRequest, error),
        Failure::NoLeader(_) => (ErrorReason::NoLeader, error),
        Failure::Conflict(_) => (ErrorReason::Conflict, error),
        // The refusal of a retry says nothing about the attempt before it.
        Failure::Unknown(_) => {
            let is_of_call =
                |it: &Value| it["code"] == "DeadlineExceeded" || it["applied"].is_object();
            (ErrorReason::OutcomeUnknown, error.filter(is_of_call))
        }
    };
    let error = error.unwrap_or_else(|| json!({"reason": reason, "message": failure.text()}));
    let details: ApplyFailure = serde_json::from_value(error.clone()).unwrap_or_default();
    if output.is_data() {
        print_data(output, &error)?;
    } else if let Some(applied) = &details.applied {
        lines(applied, true).iter().try_for_each(|line| print_line(line))?;
    }
    for (position, refusal) in details.refusals.iter().enumerate() {
        let (item, body) = (&refusal.item, &refusal.error.body);
        if position > 0 {
            failure.add_detail(&format!("and: {}", human::translate(&body.message)));
            failure.add_detail(&format!("next: {}", human::translate(&body.hint)));
        }
        if !body.message.to_lowercase().contains(&item.to_lowercase()) {
            failure.add_detail(&format!("item: {item}"));
        }
    }
    Err(failure)
}

/// Submits operations. Returns the result of a dry run, which it does not print.
async fn transact(
    client: &mut Client,
    output: Output,
    apply: &Apply,
    mut body: Map<String, Value>,
) -> Result<Option<::client::Reply<schema::DryRun>>, Failure> {
    if apply.check {
        let text = "--check needs 'volumes' or 'reservations'; for operations, use --dry-run";
        return Err(Failure::Usage(text.to_owned()));
    }
    let agents = agent::all(client).await?;
    // A repeat must send the same ids, even if an agent has gone since.
    let found = resolve(&mut body.clone(), &agents, BTreeMap::new());
    let ids = client.recall("agents", found).await?;
    resolve(&mut body, &agents, ids)?;
    let body = Value::Object(body);
    // The file is sent as it is, because the masters accept more of Mesos' JSON than the schema.
    let call = routes::apply_transaction(&TransactionRequest::default()).text(body.to_string());
    if apply.mutation.is_dry_run() {
        return client.preview(call).await.map(Some);
    }
    apply.mutation.send(client, output, call, None, "transaction applied").await?;
    quota::warn_above_limits(client, &reserved_roles(&body)).await;
    Ok(None)
}

async fn declare(
    client: &mut Client,
    output: Output,
    apply: &Apply,
    text: String,
    count: usize,
) -> Result<(), Failure> {
    let call = routes::apply_state(&DesiredState::default()).text(text);
    let request =
        apply.mutation.request(client, call.flag("allow_data_loss", apply.allow_data_loss));
    let work = TIME_PER_ITEM * u32::try_from(count).unwrap_or(u32::MAX);
    let request =
        request.may_take(apply.mutation.wait_timeout().unwrap_or_default().saturating_add(work));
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
    let differs = items().any(|it| it.drifted || it.change != ItemChange::Unchanged);
    if apply.check && differs { Err(Failure::Exit(DRIFT)) } else { Ok(()) }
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
    } else if !result.transaction_ids.is_empty() && !has_waited {
        lines.push("to wait for the agents, repeat the command with --wait".to_owned());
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
}
