//! Checks that no advised step gives up a copy on a disk that returns within the timeout, or whose
//! absence is planned. Incidents do not overlap, so every such step is about the current one.

use std::time::Duration;

use client::schema::{Action, Loss, Step};
use doctor::{Finding, Kind};
use master::state::reservations::safeguards::Safeguard;
use tokio::time::Instant;

use super::Absences;
use crate::checks::Violation;
use crate::checks::moves::machine_number;
use crate::nodes::agent::volume_name;
use crate::nodes::master::{PING_INTERVAL, PINGS_MISSED_MAX};
use crate::routine::SERVICE;

/// The part of the timeout that is certain to follow a fault. The leader counts from its last
/// contact, which may be one ping earlier.
const TIMEOUT: Duration = PING_INTERVAL.saturating_mul(PINGS_MISSED_MAX - 1);

/// The true state of the machine, independent of the leader's classification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outage {
    /// It has not left, or has returned in time.
    None,
    Planned,
    /// It has been expected back since then.
    Since(Instant),
    /// The operator has marked it gone.
    GivenUp,
}

/// Leaves out the advice for masters without a leader, which gives up their log and no volume.
pub(super) fn steps_for_agents(findings: &[Finding]) -> impl Iterator<Item = &Step> {
    findings.iter().filter(|it| it.kind != Kind::NoLeader).flat_map(|it| it.steps.iter())
}

/// Recognizes a rescue by its action too, so that a wrong label cannot hide it.
pub(super) fn gives_up_copy(step: &Step) -> bool {
    step.gives_up_data
        || step.loses != Loss::Nothing
        || matches!(
            step.action,
            Action::Replace { .. }
                | Action::Recover { .. }
                | Action::Restore { .. }
                | Action::MarkGone { .. }
        )
}

impl Absences<'_> {
    /// Returns the reason that nothing may be given up now. The leader cannot foresee a return, so
    /// this also covers the start of an outage that will last.
    fn protection(&self) -> Option<String> {
        let state = match self.outage {
            Outage::None => "has returned within the timeout".to_owned(),
            Outage::Planned => "is away as planned".to_owned(),
            Outage::Since(at) if at.elapsed() < TIMEOUT => {
                format!("has only been away for {:?}", at.elapsed())
            }
            Outage::Since(_) | Outage::GivenUp => return None,
        };
        Some(format!("the disk of a{} {state}", self.machine))
    }

    /// Ends an outage that has not lasted, so that its protection does not expire.
    pub(super) async fn record_return(&mut self) {
        let view = self.operator.leader_view().await.1;
        let is_back = self.operator.broken.is_empty()
            && view.state.agents().all(|it| view.is_connected(&it.id) && it.unavailable.is_empty());
        if is_back && matches!(self.outage, Outage::Since(at) if at.elapsed() < TIMEOUT) {
            self.outage = Outage::None;
            self.count("returns within the timeout");
        }
    }

    pub(super) fn check_advice(&self, step: &Step) -> Result<(), Violation> {
        let wrong = |reason: &str| Err(format!("the advice is \"{step}\", but {reason}"));
        let protection = self.protection();
        if protection.is_some() && matches!(step.action, Action::MountDisk { .. }) {
            self.count("advice before a late mount");
        }
        if let Some(reason) = protection.filter(|_| gives_up_copy(step)) {
            return wrong(&reason);
        }
        if matches!(step.action, Action::MarkGone { .. })
            && self.operator.machine_in(step) == Some(self.declared.0)
        {
            return wrong("that agent has the only copy of the declared volume");
        }
        Ok(())
    }

    /// Runs a command that was advised for an earlier absence, which the leader must refuse.
    pub(super) async fn check_guard(&mut self) -> Result<(), Violation> {
        let (instance, query) = (format!("{SERVICE}-0"), format!("lost={}", self.agent()));
        if !self.operator.replace(&instance, &query).await? {
            self.count("early steps refused");
        } else if let Some(reason) = self.protection() {
            return Err(format!("the leader has accepted `replace --lost`, but {reason}"));
        }
        Ok(())
    }

    /// Checks that each machine has its first agent id, and that the declared volume is as it was.
    /// `copies.rs` checks the data.
    pub(super) async fn check_owners(&mut self) -> Result<(), Violation> {
        let state = self.operator.leader_view().await.1.state;
        let mut is_back = false;
        for agent in state.agents() {
            let machine = machine_number(&agent.info.hostname);
            if self.operator.agents[&machine] != agent.id.as_str() {
                return Err(format!("a{machine} has returned as the new agent {}", agent.id));
            }
            is_back |= agent.total.volumes().any(|it| {
                (machine, volume_name(it)) == self.declared
                    && !agent.unavailable.contains(it)
                    && matches!(agent.safeguard(it), Some(Safeguard::Protected))
            });
        }
        if !is_back {
            return Err("all is well, but the declared volume is missing or unprotected".to_owned());
        }
        self.operator.observe(|it| it.copies.check_decided())
    }
}
