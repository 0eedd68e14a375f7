//! Drill `framework-failover`: runs a scheduler with tasks on volumes and repeatedly kills the
//! leader during an ACCEPT. No task or volume may be lost, no task may start twice, and each
//! operation must get exactly one final status.
//!
//! - `framework.rs`: the scheduler
//! - `job.rs`: the operations of one job

pub(super) mod framework;
pub(super) mod job;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fs, io};

use anyhow::{Context as _, bail};
use proto::mesos::v1::TaskState;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use scheduler::calls::{self, Type};
use serde_json::{Value, json};

use self::framework::{Framework, Stage};
use super::fixture::Options;
use crate::client::{observe, wait};
use crate::cluster::process::Signal;
use crate::cluster::{Cluster, Member, process};
use crate::drills::cleanup::remove_all;
use crate::drills::workload::{ROLE, Workload};
use crate::report::{self, Column, Summary};

/// Timeout of each wait.
const DEADLINE: Duration = Duration::from_secs(60);

/// Longest time between an ACCEPT and the leader's death, in microseconds.
const KILL_AFTER_MAX_US: u64 = 6_000;

/// One killed leader.
struct Round {
    round: usize,
    killed: u64,
    /// The new leader.
    leader: u64,
    /// From the kill until the framework was subscribed again.
    subscribed_ms: u128,
    /// From the kill until its first offer.
    offered_ms: u128,
    /// Tasks that ran at the end of the round.
    tasks: usize,
    violations: Vec<String>,
}

const COLUMNS: &[Column<Round>] = &[
    ("ROUND", |it| it.round.to_string()),
    ("KILLED", |it| it.killed.to_string()),
    ("NEW LEADER", |it| it.leader.to_string()),
    ("SUBSCRIBED MS", |it| it.subscribed_ms.to_string()),
    ("OFFER MS", |it| it.offered_ms.to_string()),
    ("TASKS", |it| it.tasks.to_string()),
    ("VIOLATIONS", |it| it.violations.len().to_string()),
];

struct Drill {
    cluster: Cluster,
    framework: Framework,
    /// Work directories of the agents by id.
    agents: BTreeMap<String, PathBuf>,
    rng: StdRng,
    /// Prefix of every task, label and volume of this run.
    run_prefix: String,
    jobs_created: usize,
}

