//! The steps for instances that cannot start, and for agents that are absent or out of sync.

use std::time::Duration;

use agent_protocol::transfer::MoveId;
use schema::{Action, FailedDisk, Remedy, RemedyTopic, Step};

use super::{Adviser, Affected, REMEDIES_MAX, is_new_leader};
use crate::api::extension::reconcile;
use crate::api::moves::obstacle;
use crate::diagnostics::{age, wall_time};
use crate::leader::View;
use crate::services::advice::manual::{
    follow_restore, mount_work_dir, remount_disk, repair_disk, start_agent,
};
use crate::services::reason::Reason;
use crate::state::command::CommandKind;
use crate::state::command::moves::MoveCommand;
use crate::state::jobs::Phase;
use crate::state::reservations::ownership::holds::Stage;
use crate::state::restore::StartHold;
use crate::state::{Agent, AgentStatus, Presence};

/// An agent dates its backups and logs. A delayed heartbeat must not count as a skew.
const CLOCK_SKEW_MS_MAX: u64 = 30_000;
/// The time for which an agent that has shut down may only be restarting.
const RESTART_TIME: Duration = Duration::from_secs(75);

pub(crate) fn all(adviser: &Adviser<'_>) -> Vec<Remedy> {
    let view = adviser.view;
    let instances = adviser
        .visible()
        .map(|it| Remedy::new(RemedyTopic::Instance, it.name(), steps(adviser, it)));
    let mut all: Vec<_> = instances.filter(|it| !it.steps.is_empty()).take(REMEDIES_MAX).collect();
    for agent in view.state.agents().filter(|it| !view.is_connected(&it.id)).take(REMEDIES_MAX) {
        all.push(Remedy::new(RemedyTopic::AbsentAgent, &agent.id, absent(adviser, agent)));
    }
    for (id, path) in view.hung_disks().take(REMEDIES_MAX) {
        all.push(
            Remedy::new(RemedyTopic::HungDisk, id, repair_disk(id, path)).because(path.to_owned()),
        );
    }
    let skewed = view.clock_leads(wall_time()).filter(|it| it.1.unsigned_abs() > CLOCK_SKEW_MS_MAX);
    for (id, lead) in skewed.take(REMEDIES_MAX) {
        let step = Action::Manual.step("synchronize all clocks with chrony or ntpd");
        let detail =
            format!("{} s {}", lead.abs() / 1_000, if lead > 0 { "ahead" } else { "behind" });
        all.push(Remedy::new(RemedyTopic::AgentClock, id, step).because(detail));
    }
    let differing = view.state.agents().filter(|it| it.status != AgentStatus::Registered);
    for agent in differing.take(REMEDIES_MAX) {
        let steps = if view.state.is_restore_open() {
            vec![follow_restore()]
        } else {
            reconcile::steps(&view.state, agent)
        };
        all.push(Remedy::new(RemedyTopic::DifferingAgent, &agent.id, steps));
    }
    all
}

pub(crate) fn failed_disks(adviser: &Adviser<'_>) -> Vec<FailedDisk> {
    let disks = adviser.view.failed_disks().take(REMEDIES_MAX).map(|(id, disk)| {
        let mut found = FailedDisk::default();
        (found.agent_id, found.steps) = (id.to_string(), vec![remount_disk(id, &disk.path)]);
        (found.path, found.error) = (disk.path.clone(), disk.error.clone());
        found
    });
    disks.collect()
}

pub(super) fn steps(adviser: &Adviser<'_>, instance: &Affected<'_>) -> Vec<Step> {
    let Affected { service, index, reason } = instance;
    match reason {
        Reason::Job(job)
            if *index < service.desired() && adviser.view.state.find_move(job.id).is_some() =>
        {
            final_pass(adviser, job.id)
        }
        _ => adviser.on(service, |it| it.steps(*index, reason)),
    }
}

