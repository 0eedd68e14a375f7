//! `holdfast server list|status|add|promote|remove|replace|transfer-leader`: the masters.

use std::time::Duration;

use clap::Subcommand;
use serde_json::{Value, json};

use super::status;
use crate::cli::client::Client;
use crate::cli::client::call::Mutating;
use crate::cli::listing::{Listing, View};
use crate::cli::mutation::{Mutation, confirm};
use crate::cli::output::{Output, text};
use crate::exit::Failure;
use crate::progress::Progress;

/// How long a master may take for a change: a replacement has to catch up.
const PATIENCE: Duration = Duration::from_secs(30);
/// How often a change is asked for whose answer was lost.
const ATTEMPTS_MAX: u32 = 3;

/// The commands of this noun.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the members: voters and learners, and how far each one's log is
    #[command(after_help = "Example: holdfast server list --watch")]
    List(View),
    /// Show the masters given and the leader as each sees itself
    #[command(after_help = "Example: holdfast server status")]
    Status(View),
    /// Take a master in as a learner; it runs with --join or is started with an empty --work-dir
    #[command(after_help = "Example: holdfast server add 4 10.0.0.4:6050")]
    Add {
        /// Its number, never used before in this cluster
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        id: u64,
        /// Its peer address
        #[arg(value_name = "HOST:PORT")]
        peer: String,
        #[command(flatten)]
        mutation: Mutation,
    },
    /// Make a learner that has caught up a voter
    #[command(after_help = "Example: holdfast server promote 4")]
    Promote {
        /// Its number
        id: u64,
        #[command(flatten)]
        mutation: Mutation,
    },
    /// Let a member go; a leader hands leadership over first
    #[command(after_help = "Example: holdfast server remove 1")]
    Remove {
        /// Its number
        id: u64,
        /// Do not ask
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        mutation: Mutation,
    },
    /// Put a new master in the place of a member, in one step
    #[command(after_help = "Example: holdfast server replace 1 4 10.0.0.4:6050")]
    Replace {
        /// Who goes
        old: u64,
        /// Who comes, or the same number at another address
        new: u64,
        /// The peer address of who comes
        #[arg(value_name = "HOST:PORT")]
        peer: String,
        /// Do not ask
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        mutation: Mutation,
    },
    /// Give leadership to another voter
    #[command(after_help = "Example: holdfast server transfer-leader 2")]
    TransferLeader {
        /// To whom [default: the one with the longest log]
        to: Option<u64>,
        #[command(flatten)]
        mutation: Mutation,
    },
}

/// Runs one.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    let (verb, body, mutation) = match command {
        Command::List(view) => return members(client, output, &view).await,
        Command::Status(view) => {
            let look = async |client: &mut Client| Ok(status::list(&status::all(client).await));
            return view.show(client, output, look).await;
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
    let progress = Progress::begin(format!("server {verb}: the masters see to it"));
    let wait = mutation.patience().unwrap_or_default().max(PATIENCE);
    change(client, &Mutating { wait, ..mutation.call(&path, &body) }).await?;
    drop(progress);
    // Of whoever leads by now: only the leader knows how the others are.
    members(client, output, &View::default()).await
}

async fn members(client: &mut Client, output: Output, view: &View) -> Result<(), Failure> {
    let look = async |client: &mut Client| Ok(list(&client.get("/api/v1/servers").await?));
    view.show(client, output, look).await
}

/// Asks for a change, again when the answer is lost: a change that is done already is done.
async fn change(client: &mut Client, call: &Mutating<'_>) -> Result<(), Failure> {
    let mut attempt = 1;
    loop {
        match client.execute(call).await {
            Ok(_) => return Ok(()),
            Err(Failure::Unknown(_)) if attempt < ATTEMPTS_MAX => attempt += 1,
            Err(failure) => return Err(failure),
        }
    }
}

/// The members as the leader tells of them.
pub(crate) fn list(members: &Value) -> Listing {
    let rows = members.as_array().into_iter().flatten().map(cells).collect();
    let headers = ["ID", "ROLE", "STATE", "PEER", "ADDRESS", "LAG", "MATCHED"];
    Listing { headers: headers.to_vec(), narrow: 6, rows, json: members.clone() }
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
