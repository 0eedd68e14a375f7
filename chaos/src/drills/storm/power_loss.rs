//! Drill `power-loss`: cuts the power of one, most and all hosts under the storm's workload.
//!
//! Each process restarts with an empty loop file system over its work directory, so together they
//! form a new cluster. The directories below stay as they are, and are used again at the end.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rand::seq::{IndexedRandom as _, IteratorRandom as _};

use super::export::HistoryFile;
use super::{FaultMix, Load, check_exits, send_slot_steps, wait_for_more};
use crate::check::slots::verdict::Failures;
use crate::client::wait;
use crate::cluster::loop_disk::{FileSystem, LoopDisk};
use crate::cluster::process::{self, Signal};
use crate::cluster::{Cluster, Member};
use crate::drills::fixture::{DEADLINE, Fixture, Options};
use crate::drills::links::kill_all;
use crate::drills::outcome::{Report, Round};

/// Approximate duration of a round.
pub(crate) const ROUND_TIME: Duration = Duration::from_secs(5);

/// The least numbers of successful calls in a round, however slow the machine is.
const WRITES_BEFORE_CUT: u32 = 50;
const READS_AFTER_CUT: u32 = 5;

/// The disk of each process.
struct Hosts(BTreeMap<Member, LoopDisk>);

/// Runs the drill, cleans up, and returns a report with any violations. All calls on accounts are
/// written to `history`.
///
/// # Errors
/// Fails if no cluster is running in the directory, or `history` cannot be created.
pub async fn run(
    options: Options,
    file_system: FileSystem,
    history: Option<&Path>,
) -> anyhow::Result<Report> {
    let mut fixture = Fixture::prepare(&options).await?;
    let history = HistoryFile::create(history)?;
    let mut hosts = match Hosts::create(&fixture.cluster, file_system) {
        Ok(hosts) => hosts,
        Err(reason) => {
            let skipped = vec![format!("all rounds: {reason:#}")];
            return Ok(Report { seed: options.seed, skipped, ..Report::default() });
        }
    };
    let load = match hosts.set_up(&mut fixture, &options, history).await {
        Ok(load) => load,
        Err(error) => {
            hosts.tear_down(&mut fixture).await.with_context(|| format!("after {error:#}"))?;
            return Err(error);
        }
    };
    let end = async |fixture: &mut Fixture, (hosts, _): &mut (Hosts, Load)| {
        hosts.tear_down(fixture).await
    };
    Ok(fixture.run_rounds(options.rounds, (hosts, load), run_round, end).await)
}

async fn run_round(
    fixture: &mut Fixture,
    (hosts, load): &mut (Hosts, Load),
    round: usize,
) -> anyhow::Result<Round> {
    let members = choose_hosts(fixture, round).await?;
    let done = load.run_round(fixture, round, async |fixture, _| {
        let [before, during] = [(); 2].map(|()| FaultMix::Storm.quiet_period(&mut fixture.rng));
        wait_for_more(fixture, "writes", WRITES_BEFORE_CUT, |it| it.accepted).await?;
        wait::sleep(before).await;
        hosts.cut_power(fixture, &members).await?;
        wait::sleep(during).await;
        check_exits(fixture, &members).await?;
        for agent in members.iter().filter(|member| matches!(member, Member::Agent(_))) {
            let boot_id = format!("{}boot-{round}", fixture.run_prefix);
            fixture.cluster.set_flag(*agent, "boot-id", &boot_id);
        }
        fixture.start_dead()?;
        // The history then shows what survived, even if the cluster never recovers completely.
        wait_for_more(fixture, "reads", READS_AFTER_CUT, |it| it.read).await?;
        Ok("power cut".to_owned())
    });
    let mut done = done.await?;
    done.fault = format!("{}, {} calls", done.fault, done.calls);
    if members.len() < hosts.0.len() {
        let names: Vec<String> = members.iter().map(|it| fixture.cluster.name(*it)).collect();
        done.target = names.join(", ");
    }
    Ok(done)
}

/// Chooses all, most and one of the hosts in turn. Every other single host is the leader. All come
/// first, because no survivor can then make up for a lost write.
async fn choose_hosts(fixture: &mut Fixture, round: usize) -> anyhow::Result<Vec<Member>> {
    let all = fixture.cluster.members();
    Ok(match round % 6 {
        3 => vec![Member::Master(fixture.leader().await?)],
        0 => all.sample(&mut fixture.rng, 1),
        2 | 5 => {
            let (masters, agents): (Vec<_>, _) =
                all.partition(|it| matches!(it, Member::Master(_)));
            let mut most: Vec<Member> = Vec::new();
            for group in [masters, agents] {
                most.extend(group.sample(&mut fixture.rng, group.len() / 2 + 1));
            }
            most.sort_unstable();
            most
        }
        _ => all.collect(),
    })
}

