//! A round on masters. While those with space are a majority, all writes must go on. Otherwise
//! calls that add data must get 507, and reads and releases must go on. The same must hold after a
//! master has restarted on its full disk.
//!
//! The workers' calls show what is accepted. Their accounts soon have nothing left to release, so
//! the round also makes calls on a reservation of its own, which are not in the history.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use rand::seq::SliceRandom as _;

use super::super::worker::{DISK_FULL, StormState};
use super::super::{Load, check_exits, wait_for_more};
use super::disks::Disks;
use crate::client::{Outcome, wait};
use crate::cluster::Member;
use crate::cluster::namespace::Space;
use crate::cluster::process::Signal;
use crate::drills::cleanup::remove_all;
use crate::drills::fixture::{DEADLINE, Fixture};
use crate::drills::outcome::Round;
use crate::drills::workload::operator_call;
use crate::report::count;
use crate::report::record::invariant::Invariant;

/// The least numbers of calls in each phase, however slow the machine is.
const WRITES: u32 = 30;
const READS: u32 = 5;
const RELEASES: usize = 5;

/// The size of the round's own reservation, in thousandths of a MB. Each release takes one.
const PROBE_MILLI: i64 = 1_000;

const RESERVE: &str = "RESERVE_RESOURCES";
const UNRESERVE: &str = "UNRESERVE_RESOURCES";

/// The masters whose disks are filled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    Follower,
    Leader,
    /// The smallest majority: first without the leader, and with it in every other cycle.
    Most,
    All,
}

impl Target {
    /// Returns the masters. The first is the one to restart.
    pub(super) async fn choose(
        self,
        fixture: &mut Fixture,
        cycle: usize,
    ) -> anyhow::Result<Vec<usize>> {
        let (leader, size) = (fixture.leader().await?, fixture.workload.masters.len());
        let mut masters: Vec<usize> = (0..size).filter(|it| *it != leader).collect();
        masters.shuffle(&mut fixture.rng);
        let (number, is_leader_first) = match self {
            Self::Follower => (1, false),
            Self::Leader => (1, true),
            Self::Most => (size / 2 + 1, cycle % 2 == 1),
            Self::All => (size, true),
        };
        masters.insert(if is_leader_first { 0 } else { masters.len() }, leader);
        masters.truncate(number);
        Ok(masters)
    }
}

pub(super) async fn run_round(
    fixture: &mut Fixture,
    disks: &mut Disks,
    load: &mut Load,
    load_round: usize,
    full: &[usize],
) -> anyhow::Result<Round> {
    let size = fixture.workload.masters.len();
    let can_add = size - full.len() > size / 2;
    let members: Vec<Member> = full.iter().copied().map(Member::Master).collect();
    let names: Vec<String> = members.iter().map(|it| fixture.cluster.name(*it)).collect();
    let role = match (full.contains(&fixture.leader().await?), full.len()) {
        (true, 1) => "leader",
        (true, _) => "with the leader",
        (false, 1) => "follower",
        (false, _) => "followers",
    };
    // The errors of the agent's round are read in the round after it.
    load.baseline.degraded = [&members[..], &[Member::Agent(disks.agent)]].concat();
    let mut recovery = Duration::ZERO;
    let done = load.run_round(fixture, load_round, async |fixture, state| {
        let filled = while_full(fixture, disks, state, full, can_add).await;
        let violation = filled.as_ref().err().map(|error| format!("{error:#}"));
        fixture.record.record_checks(Invariant::FullDisks, 1, violation.as_slice());
        filled?;

        disks.free(fixture)?;
        let freed_at = Instant::now();
        wait_for_answer(fixture, RESERVE, 1, Answer::Accepted).await?;
        wait_for_report(fixture, full, false).await?;
        recovery = freed_at.elapsed();
        wait_for_more(fixture, "writes", WRITES, |it| it.accepted).await?;
        check_exits(fixture, &[]).await?;
        let result = if can_add { "writes went on" } else { "reads and releases went on" };
        let refused = count(state.additions.lock().without_space, "call");
        Ok(format!("full ({role}): {result}, 507 for {refused}"))
    });
    let done = done.await?;
    Ok(Round { target: names.join(", "), recovery_ms: recovery.as_millis(), ..done })
}

