//! Drill `masters-wiped`: wipes all masters' directories or rolls them back to an older copy.
//! Agents must not take orders from another cluster or remove data, and everything must recover
//! once the right directories are restored.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::fixture::{DEADLINE, Fixture, Options};
use super::outcome::{Report, Round};
use crate::check::slots::verdict::Failures;
use crate::client::{observe, wait};
use crate::cluster::process::Signal;
use crate::cluster::{Member, disk};

/// Slots on each agent.
const SLOTS: usize = 4;

/// Maximum steps per slot and round.
const STEPS_MAX: usize = 3;

/// Exit code of an agent that refuses to join another cluster.
const WRONG_CLUSTER_EXIT_CODE: i32 = 1;

/// Runs the drill, cleans up, and returns a report with any violations.
///
/// # Errors
/// Fails if no cluster is running in the directory.
pub async fn run(options: Options) -> anyhow::Result<Report> {
    let mut fixture = Fixture::prepare(&options).await?;
    fixture.add_slots_everywhere(SLOTS);
    Ok(fixture.run_rounds(options.rounds, (), wipe, async |_, ()| Ok(())).await)
}

/// The state that the masters restart with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loss {
    /// Empty directories, so they form a new cluster.
    Wiped,
    /// A copy from before the last operations.
    Older,
}

async fn wipe(fixture: &mut Fixture, (): &mut (), round: usize) -> anyhow::Result<Round> {
    let loss = if round % 2 == 1 { Loss::Wiped } else { Loss::Older };
    let mut violations = Vec::new();
    if loss == Loss::Older {
        stop_masters(fixture).await?;
        for dir in master_dirs(fixture) {
            disk::copy(&dir, &sibling(&dir, "old"))?;
        }
        start_masters(fixture)?;
    }
    for agent in 0..fixture.workload.agents.len() {
        fixture.plan(agent, STEPS_MAX);
    }
    let settled = fixture.send_and_settle(Failures::Forbidden).await?;
    violations.extend(settled.violations);

    stop_masters(fixture).await?;
    for dir in master_dirs(fixture) {
        fs::rename(&dir, sibling(&dir, "aside"))?;
        if loss == Loss::Older {
            fs::rename(sibling(&dir, "old"), &dir)?;
        }
    }
    start_masters(fixture)?;
    violations.extend(match loss {
        Loss::Wiped => check_agents_exit(fixture).await?,
        Loss::Older => check_agents_wait(fixture).await?,
    });
    for agent in 0..fixture.workload.agents.len() {
        violations.extend(fixture.lost_data(agent)?);
    }

    let begin = Instant::now();
    stop_masters(fixture).await?;
    for dir in master_dirs(fixture) {
        disk::remove(&dir)?;
        fs::rename(sibling(&dir, "aside"), &dir)?;
    }
    fixture.start_dead()?;
    let restored = fixture.settle(Failures::Forbidden).await?;
    violations.extend(restored.violations);
    finish_restore(fixture).await?;
    Ok(Round {
        round,
        target: "masters".to_owned(),
        fault: format!("{loss:?}").to_lowercase(),
        recovery_ms: begin.elapsed().as_millis(),
        volumes: restored.volumes,
        violations,
        ..settled
    })
}

/// The agents may have followed the older copy into a later term, which opens a restore.
async fn finish_restore(fixture: &Fixture) -> anyhow::Result<()> {
    const PATH: &str = "/api/v1/restore";
    let (address, client) = (fixture.leader_address().await?, &fixture.workload.client);
    wait::until("no restore is open", DEADLINE, async || {
        let status = client.get(&address, PATH).await?;
        if status["open"] == false {
            return Ok(());
        }
        client.send_with_reply(&address, PATH, None, &json!({"finish": {}})).await;
        Err(status.to_string())
    })
    .await?;
    Ok(())
}

fn masters(fixture: &Fixture) -> Vec<Member> {
    fixture.cluster.members().filter(|member| matches!(member, Member::Master(_))).collect()
}

fn master_dirs(fixture: &Fixture) -> Vec<PathBuf> {
    fixture.cluster.layout().masters.iter().map(|master| PathBuf::from(&master.work_dir)).collect()
}

