//! `holdfast server list|status|elections|add|promote|remove|replace|transfer-leader`: manages the
//! masters' membership and leadership. `server readdress` is in `readdress.rs`, and `server wait`
//! in `wait/`.

use std::time::Duration;

use clap::Subcommand;
use client::Request;
use futures::future::join_all;
use schema::{
    AddMember, Election, Fitness, FitnessState, Member, MemberId, ReplaceMember, TransferLeader,
    routes,
};
use serde_json::{Value, json};

use super::{readdress, status, wait};
use crate::cli::client::{Client, decode};
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::{Mutation, show_dry_run};
use crate::cli::output::{Output, cell, escape, print_result, row, time};
use crate::cli::resolve::master;
use crate::exit::Failure;
use crate::progress::Progress;

/// Timeout of a membership change, which includes the catch-up of a replacement.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum attempts for a change whose response is lost.
const ATTEMPTS_MAX: u32 = 3;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List voters and learners with their replication lag and fitness to lead
    #[command(after_help = "Example: holdfast server list --watch")]
    List(ListFlags),
    /// Show each master's own view of its role, term and digest
    #[command(after_help = "Example: holdfast server status")]
    Status(ListFlags),
    /// List the recent elections with their causes, newest first
    #[command(after_help = "Example: holdfast server elections")]
    Elections(ListFlags),
    /// Wait until masters are voters that have caught up, as after a restart
    #[command(after_help = "Example: holdfast server wait 10.0.0.2 --spare")]
    Wait(wait::masters::Wait),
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
        /// Master (id, host or address)
        #[arg(id = "id")]
        name: String,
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
    /// Write the masters' new addresses to this host's config file; needs no running master
    #[command(after_help = "Example: holdfast server readdress 1=10.1.0.1,2=10.1.0.2,3=10.1.0.3")]
    Readdress(readdress::Readdress),
    /// Transfer leadership to another voter
    #[command(after_help = "Example: holdfast server transfer-leader 2")]
    TransferLeader {
        /// Id of the new leader [default: the most up-to-date fit voter]
        to: Option<u64>,
        /// Do nothing unless this master (id, host or address) leads
        #[arg(long, value_name = "MASTER", conflicts_with = "to")]
        from: Option<String>,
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
    let mut former_leader = None;
    let (verb, call, mutation) = match command {
        Command::List(view) => return members(client, output, &view).await,
        Command::Status(view) => {
            let fetch = async |client: &mut Client| Ok(status::list(&status::all(client).await));
            return view.show(client, output, fetch).await;
        }
        Command::Elections(view) => return elections(client, output, &view).await,
        Command::Wait(flags) => return Box::pin(flags.run(client, output)).await,
        Command::Readdress(flags) => return readdress::run(client, output, &flags).await,
        Command::Add { id, peer, mutation } => {
            ("add", routes::add_server(&AddMember { id, peer }), mutation)
        }
        Command::Promote { id, mutation } => {
            ("promote", routes::promote_server(&MemberId { id }), mutation)
        }
        Command::Remove { name, yes, mutation } => {
            let id = master::resolve(client, &name).await?;
            warn_of_removal(client, id).await;
            mutation.confirm(yes, &format!("Remove master {id} from the cluster?"))?;
            ("remove", routes::remove_server(&MemberId { id }), mutation)
        }
        Command::Replace { old, new, peer, yes, mutation } => {
            warn_of_removal(client, old).await;
            mutation.confirm(yes, &format!("Replace master {old} by master {new} at {peer}?"))?;
            ("replace", routes::replace_server(&ReplaceMember { old, new, peer }), mutation)
        }
        Command::TransferLeader { to, from, mutation } => {
            if let Some(name) = from {
                let members = client.get(routes::list_servers()).await?;
                let id = master::find(&members, &name)?;
                if members.iter().any(|it| it.leader && it.id != id) {
                    return show_leader(output, &members, false);
                }
                former_leader = Some(id);
            }
            ("transfer-leader", routes::transfer_leader(&TransferLeader { to }), mutation)
        }
    };
    if mutation.is_dry_run() {
        return show_dry_run(&decode(mutation.submit(client, call).await?)?, output);
    }
    let progress = Progress::start(format!("server {verb}: waiting for the masters"));
    let wait = mutation.wait_timeout().unwrap_or_default().max(CHANGE_TIMEOUT);
    let request = mutation.request(client, call).may_take(wait);
    change(client, &request).await?;
    drop(progress);
    if let Some(id) = former_leader {
        let members = client.get(routes::list_servers()).await?;
        // An election between the read and the call can have this result.
        if members.iter().any(|it| it.leader && it.id == id) {
            return Err(Failure::Conflict(format!("master {id} leads again; repeat the command")));
        }
        return show_leader(output, &members, true);
    }
    // Ask the current leader, since only it knows the state of the other members.
    members(client, output, &ListFlags::default()).await
}