/// Returns the steps for an instance that a move has stopped. A pass that hangs reports nothing, so
/// the leader cannot tell it from a long one. A known obstacle has a remedy of its own.
fn final_pass(adviser: &Adviser<'_>, id: MoveId) -> Vec<Step> {
    let view = adviser.view;
    let job = view.state.find_move(id).filter(|job| job.phase == Phase::Syncing);
    if job.is_none_or(|job| obstacle(view, job).is_some()) {
        return Vec::new();
    }
    let wait = Action::Wait.step(format!("wait while `holdfast move inspect {id}` shows progress"));
    let text = "otherwise check the disks of both agents, and start it on its source again";
    let cancel = Action::CancelMove { id: id.0 }.step(text);
    let cancel = adviser.checked(CommandKind::Move(MoveCommand::Cancel(id)), cancel);
    [wait].into_iter().chain(cancel).collect()
}

/// Returns whether a disconnected agent has outlasted its timeout, or an operator has already
/// declared it lost.
fn may_be_lost(view: &View, agent: &Agent) -> bool {
    let is_overdue = match agent.presence {
        Presence::Present if !view.has_registered(&agent.id) && is_new_leader(view) => {
            return false;
        }
        Presence::Present => false,
        // The limit on removals may keep it from becoming unreachable.
        Presence::Away(away) => view.now >= away.deadline,
        Presence::Unreachable { .. } => true,
        Presence::Unregistered { at } => age(at) >= RESTART_TIME,
    };
    let mut sites = view.state.services().flat_map(|it| &it.abandoned);
    is_overdue || sites.any(|it| it.is_forced && it.checkpoint_id == agent.checkpoint_id)
}

pub(super) fn absent(adviser: &Adviser<'_>, agent: &Agent) -> Vec<Step> {
    let (view, id) = (adviser.view, &agent.id);
    let is_displaced =
        view.state.agents().any(|it| it.displaces(agent) && view.is_connected(&it.id));
    let mut steps = vec![if is_displaced { mount_work_dir(id) } else { start_agent(id) }];
    // Removal is the only step that cannot be undone if the machine returns, so it is the last.
    let is_needed = |it: &Affected<'_>| match &it.reason {
        Reason::Agent(own, _) | Reason::MayStillRun(own) | Reason::Displaced(own, _) => {
            own == id && it.index < it.service.desired()
        }
        Reason::InUse(own) => {
            own == id && adviser.on(it.service, |on| on.confirm_stop(it.index, id)).is_some()
        }
        // The instance may have moved to any agent that the restored masters have not heard from.
        Reason::Held(StartHold::LeftCopy(..) | StartHold::Unfilled(_)) => {
            agent.restore_stage() == Stage::Awaited
        }
        // A member that was scaled away may have the newest data until it has left.
        Reason::Job(_) | Reason::Member(..) => {
            view.state.agents_of_instance(it.service.name(), it.index).any(|own| own.id == *id)
        }
        _ => false,
    };
    if agent.total.volumes().any(|it| view.state.is_fallback_copy(it)) {
        let text = "keep it until its instances have been ready on their new volumes";
        steps.push(Action::Manual.step(text));
    } else if view.state.is_restore_open() || adviser.affected.iter().any(is_needed) {
        // The steps for those come first.
    } else if may_be_lost(view, agent) {
        let text = "if its machine is lost, remove it permanently, with all its volumes";
        let step = Action::MarkGone { agent: id.to_string() }.step(text).guarded(None, None);
        steps.extend(adviser.checked(CommandKind::MarkGone { agent_id: id.clone() }, step));
    } else {
        steps.push(Action::Wait.step("wait: it has only been away briefly, and may be restarting"));
    }
    steps
}

#[cfg(test)]
mod tests {
    use master_core::leader::types::confirmation::Confirmation;
    use master_core::state::Away;

    use super::*;
    use crate::api::render::unversioned::tests::view;

    #[test]
    fn an_idle_agent_counts_as_lost_only_after_its_timeout() {
        let mut view = view();
        let mut agent = view.state.agents().next().unwrap().clone();
        view.registered.insert(agent.id.clone(), Confirmation::Awaited);
        let away = |deadline| Presence::Away(Away { epoch: 1, since: view.now, deadline });
        for (presence, expected) in [
            (Presence::Present, false),
            (away(view.now + RESTART_TIME), false),
            (away(view.now), true),
            (Presence::Unreachable { since: view.now }, true),
            (Presence::Unregistered { at: wall_time() }, false),
            (Presence::Unregistered { at: Default::default() }, true),
        ] {
            agent.presence = presence;
            assert_eq!(may_be_lost(&view, &agent), expected, "{:?}", agent.presence);
        }
    }
}
