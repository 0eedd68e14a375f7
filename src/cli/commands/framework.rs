//! `holdfast framework list|inspect|teardown`.

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::{Mutation, confirm};
use crate::cli::output::{Output, print, print_data, print_line, table, text, time};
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
    /// Show one framework with its offers and executors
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
                let mut frameworks = all(client).await?;
                frameworks.retain(|framework| removed || framework["state"] != COMPLETED);
                Ok(list(&frameworks))
            };
            view.show(client, output, fetch).await
        }
        Command::Inspect { framework } => {
            let frameworks = all(client).await?;
            inspect(find(&frameworks, &framework)?, output)
        }
        Command::Teardown(teardown) => {
            let mut frameworks = all(client).await?;
            frameworks.retain(|framework| framework["state"] != COMPLETED);
            let framework = find(&frameworks, &teardown.framework)?;
            tear_down(client, output, framework, &teardown).await
        }
    }
}

const COMPLETED: &str = "completed";

/// Every framework that the leader knows, the removed ones last, with a key `state` added.
pub(crate) async fn all(client: &mut Client) -> Result<Vec<Value>, Failure> {
    let mut response = client.get("/frameworks").await?;
    let mut frameworks = Vec::new();
    for (key, removed) in [("frameworks", None), ("completed_frameworks", Some(COMPLETED))] {
        for mut framework in
            response[key].as_array_mut().into_iter().flat_map(|list| list.drain(..))
        {
            let state = removed.unwrap_or_else(|| match framework["active"].as_bool() {
                Some(true) => "active",
                _ => "away",
            });
            framework["state"] = json!(state);
            frameworks.push(framework);
        }
    }
    Ok(frameworks)
}

/// Finds a framework by id, unique id suffix or unique name.
pub(crate) fn find<'a>(frameworks: &'a [Value], name: &str) -> Result<&'a Value, Failure> {
    resolve::unique("framework", frameworks, "id", name, |id, framework| {
        resolve::is_suffix(id, name) || framework["name"] == name
    })
}

/// Tears down a framework, after confirmation.
async fn tear_down(
    client: &mut Client,
    output: Output,
    framework: &Value,
    teardown: &Teardown,
) -> Result<(), Failure> {
    let id = text(&framework["id"]);
    let tasks = framework["tasks"].as_array().map_or(0, Vec::len);
    if !(teardown.yes || teardown.mutation.is_dry_run()) {
        let name = text(&framework["name"]);
        confirm(&format!("Remove framework {id} '{name}' and kill its {tasks} tasks?"))?;
    }
    let body = json!({"type": "TEARDOWN", "teardown": {"framework_id": {"value": id}}});
    client.execute(&teardown.mutation.call("/api/v1", &body)).await?;
    let state = if teardown.mutation.is_dry_run() { "would be removed" } else { "removed" };
    if output.is_data() {
        print_data(output, &json!({"framework_id": id, "state": state}))
    } else {
        print_line(&format!("framework {id} {state}, {tasks} tasks"))
    }
}

fn roles(framework: &Value) -> String {
    let roles = framework["roles"].as_array().into_iter().flatten().map(text);
    let role = framework.get("role").map(text);
    role.into_iter().chain(roles).collect::<Vec<_>>().join(",")
}

const HEADERS: [&str; 11] = [
    "ID",
    "NAME",
    "STATE",
    "ROLES",
    "TASKS",
    "USED",
    "OFFERED",
    "USER",
    "PRINCIPAL",
    "HOST",
    "REGISTERED",
];

fn cells(framework: &Value) -> Vec<String> {
    let tasks = framework["tasks"].as_array().map_or(0, Vec::len);
    vec![
        text(&framework["id"]),
        text(&framework["name"]),
        text(&framework["state"]),
        roles(framework),
        tasks.to_string(),
        resource::summary(&framework["used_resources"]),
        resource::summary(&framework["offered_resources"]),
        text(&framework["user"]),
        text(&framework["principal"]),
        text(&framework["hostname"]),
        time::date(&framework["registered_time"]),
    ]
}

fn list(frameworks: &[Value]) -> Listing {
    let rows = frameworks.iter().map(cells).collect();
    Listing { headers: HEADERS.to_vec(), default_columns: 6, rows, json: json!(frameworks) }
}

fn inspect(framework: &Value, output: Output) -> Result<(), Failure> {
    if output.is_data() {
        return print_data(output, framework);
    }
    let mut fields: Vec<[String; 2]> =
        HEADERS.iter().map(|h| h.to_lowercase()).zip(cells(framework)).map(Into::into).collect();
    let capabilities = framework["capabilities"].as_array().into_iter().flatten().map(text);
    let capabilities = capabilities.collect::<Vec<_>>().join(" ");
    fields.push(["capabilities".to_owned(), capabilities]);
    fields.push(["failover timeout".to_owned(), format!("{} s", framework["failover_timeout"])]);
    for executor in framework["executors"].as_array().into_iter().flatten() {
        let (id, agent) = (text(&executor["executor_id"]), text(&executor["slave_id"]));
        fields.push(["executor".to_owned(), format!("{id} on {agent}")]);
    }
    for offer in framework["offers"].as_array().into_iter().flatten() {
        let (id, resources) = (text(&offer["id"]), resource::summary(&offer["resources"]));
        fields.push(["offer".to_owned(), format!("{id} {resources}")]);
    }
    print(&table::render(&["FIELD", "VALUE"], &fields))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_frameworks() {
        let frameworks = [
            json!({"id": "c-0001", "name": "web"}),
            json!({"id": "c-0002", "name": "db"}),
            json!({"id": "c-0003", "name": "db"}),
        ];
        let found = |name| find(&frameworks, name).map(|framework| text(&framework["id"]));
        for name in ["c-0001", "0001", "web"] {
            assert_eq!(found(name).unwrap(), "c-0001", "{name}");
        }
        assert!(matches!(found("db"), Err(Failure::Usage(_))));
        assert!(matches!(found("1"), Err(Failure::Refused(_))));
    }

    #[test]
    fn one_role_or_several() {
        assert_eq!(roles(&json!({"role": "*"})), "*");
        assert_eq!(roles(&json!({"roles": ["a", "b/c"]})), "a,b/c");
    }
}
