//! The true state of one absence. It checks each power cycle and rescue without the masters' record
//! of the cycle, and says how healing must end.

use std::time::Duration;

use client::schema::{HealStatus, HealStep};
use master::state::State;
use master::state::jobs::backups::JobPhase;
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::now;
use crate::checks::Violation;
use crate::nodes::master::{PING_INTERVAL, PINGS_MISSED_MAX};
use crate::routine::{Hardware, SERVICE};

/// The resolution of the leader's timers, and the latency of a message.
const TOLERANCE: Duration = Duration::from_millis(150);

/// The reason that a machine is absent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// It is silent until its reboot, and its tasks run on.
    Hung,
    /// The same, but the silence outlasts the reboot.
    Partitioned,
    /// After the reboot it answers probes, but reaches no master.
    Firewalled,
    Dead,
    Brief,
    Drained,
    DeadInPause,
    TwoDead,
    /// The host answers, and its tasks run on.
    AgentDown,
}

impl Fault {
    pub(super) fn random(random: &mut StdRng) -> Self {
        match random.random_range(0..22) {
            0 => Self::Brief,
            1 => Self::Drained,
            2 => Self::DeadInPause,
            3 => Self::TwoDead,
            4 => Self::AgentDown,
            5 => Self::Firewalled,
            6..11 => Self::Hung,
            11..16 => Self::Partitioned,
            _ => Self::Dead,
        }
    }

    pub(super) const fn event(self) -> Hardware {
        match self {
            Self::Hung | Self::Partitioned | Self::Firewalled => Hardware::LosesNetwork,
            Self::AgentDown => Hardware::LosesAgent,
            _ => Hardware::Breaks,
        }
    }

    const fn allows_cycle(self) -> bool {
        matches!(self, Self::Hung | Self::Partitioned | Self::Firewalled | Self::Dead)
    }
}

/// The behaviour of the machine's power controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Controller {
    Works,
    Fails,
    Hangs,
    /// It cycles the neighbor, and reports a success.
    Swapped,
}

impl Controller {
    pub(super) fn random(random: &mut StdRng) -> Self {
        match random.random_range(0..14) {
            0 => Self::Fails,
            1 => Self::Hangs,
            2..4 => Self::Swapped,
            _ => Self::Works,
        }
    }
}

/// The second copy of an instance's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protection {
    Members,
    Backup,
    OldBackup,
    /// It has a backup, but is not in `--recover`.
    Unlisted,
    /// It has a backup, but the last probe of its target has failed, which voids the proof.
    FailedTarget,
    NoBackup,
}

/// The progress of the program that cycles the power.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Program {
    NotStarted,
    Started,
    Ended(Duration),
}

#[derive(Debug)]
pub(in crate::routine) struct Incident {
    pub(super) machine: u64,
    pub(super) neighbor: u64,
    agents: u64,
    pub(super) fault: Fault,
    pub(super) controller: Controller,
    protection: Protection,
    since: Duration,
    /// The length of each of the two waits.
    wait: Duration,
    pub(super) program: Program,
    /// Whether a probe gets an answer.
    pub(super) answers: bool,
    pub(super) is_repaired: bool,
    /// Whether the machine has had all power cycles that the timers allow.
    pub(super) is_left_alone: bool,
    pub(super) is_rescued: bool,
    /// Whether a run was killed that may have had the claim, or the recovery's job has failed.
    pub(super) is_disturbed: bool,
    /// The step that ended the latest run.
    verdict: HealStep,
}

impl Incident {
    pub(super) fn new(
        (machine, neighbor): (u64, u64),
        agents: u64,
        (fault, controller, protection): (Fault, Controller, Protection),
        after_seconds: u32,
    ) -> Self {
        Self {
            machine,
            neighbor,
            agents,
            fault,
            controller,
            protection,
            since: now(),
            wait: Duration::from_secs(after_seconds.into()).max(PING_INTERVAL * PINGS_MISSED_MAX),
            program: Program::NotStarted,
            answers: fault == Fault::AgentDown,
            is_repaired: false,
            is_left_alone: false,
            is_rescued: false,
            is_disturbed: false,
            verdict: HealStep::Wait,
        }
    }

    fn violation(&self, event: &str) -> Result<(), Violation> {
        Err(format!("{event}: {self:?}"))
    }

