//! Drill `replace-members`: replaces all three masters under load, growing to five and removing the
//! leader last. No call may be lost or rejected, and the agents must match the new masters.
//! `members.rs` performs the membership changes.

mod members;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use self::members::Members;
use super::fixture::Options;
use super::leader_kill::Drill;
use crate::client::{Outcome, observe};
use crate::cluster::Member;
use crate::cluster::process::Signal;
use crate::drills::workload::{CompletedCall, Progress};
use crate::report::{self, Column, Summary};

/// Timeout of each wait.
const DEADLINE: Duration = Duration::from_secs(60);

/// Masters before and after a round.
const VOTERS: usize = 3;

/// One membership change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Step {
    round: usize,
    description: String,
    took_ms: u128,
    /// The leader after the change.
    leader: u64,
    /// Calls acknowledged meanwhile.
    acknowledged: usize,
    /// Longest time meanwhile without an acknowledged call.
    gap_ms: u128,
}

const COLUMNS: &[Column<Step>] = &[
    ("ROUND", |it| it.round.to_string()),
    ("STEP", |it| it.description.clone()),
    ("TOOK MS", |it| it.took_ms.to_string()),
    ("LEADER", |it| it.leader.to_string()),
    ("ACKNOWLEDGED", |it| it.acknowledged.to_string()),
    ("GAP MS", |it| it.gap_ms.to_string()),
];

#[derive(Default)]
struct Report {
    steps: Vec<Step>,
    violations: Vec<String>,
}

/// Runs the drill, cleans up, and returns a report with any violations. The cluster keeps its new
/// masters.
///
/// # Errors
/// Fails unless a cluster of three masters is running in the directory.
pub async fn run(options: Options) -> anyhow::Result<Summary> {
    let (mut drill, mut report) = (Drill::prepare(&options).await?, Report::default());
    let masters = drill.cluster.layout().masters.len();
    ensure!(masters == VOTERS, "the cluster has {masters} masters, but the drill needs {VOTERS}");
    let (rounds, failure) =
        options.repeat(async |round| replace_all(&mut drill, round, &mut report).await).await;
    let (Report { steps, mut violations }, history) = (report, &drill.history);
    let (acknowledged, unknown, checked) = (history.acknowledged, history.unknown, history.len());
    violations.extend(failure.into_iter().chain(history.refused.clone()));
    violations.extend(drill.clean_up().await.err().map(|error| format!("clean-up: {error:#}")));
    let gap = steps.iter().map(|step| step.gap_ms).max();
    let gap = gap.map(|worst| format!("longest time without an acknowledged call: {worst} ms\n"));
    let totals = format!(
        "{}{} steps, {acknowledged} acknowledged, {unknown} unknown, {checked} checked, {} \
         (seed {})",
        gap.unwrap_or_default(),
        steps.len(),
        report::count(violations.len(), "violation"),
        options.seed
    );
    let operations = acknowledged + unknown;
    let table = report::table(COLUMNS, &steps);
    Ok(Summary {
        rounds: rounds.len(),
        operations,
        violations,
        table,
        totals,
        ..Summary::default()
    })
}

