//! Drill `leader-kill`: repeatedly kills the leader with calls in flight. Every acknowledged call
//! must be present on every master, on the agents and on their disks.
//!
//! In the report, `GAP MS` is the time from the kill until another master acknowledges a call.
//! `UNKNOWN` counts the calls that were in flight, each of which must have been applied once or not
//! at all.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;

use super::fixture::Options;
use crate::check::history::{Change, Expectation, History, Object, Subject};
use crate::check::invariants;
use crate::client::observe::Groups;
use crate::client::{Outcome, observe, wait};
use crate::cluster::process::Signal;
use crate::cluster::{Cluster, Member};
use crate::drills::workload::{
    Caller, CompletedCall, Progress, ROLE, Workload, kind, operator_call,
};
use crate::report::record::Record;
use crate::report::record::invariant::Invariant;
use crate::report::{self, Column, Summary};

/// Calls in flight at any time.
const CALLERS: u64 = 8;

/// Size of the volume that holds a round's marker, in thousandths of a MB.
const VOLUME_MILLI: i64 = 8_000;

/// Timeout of each wait.
const DEADLINE: Duration = Duration::from_secs(30);

/// Resources per call when everything is removed at the end.
const CLEANUP_CHUNK: usize = 100;

/// One killed leader.
struct Round {
    round: usize,
    killed: u64,
    /// The new leader.
    leader: u64,
    /// From the kill to the first call acknowledged by another master.
    gap_ms: u128,
    acknowledged: usize,
    /// Calls whose outcome stayed unknown.
    unknown: usize,
    /// Objects checked at the end of the round, on each master and agent.
    checked: usize,
    violations: Vec<String>,
}

const COLUMNS: &[Column<Round>] = &[
    ("ROUND", |it| it.round.to_string()),
    ("KILLED", |it| it.killed.to_string()),
    ("NEW LEADER", |it| it.leader.to_string()),
    ("GAP MS", |it| it.gap_ms.to_string()),
    ("ACKNOWLEDGED", |it| it.acknowledged.to_string()),
    ("UNKNOWN", |it| it.unknown.to_string()),
    ("CHECKED", |it| it.checked.to_string()),
    ("VIOLATIONS", |it| it.violations.len().to_string()),
];

/// A volume with a file of known content in it.
#[derive(Debug)]
struct Marker {
    subject: Subject,
    path: PathBuf,
    text: String,
}

pub(super) struct Drill {
    pub(super) cluster: Cluster,
    pub(super) workload: Arc<Workload>,
    pub(super) history: History,
    markers: Vec<Marker>,
    record: Record,
    rng: StdRng,
    /// Prefix of every label and volume id of this run.
    run_prefix: String,
}

/// Runs the drill, cleans up, and returns a report with any violations.
///
/// # Errors
/// Fails if no cluster is running in the directory.
pub async fn run(options: Options) -> anyhow::Result<Summary> {
    let mut drill = Drill::prepare(&options).await?;
    let (rounds, failure) = options
        .repeat(async |round| {
            let done = drill.round(round).await?;
            tracing::info!(
                "round {round}/{}: master {} killed, master {} leads after {} ms, {} \
                 acknowledged, {}",
                options.rounds,
                done.killed,
                done.leader,
                done.gap_ms,
                done.acknowledged,
                report::count(done.violations.len(), "violation")
            );
            Ok(done)
        })
        .await;
    let in_rounds = rounds.iter().flat_map(|round| round.violations.clone());
    let mut violations: Vec<String> = in_rounds.chain(failure).collect();
    violations.extend(drill.clean_up().await.err().map(|error| format!("clean-up: {error:#}")));
    let sum = |count: fn(&Round) -> usize| rounds.iter().map(count).sum::<usize>();
    let (acknowledged, unknown) = (sum(|round| round.acknowledged), sum(|round| round.unknown));
    let totals = format!(
        "{}{}, {acknowledged} acknowledged, {unknown} unknown, {} (seed {})",
        report::times("gap", &rounds, |round| round.gap_ms),
        report::count(rounds.len(), "round"),
        report::count(violations.len(), "violation"),
        options.seed
    );
    let operations = acknowledged + unknown;
    let table = report::table(COLUMNS, &rounds);
    Ok(Summary {
        rounds: rounds.len(),
        operations,
        violations,
        table,
        totals,
        ..Summary::default()
    })
}

