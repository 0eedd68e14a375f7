//! Handles graceful shutdown, removal by an operator, and adoption after a restored disk.
//! Reservations and volumes stay on disk in all three cases.

use agent_protocol::message::AgentMessage;
use resources::types::id::Seq;

use super::event::{Action, Pause, Write};
use super::{Core, Session};

/// The progress of a shutdown.
#[derive(Debug, Default)]
pub(super) struct ShutdownState {
    /// Whether to unregister without waiting for status acknowledgements.
    pub(super) is_forced: bool,
    /// Whether `Unregister` was sent on the open stream.
    pub(super) is_unregister_sent: bool,
    /// Set if the agent was removed. It exits with this reason once its tasks have ended.
    pub(super) exit_reason: Option<String>,
}

impl Core {
    /// Unregisters or exits if a shutdown is in progress and all executors have exited.
    pub(super) fn advance_shutdown(&mut self, actions: &mut Vec<Action>) {
        if !self.tasks.is_retired() {
            return;
        }
        if let Some(reason) = self.shutdown.exit_reason.take() {
            self.exit(reason, actions);
            return;
        }
        let is_registered = matches!(self.session, Session::Registered(_));
        let is_due = self.shutdown.is_forced || self.tasks.is_empty();
        if is_registered && is_due && self.batch.is_none() && !self.shutdown.is_unregister_sent {
            self.shutdown.is_unregister_sent = true;
            // Resend first: each update carries the task's latest state, even if an earlier status
            // is unacknowledged.
            self.tasks.resend_all();
            let statuses = self.tasks.outgoing();
            if !statuses.is_empty() {
                actions.push(Action::Send(AgentMessage::Statuses(statuses)));
            }
            actions.push(Action::Send(AgentMessage::Unregister));
        }
    }

    /// Kills all tasks because an operator removed the agent. Data on disk is kept.
    pub(super) fn on_removed(&mut self, reason: &str, actions: &mut Vec<Action>) {
        let reason = format!(
            "the master refused this agent: {reason}; its tasks are ended, nothing was removed \
             from its disk; `holdfast agent adopt` takes it back, and another --work-dir starts a \
             new agent"
        );
        self.shutdown.exit_reason = Some(reason.clone());
        self.tasks.retire();
        actions.push(Action::Removed(reason.clone()));
        self.close(reason, Pause::Long, actions);
    }

    /// Handles the master's confirmation of `Unregister`.
    pub(super) fn on_unregistered(&mut self, actions: &mut Vec<Action>) {
        if self.shutdown.is_unregister_sent {
            self.ended = true;
            actions.push(Action::Unregistered);
        }
    }

    /// Continues from `applied_seq` after an operator accepted this agent's resources as the truth.
    /// The total must match the digest that the operator saw. Does nothing if later orders were
    /// already applied.
    pub(super) fn adopt(&mut self, applied_seq: Seq, digest: u128, actions: &mut Vec<Action>) {
        if self.batch.is_some() || !self.queue.is_empty() {
            let reason = "received an adoption while orders are executing".to_owned();
            self.close(reason, Pause::Short, actions);
            return;
        }
        if self.applied_seq > applied_seq {
            return;
        }
        if !self.total.has_digest(digest) {
            let reason = "an operator accepted other resources than this agent holds".to_owned();
            self.close(reason, Pause::Long, actions);
            return;
        }
        if self.applied_seq < applied_seq {
            actions.extend(self.copies.skip_to(applied_seq));
        }
        if self.applied_seq < applied_seq || self.failed_seq < applied_seq {
            self.applied_seq = applied_seq;
            // Orders issued before the adoption may no longer fit, and must be allowed to fail.
            self.failed_seq = applied_seq;
            self.completed.clear();
            self.forget_upto = None;
            actions.push(Action::Checkpoint(vec![
                Write::Forget(applied_seq),
                Write::Applied { seq: applied_seq, failed: applied_seq },
            ]));
        }
        self.report(actions);
    }
}
