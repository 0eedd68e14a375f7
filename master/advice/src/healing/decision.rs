//! Decides the next step of `holdfast heal` for one machine.
//!
//! A rebooted agent starts nothing until a leader tells it to. One power cycle therefore cures a
//! hung machine, and otherwise proves that its tasks have stopped. Only then are instances started
//! elsewhere, by steps that the adviser offers.

use std::time::Duration;

use master_leader::leader::types::absence::AbsenceKind;
use master_leader::state::command::healing::VerdictKind::{self, Failed, Passed, Refused, Skipped};
use master_leader::state::healing::{Cycle, CyclePhase};
use resources::types::time::Timestamp;
use schema::{HealRequest, HealStep, Loss};

/// The facts about the machine that is absent or under test.
#[derive(Debug, Clone)]
pub(super) struct Machine<'a> {
    /// Its agent's id.
    pub(super) agent_id: &'a str,
    /// Its host name.
    pub(super) host: &'a str,
    /// The kind of its absence, if it has one.
    pub(super) absence: Option<AbsenceKind>,
    /// The time for which it has been expected back.
    pub(super) waited: Duration,
    /// Whether its agent is connected and completely drained.
    pub(super) is_drained: bool,
    /// The hosts of some other agents whose absence is logged.
    pub(super) others: Vec<&'a str>,
    /// The host of another agent that is only not connected yet, as all are after an election.
    pub(super) awaited: Option<&'a str>,
    /// A master on it that answers, with whether the quorum needs that one.
    pub(super) master: Option<(u64, bool)>,
    /// A state of the whole cluster that forbids any step.
    pub(super) hold: Option<Hold>,
    /// The power cycle of this absence or test, or another that is still running.
    pub(super) cycle: Option<&'a Cycle>,
    /// The number of its power cycles in the last week.
    pub(super) recent_cycles: u32,
    /// The advised ways to start its instances elsewhere.
    pub(super) rescues: Vec<Rescue>,
    /// The number of volumes that only it has, without those of rescued instances.
    pub(super) only_copies: usize,
    /// The time within which the leader notices that an agent has lost power.
    pub(super) agent_timeout: Duration,
    /// Cluster time.
    pub(super) now: Timestamp,
}

/// A state of the cluster in which nothing is healed.
#[derive(Debug, Clone, Copy)]
pub(super) enum Hold {
    /// An operator has paused healing.
    Paused,
    /// The masters may not know the current copies.
    RestoreOpen,
}

/// An advised replacement or recovery of one instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rescue {
    /// The service.
    pub(super) service: String,
    /// The instance's index.
    pub(super) index: u32,
    /// The loss that the adviser states.
    pub(super) loses: Loss,
    /// The age of the newest proven backup when the silence began.
    pub(super) backup_age: Option<Duration>,
}

/// The next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    /// Do nothing yet, for this reason.
    Wait(String),
    /// The same, but the facts are incomplete, so the last verdict stands.
    Postpone(String),
    /// Ask the caller whether the host answers.
    Probe,
    /// Record that this run cycles the power.
    Claim,
    /// Let this run, which has the claim, cycle the power.
    Cycle,
    /// Start an instance elsewhere.
    Rescue(Rescue),
    /// Do nothing, and record the reason.
    Stop(VerdictKind, String),
}

fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}

/// Returns the next step for a machine.
pub(super) fn decide(machine: &Machine<'_>, request: &HealRequest) -> Decision {
    // Each check returns the step that must come before all later ones.
    let next = if request.test.is_some() { machine.test(request) } else { machine.heal(request) };
    next.unwrap_or_else(|earlier| earlier)
}

impl Rescue {
    /// Returns the instance's name.
    pub(super) fn instance(&self) -> String {
        format!("{}-{}", self.service, self.index)
    }

    /// Returns why the rescue is left to an operator.
    fn objection(&self, request: &HealRequest, cycle: &Cycle) -> Option<&'static str> {
        let limit = request.recover.get(&self.service).copied().map(seconds);
        match (self.loses, limit, self.backup_age) {
            _ if cycle.rescued.contains(&self.instance()) => Some("could not be started elsewhere"),
            (Loss::Nothing, ..) => None,
            (Loss::Everything, ..) => Some("has no other copy and no backup"),
            (Loss::Writes, None, _) => Some("is not listed in --recover"),
            (Loss::Writes, _, None) => Some("has no proven backup"),
            (Loss::Writes, Some(limit), Some(age)) => {
                (age > limit).then_some("has no proven backup that is young enough")
            }
        }
    }
}

