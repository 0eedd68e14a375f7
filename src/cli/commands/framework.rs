//! `holdfast framework list|inspect|teardown`.

use clap::{Args, Subcommand};
use proto::mesos::v1::FrameworkId;
use schema::mesos::{Framework, Frameworks, Raw};
use schema::{FrameworkFault, routes};
use serde_json::json;

use crate::cli::client::Client;
use crate::cli::client::call::mesos_call;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::Mutation;
use crate::cli::output::human::{count, translate};
use crate::cli::output::{Output, join, print_result, row, text, time};
use crate::cli::{resolve, resource};
use crate::exit::Failure;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the frameworks
    #[command(after_help = "Example: holdfast framework list --sort-by tasks")]
    List {
        /// Include recently removed frameworks
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        view: ListFlags,
    },
    /// Show one framework with its offers, its executors and the reasons why it is stuck
    #[command(after_help = "Example: holdfast framework inspect 0001")]
    Inspect {
        /// Framework id, id suffix or name
        framework: String,
    },
    /// Remove a framework and kill its tasks; its reservations and volumes stay
    #[command(after_help = "Example: holdfast framework teardown 0001")]
    Teardown(Teardown),
}

/// Flags of `framework teardown`.
#[derive(Debug, Args)]
pub(crate) struct Teardown {
    /// Framework id, id suffix or name
    framework: String,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    mutation: Mutation,
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    match command {
        Command::List { all: removed, view } => {
            let fetch = async |client: &mut Client| {
                let frameworks = all(client, removed).await?;
                Ok(Listing::new(COLUMNS, frameworks.iter().map(cells), json!(frameworks)))
            };
            view.show(client, output, fetch).await
        }
        Command::Inspect { framework } => {
            let frameworks = all(client, true).await?;
            let framework = find(&frameworks, &framework)?;
            let read = routes::get_diagnostics().query([("framework_id", framework.id.as_str())]);
            // Masters of early releases lack the route.
            let report = client.get(read).await.ok();
            inspect(framework, report.map(|it| it.value.frameworks).as_deref(), output)
        }
        Command::Teardown(Teardown { framework, yes, mutation }) => {
            let frameworks = all(client, false).await?;
            let found = find(&frameworks, &framework)
                .map(|it| (it.id.clone(), it.name.clone(), it.tasks.len()));
            let (id, name, tasks) = client.recall("framework", found).await?;
            let (tasks, framework_id) = (count(tasks, "task"), FrameworkId { value: id.clone() });
            let question = format!("Remove framework {id} '{name}' and kill its {tasks}?");
            mutation.confirm(yes, &question)?;
            mutation.submit(client, mesos_call!(teardown, Teardown { framework_id })).await?;
            let state = if mutation.is_dry_run() { "would be removed" } else { "removed" };
            let data = json!({"framework_id": id, "state": state});
            print_result(output, &data, &format!("framework {id} {state}, {tasks}"))
        }
    }
}

/// The key that this command adds to each framework.
const STATE: &str = "state";
const COLUMNS: &str =
    "ID, NAME, STATE, ROLES, TASKS, USED | OFFERED, USER, PRINCIPAL, HOST, REGISTERED";

/// Returns the frameworks, with the removed ones last if they are wanted.
async fn all(client: &mut Client, with_removed: bool) -> Result<Vec<Raw<Framework>>, Failure> {
    let Frameworks { frameworks: mut all, completed_frameworks: mut removed } =
        client.get_path(Frameworks::PATH).await?;
    all.iter_mut().for_each(|it| it.json[STATE] = json!(if it.active { "active" } else { "away" }));
    removed.iter_mut().for_each(|it| it.json[STATE] = json!("completed"));
    all.extend(removed.into_iter().filter(|_| with_removed));
    Ok(all)
}

/// Finds a framework by id, unique id suffix or unique name. A name means a removed framework only
/// if no other has it.
fn find<'a>(all: &'a [Raw<Framework>], name: &str) -> Result<&'a Raw<Framework>, Failure> {
    let is_current = |it: &Raw<Framework>| it.json[STATE] != "completed";
    let is_taken = all.iter().any(|it| it.name == name && is_current(it));
    let matches = |it: &Raw<Framework>| {
        resolve::is_suffix(&it.id, name) || it.name == name && (is_current(it) || !is_taken)
    };
    resolve::unique("framework", all, name, |it| &it.id, matches)
}

/// Resolves a name to the id of a framework, which may have been removed.
pub(super) async fn id(client: &mut Client, name: &str) -> Result<String, Failure> {
    Ok(find(&all(client, true).await?, name)?.id.clone())
}

fn roles(framework: &Framework) -> String {
    join(framework.role.iter().chain(&framework.roles).cloned(), ",")
}

fn cells(it: &Raw<Framework>) -> Vec<String> {
    let Framework { id, name, tasks, user, principal, hostname, .. } = &it.value;
    let [used, offered] = [&it.used_resources, &it.offered_resources].map(resource::summary);
    let (state, since) = (text(&it.json[STATE]), time::date(it.registered_time));
    row![id, name, state, roles(it), tasks.len(), used, offered, user, principal, hostname, since]
}

fn inspect(
    framework: &Raw<Framework>,
    faults: Option<&[FrameworkFault]>,
    output: Output,
) -> Result<(), Failure> {
    let mut more = vec![
        ["capabilities".to_owned(), framework.capabilities.join(" ")],
        ["failover timeout".to_owned(), format!("{} s", json!(framework.failover_timeout))],
    ];
    for it in &framework.executors {
        more.push(["executor".to_owned(), format!("{} on {}", it.executor_id, it.slave_id)]);
    }
    for it in &framework.offers {
        more.push(["offer".to_owned(), format!("{} {}", it.id, resource::summary(&it.resources))]);
    }
    for fault in faults.unwrap_or_default() {
        more.push(["warning".to_owned(), translate(&fault.detail)]);
        more.extend(fault.steps.iter().map(|step| ["advice".to_owned(), step.to_string()]));
    }
    let mut data = json!(framework);
    data["faults"] = json!(faults);
    Listing::new(COLUMNS, [cells(framework)], data).print_fields(output, &more)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn names_of_frameworks() {
        let frameworks = [
            json!({"id": "c-0001", "name": "web"}),
            json!({"id": "c-0002", "name": "db"}),
            json!({"id": "c-0003", "name": "db"}),
            json!({"id": "c-0004", "name": "web", "state": "completed"}),
            json!({"id": "c-0005", "name": "old", "state": "completed"}),
        ]
        .map(parsed);
        let found = |name| find(&frameworks, name).map(|framework| framework.id.clone());
        for name in ["c-0001", "0001", "web"] {
            assert_eq!(found(name).unwrap(), "c-0001", "{name}");
        }
        assert_eq!(found("0004").unwrap(), "c-0004");
        assert_eq!(found("old").unwrap(), "c-0005");
        assert!(matches!(found("db"), Err(Failure::Usage(_))));
        assert!(matches!(found("1"), Err(Failure::Refused(_))));
    }

    #[test]
    fn one_role_or_several() {
        assert_eq!(roles(&parsed(json!({"role": "*"}))), "*");
        assert_eq!(roles(&parsed(json!({"roles": ["a", "b/c"]}))), "a,b/c");
    }
}