/// Runs the drill with `tasks` tasks in all, cleans up, and returns a report with any violations.
///
/// # Errors
/// Fails if no cluster is running in the directory, or there are more rounds than tasks.
pub async fn run(options: Options, tasks: usize) -> anyhow::Result<Summary> {
    if options.rounds > tasks {
        bail!("{} rounds need one task each, but --tasks is {tasks}", options.rounds);
    }
    let mut drill = Drill::prepare(&options).await?;
    drill.framework.subscribe().await?;
    let jobs_per_round = tasks.checked_div(2 * options.rounds).unwrap_or_default().max(1);
    drill.launch(tasks - jobs_per_round * options.rounds).await?;
    let (rounds, failure) = options
        .repeat(async |round| {
            let done = drill.round(round, jobs_per_round).await?;
            let Round { killed, leader, subscribed_ms, offered_ms, tasks, .. } = done;
            tracing::info!(
                "round {round}/{}: master {killed} killed, subscribed at {leader} after \
                 {subscribed_ms} ms, offer after {offered_ms} ms, {tasks} tasks run, {}",
                options.rounds,
                report::count(done.violations.len(), "violation")
            );
            Ok(done)
        })
        .await;
    let in_rounds = rounds.iter().flat_map(|round| round.violations.clone());
    let mut violations: Vec<String> = in_rounds.chain(failure).collect();
    let operations = drill.framework.operations.len();
    violations.extend(drill.clean_up().await.err().map(|error| format!("clean-up: {error:#}")));
    violations.append(&mut drill.framework.violations);
    let totals = format!(
        "{}{}{}, {} tasks, {operations} operations with their one final status, {} (seed {})",
        report::times("subscribed again", &rounds, |round| round.subscribed_ms),
        report::times("first offer", &rounds, |round| round.offered_ms),
        report::count(rounds.len(), "round"),
        rounds.last().map_or(0, |round| round.tasks),
        report::count(violations.len(), "violation"),
        options.seed
    );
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
    async fn prepare(options: &Options) -> anyhow::Result<Self> {
        let (cluster, Workload { client, masters, agents }) = options.connect().await?;
        let work_dirs = cluster.layout().agents.iter().map(|agent| PathBuf::from(&agent.work_dir));
        let agents = agents.into_iter().zip(work_dirs).collect();
        let (run_prefix, rng) = (options.run_prefix(), StdRng::seed_from_u64(options.seed));
        let framework = Framework::new(client, masters, &format!("drill {run_prefix}"));
        Ok(Self { cluster, framework, agents, rng, run_prefix, jobs_created: 0 })
    }

    fn add_jobs(&mut self, jobs: usize) {
        for _ in 0..jobs {
            self.jobs_created += 1;
            self.framework.add_job(format!("{}{}", self.run_prefix, self.jobs_created));
        }
    }

    async fn launch(&mut self, jobs: usize) -> anyhow::Result<()> {
        self.add_jobs(jobs);
        self.framework.send(calls::plain(Type::Revive)).await?;
        self.wait_until_all_running().await
    }

    async fn wait_until_all_running(&mut self) -> anyhow::Result<()> {
        self.framework
            .run_until("all tasks run", DEADLINE, |framework| {
                let pending = framework.count(&Stage::Waiting) + framework.count(&Stage::Sent);
                if pending == 0 { Ok(()) } else { Err(format!("{pending} do not")) }
            })
            .await
    }

    async fn round(&mut self, round: usize, jobs: usize) -> anyhow::Result<Round> {
        self.add_jobs(jobs);
        self.framework.send(calls::plain(Type::Revive)).await?;
        let prepared = self.framework.next_accept(DEADLINE).await?;
        let leader = self.master_index(&prepared.address)?;
        let pause = Duration::from_micros(self.rng.random_range(0..KILL_AFTER_MAX_US));
        let post = self.framework.client.reply(&prepared.address, &prepared.request);
        let kill = async {
            wait::sleep(pause).await;
            self.cluster.signal(Member::Master(leader), Signal::KILL).map(|()| Instant::now())
        };
        let (reply, killed_at) = tokio::join!(post, kill);
        let killed_at = killed_at?;
        self.framework.handle_accept_outcome(&prepared.task_ids, &reply.outcome)?;
        self.framework
            .run_until("a new leader", DEADLINE, |framework| {
                let is_new = framework.subscribed_at > killed_at;
                if is_new { Ok(()) } else { Err("the old stream is open".to_owned()) }
            })
            .await?;
        let subscribed_ms = self.framework.subscribed_at.duration_since(killed_at).as_millis();
        self.framework.send(calls::plain(Type::Revive)).await?;
        self.framework
            .run_until("an offer", DEADLINE, |framework| {
                framework.offered_at.map(|_| ()).ok_or_else(|| "none came".to_owned())
            })
            .await?;
        let offered_at = self.framework.offered_at.context("an offer just came")?;
        self.wait_until_all_running().await?;
        self.cluster.wait_for_exit(&[Member::Master(leader)], DEADLINE).await?;
        let next = self.master_index(self.framework.address()?)?;
        self.cluster.start(Member::Master(leader))?;

        self.wait_for_operation_statuses().await?;
        let mut violations = std::mem::take(&mut self.framework.violations);
        violations.extend(self.framework.check_operation_statuses());
        violations.extend(self.check_reconciliation().await?);
        violations.extend(self.check_master().await?);
        violations.extend(self.check_starts());
        observe::digests_agree(&self.framework.client, &self.cluster.masters(), DEADLINE).await?;
        let number = |index: usize| self.cluster.layout().masters[index].id;
        Ok(Round {
            round,
            killed: number(leader),
            leader: number(next),
            subscribed_ms,
            offered_ms: offered_at.duration_since(killed_at).as_millis(),
            tasks: self.framework.jobs.len(),
            violations,
        })
    }

    fn master_index(&self, address: &str) -> anyhow::Result<usize> {
        let masters = self.cluster.masters();
        masters.iter().position(|master| master == address).context("a master of the cluster")
    }

    /// Waits for the final status of every running task's operations, which may follow the task's.
    async fn wait_for_operation_statuses(&mut self) -> anyhow::Result<()> {
        self.framework
            .run_until("statuses of all operations", DEADLINE, |framework| {
                match framework
                    .check_operation_statuses()
                    .into_iter()
                    .find(|violations| violations.ends_with("None"))
                {
                    Some(missing) => Err(missing),
                    None => Ok(()),
                }
            })
            .await
    }

    /// Checks that implicit reconciliation reports every task as running.
    async fn check_reconciliation(&mut self) -> anyhow::Result<Vec<String>> {
        self.framework.reconcile_all().await?;
        self.framework
            .run_until("a status of every task", DEADLINE, |framework| {
                let unreported =
                    framework.jobs.keys().find(|id| !framework.reconciled.contains_key(*id));
                unreported.map_or(Ok(()), |id| Err(format!("{id} is not named")))
            })
            .await?;
        let reconciled = &self.framework.reconciled;
        let violations = reconciled.iter().filter(|(_, state)| **state != TaskState::TaskRunning);
        Ok(violations
            .map(|(id, state)| format!("task {id} is {state:?} by reconciliation"))
            .collect())
    }

    /// Checks that the leader lists every task and volume.
    async fn check_master(&self) -> anyhow::Result<Vec<String>> {
        let address = self.framework.address()?;
        let client = &self.framework.client;
        let tasks = client.get(address, "/tasks?limit=-1").await;
        let tasks = tasks.map_err(|error| anyhow::anyhow!("{error}"))?;
        let groups = observe::master(client, &self.cluster, address, &self.run_prefix).await?;
        let mut violations = Vec::new();
        for id in self.framework.jobs.keys() {
            let listed = tasks["tasks"].as_array().into_iter().flatten();
            let states: Vec<&Value> =
                listed.filter(|task| task["id"] == json!(id)).map(|task| &task["state"]).collect();
            if states != [&json!("TASK_RUNNING")] {
                violations.push(format!("/tasks lists {id} as {states:?}"));
            }
            let holders = groups.iter().filter_map(|groups| groups.get(id));
            let volumes: usize = holders.map(|group| group.volumes.len()).sum();
            if volumes != 1 {
                violations.push(format!("/slaves has {volumes} volumes of {id}"));
            }
        }
        Ok(violations)
    }

    fn volume_dir(&self, task_id: &str) -> anyhow::Result<PathBuf> {
        let job = self.framework.jobs.get(task_id).context("a job of this run")?;
        let agent = job.agent_id.as_ref().and_then(|id| self.agents.get(id));
        let work_dir = agent.context("an agent of this cluster")?;
        Ok(work_dir.join("volumes/roles").join(ROLE).join(task_id))
    }

    /// Checks that each running task was started exactly once and that its process is alive.
    fn check_starts(&self) -> Vec<String> {
        let mut violations = Vec::new();
        let running = self.framework.jobs.iter().filter(|(_, job)| job.stage == Stage::Running);
        for (id, _) in running {
            match self.starts(id) {
                Err(error) => violations.push(format!("task {id}: {error:#}")),
                Ok(pids) => match pids.as_slice() {
                    [pid] if process::start_time(*pid).is_some() => {}
                    [pid] => violations.push(format!("task {id}: process {pid} is gone")),
                    pids => violations.push(format!("task {id} was started as {pids:?}")),
                },
            }
        }
        violations
    }

    fn starts(&self, task_id: &str) -> anyhow::Result<Vec<u32>> {
        let text = fs::read_to_string(self.volume_dir(task_id)?.join(job::STARTS_FILE))?;
        text.lines().map(|line| line.parse().context("a line is not a process id")).collect()
    }

    /// Kills half of the tasks individually and the rest by teardown, then removes volumes and
    /// reservations and checks that they are gone.
    async fn clean_up(&mut self) -> anyhow::Result<()> {
        for member in self.cluster.members() {
            if !self.cluster.is_alive(member) {
                self.cluster.start(member)?;
            }
        }
        let running: Vec<String> = self.framework.jobs.keys().cloned().collect();
        let pids: Vec<u32> =
            running.iter().filter_map(|id| self.starts(id).ok()).flatten().collect();
        self.framework.is_tearing_down = true;
        let half = &running[..running.len() / 2];
        for id in half {
            self.framework.send(calls::kill(framework::task(id, None))).await?;
        }
        let killed = Stage::Ended(TaskState::TaskKilled);
        self.framework
            .run_until("killed tasks end", DEADLINE, |framework| {
                let alive = half.iter().find(|id| framework.jobs[*id].stage != killed);
                alive.map_or(Ok(()), |id| Err(format!("{id} is {:?}", framework.jobs[id].stage)))
            })
            .await?;
        self.framework.send(calls::plain(Type::Teardown)).await?;
        wait::until("processes of tasks end", DEADLINE, async || {
            let alive = pids.iter().find(|pid| process::start_time(**pid).is_some());
            alive.map_or(Ok(()), |pid| Err(format!("process {pid} runs")))
        })
        .await?;
        remove_all(&self.framework.client, &self.cluster, &self.run_prefix).await?;
        wait::until("directories of volumes are gone", DEADLINE, async || {
            for id in &running {
                let folder = self.volume_dir(id).map_err(|error| error.to_string())?;
                match fs::metadata(&folder) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    _ => return Err(format!("{} is there", folder.display())),
                }
            }
            Ok(())
        })
        .await
    }
}
