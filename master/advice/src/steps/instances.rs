//! The steps for instances that cannot start, and for agents that are faulty or out of sync.

use agent_protocol::transfer::JobId;
use master_leader::state::AgentStatus;
use master_leader::state::command::CommandKind;
use master_leader::state::command::moves::MoveCommand;
use master_leader::state::jobs::Phase;
use master_services::reason::Reason;
use schema::{Action, FailedDisk, Remedy, RemedyTopic, Step};

use super::{Adviser, Affected, REMEDIES_MAX};
use crate::faults::{obstacles, returns};
use crate::manual::{follow_restore, remount_disk, repair_disk};
use crate::reconcile;

/// An agent dates its backups and logs. A delayed heartbeat must not count as a skew.
const CLOCK_SKEW_MS_MAX: u64 = 30_000;

pub(crate) fn all(adviser: &Adviser<'_>) -> Vec<Remedy> {
    let view = adviser.view;
    let instances = adviser
        .visible()
        .map(|it| Remedy::new(RemedyTopic::Instance, it.name(), steps(adviser, it)));
    let mut all: Vec<_> = instances.filter(|it| !it.steps.is_empty()).take(REMEDIES_MAX).collect();
    for (id, path) in view.hung_disks().take(REMEDIES_MAX) {
        all.push(
            Remedy::new(RemedyTopic::HungDisk, id, repair_disk(id, path)).because(path.to_owned()),
        );
    }
    let skewed = view.clock_leads(view.wall).filter(|it| it.1.unsigned_abs() > CLOCK_SKEW_MS_MAX);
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

#[expect(clippy::wildcard_enum_match_arm, reason = "the service has the steps for the others")]
pub(crate) fn steps(adviser: &Adviser<'_>, instance: &Affected<'_>) -> Vec<Step> {
    let Affected { service, index, reason } = instance;
    match reason {
        Reason::Job(job)
            if *index < service.desired() && adviser.view.state.find_move(job.id).is_some() =>
        {
            final_pass(adviser, job.id)
        }
        Reason::AgentGone(id) => {
            let gone = adviser.view.state.gone_agent(id);
            let adopt = gone
                .filter(|it| adviser.facts.returned.contains(&it.checkpoint_id))
                .map(|it| returns::adopt(&adviser.view.state, it));
            adopt.into_iter().chain(adviser.on(service, |it| it.steps(*index, reason))).collect()
        }
        _ => adviser.on(service, |it| it.steps(*index, reason)),
    }
}

/// Returns the steps for an instance that a move has stopped. A pass that hangs reports nothing, so
/// the leader cannot tell it from a long one. A known obstacle has a remedy of its own.
fn final_pass(adviser: &Adviser<'_>, id: JobId) -> Vec<Step> {
    let view = adviser.view;
    let job = view.state.find_move(id).filter(|job| job.phase == Phase::Syncing);
    if job.is_none_or(|job| obstacles::of_move(view, job).is_some()) {
        return Vec::new();
    }
    let wait = Action::Wait.step(format!("wait while `holdfast move inspect {id}` shows progress"));
    let text = "otherwise check the disks of both agents, and start it on its source again";
    let cancel = Action::CancelMove { id: id.0 }.step(text);
    let cancel = adviser.checked(CommandKind::Move(MoveCommand::Cancel(id)), cancel);
    [wait].into_iter().chain(cancel).collect()
}