/// Returns a sibling path with the given extension.
fn sibling(dir: &Path, extension: &str) -> PathBuf {
    dir.with_extension(extension)
}

async fn stop_masters(fixture: &Fixture) -> anyhow::Result<()> {
    let masters = masters(fixture);
    for member in &masters {
        fixture.cluster.signal(*member, Signal::KILL)?;
    }
    fixture.cluster.wait_for_exit(&masters, DEADLINE).await?;
    fixture.record.reset_history();
    Ok(())
}

fn start_masters(fixture: &mut Fixture) -> anyhow::Result<()> {
    masters(fixture).into_iter().try_for_each(|member| fixture.cluster.start(member))
}

/// Checks that each agent exits with a reason, both while running and when restarted.
async fn check_agents_exit(fixture: &mut Fixture) -> anyhow::Result<Vec<String>> {
    fixture.leader().await?;
    let agents: Vec<Member> =
        fixture.cluster.members().filter(|member| matches!(member, Member::Agent(_))).collect();
    fixture.cluster.wait_for_exit(&agents, DEADLINE).await.context("agents of another cluster")?;
    let mut log_offset = Vec::new();
    for member in &agents {
        log_offset.push(fs::metadata(fixture.cluster.log(*member))?.len());
        fixture.cluster.start(*member)?;
    }
    fixture.cluster.wait_for_exit(&agents, DEADLINE).await.context("agents started again")?;
    let mut violations = Vec::new();
    for (member, log_offset) in agents.iter().zip(log_offset) {
        let name = fixture.cluster.name(*member);
        let code = fixture.cluster.exit_code(*member);
        if code != Some(WRONG_CLUSTER_EXIT_CODE) {
            violations.push(format!("{name} exited with {code:?} on another cluster"));
        }
        let log = fs::read(fixture.cluster.log(*member))?;
        let new_output = log.get(usize::try_from(log_offset)?..).unwrap_or_default();
        if !String::from_utf8_lossy(new_output).contains("belongs to cluster") {
            violations.push(format!("{name} exited without logging the reason"));
        }
    }
    let address = fixture.leader_address().await?;
    let agents = fixture.workload.client.get(&address, "/api/v1/agents").await;
    let agents = agents.map_err(|error| anyhow::anyhow!("{error}"))?;
    if agents.as_array().is_none_or(|agents| !agents.is_empty()) {
        violations.push(format!("another cluster lists agents: {agents}"));
    }
    Ok(violations)
}

/// Checks that an agent that is ahead of the log raises an alarm, keeps running, and gets no
/// operations while its state differs from the log.
async fn check_agents_wait(fixture: &Fixture) -> anyhow::Result<Vec<String>> {
    let address = fixture.leader_address().await?;
    let client = &fixture.workload.client;
    wait::until("an alarm about agents ahead of the log", DEADLINE, async || {
        let metrics = client.text(&address, "/metrics").await?;
        let alarms = metrics.lines().find_map(|line| line.strip_prefix("master_alarms "));
        match alarms.and_then(|count| count.trim().parse::<f64>().ok()) {
            Some(count) if count > 0.0 => Ok(()),
            found => Err(format!("alarms: {found:?}")),
        }
    })
    .await?;
    let mut violations = Vec::new();
    for (index, agent) in fixture.cluster.layout().agents.iter().enumerate() {
        if !fixture.cluster.is_alive(Member::Agent(index)) {
            violations.push(format!("{} ended, though its masters may come back", agent.name));
        }
        let entry = fixture.agent_entry(index, &address).await;
        if entry.as_ref().is_ok_and(is_registered) {
            let on_agent = observe::agent(client, &agent.http, &fixture.run_prefix).await?;
            let on_leader =
                observe::master(client, &fixture.cluster, &address, &fixture.run_prefix).await?;
            if on_agent != on_leader[index] {
                violations
                    .push(format!("{} was admitted with state missing from the log", agent.name));
            }
        }
    }
    Ok(violations)
}

fn is_registered(entry: &Value) -> bool {
    entry["connected"] == true && entry["status"] == "REGISTERED"
}
