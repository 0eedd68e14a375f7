//! The phases of a task in its supervisor, each with the data that exists only then.
//!
//! ```text
//! Preparing ──► Prepared ──► Running ──► Ending ──► Ended
//!               │ ▲    ▲                   │          ▲
//!               ▼ │    └───── Crashed ◄────┘          │
//!               Init             └────────────────────┘
//! ```
//!
//! An init step that fails also leads to `Ending`. A task without a process ends at once.

use std::mem;
use std::time::{Duration, Instant};

use resources::task::restarts::Restarts;

use super::launch::Process;
use super::prepare::Prepared;
use super::stop::Stop;
use crate::exec::isolation::limits::Limitation;
use crate::exec::protocol::EventKind;

pub(super) enum Phase {
    /// Its image and files are being fetched.
    Preparing,
    /// It waits for the rest of its group, or is between two processes.
    Prepared(Prepared),
    /// An init step runs.
    Init(Running, Prepared),
    /// Its command runs.
    Running(Running),
    /// Its command has ended with this wait status, and its sidecars are stopping.
    Ending {
        status: i32,
        cause: Option<Cause>,
    },
    /// It waits for the agent's decision, and withholds its terminal status.
    Crashed {
        crash: Restarts,
        end: EventKind,
    },
    Ended,
}

impl Phase {
    pub(super) const fn has_ended(&self) -> bool {
        matches!(self, Self::Ended)
    }

    pub(super) const fn is_prepared(&self) -> bool {
        matches!(self, Self::Prepared(_))
    }

    /// Returns the command or the init step.
    pub(super) const fn running(&self) -> Option<&Running> {
        let (Self::Init(running, _) | Self::Running(running)) = self else { return None };
        Some(running)
    }

    pub(super) const fn running_mut(&mut self) -> Option<&mut Running> {
        let (Self::Init(running, _) | Self::Running(running)) = self else { return None };
        Some(running)
    }

    /// Moves to `next`. Returns the process that ran, with the preparation if it was an init step.
    pub(super) fn leave(&mut self, next: Self) -> Option<(Running, Option<Prepared>)> {
        match mem::replace(self, next) {
            Self::Init(running, prepared) => Some((running, Some(prepared))),
            Self::Running(running) => Some((running, None)),
            Self::Preparing
            | Self::Prepared(_)
            | Self::Ending { .. }
            | Self::Crashed { .. }
            | Self::Ended => None,
        }
    }
}

pub(super) struct Running {
    pub(super) process: Process,
    /// The time at which `max_completion_time` expires.
    pub(super) timeout_at: Option<Instant>,
    pub(super) stop: Option<Stop>,
    /// The wait status of the main process. During a stop, others may outlive it.
    pub(super) status: Option<i32>,
    /// The reason for killing it.
    pub(super) cause: Option<Cause>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Cause {
    Requested,
    TimedOut,
    Unhealthy,
    /// Another task of its group failed or was killed.
    Group,
    Exceeded(Limitation),
}

impl Running {
    pub(super) fn new(process: Process, timeout_at: Option<Instant>) -> Self {
        Self { process, timeout_at, stop: None, status: None, cause: None }
    }

    /// Returns the wait status once no process is left to wait for.
    pub(super) fn final_status(&self) -> Option<i32> {
        self.status.filter(|_| self.stop.as_ref().is_none_or(|stop| stop.is_over))
    }

    /// Empties a slot that has no process left to wait for. Returns the wait status too.
    pub(super) fn take_ended(slot: &mut Option<Self>) -> Option<(i32, Self)> {
        Some((slot.as_ref()?.final_status()?, slot.take()?))
    }

    pub(super) fn pid(&self) -> u32 {
        self.process.entry.pid
    }

    /// Begins a stop, or shortens its grace period. The first cause is the one reported.
    pub(super) fn stop(&mut self, grace: Duration, cause: Cause) {
        let now = Instant::now();
        self.cause.get_or_insert(cause);
        self.stop.get_or_insert_with(|| Stop::new(now)).limit(now, grace);
    }

    pub(super) fn stop_deadline(&self) -> Option<Instant> {
        self.stop.as_ref().map(Stop::deadline)
    }
}
