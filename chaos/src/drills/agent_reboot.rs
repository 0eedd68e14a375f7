//! Drill `agent-reboot`: kills an agent and its tasks with orders in flight, and restarts it with a
//! new boot id. It must keep its id, reservations, volumes and data, and its tasks must be reported
//! as terminated.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rand::RngExt as _;
use scheduler::calls::{self, Type};

use super::cleanup::remove_all;
use super::fixture::{DEADLINE, Fixture, Options};
use super::framework_failover::framework::{Framework, Stage};
use super::framework_failover::job::STARTS_FILE;
use super::outcome::{Report, Round};
use crate::check::slots::verdict::Failures;
use crate::client::{observe, wait};
use crate::cluster::process::Signal;
use crate::cluster::{Member, disk, process};

/// Slots on each agent.
const SLOTS: usize = 4;

/// Maximum steps per slot and round.
const STEPS_MAX: usize = 4;

/// Tasks that a round starts.
const TASKS: usize = 2;

/// Longest time between the first call and the agent's death, in microseconds.
const KILL_AFTER_MAX_US: u64 = 30_000;

/// The drill's framework.
struct Tasks {
    framework: Framework,
    /// Prefix of its tasks, labels and volumes.
    prefix: String,
    jobs_created: usize,
}

/// Runs the drill, cleans up, and returns a report with any violations.
///
/// # Errors
/// Fails if no cluster is running in the directory.
pub async fn run(options: Options) -> anyhow::Result<Report> {
    let mut fixture = Fixture::prepare(&options).await?;
    fixture.add_slots_everywhere(SLOTS);
    let prefix = format!("t{}", fixture.run_prefix);
    let masters = fixture.cluster.masters();
    let client = fixture.workload.client.clone();
    let mut framework = Framework::new(client, masters, &format!("drill {prefix}"));
    framework.subscribe().await?;
    let tasks = Tasks { framework, prefix, jobs_created: 0 };
    Ok(fixture.run_rounds(options.rounds, tasks, reboot, tear_down).await)
}

async fn reboot(fixture: &mut Fixture, tasks: &mut Tasks, round: usize) -> anyhow::Result<Round> {
    let agent = tasks.launch(fixture).await?;
    let agent_id = fixture.workload.agents[agent].clone();
    let victims = tasks.running_on(&agent_id);
    let starts = tasks.starts(fixture, agent, &victims).await?;
    tasks.framework.expected_to_end.extend(victims.iter().cloned());

    let member = Member::Agent(agent);
    let pause = Duration::from_micros(fixture.rng.random_range(0..KILL_AFTER_MAX_US));
    fixture.plan(agent, STEPS_MAX);
    let burst = fixture.send().await?;
    wait::sleep(pause).await;
    let killed_at = Instant::now();
    let work_dir = std::fs::canonicalize(fixture.work_dir(agent))?;
    fixture.cluster.signal(member, Signal::KILL)?;
    process::kill_all_in(&work_dir, DEADLINE).await?;
    fixture.cluster.wait_for_exit(&[member], DEADLINE).await?;
    fixture.cluster.set_flag(member, "boot-id", &format!("{}boot-{round}", fixture.run_prefix));
    fixture.cluster.start(member)?;
    fixture.collect(burst).await?;
    let mut settled = fixture.settle(Failures::Allowed).await?;
    tasks.wait_until_ended(&victims).await?;
    settled.violations.append(&mut tasks.framework.violations);
    settled.violations.extend(tasks.check(fixture, agent, &victims, &starts).await?);
    Ok(Round {
        round,
        target: fixture.cluster.name(member),
        fault: format!("rebooted after {:.1} ms, {} tasks", ms(pause), victims.len()),
        recovery_ms: killed_at.elapsed().as_millis(),
        volumes: settled.volumes + starts.len(),
        ..settled
    })
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}

async fn tear_down(fixture: &mut Fixture, tasks: &mut Tasks) -> anyhow::Result<()> {
    tasks.framework.is_tearing_down = true;
    tasks.framework.send(calls::plain(Type::Teardown)).await?;
    for agent in 0..fixture.workload.agents.len() {
        let work_dir = std::fs::canonicalize(fixture.work_dir(agent))?;
        wait::until("processes of tasks end", DEADLINE, async || {
            let alive = process::working_in(&work_dir);
            if alive.is_empty() { Ok(()) } else { Err(format!("processes {alive:?} run")) }
        })
        .await?;
    }
    remove_all(&tasks.framework.client, &fixture.cluster, &tasks.prefix).await
}

