//! Drill `large-state`: the state grows by hundreds of megabytes while one follower crawls, all
//! masters are killed under it, and it is given back. Nobody may be elected for its size (field
//! report L11), all of it must be there after the kill, and the files must shrink again (L18).

use std::convert::Infallible;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};

use super::fixture::{DEADLINE, Ground, Options};
use super::outcome::{Report, Round};
use super::workload::ROLE;
use crate::client::{Outcome, observe, wait};
use crate::cluster::Member;
use crate::cluster::process::Signal;
use crate::report::record::invariant::Invariant;

/// Bytes of a large label. It stands in the state twice: with its reservation and its operation.
const LABEL_BYTES: usize = 4_000;
/// Reservations of one transaction.
const AT_ONCE: usize = 100;
/// Transactions for each minute of the drill, 50 MB, and in all.
const STEPS_A_MINUTE: u64 = 62;
const STEPS_MAX: u64 = 10 * STEPS_A_MINUTE;
/// The follower that crawls stands still, and runs, for so long in turn.
const CRAWL: [(Signal, Duration); 2] =
    [(Signal::STOP, Duration::from_millis(480)), (Signal::CONT, Duration::from_millis(20))];
/// What log and snapshot may take in a busy cluster that holds nothing. Masters compact no file of
/// half as much.
const FILE_BYTES_MAX: u64 = 512 << 20;
/// Small operations after which they must have come down to that.
const CHURN_MAX: usize = 4_000_000;
/// Those between two starts of the masters.
const CHURN: usize = 250_000;

/// Runs the drill once, with a state that grows with `time`. Violations are in the report.
///
/// # Errors
/// When there is no running cluster of three masters or more in the directory.
pub async fn run(options: Options, time: Duration) -> anyhow::Result<Report> {
    let mut ground = Ground::prepare(&options).await?;
    ensure!(ground.workload.masters.len() >= 3, "no follower can be spared");
    ground.is_crowded = true;
    let steps = usize::try_from((time.as_secs() * STEPS_A_MINUTE / 60).clamp(1, STEPS_MAX))?;
    Ok(ground.drill(1, 0..steps, tide, async |_, _| Ok(())).await)
}

async fn tide(
    ground: &mut Ground,
    steps: &mut Range<usize>,
    round: usize,
) -> anyhow::Result<Round> {
    let (leader, term) = office(ground).await?;
    let before = reserved_milli(ground).await?;
    let follower = Member::Master((leader + 1) % ground.workload.masters.len());
    let risen = tokio::select! {
        risen = send(ground, "RESERVE", steps.clone(), LABEL_BYTES) => risen,
        Err(error) = crawl(ground, follower) => Err(error),
    };
    ground.cluster.signal(follower, Signal::CONT)?;
    let reserved = risen?;
    agree(ground).await?;
    let (_, now) = office(ground).await?;
    let mut violations = Vec::from_iter((now != term).then(|| format!("term {now} after {term}")));

    let (healed_ms, peak) = (kill_all(ground).await?.as_millis(), file_bytes(ground)?);
    let held = reserved_milli(ground).await? - before;
    let lost = (held != i64::try_from(reserved)?).then(|| format!("{held} of {reserved} are held"));
    ground.record.checked(Invariant::RecordsStand, reserved, lost.as_slice());
    violations.extend(lost);

    let mut accepted = reserved + send(ground, "UNRESERVE", steps.clone(), LABEL_BYTES).await?;
    while file_bytes(ground)? > FILE_BYTES_MAX && ground.record.goes_on() {
        if accepted > CHURN_MAX {
            violations.push(format!("the files have not shrunk after {accepted} operations"));
            break;
        }
        for kind in ["RESERVE", "UNRESERVE"].repeat(CHURN / (2 * 10 * AT_ONCE)) {
            accepted += send(ground, kind, 0..10, 0).await?;
        }
        // Files are compacted at the start.
        kill_all(ground).await?;
    }
    agree(ground).await?;
    let what = format!("{} MiB of files, then {}", peak >> 20, file_bytes(ground)? >> 20);
    let on = "masters".to_owned();
    Ok(Round { round, on, what, accepted, healed_ms, violations, ..Round::default() })
}

