//! Drill `volume-move`: moves a PostgreSQL instance between agents while rows are written, and
//! kills the leader, the source and the target in a random phase of each move. Every move must
//! finish, one copy of the volume must be usable at all times, and no committed row may be lost.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use client::schema::{InstanceStatus, MoveState, MoveStatus, ServiceState, StartMove};
use rand::RngExt as _;

use super::fixture::{DEADLINE, Fixture, Options};
use super::outcome::{Report, Round};
use super::postgres::Database;
use crate::check::slots::verdict::Failures;
use crate::client::{Outcome, wait};
use crate::cluster::Member;
use crate::cluster::process::Signal;

/// Rows that must be committed before and after each move.
const ROWS: usize = 50;
/// Slows the copy of a new database to about a second, so that kills hit it.
const BYTES_PER_SECOND: u64 = 48 << 20;
/// The phases of a move, each with the longest time from its start to the kills, in milliseconds.
const PHASES: [(MoveState, u64); 4] = [
    (MoveState::Preparing, 10),
    (MoveState::Copying, 600),
    (MoveState::Stopping, 50),
    (MoveState::Syncing, 150),
];

/// Runs the drill, cleans up, and returns a report with any violations.
///
/// # Errors
/// Fails if no cluster with two agents is running in the directory, or if the service does not
/// start.
pub async fn run(options: Options) -> anyhow::Result<Report> {
    let mut fixture = Fixture::prepare(&options).await?;
    ensure!(fixture.workload.agents.len() >= 2, "a move needs two agents; the cluster has one");
    let Some(database) = Database::create(&mut fixture).await? else {
        return Ok(Report { skipped: fixture.skipped, ..Report::default() });
    };
    Ok(fixture.run_rounds(options.rounds, database, run_round, tear_down).await)
}

async fn run_round(
    fixture: &mut Fixture,
    database: &mut Database,
    round: usize,
) -> anyhow::Result<Round> {
    database.wait_for_commits(ROWS).await?;
    let before = database.ready(fixture).await?;
    let agents = fixture.workload.agents.clone();
    let source = agents.iter().position(|id| before.agent_id.as_ref() == Some(id));
    let source = source.context("the instance is on an agent outside this cluster")?;
    let target = (source + fixture.rng.random_range(1..agents.len())) % agents.len();
    let candidates = [
        ("leader", Member::Master(fixture.leader().await?)),
        ("source", Member::Agent(source)),
        ("target", Member::Agent(target)),
    ];
    let chosen: u8 = fixture.rng.random_range(1..8);
    let victims = candidates.into_iter().enumerate().filter(|(bit, _)| chosen >> bit & 1 == 1);
    let (names, victims): (Vec<&str>, Vec<Member>) = victims.map(|(_, victim)| victim).unzip();
    let phase = fixture.rng.random_range(0..PHASES.len());
    let pause = Duration::from_millis(fixture.rng.random_range(0..PHASES[phase].1));

    let instance = format!("{}-0", database.name());
    let move_id = start(fixture, &instance, &agents[target]).await?;
    let is_earlier = |job: &MoveStatus| PHASES[..phase].iter().any(|(name, _)| job.state == *name);
    let mut violations = Vec::new();
    let job = watch(fixture, move_id, |job| !is_earlier(job), &mut violations).await?;
    wait::sleep(pause).await;
    let killed_at = Instant::now();
    victims.iter().try_for_each(|victim| fixture.cluster.signal(*victim, Signal::KILL))?;
    let state = job.state.as_str().to_lowercase();
    let fault = format!("{} killed, {state}", names.join(" and "));
    fixture.cluster.wait_for_exit(&victims, DEADLINE).await?;
    fixture.start_dead()?;

    let job = watch(fixture, move_id, |job| job.ended_at.is_some(), &mut violations).await?;
    ensure!(job.state == MoveState::Finished, "the move is {:?}: {:?}", job.state, job.reason);
    let runs_on_target = |state: ServiceState, instance: &InstanceStatus| {
        state == ServiceState::Ready && instance.agent_id.as_ref() == Some(&agents[target])
    };
    database.wait_until(fixture, "the instance runs on the target", runs_on_target).await?;
    database.wait_for_commits(1).await?;
    let recovery_ms = killed_at.elapsed().as_millis();

    violations.extend(fixture.settle(Failures::Forbidden).await?.violations);
    database.wait_for_commits(ROWS).await?;
    let mut checked = database.verify(fixture).await?;
    checked.violations.extend(violations);
    Ok(Round { round, target: instance, fault, recovery_ms, ..checked })
}

/// Starts a move and returns its id. The source's copy is kept so briefly that some
/// moves return to it and others find it released.
async fn start(fixture: &Fixture, instance: &str, to: &str) -> anyhow::Result<u64> {
    let body = StartMove {
        volume: None,
        instance: Some(instance.to_owned()),
        to: Some(to.to_owned()),
        bytes_per_second: Some(BYTES_PER_SECOND),
        grace: Some("3s".to_owned()),
    };
    let job = fixture.api()?.start_move(&body).send().await?;
    fixture.record.record_outcome(&Outcome::Accepted);
    Ok(job.move_id)
}

/// Polls a move until `condition` holds, and checks each time that one copy is usable.
async fn watch(
    fixture: &Fixture,
    move_id: u64,
    condition: impl Fn(&MoveStatus) -> bool,
    violations: &mut Vec<String>,
) -> anyhow::Result<MoveStatus> {
    let (api, mut wrong) = (fixture.api()?, None);
    let job = wait::until("the move advances", DEADLINE, async || {
        let job = api.move_status(move_id).await.map_err(|error| error.to_string())?;
        let job = job.ok_or("the move does not exist")?;
        let id = job.volumes.first().map_or("", String::as_str);
        let copies = api.volumes(&[("id", id)]).await.map_err(|error| error.to_string())?;
        let usable = copies.iter().filter(|it| !it.incoming && it.restorable_for.is_none()).count();
        if usable != 1 {
            wrong = Some(format!("{usable} copies of {id} are usable: {copies:?}"));
        }
        if condition(&job) { Ok(job) } else { Err(format!("{job:?}")) }
    })
    .await;
    violations.extend(wrong);
    job
}

/// Checks that the moves have left nothing on other agents, and deletes the service.
async fn tear_down(fixture: &mut Fixture, database: &mut Database) -> anyhow::Result<()> {
    let api = fixture.api()?;
    let label = format!("holdfast.service={}", database.name());
    let released = wait::until("only one agent has reservations", DEADLINE, async || {
        let all = api.reservations(&[("label", label.as_str())]).await;
        let all = all.map_err(|error| error.to_string())?;
        let is_on_one_agent = all.iter().all(|it| it.agent_id == all[0].agent_id);
        if is_on_one_agent { Ok(()) } else { Err(format!("{all:?}")) }
    })
    .await;
    database.delete(fixture).await?;
    released
}