impl Machine<'_> {
    fn heal(&self, request: &HealRequest) -> Result<Decision, Decision> {
        let (host, after) = (self.host, seconds(request.after_seconds));
        match self.absence {
            Some(AbsenceKind::Planned) => {
                return Ok(Decision::Stop(Skipped, format!("the absence of {host} is planned")));
            }
            Some(AbsenceKind::Lost) if self.waited >= after || self.cycle.is_some() => {}
            Some(AbsenceKind::Lost | AbsenceKind::Brief) | None => {
                let waited = self.waited.as_secs();
                return Ok(Decision::Wait(format!("{host} has only been away for {waited} s")));
            }
        }
        let Some(cycle) = self.cycle else {
            self.check_cluster()?;
            if let Some(limit) = request.max_cycles.filter(|it| self.recent_cycles >= *it) {
                let text = format!(
                    "{host} has reached --max-cycles {limit} within a week, and is left alone; \
                     repair it, and run `holdfast heal --resume`"
                );
                return Ok(Decision::Stop(Refused, text));
            }
            self.check_silent(request)?;
            return Ok(Decision::Claim);
        };
        // A failed cycle may have left a machine off, so no other verdict may replace it.
        let elapsed = self.since_cycle(cycle, request);
        if !matches!(elapsed, Err(Decision::Stop(Failed, _))) {
            self.check_cluster()?;
        }
        // A machine that the wrong controller has switched off must have time to be missed.
        let left = after.max(self.agent_timeout).saturating_sub(elapsed?);
        if !left.is_zero() {
            let left = left.as_secs();
            return Ok(Decision::Wait(format!("{host} was cycled, and has {left} s to return")));
        }
        let mut reasons = Vec::new();
        for rescue in &self.rescues {
            let Some(objection) = rescue.objection(request, cycle) else {
                self.check_silent(request)?;
                return Ok(Decision::Rescue(rescue.clone()));
            };
            reasons.push(format!("{} {objection}", rescue.instance()));
        }
        if self.only_copies > 0 {
            reasons.push(format!("volumes that wait for it: {}", self.only_copies));
        }
        if reasons.is_empty() {
            return Ok(Decision::Wait(format!("{host} stays away, and no volume waits for it")));
        }
        let has_failed = self.rescues.iter().any(|it| cycle.rescued.contains(&it.instance()));
        let text = format!("{host} stays away after its power cycle; {}", reasons.join("; "));
        Ok(Decision::Stop(if has_failed { Failed } else { Refused }, text))
    }

    fn test(&self, request: &HealRequest) -> Result<Decision, Decision> {
        let host = self.host;
        let Some(cycle) = self.cycle else {
            self.check_cluster()?;
            let refusal = format!("a test needs {host} to be connected and completely drained");
            return Ok(if self.is_drained {
                Decision::Claim
            } else {
                Decision::Stop(Refused, refusal)
            });
        };
        let elapsed = self.since_cycle(cycle, request)?;
        Ok(if let Some(other) = self.others.first() {
            Decision::Stop(Failed, format!("{other} went away after the power cycle of {host}"))
        } else if let Some(postponed) = self.postpone() {
            postponed
        } else if cycle.has_restarted && elapsed >= self.agent_timeout {
            Decision::Stop(
                Passed,
                format!("the power cycle has restarted {host}, and no other agent"),
            )
        } else if cycle.has_restarted {
            Decision::Wait(format!("{host} has restarted; watching the other agents"))
        } else if elapsed >= seconds(request.after_seconds) {
            Decision::Stop(Failed, format!("{host} has not restarted after its power cycle"))
        } else {
            Decision::Wait(format!("waiting for {host} to restart"))
        })
    }

    fn check_cluster(&self) -> Result<(), Decision> {
        let host = self.host;
        let (kind, text) = match (self.hold, self.master) {
            (Some(Hold::Paused), _) => (Skipped, "healing is paused".to_owned()),
            (Some(Hold::RestoreOpen), _) => {
                (Refused, "a restore of the masters is open".to_owned())
            }
            _ if !self.others.is_empty() => {
                (Refused, format!("several agents are absent: {host}, {}", self.others.join(", ")))
            }
            (None, Some((id, true))) => {
                (Refused, format!("{host} has master {id}, which the quorum needs"))
            }
            (None, _) => return self.postpone().map_or(Ok(()), Err),
        };
        Err(Decision::Stop(kind, text))
    }

    /// Within a ping timeout, an awaited agent either connects or is logged as absent.
    fn postpone(&self) -> Option<Decision> {
        self.awaited.map(|it| Decision::Postpone(format!("waiting for {it} to connect")))
    }

    /// A host that answers needs a repair of its agent or network, and still has its data.
    fn check_silent(&self, request: &HealRequest) -> Result<(), Decision> {
        let refuse = |sign: &str| Decision::Stop(Refused, format!("{}: {sign}", self.host));
        if let Some((id, _)) = self.master {
            return Err(refuse(&format!("the host still answers, as master {id}")));
        }
        let mut results = request.result.iter();
        let probe = results.find(|it| it.step == HealStep::Probe && it.agent_id == self.agent_id);
        probe.ok_or(Decision::Probe)?.error.as_deref().map_or(Ok(()), |sign| Err(refuse(sign)))
    }

    /// Returns the time since the success of a power cycle.
    fn since_cycle(&self, cycle: &Cycle, request: &HealRequest) -> Result<Duration, Decision> {
        let cause = match (&cycle.phase, &cycle.other_restart) {
            (CyclePhase::Succeeded(at), None) => return Ok(self.now.since(*at)),
            // The response to the claim may have been lost with a leader.
            _ if cycle.is_running(self.now) => {
                let is_own = cycle.run == request.run && cycle.agent_id.as_str() == self.agent_id;
                let wait = Decision::Wait("another run is cycling a machine".to_owned());
                return Err(if is_own { Decision::Cycle } else { wait });
            }
            (_, Some(other)) => format!("another agent, {other}, has restarted since"),
            (CyclePhase::Running(_), None) => {
                "its run reported no result; it may be off".to_owned()
            }
            (CyclePhase::Failed(error), None) => error.clone(),
        };
        Err(Decision::Stop(Failed, format!("the power cycle of {} has failed: {cause}", self.host)))
    }
}

