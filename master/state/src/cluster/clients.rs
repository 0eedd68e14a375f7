//! Tracks whether the package's timers can still reach the masters. A timer runs unattended and as
//! rarely as once a week, so its last report must outlast the leader that has received it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent_protocol::account::Accounts;
use resources::types::id::{MasterId, Principal};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::State;
pub use crate::values::{AddressChange, ClientCommand, TimerReport};
use crate::values::{RotationPhase, RotationStep};

/// The most reports of one principal, and of all. One more replaces the oldest.
const HOSTS_MAX: usize = 8;
const REPORTS_MAX: usize = 512;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Clients {
    /// Oldest first.
    timers: Vec<TimerRecord>,
    announced: BTreeMap<MasterId, AddressChange>,
}

impl Clients {
    pub(crate) fn is_empty(&self) -> bool {
        self.timers.is_empty() && self.announced.is_empty()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct TimerRecord {
    report: TimerReport,
    /// The last change of the principal. A new secret comes in a new file, which voids the report.
    account_updated_at: Timestamp,
}

impl TimerRecord {
    fn is_valid(&self, accounts: &Accounts) -> bool {
        let account = accounts.get(&self.report.principal);
        account.is_some_and(|it| it.updated_at == self.account_updated_at)
    }
}

/// The reason that a timer has not caught up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimerLag {
    /// It trusts no authority of the masters' certificates, so it needs a new file.
    RetiredAuthority,
    /// It knows no address of a master, so it needs a new file.
    FormerAddresses,
    /// Its next run learns the prepared authority.
    PreparedAuthority,
    /// Its next run learns the announced addresses.
    AnnouncedAddresses,
}

impl TimerReport {
    /// Compares the report with the masters. One known address suffices, because each run learns
    /// the others.
    #[must_use]
    pub fn lag(
        &self,
        rotation: RotationStep,
        current: &BTreeMap<MasterId, String>,
        announced: &[String],
    ) -> Option<TimerLag> {
        let knows = |address: &String| self.masters.as_ref().is_none_or(|it| it.contains(address));
        let is_prepared = rotation.phase == RotationPhase::Trusting;
        if self.generation < rotation.generation.saturating_sub(is_prepared.into()) {
            Some(TimerLag::RetiredAuthority)
        } else if !current.values().any(knows) {
            Some(TimerLag::FormerAddresses)
        } else if self.generation < rotation.generation {
            Some(TimerLag::PreparedAuthority)
        } else if !announced.is_empty() && !announced.iter().any(knows) {
            Some(TimerLag::AnnouncedAddresses)
        } else {
            None
        }
    }
}

impl State {
    /// Returns the last report from each host on which a principal's current secret was used.
    pub fn timer_reports(&self, principal: &Principal) -> impl Iterator<Item = &TimerReport> {
        let valid = self.cluster.clients.timers.iter().filter(|it| it.is_valid(self.accounts()));
        valid.map(|it| &it.report).filter(move |it| it.principal == *principal)
    }

    /// Returns the address of each master after the announced changes, or none if no change is
    /// pending. A change ends when its master has left the old address, so nothing must clear it.
    #[must_use]
    pub fn announced_addresses(&self, current: &BTreeMap<MasterId, String>) -> Vec<String> {
        let next = current.iter().map(|(id, address)| {
            let change = self.cluster.clients.announced.get(id).filter(|it| it.from == *address);
            change.map_or(address, |it| &it.to)
        });
        let next: BTreeSet<_> = next.collect();
        if next == current.values().collect() {
            return Vec::new();
        }
        next.into_iter().cloned().collect()
    }

    pub(crate) fn change_clients(&mut self, command: &ClientCommand) {
        let (accounts, clients) =
            (&self.cluster.accounts, Arc::make_mut(&mut self.cluster.clients));
        let report = match command {
            ClientCommand::Announce(changes) => return clients.announced.clone_from(changes),
            ClientCommand::Report(report) => report,
        };
        let Some(account) = accounts.get(&report.principal) else { return };
        let is_own = |it: &TimerRecord| it.report.principal == report.principal;
        let timers = &mut clients.timers;
        timers.retain(|it| it.is_valid(accounts) && !(is_own(it) && it.report.host == report.host));
        if timers.iter().filter(|it| is_own(it)).count() >= HOSTS_MAX
            && let Some(oldest) = timers.iter().position(is_own)
        {
            timers.remove(oldest);
        } else if timers.len() >= REPORTS_MAX {
            timers.remove(0);
        }
        timers.push(TimerRecord { report: report.clone(), account_updated_at: account.updated_at });
    }
}
