//! `holdfast bench reserve`: alternates RESERVE and UNRESERVE. A call counts once it is accepted,
//! which means that it is on a quorum's disks and applied.

use std::time::Duration;

use serde_json::Value;

use super::calls::{CYCLE, Reservation, Verb};
use super::driver::Client;
use super::results::RunResult;
use super::stream::{Grouping, Load};
use super::target::{ClusterApi, Target};
use super::{calls, driver, results, stream};
use crate::exit::Failure;
use crate::flags::Process;

const BENCH: Process = Process {
    name: "bench reserve",
    about: "Reserves and unreserves 0.01 MiB of memory in turn and measures the calls; leaves the \
         state unchanged",
    example: "--clients 1,64 --seconds 10",
};

/// Builds the command's definition.
pub(super) fn command() -> clap::Command {
    BENCH.command::<Flags>()
}

/// Flags of `holdfast bench reserve`.
#[derive(Debug, clap::Args)]
struct Flags {
    #[command(flatten)]
    target: Target,
    /// Number of concurrent clients, each on its own connection; each listed number is a separate
    /// run
    #[arg(long, value_name = "N,…", value_delimiter = ',', default_value = "64")]
    clients: Vec<u16>,
    /// Duration of each run in seconds
    #[arg(long, value_name = "S", default_value = "5")]
    seconds: u32,
    /// Number of agents to spread the calls over
    #[arg(long, value_name = "N", default_value = "1")]
    agents: u16,
    /// Give each client its own reservation label instead of sharing one reservation
    #[arg(long)]
    distinct: bool,
    /// Extra reservations to make for the run, spread over the same agents
    #[arg(long, value_name = "N", default_value = "0")]
    reservations: u32,
    /// Operations per call; more than one makes each call a transaction
    #[arg(long, value_name = "N", default_value = "1")]
    batch: u16,
    /// Use gRPC streams instead of HTTP; the operations of a message are independent calls
    #[arg(long)]
    stream: bool,
    /// With --stream: send each message as one transaction
    #[arg(long, requires = "stream")]
    transaction: bool,
    /// With --stream: connections that the clients share
    #[arg(long, value_name = "N", default_value = "1", requires = "stream")]
    connections: u16,
    /// Count a call only once its agent has also written it to disk
    #[arg(long)]
    checkpointed: bool,
}

/// Runs the bench.
pub(super) async fn run(argv: &[String]) -> Result<(), Failure> {
    let (flags, _) = BENCH.parse::<Flags>(argv)?;
    let numbers = [flags.agents, flags.batch, flags.connections];
    if flags.clients.contains(&0) || numbers.contains(&0) {
        let text =
            "bench reserve: --clients, --agents, --batch and --connections must be at least 1";
        return Err(Failure::Usage(text.to_owned()));
    }
    let refused = |error: String| Failure::Refused(format!("bench reserve: {error}"));
    let runs = measure(&flags).await.map_err(refused)?;
    results::listing(&runs).print(flags.target.output)?;
    super::check_errors("bench reserve", &runs)
}

async fn measure(flags: &Flags) -> Result<Vec<RunResult>, String> {
    let api = flags.target.api()?;
    let (agents, _) = api.agents(flags.agents.into()).await?;
    let count = usize::try_from(flags.reservations).map_err(|error| error.to_string())?;
    let background = calls::distinct_reservations(&agents, count, &api);
    calls::apply_all(&api, Verb::Reserve, &background).await?;
    let runs = async {
        let mut runs = Vec::new();
        for clients in &flags.clients {
            runs.push(measure_once(flags, &api, &agents, (*clients).into()).await?);
        }
        Ok(runs)
    };
    let runs = runs.await;
    calls::apply_all(&api, Verb::Unreserve, &background).await?;
    runs
}

async fn measure_once(
    flags: &Flags,
    api: &ClusterApi,
    agents: &[String],
    count: usize,
) -> Result<RunResult, String> {
    let leader = api.leader().await?;
    let reservation = |number: usize| Reservation {
        agent_id: agents[number % agents.len()].clone(),
        label: flags.distinct.then(|| format!("client-{number}")),
        principal: api.principal.clone(),
    };
    let time = Duration::from_secs(flags.seconds.into());
    if flags.stream {
        let load = Load {
            address: leader,
            identity: api.identity.clone(),
            reservations: (0..count).map(reservation).collect(),
            connections: flags.connections.into(),
            batch: flags.batch,
            grouping: if flags.transaction { Grouping::Transaction } else { Grouping::Calls },
            is_checkpointed: flags.checkpointed,
        };
        let clients = stream::connect_all(load);
        return driver::drive(clients, time, flags.batch.into(), api.pids.clone()).await;
    }
    let client = |number: usize| {
        let reservation = reservation(number);
        let request = |verb: Verb| {
            let (path, body) = request(&reservation, verb, flags);
            api.identity.post(&leader, &path, None, &body.to_string())
        };
        let cycle = CYCLE.into_iter().map(request).collect();
        Client::new(cycle, leader.clone(), 202)
    };
    let clients = Client::connect_all((0..count).map(client).collect());
    driver::drive(clients, time, flags.batch.into(), api.pids.clone()).await
}

fn request(reservation: &Reservation, verb: Verb, flags: &Flags) -> (String, Value) {
    let query = if flags.checkpointed { "?wait=checkpointed&timeout=10s" } else { "" };
    let (path, body) = reservation.request(verb, flags.batch);
    (format!("{path}{query}"), body)
}