#[cfg(test)]
mod tests {
    use resources::types::id::AgentId;
    use schema::{HealResult, build};

    use super::*;

    type Change = fn(&mut Machine<'_>, &mut HealRequest, &mut Cycle);

    fn at(count: u32) -> Timestamp {
        Timestamp::default() + seconds(count)
    }

    /// Checks the decision for a lost and silent machine after each change.
    fn check(is_cycled: bool, test: Option<&str>, cases: &[(Change, &str)]) {
        for (change, expected) in cases {
            let probe = build!(HealResult { step: HealStep::Probe, agent_id: "S0".into() });
            let (result, recover) = (Some(probe), [("db".to_owned(), 60)].into());
            let mut request = build!(HealRequest { run: 1, after_seconds: 600, recover, result });
            request.test = test.map(str::to_owned);
            let mut cycle = Cycle {
                agent_id: AgentId::parse("S0").unwrap(),
                absence: Some(1),
                run: 2,
                phase: CyclePhase::Succeeded(at(400)),
                has_restarted: true,
                other_restart: None,
                rescued: [].into(),
            };
            let (service, backup_age) = ("db".to_owned(), Some(seconds(60)));
            let mut machine = Machine {
                agent_id: "S0",
                host: "a",
                absence: Some(AbsenceKind::Lost),
                waited: seconds(600),
                is_drained: true,
                others: Vec::new(),
                awaited: None,
                master: None,
                hold: None,
                cycle: None,
                recent_cycles: 3,
                rescues: vec![Rescue { service, index: 0, loses: Loss::Writes, backup_age }],
                only_copies: 1,
                agent_timeout: seconds(75),
                now: at(1_000),
            };
            change(&mut machine, &mut request, &mut cycle);
            machine.cycle = is_cycled.then_some(&cycle);
            let decision = format!("{:?}", decide(&machine, &request));
            assert!(decision.contains(expected), "{decision} lacks {expected}");
        }
    }

    #[test]
    fn the_same_obstacles_stop_a_cycle_and_a_rescue() {
        for (is_cycled, step) in [(false, "Claim"), (true, "Rescue")] {
            check(
                is_cycled,
                None,
                &[
                    (|_, _, _| (), step),
                    (|it, _, _| it.absence = Some(AbsenceKind::Brief), "Wait"),
                    (|it, _, _| it.absence = Some(AbsenceKind::Planned), "Skipped"),
                    (|it, _, _| (it.waited, it.now) = (seconds(599), at(999)), "Wait"),
                    (|it, _, _| it.hold = Some(Hold::Paused), "Skipped"),
                    (|it, _, _| it.hold = Some(Hold::RestoreOpen), "restore"),
                    (|it, _, _| it.others.push("b"), "several agents are absent: a, b"),
                    (|it, _, _| it.awaited = Some("b"), "Postpone"),
                    (|it, _, _| it.master = Some((3, true)), "the quorum needs"),
                    (|it, _, _| it.master = Some((3, false)), "still answers"),
                    (|it, _, _| it.agent_id = "S1", "Probe"),
                    (|_, it, _| it.result.as_mut().unwrap().error = Some("up".into()), "a: up"),
                ],
            );
        }
    }

    #[test]
    fn a_rescue_needs_a_proven_cycle_and_an_accepted_loss() {
        check(
            true,
            None,
            &[
                (|_, _, it| it.phase = CyclePhase::Running(at(1_001)), "another run"),
                (|_, _, it| (it.phase, it.run) = (CyclePhase::Running(at(1_001)), 1), "Cycle"),
                (|_, _, it| it.phase = CyclePhase::Running(at(1_000)), "no result"),
                (|_, _, it| it.phase = CyclePhase::Failed("exit 1".into()), "failed: exit 1"),
                (|_, _, it| it.other_restart = AgentId::parse("S1").ok(), "another agent, S1"),
                (|_, _, it| it.rescued = ["db-0".to_owned()].into(), "Failed"),
                (|it, own, _| (it.now, own.after_seconds) = (at(474), 30), "1 s to return"),
                (|_, it, _| it.recover.clear(), "not listed"),
                (|it, _, _| it.rescues[0].backup_age = None, "no proven backup;"),
                (|it, _, _| it.rescues[0].backup_age = Some(seconds(61)), "young enough"),
                (|it, _, _| it.rescues[0].loses = Loss::Everything, "no other copy"),
                (|it, _, _| it.rescues.clear(), "volumes that wait for it: 1"),
            ],
        );
    }

    #[test]
    fn the_limit_stops_the_next_cycle_but_not_the_rescue_after_the_last() {
        let before: [(Change, &str); 3] = [
            (|_, it, _| it.max_cycles = None, "Claim"),
            (|_, it, _| it.max_cycles = Some(4), "Claim"),
            (|_, it, _| it.max_cycles = Some(3), "left alone"),
        ];
        check(false, None, &before);
        check(true, None, &[(|_, it, _| it.max_cycles = Some(3), "Rescue")]);
        check(false, Some("S0"), &[(|_, it, _| it.max_cycles = Some(3), "Claim")]);
    }

    #[test]
    fn no_obstacle_hides_a_failed_cycle() {
        fn failed() -> CyclePhase {
            CyclePhase::Failed("exit 1".into())
        }
        check(
            true,
            None,
            &[
                (|it, _, own| (it.others, own.phase) = (vec!["b"], failed()), "exit 1"),
                (|it, _, own| (it.awaited, own.phase) = (Some("b"), failed()), "exit 1"),
                (|it, _, own| (it.hold, own.phase) = (Some(Hold::Paused), failed()), "exit 1"),
            ],
        );
    }

    #[test]
    fn a_test_passes_only_if_its_agent_alone_restarts() {
        let before: [(Change, &str); 3] = [
            (|it, _, _| it.master = Some((3, false)), "Claim"),
            (|it, _, _| it.master = Some((3, true)), "the quorum needs"),
            (|it, _, _| it.is_drained = false, "drained"),
        ];
        check(false, Some("S0"), &before);
        check(
            true,
            Some("S0"),
            &[
                (|_, _, _| (), "Passed"),
                (|it, _, _| it.now = at(474), "Wait"),
                (|it, _, _| it.others.push("b"), "b went away"),
                (|it, _, _| it.awaited = Some("b"), "Postpone"),
                (|_, _, it| it.has_restarted = false, "has not restarted"),
                (|_, _, it| it.other_restart = AgentId::parse("S1").ok(), "another agent"),
            ],
        );
    }
}
