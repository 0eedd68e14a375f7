//! Logs and counts the changes in each committed checkpoint.

use tracing::{debug, info, info_span};

use agent_protocol::copy::Contents;
use agent_protocol::message::{OrderResult, Outcome};
use resources::types::id::AgentId;

use super::counters::Counters;
use super::event_loop::EventLoop;
use crate::core::event::Write;
use crate::core::tasks::event::TaskWrite;
use crate::core::tasks::row::TaskName;

impl EventLoop {
    /// Logs and counts committed rows, in a span with the agent id and the leader's term.
    pub(super) fn report_writes(&mut self, writes: &[Write]) {
        let agent_id = self.core.agent_id().map(AgentId::as_str);
        let term = self.core.fence().map(|fence| fence.term.0);
        let _checkpoint = info_span!("checkpoint", agent_id, term).entered();
        for write in writes {
            report_writes(write, &mut self.counters);
            self.report_task_end(write);
        }
    }

    /// Logs a task's terminal state once, however often its row is written.
    fn report_task_end(&mut self, write: &Write) {
        match write {
            Write::Tasks(TaskWrite::Status(name, row))
                if row.state.is_terminal() && self.logged_ends.insert(name.clone()) =>
            {
                let TaskName { framework_id, task_id } = name;
                let message = row.last.as_ref().and_then(|status| status.message.as_deref());
                info!(%framework_id, %task_id, state = %row.state, message, "task ended");
                self.counters.record_task_end(row.state);
            }
            Write::Tasks(TaskWrite::Task(name, None)) => {
                self.logged_ends.remove(name);
            }
            _ => {}
        }
    }
}

/// Returns whether the write changes the recorded volumes.
pub(super) fn changes_volumes(write: &Write) -> bool {
    match write {
        Write::Entries { put, .. } => put.iter().any(|(entry, _)| entry.volume_id().is_some()),
        Write::Volume(..) | Write::VolumeUid(..) | Write::RemoveVolume(_) => true,
        Write::Stamp(_, stamp) => stamp.contents == Contents::Abandoned,
        _ => false,
    }
}

pub(super) fn changes_executors(write: &Write) -> bool {
    matches!(write, Write::Tasks(TaskWrite::Executor(..)))
}

pub(super) fn ends_executor(write: &Write) -> bool {
    matches!(write, Write::Tasks(TaskWrite::Executor(_, None)))
}

/// Logs and counts order outcomes, volume changes and launches.
fn report_writes(write: &Write, counters: &mut Counters) {
    match write {
        Write::Complete(completed) => {
            let OrderResult { seq, operation_id, outcome } = &completed.result;
            match outcome {
                Outcome::Failed { reason } => {
                    counters.orders_failed += 1;
                    info!(%operation_id, %seq, reason, "operation failed");
                }
                Outcome::Finished => {
                    counters.orders_finished += 1;
                    debug!(%operation_id, %seq, "operation finished");
                }
            }
        }
        Write::Tasks(TaskWrite::Executor(_, None)) => counters.executors_ended += 1,
        Write::Masters(masters) => info!(masters = masters.join(","), "stored the list of masters"),
        Write::Volume(volume, _) => info!(%volume, "volume created"),
        Write::RemoveVolume(volume) => info!(%volume, "volume destroyed"),
        Write::Tasks(TaskWrite::Task(TaskName { framework_id, task_id }, Some(_))) => {
            counters.tasks_launched += 1;
            info!(%framework_id, %task_id, "task launched");
        }
        _ => {}
    }
}
