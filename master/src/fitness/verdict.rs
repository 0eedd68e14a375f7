//! Decides from the masters' reports who could lead, and who is a spare: a voter that could take
//! part in a commit now. Pure.
//!
//! A failed probe does not show which end is at fault. It counts against a master only if the same
//! probe worked for another master during the same time, which rules out a dead or paused target.

use std::cmp::Reverse;
use std::time::Duration;

use schema::{Fitness, FitnessCause as Cause, FitnessFault as Fault, FitnessState, MasterFitness};

use super::report::{Link, Path, Report};

/// The time for which a path must fail while its target is known to be alive.
const CONFIRMATION: Duration = Duration::from_secs(5);
/// The age from which a report is ignored.
const AGE_MAX: Duration = Duration::from_secs(15);
/// The number of voters up to which all combinations of failures are tried.
const VOTERS_MAX: usize = 11;
pub(super) const CLOCK_SKEW_MAX: Duration = Duration::from_secs(5);

/// This master's knowledge of one member.
#[derive(Debug, Clone)]
pub(super) struct Evidence {
    pub(super) id: u64,
    pub(super) is_voter: bool,
    /// Its last report, or the reason why there is none.
    pub(super) report: Result<Report, Fault>,
    pub(super) age: Duration,
    /// The time since this master last failed to reach it. Earlier failures in its report are
    /// ignored, because they may stem from a partition that has healed.
    pub(super) in_contact_for: Duration,
    /// The number of entries that it lacks, if it is too far behind. Only the leader knows it.
    pub(super) lag: Option<u64>,
    /// Why it would refuse to vote, according to its last response. That is newer than its report.
    pub(super) refusal: Option<String>,
}

/// A period in the past, given by the ages of its ends.
#[derive(Clone, Copy)]
struct Period {
    start: Duration,
    end: Duration,
}

impl Evidence {
    pub(super) fn current(&self) -> Option<&Report> {
        self.report.as_ref().ok().filter(|_| self.age < AGE_MAX)
    }

    /// Returns why the member could not take part in a commit now.
    fn obstacle(&self) -> Option<String> {
        // `NoContact` includes a stalled thread, and a follower that finds itself behind.
        let fatal = [Cause::NoContact, Cause::DiskFull, Cause::DiskStalled, Cause::Diverged];
        let local = self.current().into_iter().flat_map(|report| &report.local);
        let fault = local.chain(self.report.as_ref().err()).find(|it| fatal.contains(&it.cause));
        let lag = self.lag.map(|lag| format!("it is {lag} entries behind"));
        fault.map(|it| it.message.clone()).or_else(|| self.refusal.clone()).or(lag)
    }

    fn paths(&self) -> impl Iterator<Item = (&Path, Period)> {
        self.current().into_iter().flat_map(Report::all_paths).map(|path| {
            let start = self.age.saturating_add(path.unchanged_for).min(self.in_contact_for);
            (path, Period { start, end: self.age })
        })
    }

    fn failures(&self) -> impl Iterator<Item = (&Link, &String, Period)> {
        self.paths().filter_map(|(path, period)| Some((&path.link, path.error.as_ref()?, period)))
    }
}

/// Returns the periods for which the selected links have worked. The selector gets the reporter.
fn working(all: &[Evidence], select: impl Fn(u64, &Link) -> bool) -> Vec<Period> {
    let paths = all.iter().flat_map(|it| it.paths().map(|(path, period)| (it.id, path, period)));
    let found = paths.filter(|(id, path, _)| path.error.is_none() && select(*id, &path.link));
    found.map(|(_, _, period)| period).collect()
}

fn is_confirmed(failing: Period, alive: &[Period]) -> bool {
    let overlap = |it: &Period| failing.start.min(it.start).saturating_sub(failing.end.max(it.end));
    alive.iter().any(|it| overlap(it) >= CONFIRMATION)
}

fn quorum(all: &[Evidence]) -> usize {
    all.iter().filter(|it| it.is_voter).count() / 2 + 1
}