async fn replace_all(drill: &mut Drill, round: usize, report: &mut Report) -> anyhow::Result<()> {
    let mut members = Members::of(&drill.cluster)?;
    let leader = observe::leader(&drill.workload.client, &drill.cluster, DEADLINE).await?;
    let first = drill.cluster.layout().masters[leader].id;
    let old: Vec<u64> = drill.cluster.layout().masters.iter().map(|master| master.id).collect();
    let new: Vec<u64> = (1..).map(|n| old.iter().max().unwrap_or(&0) + n).take(VOTERS).collect();
    let entries = new.iter().map(|id| members.entry(&drill.cluster, *id));
    let entries = entries.collect::<anyhow::Result<Vec<_>>>()?;

    let all: Vec<String> =
        drill.cluster.masters().into_iter().chain(entries.iter().map(|e| e.http.clone())).collect();
    Arc::make_mut(&mut drill.workload).masters.clone_from(&all);
    update_agent_masters(drill, &all).await?;
    let pool = drill.create_volume(round, leader).await?;
    let progress = Arc::new(Progress::default());
    let mut callers = drill.spawn_callers(round, leader, pool, &progress);

    let mut steps = Vec::new();
    let mut entries = entries.into_iter();
    let mut record_step = async |drill: &mut Drill, description: String, begun: Instant| {
        let leader = observe::leader(&drill.workload.client, &drill.cluster, DEADLINE).await?;
        let leader = drill.cluster.layout().masters[leader].id;
        let took_ms = begun.elapsed().as_millis();
        steps.push((begun, Step { round, description, took_ms, leader, ..Step::default() }));
        anyhow::Ok(())
    };
    for entry in entries.by_ref().take(VOTERS - 1) {
        let (begun, id) = (Instant::now(), entry.id);
        members.join(&mut drill.cluster, &drill.workload, entry).await?;
        members.change(&drill.workload, "promote", &members::promote(id)).await?;
        record_step(drill, format!("master {id} joins and is promoted"), begun).await?;
    }
    for id in old.iter().copied().filter(|id| *id != first) {
        let begun = Instant::now();
        members.change(&drill.workload, "remove", &members::remove(id)).await?;
        members.stop_and_forget(&mut drill.cluster, id).await?;
        record_step(drill, format!("master {id} is removed"), begun).await?;
    }
    for entry in entries {
        let (begun, id) = (Instant::now(), entry.id);
        let body = members::replace(first, &entry);
        members.start(&mut drill.cluster, &drill.workload, entry)?;
        members.change(&drill.workload, "replace", &body).await?;
        members.stop_and_forget(&mut drill.cluster, first).await?;
        let description = format!("master {first}, the leader, is replaced by master {id}");
        record_step(drill, description, begun).await?;
    }

    progress.killed_at.send_replace(Some(Instant::now()));
    let mut calls = Vec::new();
    while let Some(ended) = callers.join_next().await {
        calls.extend(ended.context("a caller panicked")??);
    }
    // From here on, use only the remaining masters.
    Arc::make_mut(&mut drill.workload).masters = drill.cluster.masters();
    for call in &calls {
        drill.history.record(&call.subject, call.change, &call.result.outcome);
    }
    report.steps.extend(with_calls(steps, &calls));
    let is_new = members.voters(&drill.workload).await? == new;
    if !is_new {
        report.violations.push(format!("round {round}: the voters are not masters {new:?}"));
    }
    report.violations.extend(drill.check_masters().await?);
    let leader = observe::leader(&drill.workload.client, &drill.cluster, DEADLINE).await?;
    report.violations.extend(drill.check_agents(leader).await?);
    report.violations.extend(drill.check_markers());
    Ok(())
}

/// Restarts the agents with the new masters' addresses, before the old masters are removed.
async fn update_agent_masters(drill: &mut Drill, masters: &[String]) -> anyhow::Result<()> {
    for index in 0..drill.cluster.layout().agents.len() {
        let member = Member::Agent(index);
        // Stop before changing the flag, because a process is identified by its arguments.
        drill.cluster.terminate(&[member], &[Signal::TERM, Signal::KILL]).await?;
        drill.cluster.set_flag(member, "master", &masters.join(","));
        drill.cluster.start(member)?;
    }
    Ok(())
}

/// Adds to each step the calls acknowledged during it and their longest gap.
fn with_calls(steps: Vec<(Instant, Step)>, calls: &[CompletedCall]) -> Vec<Step> {
    let accepted = calls.iter().filter(|call| call.result.outcome == Outcome::Accepted);
    let mut accepted: Vec<Instant> = accepted.map(|call| call.result.at).collect();
    accepted.sort_unstable();
    let ends: Vec<Option<Instant>> =
        steps.iter().skip(1).map(|(begun, _)| Some(*begun)).chain([None]).collect();
    let counted = steps.into_iter().zip(ends).map(|((begun, step), end)| {
        let is_within = |at: &Instant| *at >= begun && end.is_none_or(|end| *at < end);
        let within: Vec<Instant> = accepted.iter().copied().filter(is_within).collect();
        let edges = std::iter::once(begun).chain(within.iter().copied());
        let gaps = edges.zip(&within).map(|(before, at)| at.duration_since(before).as_millis());
        Step { acknowledged: within.len(), gap_ms: gaps.max().unwrap_or_default(), ..step }
    });
    counted.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::history::{Change, Object};
    use crate::drills::workload::CallResult;

    fn call(at: Instant, outcome: Outcome) -> CompletedCall {
        let object = Object::Mark { label: "m".to_owned() };
        let result = CallResult { outcome, operation_id: None, master: "a:1".to_owned(), at };
        CompletedCall { subject: (0, object), change: Change::Create, result }
    }

    #[test]
    fn gaps_are_those_between_acknowledged_calls_of_a_step() {
        let begun = Instant::now();
        let after = |ms| begun + Duration::from_millis(ms);
        let steps = vec![(begun, Step::default()), (after(100), Step::default())];
        let unknown = Outcome::Unknown { reason: "reset".to_owned() };
        let calls = [
            call(after(10), Outcome::Accepted),
            call(after(50), unknown),
            call(after(70), Outcome::Accepted),
            call(after(130), Outcome::Accepted),
        ];
        let found = with_calls(steps, &calls);
        let found: Vec<_> = found.iter().map(|step| (step.acknowledged, step.gap_ms)).collect();
        assert_eq!(found, [(2, 60), (1, 30)]);
    }
}
