//! The reports of the package's timers, and the addresses that the masters are about to take.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use resources::types::id::{MasterId, Principal};
use serde::{Deserialize, Serialize};

/// The settings that a timer has saved for its next run on one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerReport {
    pub principal: Principal,
    pub host: String,
    /// The generation of the newest authority that it trusts.
    pub generation: u64,
    /// The masters' addresses that it knows, or `None` if it uses only a shared address.
    pub masters: Option<BTreeSet<String>>,
}

/// The start or end of a timer's run on one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerRun {
    pub principal: Principal,
    pub host: String,
    /// The time without a success after which the timer counts as stopped.
    pub overdue_after: Duration,
    pub has_succeeded: bool,
}

/// A planned change of a master's public address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressChange {
    pub from: String,
    pub to: String,
}

/// A change of the records about clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientCommand {
    /// Replace a timer's last report from the same host.
    Report(TimerReport),
    /// Replace the planned changes of addresses.
    Announce(BTreeMap<MasterId, AddressChange>),
    /// Expect a timer to succeed from now on, or record that it has.
    Run(TimerRun),
    /// Forget the timers of a principal, those on a host, or the one that has both.
    Retire { principal: Option<Principal>, host: Option<String> },
}

impl ClientCommand {
    /// A healer succeeds every minute, which would flood the audit log.
    pub(crate) const fn is_request(&self) -> bool {
        !matches!(self, Self::Run(TimerRun { has_succeeded: true, .. }))
    }
}

impl fmt::Display for ClientCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Report(it) => write!(f, "report-timer {} on {}", it.principal, it.host),
            Self::Run(TimerRun { principal, host, overdue_after, has_succeeded }) => {
                let verb = if *has_succeeded { "timer-succeeded" } else { "expect-timer" };
                write!(f, "{verb} {principal} on {host}, overdue after {overdue_after:?}")
            }
            Self::Retire { principal, host } => {
                f.write_str("retire-timer")?;
                principal.iter().try_for_each(|it| write!(f, " {it}"))?;
                host.iter().try_for_each(|it| write!(f, " on {it}"))
            }
            Self::Announce(changes) => {
                f.write_str("announce-addresses")?;
                changes.iter().try_for_each(|(id, it)| write!(f, " {id}={}", it.to))
            }
        }
    }
}