/// Fills the disks, and checks the cluster before and after a restart of the first full master.
async fn while_full(
    fixture: &mut Fixture,
    disks: &mut Disks,
    state: &StormState,
    full: &[usize],
    can_add: bool,
) -> anyhow::Result<()> {
    wait_for_answer(fixture, RESERVE, PROBE_MILLI, Answer::Accepted).await?;
    wait_for_more(fixture, "writes", WRITES, |it| it.accepted).await?;
    for master in full {
        disks.fill(fixture, Member::Master(*master), Space::Bytes)?;
    }
    wait_for_report(fixture, full, true).await?;
    let answer = if can_add { Answer::Accepted } else { Answer::NoSpace };
    // The leader learns of other masters' disks a moment after those masters.
    wait_for_answer(fixture, RESERVE, 1, answer).await?;
    let known_at = state.now();
    check_service(fixture, state, answer).await?;

    let restarted = Member::Master(full[0]);
    fixture.cluster.terminate(&[restarted], &[Signal::KILL]).await?;
    fixture.start(restarted)?;
    let served = async {
        wait_for_report(fixture, full, true).await?;
        check_service(fixture, state, answer).await
    };
    let name = fixture.cluster.name(restarted);
    served.await.with_context(|| format!("after {name} restarted on its full disk"))?;
    ensure!(
        can_add || state.additions.lock().last_sent < Some(known_at),
        "a call that adds data was accepted after the first 507, although the disks were still full"
    );
    Ok(())
}

/// Checks that reads and releases succeed, that other calls get `answer`, and that no process ends.
async fn check_service(
    fixture: &Fixture,
    state: &StormState,
    answer: Answer,
) -> anyhow::Result<()> {
    let current = || match answer {
        Answer::Accepted => state.additions.lock().accepted,
        Answer::NoSpace => state.additions.lock().without_space,
    };
    let start = current();
    let what = format!("{WRITES} calls that add data get {}", answer.status());
    wait::until(&what, DEADLINE, async || {
        let done = current() - start;
        if done >= WRITES { Ok(()) } else { Err(format!("only {done}")) }
    })
    .await?;
    wait_for_more(fixture, "reads", READS, |it| it.read).await?;
    for _ in 0..RELEASES {
        wait_for_answer(fixture, UNRESERVE, 1, Answer::Accepted).await?;
    }
    check_exits(fixture, &[]).await
}

/// Waits until each of `masters` says that its disk is full, or that it is not.
async fn wait_for_report(
    fixture: &Fixture,
    masters: &[usize],
    is_full: bool,
) -> anyhow::Result<()> {
    for master in masters {
        let name = fixture.cluster.name(Member::Master(*master));
        let what = format!("{name} reports disk_full: {is_full}");
        wait::until(&what, DEADLINE, async || {
            let address = &fixture.workload.masters[*master];
            let server = fixture.workload.client.get(address, "/api/v1/server").await?;
            let found = &server["disk_full"];
            if *found == is_full { Ok(()) } else { Err(format!("it reports {found}")) }
        })
        .await?;
    }
    Ok(())
}

/// The required answer to a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    Accepted,
    NoSpace,
}

impl Answer {
    const fn status(self) -> u16 {
        match self {
            Self::Accepted => 202,
            Self::NoSpace => DISK_FULL,
        }
    }
}

/// Repeats a call on the round's own reservation until it gets `answer`. Only a RESERVE may get the
/// other answer meanwhile, because it depends on what the leader knows about the disks.
async fn wait_for_answer(
    fixture: &Fixture,
    kind: &str,
    milli: i64,
    answer: Answer,
) -> anyhow::Result<()> {
    let workload = &fixture.workload;
    let resources = [workload.reserved("mem", milli, &probe_label(fixture))];
    let call = operator_call(&workload.agents[0], kind, &resources);
    let (mut target, until) = (fixture.leader_address().await?, Instant::now() + DEADLINE);
    loop {
        let outcome = workload.attempt(&mut target, &call).await?.outcome;
        let may_change = match &outcome {
            Outcome::Accepted if answer == Answer::Accepted => return Ok(()),
            Outcome::Refused { status: DISK_FULL, .. } if answer == Answer::NoSpace => {
                return Ok(());
            }
            Outcome::Refused { status, .. } => *status == DISK_FULL && kind == RESERVE,
            Outcome::Accepted | Outcome::NotExecuted { .. } | Outcome::Unknown { .. } => true,
        };
        if !may_change || Instant::now() > until {
            bail!("{kind} must get {}, but its result is {outcome:?}", answer.status());
        }
        wait::sleep(Duration::from_millis(50)).await;
    }
}

fn probe_label(fixture: &Fixture) -> String {
    format!("p{}", fixture.run_prefix)
}

/// Releases the reservation of all rounds.
pub(super) async fn remove_probes(fixture: &Fixture) -> anyhow::Result<()> {
    remove_all(&fixture.workload.client, &fixture.cluster, &probe_label(fixture)).await
}
