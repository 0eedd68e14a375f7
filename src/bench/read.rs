//! `holdfast bench read`: measures linearizable or stale reads of one agent's reservations.

use std::time::Duration;

use super::calls::Verb;
use super::driver::Client;
use super::results::RunResult;
use super::target::{ClusterApi, Target};
use super::{calls, driver, results};
use crate::exit::Failure;
use crate::flags::Process;

const BENCH: Process = Process {
    name: "bench read",
    about: "Reads the reservations of one agent and measures the calls; leaves the state unchanged",
    example: "--clients 1,64 --seconds 10",
};

/// Builds the command's definition.
pub(super) fn command() -> clap::Command {
    BENCH.command::<Flags>()
}

/// Flags of `holdfast bench read`.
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
    /// Extra reservations to make on the agent for the run
    #[arg(long, value_name = "N", default_value = "1")]
    reservations: u16,
    /// Use stale reads, spread over all masters, instead of linearizable reads on the leader
    #[arg(long)]
    stale: bool,
}

/// Runs the bench.
pub(super) async fn run(argv: &[String]) -> Result<(), Failure> {
    let (flags, _) = BENCH.parse::<Flags>(argv)?;
    if flags.clients.contains(&0) {
        return Err(Failure::Usage("bench read: --clients must be at least 1".to_owned()));
    }
    let refused = |error: String| Failure::Refused(format!("bench read: {error}"));
    let runs = measure(&flags).await.map_err(refused)?;
    results::listing(&runs).print(flags.target.output)?;
    super::check_errors("bench read", &runs)
}

async fn measure(flags: &Flags) -> Result<Vec<RunResult>, String> {
    let api = flags.target.api()?;
    let (agents, _) = api.agents(1).await?;
    let background = calls::distinct_reservations(&agents, flags.reservations.into(), &api);
    calls::apply_all(&api, Verb::Reserve, &background).await?;
    let runs = async {
        let mut runs = Vec::new();
        for clients in &flags.clients {
            runs.push(measure_once(flags, &api, &agents[0], (*clients).into()).await?);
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
    agent_id: &str,
    count: usize,
) -> Result<RunResult, String> {
    let leader = api.leader().await?;
    let path = format!("/api/v1/reservations?agent_id={agent_id}");
    let (masters, path) = if flags.stale {
        (api.masters.clone(), format!("{path}&consistency=stale"))
    } else {
        (vec![leader], path)
    };
    let client = |number: usize| {
        let address = masters[number % masters.len()].clone();
        Client::new(vec![api.identity.get(&address, &path)], address, 200)
    };
    let clients = Client::connect_all((0..count).map(client).collect());
    driver::drive(clients, Duration::from_secs(flags.seconds.into()), 1, api.pids.clone()).await
}