impl Tasks {
    /// Launches a round's tasks and returns the index of the agent that runs the last one.
    async fn launch(&mut self, fixture: &Fixture) -> anyhow::Result<usize> {
        for _ in 0..TASKS {
            self.jobs_created += 1;
            self.framework.add_job(format!("{}{}", self.prefix, self.jobs_created));
        }
        self.framework.send(calls::plain(Type::Revive)).await?;
        self.framework
            .run_until("all tasks run", DEADLINE, |framework| {
                let pending = framework.count(&Stage::Waiting) + framework.count(&Stage::Sent);
                if pending == 0 { Ok(()) } else { Err(format!("{pending} do not")) }
            })
            .await?;
        let last = self.framework.jobs.get(&format!("{}{}", self.prefix, self.jobs_created));
        let agent_id = last.and_then(|job| job.agent_id.clone()).context("a task just launched")?;
        let agents = &fixture.workload.agents;
        agents.iter().position(|id| *id == agent_id).context("an agent of this cluster")
    }

    fn running_on(&self, agent_id: &str) -> Vec<String> {
        let jobs = self.framework.jobs.iter().filter(|(_, job)| {
            job.stage == Stage::Running && job.agent_id.as_deref() == Some(agent_id)
        });
        jobs.map(|(id, _)| id.clone()).collect()
    }

    fn starts_file(fixture: &Fixture, agent: usize, task_id: &str) -> PathBuf {
        disk::volumes_dir(&fixture.work_dir(agent)).join(task_id).join(STARTS_FILE)
    }

    /// Waits for the line that each task writes into its volume; a task may be running before it
    /// has executed its first command.
    async fn starts(
        &self,
        fixture: &Fixture,
        agent: usize,
        task_ids: &[String],
    ) -> anyhow::Result<BTreeMap<String, String>> {
        let mut starts = BTreeMap::new();
        for id in task_ids {
            let path = Self::starts_file(fixture, agent, id);
            let text = wait::until("the task's start marker", DEADLINE, async || {
                let text = std::fs::read_to_string(&path);
                let text = text.map_err(|error| format!("{}: {error}", path.display()))?;
                if text.ends_with('\n') { Ok(text) } else { Err(format!("{text:?}")) }
            });
            starts.insert(id.clone(), text.await?);
        }
        Ok(starts)
    }

    /// Waits until the framework has received terminal statuses for the tasks.
    async fn wait_until_ended(&mut self, task_ids: &[String]) -> anyhow::Result<()> {
        self.framework
            .run_until("the end of tasks", DEADLINE, |framework| {
                let alive = task_ids
                    .iter()
                    .find(|id| !matches!(framework.jobs[*id].stage, Stage::Ended(_)));
                alive.map_or(Ok(()), |id| Err(format!("{id} is {:?}", framework.jobs[id].stage)))
            })
            .await
    }

    /// Checks that no task is still running or was restarted, and that each volume kept its data.
    async fn check(
        &self,
        fixture: &Fixture,
        agent: usize,
        task_ids: &[String],
        starts: &BTreeMap<String, String>,
    ) -> anyhow::Result<Vec<String>> {
        let mut violations = Vec::new();
        let address = fixture.leader_address().await?;
        let client = &fixture.workload.client;
        let groups = observe::master(client, &fixture.cluster, &address, &self.prefix).await?;
        let tasks = client.get(&address, "/tasks?limit=-1").await;
        let tasks = tasks.map_err(|error| anyhow::anyhow!("{error}"))?;
        for id in task_ids {
            let listed = tasks["tasks"].as_array().into_iter().flatten();
            let states: Vec<&str> = listed
                .filter(|task| task["id"] == id.as_str())
                .filter_map(|task| task["state"].as_str())
                .collect();
            if !matches!(states.as_slice(), ["TASK_LOST" | "TASK_FAILED" | "TASK_GONE"]) {
                violations.push(format!("/tasks lists {id} as {states:?}"));
            }
            let volumes = groups[agent].get(id).map_or(0, |group| group.volumes.len());
            if volumes != 1 {
                violations.push(format!("/slaves has {volumes} volumes of {id}"));
            }
            let now = std::fs::read_to_string(Self::starts_file(fixture, agent, id));
            if now.as_ref().ok() != starts.get(id) {
                violations.push(format!("the volume of {id} holds {now:?}"));
            }
        }
        Ok(violations)
    }
}
