//! The reports of the package's timers, and the addresses that the masters are about to take.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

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
}

impl fmt::Display for ClientCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Report(it) => write!(f, "report-timer {} on {}", it.principal, it.host),
            Self::Announce(changes) => {
                f.write_str("announce-addresses")?;
                changes.iter().try_for_each(|(id, it)| write!(f, " {id}={}", it.to))
            }
        }
    }
}
