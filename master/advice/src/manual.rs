//! The steps that several kinds of findings share, and that need no trial.

use master_leader::state::reservations::ownership::holds::Stage;
use master_leader::state::{Agent, State};
use resources::types::id::AgentId;
use schema::{Action, Step};

/// Returns the step for an absent agent.
pub(crate) fn start_agent(state: &State, id: &AgentId) -> Step {
    let text = format!("{}bring back agent {id}", precondition(state, id));
    Action::StartAgent { agent: id.to_string() }.step(text)
}

/// Returns the words that postpone an agent's return, if it is unsafe now. Masters that went back
/// in time may have forgotten a recovery, and would start the instance on its old copy too. They
/// hold such starts only after an operator has confirmed the rollback by a reconciliation.
fn precondition(state: &State, id: &AgentId) -> String {
    let is_unconfirmed = state.is_restore_unfinished() && !state.is_restore_open();
    if !is_unconfirmed || state.agent(id).is_none_or(|it| it.restore_stage() != Stage::Current) {
        return String::new();
    }
    state.agents().find(|it| it.is_unreconciled()).map_or_default(|it| {
        format!("only after you have reconciled {}, which is ahead of the masters, ", it.id)
    })
}

/// Returns the step that ends an agent's absence: the end of its maintenance, or else its start.
pub(crate) fn bring_back(state: &State, id: &AgentId) -> Step {
    let mut step = start_agent(state, id);
    let Some(agent) = state.agent(id) else { return step };
    let host = &agent.info.hostname;
    let Some(down) = state.machine_down(&agent.info) else {
        step.text = format!("{} on {host}", step.text);
        return step;
    };
    let parts = down.hostname().map(str::to_owned).into_iter();
    let machine = Vec::from_iter(parts.chain(down.ip().map(|it| it.to_string()))).join("@");
    let text = format!("{}end the maintenance of {host}", precondition(state, id));
    Action::StopMaintenance { machine }.step(text)
}

/// Returns the step that takes the place of all that give up data, while an agent or its disk is
/// expected back.
pub(crate) fn await_agent(state: &State, agent: &Agent) -> Step {
    let host = &agent.info.hostname;
    if agent.activation.drain().is_some() || state.machine_down(&agent.info).is_some() {
        return Action::Manual.step(format!(
            "{host} is out of service on purpose; if it will not return, see \"A planned absence \
             that does not end\" in docs/recover/runbook.md"
        ));
    }
    Action::Wait.step(format!("wait: {host} or its disk has only been away briefly"))
}

/// Returns the step that precedes all others after a restore of the masters.
pub(crate) fn follow_restore() -> Step {
    Action::RestoreStatus.step("finish the restore of the masters")
}

/// Returns the step for a volume whose directory is missing.
pub(crate) fn mount_disk(id: &AgentId) -> Step {
    let text = format!("mount the missing disk of agent {id} or repair it; its log has the cause");
    Action::MountDisk { agent: id.to_string() }.step(text)
}

/// No command helps while the host runs, because its tasks can be neither stopped nor copied.
pub(crate) fn repair_disk(id: &AgentId, path: &str) -> Step {
    Action::Manual.step(format!(
        "on the host of {id}, repair or thaw the file system of {path}; if that fails, switch the \
         host off, and run `holdfast doctor` again"
    ))
}

/// A task keeps the failed file system open, so that it can be neither checked nor mounted anew.
pub(crate) fn remount_disk(id: &AgentId, path: &str) -> Step {
    Action::MountDisk { agent: id.to_string() }.step(format!(
        "stop the tasks that use {path} on agent {id}, and the agent too if that disk has image \
         volumes; then unmount, repair and mount it, and start them again"
    ))
}

/// Returns the step for a host that has started with an empty work directory.
pub(crate) fn mount_work_dir(id: &AgentId) -> Step {
    let text = format!(
        "on the host of {id}, mount its --work-dir and disks by the steps of \"An empty work \
         directory\" in docs/recover/runbook.md"
    );
    Action::MountDisk { agent: id.to_string() }.step(text)
}