impl Hosts {
    /// Makes the disks without affecting the cluster. An error is a reason to skip the drill.
    fn create(cluster: &Cluster, file_system: FileSystem) -> anyhow::Result<Self> {
        let mut disks = BTreeMap::new();
        for member in cluster.members() {
            let name = cluster.name(member);
            let work_dir = fs::canonicalize(match member {
                Member::Master(index) => &cluster.layout().masters[index].work_dir,
                Member::Agent(index) => &cluster.layout().agents[index].work_dir,
            })?;
            // An agent on an empty disk may stop the tasks that it does not know.
            let has_tasks = !process::working_in(&work_dir.join("meta/runs")).is_empty();
            ensure!(!has_tasks, "{name} runs tasks; stop them, or use a new cluster");
            let has_joined = cluster.argv(member).iter().any(|it| it.starts_with("--join"));
            ensure!(!has_joined, "{name} was added later and cannot bootstrap; use a new cluster");
            disks.insert(member, LoopDisk::create(&work_dir, file_system)?);
        }
        Ok(Self(disks))
    }

    /// Starts the new cluster, and gives it accounts and volumes with data.
    async fn set_up(
        &self,
        fixture: &mut Fixture,
        options: &Options,
        history: HistoryFile,
    ) -> anyhow::Result<Load> {
        kill_all(fixture).await?;
        self.attach(fixture)?;
        start_cluster(fixture).await?;
        fixture.workload = Arc::new(options.connect().await?.1);
        let time = ROUND_TIME * u32::try_from(options.rounds)?;
        let mut load = Load::new(fixture, time, history);
        load.ledger.fill_bank(fixture).await?;
        while fixture.marked.is_empty() {
            send_slot_steps(fixture).await?;
            let violations = fixture.settle(Failures::Forbidden).await?.violations;
            ensure!(violations.is_empty(), "{}", violations.join("; "));
        }
        // A restart moves the journal into the database. A lost journal then shows in the history
        // as lost calls, and not as a cluster without agents.
        kill_all(fixture).await?;
        start_cluster(fixture).await?;
        Ok(load)
    }

    /// Makes the fixture start processes and inspect volumes on the current mounts.
    fn attach(&self, fixture: &mut Fixture) -> anyhow::Result<()> {
        for (member, disk) in &self.0 {
            fixture.wrappers.insert(*member, disk.wrapper()?);
            if let Member::Agent(agent) = member {
                fixture.work_dir_overrides.insert(*agent, disk.root()?);
            }
        }
        Ok(())
    }

    /// Kills `members`, and mounts their disks again without what was not synced.
    async fn cut_power(&mut self, fixture: &mut Fixture, members: &[Member]) -> anyhow::Result<()> {
        let cluster = &fixture.cluster;
        // All stop first, so that none reacts to a disk error or to the exit of another.
        members.iter().try_for_each(|member| cluster.signal(*member, Signal::STOP))?;
        let stopped = wait::until("processes stop", DEADLINE, async || {
            let running = members.iter().find(|it| !process::is_stopped(cluster.pid(**it)));
            running.map_or(Ok(()), |it| Err(format!("{} is not stopped", cluster.name(*it))))
        });
        let cut =
            stopped.await.and_then(|()| members.iter().try_for_each(|it| self.0[it].shut_down()));
        cluster.terminate(members, &[Signal::KILL]).await?;
        for (_, disk) in self.0.iter_mut().filter(|(member, _)| members.contains(member)) {
            disk.unmount().await?;
            disk.mount()?;
        }
        self.attach(fixture).and(cut)
    }

    /// Restarts the original cluster, and releases the disks.
    async fn tear_down(&mut self, fixture: &mut Fixture) -> anyhow::Result<()> {
        kill_all(fixture).await?;
        fixture.wrappers.clear();
        start_cluster(fixture).await?;
        for disk in self.0.values_mut() {
            disk.unmount().await?;
        }
        Ok(())
    }
}

/// Starts all processes, possibly on other directories, and waits until they serve.
async fn start_cluster(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.record.reset_history();
    fixture.start_dead()?;
    for agent in 0..fixture.workload.agents.len() {
        let what = "the agents are registered";
        fixture.wait_for_agent(agent, what, DEADLINE, |it| it["connected"] == true).await?;
    }
    fixture.masters_ready().await
}