pub(super) fn judge(all: &[Evidence]) -> Fitness {
    let mut fitness = Fitness::default();
    fitness.masters.extend(all.iter().map(|member| {
        let age = member.report.is_ok().then_some(member.age.as_secs_f64());
        let ports = [Link::ToPeer(member.id), Link::ToLeader(member.id)];
        let closed = ports.iter().filter_map(|inbound| closed_port(all, member, inbound));
        let faults = own_faults(all, member).into_iter().chain(closed);
        let mut result = MasterFitness::new(member.id, age, faults.collect());
        if member.is_voter {
            result.obstacle = member.obstacle();
            let is_known = result.obstacle.is_some() || member.current().is_some();
            result.spare = is_known.then_some(result.obstacle.is_none());
        }
        result
    }));
    fitness.agent_faults = agent_faults(all);
    let [least, most] = [false, true].map(|it| failures_tolerated(all, &fitness.masters, it));
    fitness.failures_tolerated = least.filter(|_| least == most);
    fitness
}

fn own_faults(all: &[Evidence], member: &Evidence) -> Vec<Fault> {
    let Some(report) = member.current() else {
        let old = format!("its last report is {} s old", member.age.as_secs());
        return vec![member.report.clone().err().unwrap_or(Fault::new(Cause::NoReport, old))];
    };
    let mut faults = report.local.clone();
    let voters = || all.iter().filter(|it| it.is_voter).map(|it| it.id);
    if voters().filter(|id| report.skewed_peers.contains(id)).count() >= quorum(all) {
        let message = format!("its clock differs from the majority's by over {CLOCK_SKEW_MAX:?}");
        faults.push(Fault::new(Cause::Clock, message));
    }
    for (link, error, period) in member.failures() {
        // An election needs neither learners nor former members.
        let is_needed = !matches!(link, Link::ToPeer(id) if voters().all(|it| it != *id));
        let others = working(all, |_, it| it == link);
        if is_needed && !others.is_empty() {
            let mut fault = describe(link, "it", error);
            if !is_confirmed(period, &others) {
                fault.cause = Cause::Pending;
            }
            faults.push(fault);
        }
    }
    let reached = voters().filter(|id| *id == member.id || report.works(&Link::ToPeer(*id)));
    if reached.count() < quorum(all) {
        faults.push(Fault::new(Cause::Pending, "no majority has responded to its probes yet"));
    }
    if faults.is_empty() {
        faults.extend(untested_agents(all, member.id));
    }
    faults
}

fn describe(link: &Link, master: &str, error: &str) -> Fault {
    let agent = |id: &str| format!("agent {}", id.rsplit('-').next().unwrap_or(id));
    let (cause, from, to) = match link {
        Link::ToPeer(id) | Link::Replication(id) => {
            (Cause::PeerPath, master.to_owned(), format!("master {id}"))
        }
        Link::ToLeader(id) => {
            (Cause::PeerPath, master.to_owned(), format!("the API of master {id}"))
        }
        Link::ToAgent(id) => (Cause::PathToAgent, master.to_owned(), agent(id)),
        Link::FromAgent(id) | Link::Session(id) => {
            (Cause::PathFromAgent, agent(id), master.to_owned())
        }
    };
    Fault::new(cause, format!("{from} cannot connect to {to} at {error}"))
}

/// Reports that there are live agents, and that none has connected back to this master.
fn untested_agents(all: &[Evidence], master: u64) -> Option<Fault> {
    let is_back = |link: &Link| matches!(link, Link::FromAgent(_));
    if !working(all, |id, link| id == master && is_back(link)).is_empty() {
        return None;
    }
    if !working(all, |_, link| is_back(link)).is_empty() {
        return Some(Fault::new(Cause::Pending, "no agent has tested the path to it yet"));
    }
    let live = working(all, |_, link| matches!(link, Link::Session(_) | Link::ToAgent(_)));
    let message = "no agent could test the path to it";
    (!live.is_empty()).then(|| Fault::new(Cause::AgentsUntested, message))
}

/// Blames a live member to which no master can open a new connection.
fn closed_port(all: &[Evidence], member: &Evidence, inbound: &Link) -> Option<Fault> {
    if !working(all, |_, link| link == inbound).is_empty() {
        return None;
    }
    let alive = working(all, |id, link| {
        *link == Link::Replication(member.id) || id == member.id && matches!(link, Link::ToPeer(_))
    });
    all.iter().find_map(|other| {
        let (_, error, period) = other.failures().find(|(link, ..)| *link == inbound)?;
        let from = format!("master {}", other.id);
        is_confirmed(period, &alive).then(|| describe(inbound, &from, error))
    })
}