impl Drill {
    pub(super) async fn prepare(options: &Options) -> anyhow::Result<Self> {
        let (cluster, workload) = options.connect().await?;
        Ok(Self {
            cluster,
            workload: Arc::new(workload),
            history: History::default(),
            markers: Vec::new(),
            record: options.record.clone(),
            rng: StdRng::seed_from_u64(options.seed),
            run_prefix: options.run_prefix(),
        })
    }

    async fn round(&mut self, round: usize) -> anyhow::Result<Round> {
        let (acknowledged, unknown) = (self.history.acknowledged, self.history.unknown);
        let refused = self.history.refused.len();
        let leader = observe::leader(&self.workload.client, &self.cluster, DEADLINE).await?;
        let pool = self.create_volume(round, leader).await?;
        let (killed_at, calls) = self.kill_under_load(round, leader, pool).await?;
        let gap_ms = self.record_calls(&calls, leader, killed_at)?;
        let killed = Member::Master(leader);
        self.cluster.wait_for_exit(&[killed], DEADLINE).await?;
        let next = observe::leader(&self.workload.client, &self.cluster, DEADLINE).await?;

        let mut violations = self.history.refused[refused..].to_vec();
        violations.extend(self.check_masters().await?);
        self.cluster.start(killed)?;
        violations.extend(self.check_masters().await?);
        violations.extend(self.check_agents(next).await?);
        violations.extend(self.check_markers());
        let number = |index: usize| self.cluster.layout().masters[index].id;
        Ok(Round {
            round,
            killed: number(leader),
            leader: number(next),
            gap_ms,
            acknowledged: self.history.acknowledged - acknowledged,
            unknown: self.history.unknown - unknown,
            checked: self.history.len(),
            violations,
        })
    }

    /// Reserves a pool on the round's agent, creates a volume from it, and writes the marker.
    pub(super) async fn create_volume(
        &mut self,
        round: usize,
        leader: usize,
    ) -> anyhow::Result<(usize, String)> {
        let agent = round % self.workload.agents.len();
        let label = format!("{}{round}-pool", self.run_prefix);
        let id = format!("{}{round}", self.run_prefix);
        let volume = Object::Volume { pool: label.clone(), id: id.clone(), milli: VOLUME_MILLI };
        let mut target = self.workload.masters[leader].clone();
        for object in [Object::Pool { label: label.clone() }, volume] {
            let subject = (agent, object);
            let call = self.workload.call(&subject, Change::Create);
            let answer = self.workload.attempt(&mut target, &call).await?;
            self.history.record(&subject, Change::Create, &answer.outcome);
            if answer.outcome != Outcome::Accepted {
                bail!("{:?}: {:?}", subject.1, answer.outcome);
            }
            if matches!(subject.1, Object::Volume { .. }) {
                let entry = &self.cluster.layout().agents[agent];
                let folder = Path::new(&entry.work_dir).join("volumes/roles").join(ROLE).join(&id);
                let text = format!("round {round} of {}", self.run_prefix);
                self.markers.push(Marker { subject, path: folder.join("marker"), text });
            }
        }
        let marker = self.markers.last().context("a marker was just made")?;
        let folder = marker.path.parent().context("a marker lies in its volume")?;
        wait::until("the volume's directory", DEADLINE, async || {
            if folder.is_dir() { Ok(()) } else { Err(format!("{} is missing", folder.display())) }
        })
        .await?;
        fs::write(&marker.path, &marker.text)?;
        fs::File::open(&marker.path)?.sync_all()?;
        Ok((agent, label))
    }