/// Leaves a process a twenty-fifth of its time, until this is dropped.
async fn crawl(ground: &Ground, member: Member) -> anyhow::Result<Infallible> {
    loop {
        for (signal, time) in CRAWL {
            ground.cluster.signal(member, signal)?;
            wait::some(time).await;
        }
    }
}

/// A transaction for each step, on one agent after the other. Gives the number of operations.
async fn send(
    ground: &Ground,
    kind: &str,
    steps: Range<usize>,
    label_bytes: usize,
) -> anyhow::Result<usize> {
    let workload = &ground.workload;
    let mut target = workload.masters[office(ground).await?.0].clone();
    for step in steps.clone() {
        let operation = |number| {
            let label = format!("{}{step}-{number:0label_bytes$}", ground.run);
            let what = json!({"resources": [workload.reserved("mem", 1, &label)]});
            let agent_id = &workload.agents[ground.agent_of(step)];
            json!({"agent_id": agent_id, "type": kind, kind.to_lowercase(): what})
        };
        let body = json!({"operations": (0..AT_ONCE).map(operation).collect::<Vec<Value>>()});
        let outcome = wait::until(kind, DEADLINE, async || {
            match workload.client.send(&target, "/api/v1/transaction", &body).await {
                Outcome::NotExecuted { leader } => {
                    target = leader.unwrap_or_else(|| workload.after(&target));
                    Err("nobody takes it".to_owned())
                }
                other => Ok(other),
            }
        });
        match outcome.await? {
            Outcome::Accepted => {}
            other => bail!("{kind} {step}: {other:?}"),
        }
    }
    Ok(steps.len() * AT_ONCE)
}

/// Kills all masters and starts them; gives the time until all are ready.
async fn kill_all(ground: &mut Ground) -> anyhow::Result<Duration> {
    let masters: Vec<Member> = (0..ground.workload.masters.len()).map(Member::Master).collect();
    ground.cluster.end(&masters, &[Signal::KILL]).await?;
    let begin = Instant::now();
    ground.start_dead()?;
    ground.masters_ready().await?;
    Ok(begin.elapsed())
}

async fn agree(ground: &Ground) -> anyhow::Result<()> {
    observe::digests_agree(&ground.workload.client, &ground.workload.masters, DEADLINE).await?;
    ground.record.checked(Invariant::MastersAgree, 1, &[]);
    Ok(())
}

/// The place of the leader and its term, without a look at the state.
async fn office(ground: &Ground) -> anyhow::Result<(usize, u64)> {
    wait::until("a leader", DEADLINE, async || {
        for (place, master) in ground.workload.masters.iter().enumerate() {
            let server = ground.workload.client.get(master, "/api/v1/server").await?;
            if let Some(term) = server["term"].as_u64().filter(|_| server["role"] == "leader") {
                return Ok((place, term));
            }
        }
        Err("none says so".to_owned())
    })
    .await
}

/// The memory that is reserved for drills, once every agent is connected.
async fn reserved_milli(ground: &Ground) -> anyhow::Result<i64> {
    wait::until("all agents", DEADLINE, async || {
        let (leader, _) = office(ground).await.map_err(|error| error.to_string())?;
        let state = ground.workload.client.get(&ground.workload.masters[leader], "/state").await?;
        let agents = state["slaves"].as_array().into_iter().flatten();
        let active: Vec<&Value> = agents.filter(|agent| agent["active"] == true).collect();
        if active.len() < ground.workload.agents.len() {
            return Err(format!("{} are active", active.len()));
        }
        let held = active.iter().filter_map(|it| it["reserved_resources"][ROLE]["mem"].as_f64());
        Ok(observe::thousandths(held.sum()))
    })
    .await?
}

/// Log and snapshot of the master on which they take most.
fn file_bytes(ground: &Ground) -> anyhow::Result<u64> {
    ground.cluster.layout().masters.iter().try_fold(0, |most, master| {
        let length = |name| {
            let path = Path::new(&master.work_dir).join(name);
            fs::metadata(&path).map(|file| file.len()).with_context(|| path.display().to_string())
        };
        Ok(most.max(length("raft-log.redb")? + length("raft-snapshot.redb")?))
    })
}
