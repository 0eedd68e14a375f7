//! `holdfast operation list|inspect|wait`.

use std::time::{Duration, Instant};

use clap::Subcommand;
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::output::{Output, escape, human, print_data, table, text, time};
use crate::cli::selection::{Fields, OPERATIONS};
use crate::cli::{mutation, resource};
use crate::exit::Failure;
use crate::progress::Progress;

const TRANSACTIONS: &str = "/api/v1/transactions";

/// Polling interval of `operation wait`.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List pending and recently completed operations
    #[command(after_help = "Example: holdfast operation list --field state=OPERATION_PENDING")]
    List {
        #[command(flatten)]
        fields: Fields,
        #[command(flatten)]
        view: ListFlags,
    },
    /// Show one operation or transaction
    #[command(after_help = "Example: holdfast operation inspect 7-1")]
    Inspect {
        /// Id of the operation or transaction
        id: String,
    },
    /// Wait until an operation or transaction has finished or failed on its agents
    #[command(after_help = "Example: holdfast operation wait 7-1")]
    Wait {
        /// Id of the operation or transaction
        id: String,
        /// Maximum time to wait
        #[arg(long, value_name = "DURATION", default_value = "30s")]
        #[arg(value_parser = mutation::duration)]
        timeout: Duration,
    },
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    match command {
        Command::List { fields, view } => {
            let path = fields.path(client, OPERATIONS).await?;
            let fetch = async |client: &mut Client| Ok(list(&client.list(&path).await?));
            view.show(client, output, fetch).await
        }
        Command::Inspect { id } => show(&find(client, &id).await?, output),
        Command::Wait { id, timeout } => {
            let begin = Instant::now();
            let _progress = Progress::start(format!("{id} is pending"));
            loop {
                let operation = find(client, &id).await?;
                match state(&operation) {
                    "PENDING" | "COMMITTED" if begin.elapsed() < timeout => {
                        tokio::time::sleep(POLL_INTERVAL).await;
                    }
                    "PENDING" | "COMMITTED" => {
                        return Err(Failure::Unknown(format!(
                            "{id} is still pending after {} ms",
                            begin.elapsed().as_millis()
                        )));
                    }
                    "FINISHED" => return show(&operation, output),
                    other => {
                        let reason = reasons(&operation);
                        return Err(Failure::Refused(format!("{id} is {other}: {reason}")));
                    }
                }
            }
        }
    }
}

/// The operation of that id, or else the transaction.
async fn find(client: &mut Client, id: &str) -> Result<Value, Failure> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if id.is_empty() || !id.chars().all(is_plain) {
        return Err(Failure::Usage(format!("'{id}' is not a valid operation id")));
    }
    if let Some(operation) = client.find(&format!("{OPERATIONS}/{id}")).await? {
        return Ok(operation);
    }
    let transaction = client.find(&format!("{TRANSACTIONS}/{id}")).await?;
    transaction.ok_or_else(|| {
        Failure::Refused(format!("no operation or transaction '{id}' found; it may have expired"))
    })
}

/// Joins the failure messages of an operation, or of a transaction's members.
fn reasons(operation: &Value) -> String {
    let members = operation["operations"].as_array().into_iter().flatten();
    let messages = std::iter::once(operation).chain(members).map(|entry| text(&entry["message"]));
    let messages: Vec<String> = messages.filter(|message| !message.is_empty()).collect();
    human::translate(&messages.join("; "))
}

/// `OPERATION_PENDING` as `PENDING`, `TRANSACTION_PARTIAL` as `PARTIAL`.
fn state(operation: &Value) -> &str {
    let state = operation["state"].as_str().unwrap_or_default();
    state.split_once('_').map_or(state, |(_, state)| state)
}

fn cells(operation: &Value) -> Vec<String> {
    let resources = operation["resources"].as_array().into_iter().flatten();
    let resources: Vec<String> = resources.map(resource::describe).collect();
    vec![
        text(&operation["operation_id"]),
        text(&operation["type"]),
        state(operation).to_owned(),
        text(&operation["agent_id"]),
        human::translate(&text(&operation["message"])),
        text(&operation["principal"]),
        time::date(&operation["submitted_at"]),
        time::date(&operation["settled_at"]),
        resources.join(", "),
    ]
}

const HEADERS: [&str; 9] =
    ["ID", "TYPE", "STATE", "AGENT", "MESSAGE", "PRINCIPAL", "SUBMITTED", "SETTLED", "RESOURCES"];

fn list(operations: &[Value]) -> Listing {
    let rows = operations.iter().map(cells).collect();
    Listing { headers: HEADERS.to_vec(), default_columns: 5, rows, json: json!(operations) }
}

fn show(operation: &Value, output: Output) -> Result<(), Failure> {
    if output.is_data() {
        return print_data(output, operation);
    }
    if let Some(members) = operation["operations"].as_array() {
        let id = text(&operation["transaction_id"]);
        crate::cli::print(&format!("transaction {}: {}\n\n", escape::line(id), state(operation)))?;
        return list(members).print(output);
    }
    let fields: Vec<[String; 2]> =
        HEADERS.iter().map(|h| h.to_lowercase()).zip(cells(operation)).map(Into::into).collect();
    crate::cli::print(&table::render(&["FIELD", "VALUE"], &fields))
}