    /// Spawns callers that run until each has had a call accepted after the kill.
    pub(super) fn spawn_callers(
        &mut self,
        round: usize,
        leader: usize,
        pool: (usize, String),
        progress: &Arc<Progress>,
    ) -> JoinSet<anyhow::Result<Vec<CompletedCall>>> {
        let mut callers = JoinSet::new();
        for number in 0..CALLERS {
            let caller = Caller::new(
                Arc::clone(&self.workload),
                Arc::clone(progress),
                self.rng.random(),
                self.workload.masters[leader].clone(),
                format!("{}{round}-{number}", self.run_prefix),
                pool.clone(),
            );
            callers.spawn(caller.run());
        }
        callers
    }

    /// Keeps calls in flight, kills the leader among them, and waits until every caller has
    /// been served by a new one.
    async fn kill_under_load(
        &mut self,
        round: usize,
        leader: usize,
        pool: (usize, String),
    ) -> anyhow::Result<(Instant, Vec<CompletedCall>)> {
        let progress = Arc::new(Progress::default());
        let mut callers = self.spawn_callers(round, leader, pool, &progress);
        let enough = self.rng.random_range(20..80);
        wait::until("calls before the kill", DEADLINE, async || {
            let accepted = progress.accepted.load(Ordering::Relaxed);
            if accepted >= enough { Ok(()) } else { Err(format!("{accepted} of {enough}")) }
        })
        .await?;
        let killed_at = Instant::now();
        self.cluster.signal(Member::Master(leader), Signal::KILL)?;
        progress.killed_at.send_replace(Some(killed_at));
        let mut calls = Vec::new();
        while let Some(ended) = callers.join_next().await {
            calls.extend(ended.context("a caller panicked")??);
        }
        Ok((killed_at, calls))
    }

    /// Adds the calls to the history and returns the failover gap in milliseconds.
    fn record_calls(
        &mut self,
        calls: &[CompletedCall],
        leader: usize,
        killed: Instant,
    ) -> anyhow::Result<u128> {
        for call in calls {
            self.history.record(&call.subject, call.change, &call.result.outcome);
        }
        let old = &self.workload.masters[leader];
        let accepted = calls.iter().map(|call| &call.result).filter(|answer| {
            answer.outcome == Outcome::Accepted && answer.at > killed && answer.master != *old
        });
        let first = accepted.map(|answer| answer.at).min();
        let first = first.context("no call was acknowledged by a new leader")?;
        Ok(first.duration_since(killed).as_millis())
    }

    /// Checks every running master against the history, once their digests agree.
    pub(super) async fn check_masters(&mut self) -> anyhow::Result<Vec<String>> {
        let mut alive = Vec::new();
        for (index, master) in self.cluster.layout().masters.iter().enumerate() {
            if self.cluster.is_alive(Member::Master(index)) {
                alive.push((format!("master {}", master.id), master.http.clone()));
            }
        }
        let addresses: Vec<String> = alive.iter().map(|(_, address)| address.clone()).collect();
        observe::digests_agree(&self.workload.client, &addresses, DEADLINE).await?;
        self.record.record_checks(Invariant::MastersAgree, 1, &[]);
        let mut violations = Vec::new();
        let checked = self.history.len() * alive.len();
        for (name, address) in alive {
            let observed = self.groups_on_master(&address).await?;
            let by_agent: Vec<(usize, &Groups)> = observed.iter().enumerate().collect();
            violations.extend(invariants::check(&self.history, &name, &by_agent));
            // From now on, all masters and agents must agree on the calls with unknown outcome.
            self.history.resolve_unknown(invariants::resolve_unknown(&self.history, &observed));
        }
        self.record.record_checks(Invariant::NoLostWrites, checked, &violations);
        Ok(violations)
    }