    /// Checks the leader's order to cycle a machine.
    pub(super) fn start_cycle(&mut self, machine: u64) -> Result<(), Violation> {
        if machine != self.machine || !self.fault.allows_cycle() || self.is_left_alone {
            return self.violation(&format!("a{machine} is cycled without cause"));
        }
        if self.program != Program::NotStarted {
            return self.violation("one absence gets a second cycle");
        }
        // The leader counts from its last contact, which may be one ping before the fault.
        if now() + PING_INTERVAL + TOLERANCE < self.since + self.wait {
            return self.violation("the machine is cycled too early");
        }
        self.program = Program::Started;
        Ok(())
    }

    fn needs_rescue(&self) -> bool {
        matches!(self.fault, Fault::Dead | Fault::Partitioned)
            && self.controller == Controller::Works
            && matches!(self.protection, Protection::Members | Protection::Backup)
    }

    /// Checks a new state, because the response to a step may be lost.
    pub(in crate::routine) fn check(
        &mut self,
        state: &State,
        now: Duration,
    ) -> Result<(), Violation> {
        if state.agents().count() as u64 != self.agents {
            return self.violation("an agent was marked gone");
        }
        let jobs = Vec::from_iter(state.jobs().filter(|it| it.kind.switches()));
        self.is_disturbed |= jobs.iter().any(|it| matches!(it.phase, JobPhase::Failed(_)));
        // Simulated probes fail at random, and only the absent machine would repeat this one.
        if jobs.is_empty()
            && matches!(self.protection, Protection::Backup | Protection::FailedTarget)
        {
            let has_failed = state.catalogs().any(|it| it.target_error().is_some());
            self.protection =
                if has_failed { Protection::FailedTarget } else { Protection::Backup };
        }
        if jobs.len() > usize::from(self.protection == Protection::Backup) {
            return self.violation("a recovery is repeated or not allowed");
        }
        if jobs.len() != state.healing().losses.len() {
            return self.violation("the recorded losses differ from the recoveries");
        }
        let has_rescue = !jobs.is_empty() || !state.service(SERVICE).unwrap().abandoned.is_empty();
        if !has_rescue || std::mem::replace(&mut self.is_rescued, true) {
            return Ok(());
        }
        match self.program {
            _ if !self.needs_rescue() => self.violation("a copy is given up without cause"),
            Program::Ended(at) if at + self.wait <= now + TOLERANCE => Ok(()),
            _ => self.violation("a copy is given up before the cycle and its wait have ended"),
        }
    }

    /// Records the end of a run, and returns whether it differs from the last. A failure raises an
    /// alert, so it needs a cause.
    pub(super) fn record_verdict(&mut self, status: &HealStatus) -> Result<bool, Violation> {
        let may_fail = self.is_disturbed || self.controller != Controller::Works;
        if status.step == HealStep::Failed && !may_fail {
            self.violation(&format!("healing fails without cause, with \"{}\"", status.text))?;
        }
        Ok(std::mem::replace(&mut self.verdict, status.step) != status.step)
    }

    /// Returns the name of the outcome in the coverage, once healing has reached the right one.
    pub(super) fn outcome(&self, does_service_run: bool) -> Option<String> {
        let Self { fault, controller, protection, .. } = *self;
        let cycled_at = if let Program::Ended(at) = self.program { Some(at) } else { None };
        if does_service_run && self.is_rescued {
            return Some(format!("rescues of {fault:?} from {protection:?}"));
        }
        if does_service_run && cycled_at.is_some() && self.verdict == HealStep::Idle {
            return Some("cured machines".to_owned());
        }
        let (verdict, cause) = match fault {
            Fault::Drained | Fault::DeadInPause => (HealStep::Skipped, format!("{fault:?}")),
            _ if !fault.allows_cycle() => (HealStep::Refused, format!("{fault:?}")),
            _ if self.is_left_alone => (HealStep::Refused, "the limit of cycles".to_owned()),
            _ if self.is_disturbed && self.verdict == HealStep::Failed => {
                (HealStep::Failed, "a killed run or failed job".to_owned())
            }
            _ if self.is_disturbed
                && (controller, self.program) == (Controller::Swapped, Program::Started) =>
            {
                (HealStep::Refused, "a neighbor that was left off".to_owned())
            }
            _ if cycled_at.is_none() || self.needs_rescue() => return None,
            _ if controller != Controller::Works => (HealStep::Failed, format!("{controller:?}")),
            Fault::Hung => return None,
            Fault::Firewalled => (HealStep::Refused, format!("{fault:?}")),
            _ => (HealStep::Refused, format!("{protection:?}")),
        };
        // The verdict must outlast the time at which a wrong step would be due.
        let has_lasted = now() > cycled_at.unwrap_or(self.since) + self.wait + PING_INTERVAL;
        (has_lasted && self.verdict == verdict).then(|| format!("{verdict} for {cause}"))
    }
}
