//! `holdfast operation list|inspect|wait`.

use std::time::{Duration, Instant};

use clap::Subcommand;
use schema::{OperationStatus, filters, routes};
use serde_json::Value;

use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::output::{Output, cell, escape, human, join, print, row, time};
use crate::cli::selection::{Fields, Labels};
use crate::cli::{mutation, resource};
use crate::exit::Failure;
use crate::progress::Progress;

const COLUMNS: &str = "ID, TYPE, STATE, AGENT, MESSAGE | PRINCIPAL, SUBMITTED, SETTLED, RESOURCES";

/// Polling interval of `operation wait`.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List pending and recent operations; for those of drills, add --field drill=true
    #[command(after_help = "Example: holdfast operation list --field state=pending")]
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
            let list = fields.filter(client, routes::list_operations(), &Labels::default()).await?;
            if !output.is_data() && !fields.is_specific() {
                let others = list.clone().query([(filters::DRILL, "false")]);
                let shown = view.show_list(client, output, others, COLUMNS, cells).await;
                // Masters up to release 0.5.0 refuse this filter.
                if !matches!(shown, Err(Failure::Refused(_))) {
                    return shown;
                }
            }
            view.show_list(client, output, list, COLUMNS, cells).await
        }
        Command::Inspect { id } => show(find(client, &id).await?, output),
        Command::Wait { id, timeout } => {
            let begin = Instant::now();
            let _progress = Progress::start(format!("{id} is pending"));
            loop {
                let operation = find(client, &id).await?;
                match operation.state.as_str() {
                    "pending" | "committed" if begin.elapsed() < timeout => {
                        tokio::time::sleep(POLL_INTERVAL).await;
                    }
                    "pending" | "committed" => {
                        return Err(Failure::Unknown(format!(
                            "{id} is still pending after {} ms",
                            begin.elapsed().as_millis()
                        )));
                    }
                    "finished" => return show(operation, output),
                    other => {
                        let messages = operation.members.into_iter().filter_map(|it| it.message);
                        let reason = human::translate(&join(messages, "; "));
                        return Err(Failure::Refused(format!("{id} is {other}: {reason}")));
                    }
                }
            }
        }
    }
}

/// A transaction, or an operation as its only member.
struct Found {
    transaction_id: Option<String>,
    state: String,
    members: Vec<OperationStatus>,
    json: Value,
}

/// The operation of that id, or else the transaction.
async fn find(client: &mut Client, id: &str) -> Result<Found, Failure> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if id.is_empty() || !id.chars().all(is_plain) {
        return Err(Failure::Usage(format!("'{id}' is not a valid operation id")));
    }
    if let Some(it) = client.find(routes::get_operation(id)).await? {
        let (state, json) = (human::state(it.state.as_str()), it.json());
        return Ok(Found { transaction_id: None, state, members: vec![it.value], json });
    }
    let it = client.find(routes::get_transaction(id)).await?.ok_or_else(|| {
        Failure::Refused(format!("no operation or transaction '{id}' found; it may have expired"))
    })?;
    let (state, json, it) = (human::state(it.state.as_str()), it.json(), it.value);
    Ok(Found { transaction_id: Some(it.transaction_id), state, members: it.operations, json })
}

fn cells(it: &OperationStatus) -> Vec<String> {
    let (state, message) = (it.state, human::list(&it.message));
    let [agent, principal] = [&it.agent_id, &it.principal].map(cell);
    let (submitted, settled) = (time::date(it.submitted_at), time::date(it.settled_at));
    let resources = join(it.resources.iter().map(resource::describe), ", ");
    row![it.operation_id, it.kind, state, agent, message, principal, submitted, settled, resources]
}

fn show(found: Found, output: Output) -> Result<(), Failure> {
    let listing = Listing::new(COLUMNS, found.members.iter().map(cells), found.json);
    let Some(id) = found.transaction_id.filter(|_| !output.is_data()) else {
        return listing.print_fields(output, &[]);
    };
    print(&format!("transaction {}: {}\n\n", escape::line(id), found.state))?;
    listing.print(output)
}