    async fn groups_on_master(&self, address: &str) -> anyhow::Result<Vec<Groups>> {
        observe::master(&self.workload.client, &self.cluster, address, &self.run_prefix).await
    }

    /// Checks every agent against the history, once it has caught up with the leader.
    pub(super) async fn check_agents(&self, leader: usize) -> anyhow::Result<Vec<String>> {
        let wanted = self.groups_on_master(&self.workload.masters[leader]).await?;
        let mut violations = Vec::new();
        for (index, agent) in self.cluster.layout().agents.iter().enumerate() {
            let what = format!("{} holds what the leader has", agent.name);
            let observed = wait::until(&what, DEADLINE, async || {
                let observed =
                    observe::agent(&self.workload.client, &agent.http, &self.run_prefix).await;
                let observed = observed.map_err(|error| format!("{error:#}"))?;
                if observed == wanted[index] {
                    Ok(observed)
                } else {
                    Err(difference(&observed, &wanted[index]))
                }
            })
            .await?;
            violations.extend(invariants::check(&self.history, &agent.name, &[(index, &observed)]));
        }
        self.record.record_checks(Invariant::AgentsAgree, self.history.len(), &violations);
        Ok(violations)
    }

    pub(super) fn check_markers(&self) -> Vec<String> {
        let mut violations = Vec::new();
        for marker in &self.markers {
            if self.history.expectation(&marker.subject) != Expectation::Present {
                continue;
            }
            let path = marker.path.display();
            match fs::read_to_string(&marker.path) {
                Ok(text) if text == marker.text => {}
                Ok(text) => violations.push(format!("{path} holds '{text}'")),
                Err(error) => violations.push(format!("{path}: {error}")),
            }
        }
        self.record.record_checks(Invariant::VolumesKeepData, self.markers.len(), &violations);
        violations
    }

    /// Removes everything that this run created, and checks that it is gone everywhere.
    pub(super) async fn clean_up(&mut self) -> anyhow::Result<()> {
        for member in self.cluster.members() {
            if !self.cluster.is_alive(member) {
                self.cluster.start(member)?;
            }
        }
        let leader = observe::leader(&self.workload.client, &self.cluster, DEADLINE).await?;
        let mut target = self.workload.masters[leader].clone();
        for is_volume in [true, false] {
            // Read the groups again, because a destroyed volume becomes plain reserved disk.
            let observed = self.groups_on_master(&target).await?;
            for (agent, groups) in observed.iter().enumerate() {
                let all = groups.values().flat_map(|group| &group.resources);
                let of_kind: Vec<_> = all
                    .filter(|observed| observed["disk"]["persistence"].is_object() == is_volume)
                    .cloned()
                    .collect();
                for chunk in of_kind.chunks(CLEANUP_CHUNK) {
                    let kind = kind(is_volume, Change::Remove);
                    let call = operator_call(&self.workload.agents[agent], kind, chunk);
                    let answer = self.workload.attempt(&mut target, &call).await?;
                    if answer.outcome != Outcome::Accepted {
                        bail!("{kind}: {:?}", answer.outcome);
                    }
                }
            }
        }
        self.history = History::default();
        let violations = self.check_masters().await?;
        if !violations.is_empty() {
            bail!("{}", violations.join("; "));
        }
        self.check_agents(leader).await?;
        wait::until("volume directories are gone", DEADLINE, async || {
            let folders = self.markers.iter().filter_map(|marker| marker.path.parent());
            match folders.into_iter().find(|folder| folder.exists()) {
                Some(folder) => Err(format!("{} still exists", folder.display())),
                None => Ok(()),
            }
        })
        .await
    }
}

/// Lists up to three labels on which an agent and the leader differ.
fn difference(observed: &Groups, wanted: &Groups) -> String {
    let labels = observed.keys().chain(wanted.keys());
    let differing: Vec<&String> =
        labels.filter(|label| observed.get(*label) != wanted.get(*label)).take(3).collect();
    format!("differs in {differing:?}")
}
