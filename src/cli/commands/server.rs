//! `holdfast server list|status|add|promote|remove|replace|transfer-leader`: manages the masters'
//! membership and leadership.

use std::time::Duration;

use clap::Subcommand;
use serde_json::{Value, json};

use super::status;
use crate::cli::client::Client;
use crate::cli::client::call::MutatingCall;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::{Mutation, confirm};
use crate::cli::output::{Output, text};
use crate::exit::Failure;
use crate::progress::Progress;

/// Timeout of a membership change, which includes the catch-up of a replacement.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum attempts for a change whose response is lost.
const ATTEMPTS_MAX: u32 = 3;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List voters and learners with their replication lag
    #[command(after_help = "Example: holdfast server list --watch")]
    List(ListFlags),
    /// Show each master's own view of its role, term and digest
    #[command(after_help = "Example: holdfast server status")]
    Status(ListFlags),
    /// Add a running master as a learner; starting it with --join does this automatically
    #[command(after_help = "Example: holdfast server add 4 10.0.0.4:6050")]
    Add {
        /// Master id, never used before in this cluster
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        id: u64,
        /// Peer address of the new master
        #[arg(value_name = "HOST:PORT")]
        peer: String,
        #[command(flatten)]
        mutation: Mutation,
    },
    /// Promote a caught-up learner to voter
    #[command(after_help = "Example: holdfast server promote 4")]
    Promote {
        /// Master id
        id: u64,
        #[command(flatten)]
        mutation: Mutation,
    },
    /// Remove a member; a leader transfers leadership first
    #[command(after_help = "Example: holdfast server remove 1")]
    Remove {
        /// Master id
        id: u64,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        mutation: Mutation,
    },
    /// Replace a member with a new master in one step
    #[command(after_help = "Example: holdfast server replace 1 4 10.0.0.4:6050")]
    Replace {
        /// Id of the master to remove
        old: u64,
        /// Id of the new master, or the same id to change its address
        new: u64,
        /// Peer address of the new master
        #[arg(value_name = "HOST:PORT")]
        peer: String,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        mutation: Mutation,
    },
    /// Transfer leadership to another voter
    #[command(after_help = "Example: holdfast server transfer-leader 2")]
    TransferLeader {
        /// Id of the new leader [default: the most up-to-date voter]
        to: Option<u64>,
        #[command(flatten)]
        mutation: Mutation,
    },
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    let (verb, body, mutation) = match command {
        Command::List(view) => return members(client, output, &view).await,
        Command::Status(view) => {
            let fetch = async |client: &mut Client| Ok(status::list(&status::all(client).await));
            return view.show(client, output, fetch).await;
        }
        Command::Add { id, peer, mutation } => ("add", json!({"id": id, "peer": peer}), mutation),
        Command::Promote { id, mutation } => ("promote", json!({"id": id}), mutation),
        Command::Remove { id, yes, mutation } => {
            if !(yes || mutation.is_dry_run()) {
                confirm(&format!("Remove master {id} from the cluster?"))?;
            }
            ("remove", json!({"id": id}), mutation)
        }
        Command::Replace { old, new, peer, yes, mutation } => {
            if !(yes || mutation.is_dry_run()) {
                confirm(&format!("Replace master {old} by master {new} at {peer}?"))?;
            }
            ("replace", json!({"old": old, "new": new, "peer": peer}), mutation)
        }
        Command::TransferLeader { to, mutation } => {
            ("transfer-leader", json!({"to": to}), mutation)
        }
    };
    let path = format!("/api/v1/servers/{verb}");
    if mutation.is_dry_run() {
        return mutation.send(client, output, &path, &body, None).await;
    }
    let progress = Progress::start(format!("server {verb}: waiting for the masters"));
    let wait = mutation.wait_timeout().unwrap_or_default().max(CHANGE_TIMEOUT);
    change(client, &MutatingCall { wait, ..mutation.call(&path, &body) }).await?;
    drop(progress);
    // Ask the current leader, since only it knows the state of the other members.
    members(client, output, &ListFlags::default()).await
}

async fn members(client: &mut Client, output: Output, view: &ListFlags) -> Result<(), Failure> {
    let fetch = async |client: &mut Client| Ok(list(&client.get("/api/v1/servers").await?));
    view.show(client, output, fetch).await
}

/// Requests a change, retrying if the response is lost. Changes are idempotent.
async fn change(client: &mut Client, call: &MutatingCall<'_>) -> Result<(), Failure> {
    let mut attempt = 1;
    loop {
        match client.execute(call).await {
            Ok(_) => return Ok(()),
            Err(Failure::Unknown(_)) if attempt < ATTEMPTS_MAX => attempt += 1,
            Err(failure) => return Err(failure),
        }
    }
}

/// Formats the leader's list of members.
pub(crate) fn list(members: &Value) -> Listing {
    let rows = members.as_array().into_iter().flatten().map(cells).collect();
    let headers = ["ID", "ROLE", "STATE", "PEER", "ADDRESS", "LAG", "MATCHED"];
    Listing { headers: headers.to_vec(), default_columns: 6, rows, json: members.clone() }
}

fn cells(member: &Value) -> Vec<String> {
    let state = match (member["leader"].as_bool(), member["answering"].as_bool()) {
        (Some(true), _) => "leader",
        (_, Some(true)) => "answering",
        (_, Some(false)) => "silent",
        (_, None) => "",
    };
    vec![
        text(&member["id"]),
        text(&member["role"]),
        state.to_owned(),
        text(&member["peer"]),
        text(&member["advertise"]),
        text(&member["lag"]),
        text(&member["matched"]),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_as_lines() {
        let member = |leader: bool, answering: Value| {
            json!({"id": 2, "role": "voter", "leader": leader, "peer": "a:6051",
                "advertise": null, "answering": answering, "matched": 7, "lag": 0})
        };
        let state = |member: Value| cells(&member)[2].clone();
        assert_eq!(state(member(true, json!(true))), "leader");
        assert_eq!(state(member(false, json!(true))), "answering");
        assert_eq!(state(member(false, json!(false))), "silent");
        assert_eq!(state(member(false, Value::Null)), "");
        let expected = ["2", "voter", "", "a:6051", "", "0", "7"];
        assert_eq!(cells(&member(false, Value::Null)), expected);
    }
}