/// Finds the paths of connected agents that work for no master.
fn agent_faults(all: &[Evidence]) -> Vec<Fault> {
    let (mut seen, mut faults) = (Vec::new(), Vec::new());
    for (link, error, period) in all.iter().flat_map(Evidence::failures) {
        if let Link::ToAgent(agent) | Link::FromAgent(agent) = link
            && !seen.contains(&link)
            && working(all, |_, it| it == link).is_empty()
            && is_confirmed(period, &working(all, |_, it| *it == Link::Session(agent.clone())))
        {
            seen.push(link);
            faults.push(describe(link, "the masters", error));
        }
    }
    faults
}

/// Returns whether most live agents of the sample reach another master, but have neither a session
/// with `leader` nor a working path to it.
pub(super) fn is_cut_off(all: &[Evidence], leader: &Evidence) -> bool {
    let Some(report) = leader.current() else { return false };
    let lost = leader.failures().filter(|(link, _, period)| {
        let (Link::ToAgent(agent) | Link::FromAgent(agent)) = link else { return false };
        !report.works(&Link::Session(agent.clone()))
            && is_confirmed(*period, &working(all, |_, it| *it == Link::FromAgent(agent.clone())))
    });
    let kept = report.paths.iter().filter(|path| {
        let Link::ToAgent(id) = &path.link else { return false };
        report.works(&Link::Session(id.clone())) || report.works(&Link::FromAgent(id.clone()))
    });
    lost.count() > kept.count()
}

/// Returns the largest number of lost voters that always leaves a quorum of spares, one of which
/// could lead the others. What is unknown counts in a voter's favour if `is_optimistic`.
fn failures_tolerated(
    all: &[Evidence],
    results: &[MasterFitness],
    is_optimistic: bool,
) -> Option<u32> {
    let voters: Vec<_> = all.iter().zip(results).filter(|(it, _)| it.is_voter).collect();
    if !(1..=VOTERS_MAX).contains(&voters.len()) {
        return None;
    }
    let is_spare = |it: &MasterFitness| it.spare.unwrap_or(is_optimistic);
    let is_open = |it: &MasterFitness| is_optimistic && it.state == FitnessState::Unknown;
    let survives = |lost: &u32| {
        let left = voters.iter().enumerate().filter(|(index, _)| (lost >> index) & 1 == 0);
        let left = left.map(|(_, voter)| *voter).filter(|(_, result)| is_spare(result));
        left.clone().any(|(candidate, result)| {
            let reaches = |id| candidate.current().is_some_and(|it| it.works(&Link::ToPeer(id)));
            let votes = left.clone().filter(|(_, voter)| {
                voter.id == candidate.id || reaches(voter.id) || is_open(result) || is_open(voter)
            });
            let is_usable = result.faults.iter().all(|it| it.cause == Cause::PeerPath);
            (is_usable || is_open(result)) && votes.count() >= quorum(all)
        })
    };
    let fatal = (0..1_u32 << voters.len()).filter(|lost| !survives(lost));
    fatal.map(|lost| lost.count_ones().saturating_sub(1)).min()
}

/// Names a voter that is known to be no spare.
pub(super) fn missing_spare(fitness: &Fitness) -> Option<String> {
    fitness.masters.iter().find_map(|MasterFitness { id, obstacle, .. }| {
        Some(format!("it is degraded: master {id} is no spare, because {}", obstacle.as_ref()?))
    })
}

/// Names a voter that is not shown to be fit by a report of at most `age_max`. Agents that no
/// master can probe are no objection, because only a real failover can test them.
pub(super) fn objection(all: &[Evidence], age_max: Duration) -> Option<String> {
    let voters = all.iter().zip(judge(all).masters).filter(|(it, _)| it.is_voter);
    let objections = voters.filter_map(|(Evidence { id, age, .. }, result)| {
        let text = if result.state == FitnessState::Unfit {
            format!("master {id} is unfit to lead: {}", result.reasons())
        } else if result.faults.iter().any(|it| it.cause != Cause::AgentsUntested) {
            format!("master {id} may be unfit to lead: {}", result.reasons())
        } else if *age > age_max {
            format!("the last report of master {id} is {} s old", age.as_secs())
        } else {
            return None;
        };
        Some((Reverse(result.state), text))
    });
    objections.min().map(|(_, text)| text)
}