fn show_leader(output: Output, members: &[Member], changed: bool) -> Result<(), Failure> {
    let leader = members.iter().find(|it| it.leader);
    let leader = leader.ok_or_else(|| Failure::NoLeader("no master leads".to_owned()))?;
    let (id, host) = (leader.id, master::host(leader));
    let line = format!("master {id} on {host} leads{}", if changed { " now" } else { " already" });
    print_result(output, &json!({"changed": changed, "leader": host}), &line)
}

async fn warn_of_removal(client: &mut Client, id: u64) {
    for warning in removal_warnings(id, &status::fitness(client).await) {
        anstream::eprintln!("warning: {}", escape::line(warning));
    }
}

/// Describes the faulty masters that remain after a removal. The removed one may have what they
/// lack, such as the last entries or the last copy of the secrets key. Masters up to 0.6.0 name no
/// spares, so they cause only the warnings about fitness.
fn removal_warnings(removed: u64, fitness: &Fitness) -> Vec<String> {
    let remaining = || fitness.masters.iter().filter(|it| it.id != removed);
    let mut warnings = Vec::from_iter(remaining().filter_map(|it| {
        let fault = if it.state == FitnessState::Unfit {
            format!("unfit: {}", it.reasons())
        } else {
            format!("no spare: {}", it.obstacle.as_ref()?)
        };
        Some(format!("master {} remains, and is {fault}", it.id))
    }));
    let is_needed = fitness.is_spare(removed) && fitness.failures_tolerated == Some(0);
    if is_needed && remaining().any(|it| it.spare == Some(false)) {
        warnings.push(format!("writes may stop without master {removed}; repair the others first"));
    }
    warnings
}

async fn members(client: &mut Client, output: Output, view: &ListFlags) -> Result<(), Failure> {
    let fetch = async |client: &mut Client| {
        let all = client.get(routes::list_servers()).await?;
        Ok(with_fitness(&all, all.json(), &status::fitness(client).await))
    };
    view.show(client, output, fetch).await
}

async fn elections(client: &mut Client, output: Output, view: &ListFlags) -> Result<(), Failure> {
    let cells = |it: &Election| {
        let gap = cell(&it.gap_seconds.map(time::millis));
        row![it.term, it.leader, time::date(it.time), cell(&it.cause), gap, cell(&it.stall)]
    };
    let fetch = async |client: &mut Client| {
        let mut seen = client.get(routes::list_elections()).await?.to_vec();
        // Skip masters that do not answer, because the others list the same elections.
        let masters = status::all(client).await;
        let running = masters.iter().filter(|(_, status)| status.is_ok());
        let others = running.map(|(address, _)| client.probe(address, routes::list_elections()));
        seen.extend(join_all(others).await.iter().flatten().flat_map(|it| it.to_vec()));
        let all = doctor::merge_elections(seen);
        Ok(Listing::new("TERM, LEADER, TIME, CAUSE, GAP, STALL", all.iter().map(cells), json!(all)))
    };
    view.show(client, output, fetch).await
}

