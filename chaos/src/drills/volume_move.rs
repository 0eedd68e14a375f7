//! Drill `volume-move`: moves a PostgreSQL instance between agents while rows are written, and
//! kills the leader, the source and the target in a random phase of each move. Every move must
//! finish, one copy of the volume must be usable at all times, and no committed row may be lost.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rand::Rng as _;
use reqwest::Method;
use serde_json::{Value, json};

use super::fixture::{DEADLINE, Fixture, Options};
use super::outcome::{Report, Round};
use super::postgres::Database;
use crate::check::slots::verdict::Failures;
use crate::client::wait;
use crate::cluster::Member;
use crate::cluster::process::Signal;

const PATH: &str = "/api/v1/moves";
/// Rows that must be committed before and after each move.
const ROWS: usize = 50;
/// Slows the copy of a new database to about a second, so that kills hit it.
const BYTES_PER_SECOND: u64 = 48 << 20;
/// The phases of a move, each with the longest time from its start to the kills, in milliseconds.
const PHASES: [(&str, u64); 4] =
    [("PREPARING", 10), ("COPYING", 600), ("STOPPING", 50), ("SYNCING", 150)];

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
    let source = agents.iter().position(|id| before["agent_id"] == **id);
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
    let path = start(fixture, &instance, &agents[target]).await?;
    let is_earlier = |job: &Value| PHASES[..phase].iter().any(|(name, _)| job["state"] == *name);
    let mut violations = Vec::new();
    let job = watch(fixture, &path, |job| !is_earlier(job), &mut violations).await?;
    wait::sleep(pause).await;
    let killed_at = Instant::now();
    victims.iter().try_for_each(|victim| fixture.cluster.signal(*victim, Signal::KILL))?;
    let state = job["state"].as_str().unwrap_or_default().to_lowercase();
    let fault = format!("{} killed, {state}", names.join(" and "));
    fixture.cluster.wait_for_exit(&victims, DEADLINE).await?;
    fixture.start_dead()?;

    let job = watch(fixture, &path, |job| !job["ended_at"].is_null(), &mut violations).await?;
    ensure!(job["state"] == "FINISHED", "the move is {}: {}", job["state"], job["reason"]);
    let runs_on_target = |service: &Value| {
        service["state"] == "ready" && service["instances"][0]["agent_id"] == *agents[target]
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

/// Starts a move and returns the path of its status. The source's copy is kept so briefly that some
/// moves return to it and others find it released.
async fn start(fixture: &Fixture, instance: &str, to: &str) -> anyhow::Result<String> {
    let body = json!({
        "instance": instance,
        "to": to,
        "bytes_per_second": BYTES_PER_SECOND,
        "grace": "3s",
    });
    let (client, masters) = (&fixture.workload.client, &fixture.workload.masters);
    let job = client.change(masters, (Method::POST, PATH), &body.to_string(), DEADLINE).await?;
    Ok(format!("{PATH}/{}", job["move_id"]))
}

/// Reads from whichever master leads.
async fn read(fixture: &Fixture, path: &str) -> Result<Value, String> {
    let mut result = Err("there is no master".to_owned());
    for master in &fixture.workload.masters {
        result = fixture.workload.client.get(master, path).await;
        if result.is_ok() {
            break;
        }
    }
    result
}

/// Polls a move until `condition` holds, and checks each time that one copy is usable.
async fn watch(
    fixture: &Fixture,
    path: &str,
    condition: impl Fn(&Value) -> bool,
    violations: &mut Vec<String>,
) -> anyhow::Result<Value> {
    let mut wrong = None;
    let job = wait::until("the move advances", DEADLINE, async || {
        let job = read(fixture, path).await?;
        let id = job["volumes"][0].as_str().unwrap_or_default();
        let copies = read(fixture, &format!("/api/v1/volumes?id={id}")).await?;
        let is_usable =
            |copy: &&Value| copy["incoming"] != true && copy["restorable_for"].is_null();
        let usable = copies.as_array().into_iter().flatten().filter(is_usable).count();
        if usable != 1 {
            wrong = Some(format!("{usable} copies of {id} are usable: {copies}"));
        }
        if condition(&job) { Ok(job) } else { Err(job.to_string()) }
    })
    .await;
    violations.extend(wrong);
    job
}

/// Checks that the moves have left nothing on other agents, and deletes the service.
async fn tear_down(fixture: &mut Fixture, database: &mut Database) -> anyhow::Result<()> {
    let path = format!("/api/v1/reservations?label=holdfast.service={}", database.name());
    let released = wait::until("only one agent has reservations", DEADLINE, async || {
        let all = read(fixture, &path).await?;
        let mut reservations = all.as_array().into_iter().flatten();
        let is_on_one_agent = reservations.all(|it| it["agent_id"] == all[0]["agent_id"]);
        if is_on_one_agent { Ok(()) } else { Err(all.to_string()) }
    })
    .await;
    database.delete(fixture).await?;
    released
}
