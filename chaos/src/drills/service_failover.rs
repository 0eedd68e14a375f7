//! Drill `service-failover`: writes rows to a PostgreSQL service while its leader, agent and server
//! are killed and its definition changes. No committed row may be lost, the instance must keep its
//! agent and port, and the loss of a leader or an agent's process must not restart it.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use client::schema::{InstanceStatus, ServiceState};
use rand::RngExt as _;

use super::fixture::{DEADLINE, Fixture, Options};
use super::outcome::{Report, Round};
use super::postgres::{Database, VOLUME_MIB};
use crate::check::slots::verdict::Failures;
use crate::client::wait;
use crate::cluster::Member;
use crate::cluster::process::{self, Signal};

/// Rows that must be committed before and after each fault.
const ROWS: usize = 50;

/// Longest time between an update and the kills that interrupt it, in milliseconds.
const KILL_AFTER_MAX_MS: u64 = 300;

/// One step of a round's fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Update,
    KillLeader,
    KillAgent,
    KillServer,
}

/// The faults, which the rounds take in turn.
const FAULTS: [(&str, &[Step]); 5] = [
    ("leader killed", &[Step::KillLeader]),
    ("agent killed", &[Step::KillAgent]),
    ("server killed", &[Step::KillServer]),
    ("updated, leader killed", &[Step::Update, Step::KillLeader]),
    ("leader, agent and server killed", &[Step::KillLeader, Step::KillAgent, Step::KillServer]),
];

/// Runs the drill, cleans up, and returns a report with any violations.
///
/// # Errors
/// Fails if no cluster is running in the directory, or if the service does not start.
pub async fn run(options: Options) -> anyhow::Result<Report> {
    let mut fixture = Fixture::prepare(&options).await?;
    let Some(database) = Database::create(&mut fixture).await? else {
        return Ok(Report { skipped: fixture.skipped, ..Report::default() });
    };
    let delete =
        async |fixture: &mut Fixture, database: &mut Database| database.delete(fixture).await;
    Ok(fixture.run_rounds(options.rounds, database, run_round, delete).await)
}

async fn run_round(
    fixture: &mut Fixture,
    database: &mut Database,
    round: usize,
) -> anyhow::Result<Round> {
    let (fault, steps) = FAULTS[(round - 1) % FAULTS.len()];
    database.wait_for_commits(ROWS).await?;
    let before = database.ready(fixture).await?;
    let server = database.server_pid(fixture).await?;
    let agent = fixture.workload.agents.iter().position(|id| before.agent_id.as_ref() == Some(id));
    let agent = Member::Agent(agent.context("the instance is on an agent outside this cluster")?);
    let leader = Member::Master(fixture.leader().await?);

    let begin = Instant::now();
    let mut killed = Vec::new();
    for step in steps {
        match step {
            Step::Update => {
                database.apply(fixture, round).await?;
                let pause = Duration::from_millis(fixture.rng.random_range(0..KILL_AFTER_MAX_MS));
                wait::sleep(pause).await;
            }
            Step::KillLeader | Step::KillAgent => {
                let member = if *step == Step::KillLeader { leader } else { agent };
                fixture.cluster.signal(member, Signal::KILL)?;
                killed.push(member);
            }
            Step::KillServer => process::signal(server, Signal::KILL)?,
        }
    }
    fixture.cluster.wait_for_exit(&killed, DEADLINE).await?;
    let must_restart = steps.contains(&Step::Update) || steps.contains(&Step::KillServer);
    if !must_restart {
        // The server must keep serving while the killed process is away.
        database.wait_for_commits(ROWS).await?;
    }
    fixture.start_dead()?;
    let has_recovered = |state: ServiceState, instance: &InstanceStatus| {
        // An agent that finds no leader in time restarts the server as the same task.
        let is_restarted = instance.last_exit.as_ref().map(|it| &it.task_id)
            == before.task_id.as_ref()
            && !steps.contains(&Step::Update);
        let is_new = instance.task_id != before.task_id || is_restarted;
        state == ServiceState::Ready && (is_new || !must_restart)
    };
    database.wait_until(fixture, "the service recovers", has_recovered).await?;
    database.wait_for_commits(1).await?;
    let recovery_ms = begin.elapsed().as_millis();

    // A restarted process can do harm only once it is back in the cluster.
    let settled = fixture.settle(Failures::Forbidden).await?;
    database.wait_for_commits(ROWS).await?;
    let mut checked = database.verify(fixture).await?;
    let after = database.ready(fixture).await?;
    let [old, new] = [&before, &after].map(|it| {
        (&it.agent_id, &it.ports, &it.volumes, it.task_id.as_ref().filter(|_| !must_restart))
    });
    if old != new {
        checked.violations.push(format!("the instance changed from {old:?} to {new:?}"));
    }
    checked.violations.extend(settled.violations);
    if must_restart && process::arguments(server).contains(&before.ports["main"].to_string()) {
        checked.violations.push(format!("the old server, process {server}, still runs"));
    }
    let volumes = database.volumes(fixture).await?;
    let sizes: Vec<f64> = volumes.iter().map(|volume| volume.size).collect();
    let has_grown = !steps.contains(&Step::Update) || sizes == [(VOLUME_MIB + round) as f64];
    if sizes.len() != 1 || !has_grown {
        checked.violations.push(format!("{} has volumes of {sizes:?} MB", database.name()));
    }
    let target = fixture.cluster.name(agent);
    Ok(Round { round, target, fault: fault.to_owned(), recovery_ms, ..checked })
}