/// Requests a change, retrying if the response is lost. Changes are idempotent.
async fn change(client: &mut Client, call: &Request) -> Result<(), Failure> {
    let mut attempt = 1;
    loop {
        match client.execute(call.clone()).await {
            Ok(_) => return Ok(()),
            Err(Failure::Unknown(_)) if attempt < ATTEMPTS_MAX => attempt += 1,
            Err(failure) => return Err(failure),
        }
    }
}

/// Formats the leader's list of members.
pub(crate) fn list(members: &[Member], json: Value) -> Listing {
    Listing::new("ID, ROLE, STATE, PEER, ADDRESS, LAG | MATCHED", members.iter().map(cells), json)
}

fn with_fitness(members: &[Member], json: Value, fitness: &Fitness) -> Listing {
    let mut listing = list(members, json);
    let column = listing.default_columns;
    listing.default_columns += 1;
    listing.headers.insert(column, "FITNESS");
    listing.headers.extend(["TESTED", "REASON", "SPARE"]);
    for (index, (row, member)) in listing.rows.iter_mut().zip(members).enumerate() {
        let result = fitness.master(member.id);
        let age = result.and_then(|it| it.age_seconds).map(|age| format!("{age:.0}s ago"));
        row.insert(column, fitness.state(member.id).to_string());
        row.extend([cell(&age), cell(&result.map(|it| it.reasons()))]);
        row.push(cell(&result.and_then(|it| it.spare).map(|it| if it { "yes" } else { "no" })));
        if let Some(Value::Object(entry)) = listing.json.get_mut(index) {
            entry.insert("fitness".to_owned(), json!(result));
        }
    }
    listing
}

fn cells(it: &Member) -> Vec<String> {
    let state = match (it.leader, it.answering) {
        (true, _) => "leader",
        (_, Some(true)) => "answering",
        (_, Some(false)) => "silent",
        (_, None) => "",
    };
    row![it.id, it.role, state, it.peer, cell(&it.advertise), cell(&it.lag), cell(&it.matched)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn a_removal_warns_of_the_faulty_masters_that_remain() {
        let fault = schema::FitnessFault::new(schema::FitnessCause::SecretsKey, "no key");
        let mut fitness = Fitness::default();
        for (id, faults) in [(1, vec![fault]), (2, vec![])] {
            fitness.masters.push(schema::MasterFitness::new(id, None, faults));
        }
        assert_eq!(removal_warnings(2, &fitness), ["master 1 remains, and is unfit: no key"]);
        assert!(removal_warnings(1, &fitness).is_empty());

        (fitness.masters[1].spare, fitness.failures_tolerated) = (Some(false), Some(0));
        fitness.masters[1].obstacle = Some("it is behind".to_owned());
        let remains = "master 2 remains, and is no spare: it is behind";
        assert_eq!(removal_warnings(1, &fitness), [remains]);
        fitness.masters[0].spare = Some(true);
        let stop = "writes may stop without master 1; repair the others first";
        assert_eq!(removal_warnings(1, &fitness), [remains, stop]);
    }

    #[test]
    fn members_as_lines() {
        let member = |leader: bool, answering: Value| {
            json!({"id": 2, "role": "voter", "leader": leader, "peer": "a:6051",
                "advertise": null, "answering": answering, "matched": 7, "lag": 0})
        };
        let state = |member: Value| cells(&parsed(member))[2].clone();
        assert_eq!(state(member(true, json!(true))), "leader");
        assert_eq!(state(member(false, json!(true))), "answering");
        assert_eq!(state(member(false, json!(false))), "silent");
        assert_eq!(state(member(false, Value::Null)), "");
        let expected = ["2", "voter", "", "a:6051", "", "0", "7"];
        assert_eq!(cells(&parsed(member(false, Value::Null))), expected);
    }
}
