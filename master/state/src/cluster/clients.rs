//! Tracks whether the package's timers can still reach the masters, and whether they succeed. A
//! timer runs unattended and as rarely as once a week, so its last report must outlast the leader
//! that has received it. The times are wall time, as in `drill_log.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use agent_protocol::account::Accounts;
use resources::types::id::{MasterId, Principal};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::State;
pub use crate::values::{AddressChange, ClientCommand, TimerReport, TimerRun};
use crate::values::{RotationPhase, RotationStep};

/// The most reports of one principal, and of all. One more replaces the oldest.
const HOSTS_MAX: usize = 8;
const REPORTS_MAX: usize = 512;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Clients {
    /// Oldest first.
    timers: Vec<TimerRecord>,
    announced: BTreeMap<MasterId, AddressChange>,
    /// Oldest first. Unlike a report, these outlast a new secret, which a host may never get.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    expected: Vec<ExpectedTimer>,
}

/// The principal and the host of a timer.
type Key<'a> = (&'a Principal, &'a str);

/// A timer that must keep succeeding until it is retired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpectedTimer {
    /// The principal as which it runs.
    pub principal: Principal,
    /// The name of its host.
    pub host: String,
    overdue_after: Duration,
    /// The time of its last success, or else of its first run.
    since: Timestamp,
    has_succeeded: bool,
}

impl ExpectedTimer {
    fn key(&self) -> Key<'_> {
        (&self.principal, &self.host)
    }

    /// Returns the time of its last success.
    #[must_use]
    pub fn succeeded_at(&self) -> Option<Timestamp> {
        self.has_succeeded.then_some(self.since)
    }

    /// Returns the time from which it counts as stopped.
    #[must_use]
    pub fn overdue_at(&self) -> Timestamp {
        self.since + self.overdue_after
    }
}

impl Clients {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct TimerRecord {
    report: TimerReport,
    /// The last change of the principal. A new secret comes in a new file, which voids the report.
    account_updated_at: Timestamp,
}

impl TimerRecord {
    fn key(&self) -> Key<'_> {
        (&self.report.principal, &self.report.host)
    }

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

    /// Returns the timers that are expected to succeed. Deleting a principal ends its timers.
    pub fn expected_timers(&self) -> impl Iterator<Item = &ExpectedTimer> {
        let all = self.cluster.clients.expected.iter();
        all.filter(|it| self.accounts().get(&it.principal).is_some())
    }

    /// Returns the record of a timer, if it is expected to succeed.
    #[must_use]
    pub fn expected_timer(&self, principal: &Principal, host: &str) -> Option<&ExpectedTimer> {
        self.expected_timers().find(|it| it.key() == (principal, host))
    }

    /// Returns whether a command would change the records. Timers repeat themselves at every run.
    #[must_use]
    pub fn changes_clients(&self, command: &ClientCommand) -> bool {
        match command {
            ClientCommand::Announce(_) => true,
            ClientCommand::Report(new) => self.timer_reports(&new.principal).all(|it| it != new),
            ClientCommand::Run(run) => {
                let old = self.expected_timer(&run.principal, &run.host);
                run.has_succeeded || old.is_none_or(|it| it.overdue_after != run.overdue_after)
            }
            ClientCommand::Retire { principal, host } => {
                let reports = self.cluster.clients.timers.iter();
                let reports =
                    reports.filter(|it| it.is_valid(self.accounts())).map(TimerRecord::key);
                let mut all = reports.chain(self.expected_timers().map(ExpectedTimer::key));
                all.any(|key| is_selected(key, principal.as_ref(), host.as_deref()))
            }
        }
    }

    pub(crate) fn change_clients(&mut self, wall: Timestamp, command: &ClientCommand) {
        let (accounts, clients) =
            (&self.cluster.accounts, Arc::make_mut(&mut self.cluster.clients));
        match command {
            ClientCommand::Announce(changes) => clients.announced.clone_from(changes),
            ClientCommand::Report(report) => {
                let Some(account) = accounts.get(&report.principal) else { return };
                let new =
                    TimerRecord { report: report.clone(), account_updated_at: account.updated_at };
                clients.timers.retain(|it| it.is_valid(accounts));
                replace(&mut clients.timers, new, TimerRecord::key);
            }
            ClientCommand::Run(TimerRun { principal, host, overdue_after, has_succeeded }) => {
                let all = &mut clients.expected;
                all.retain(|it| accounts.get(&it.principal).is_some());
                // A run that has only started, or has failed, must not postpone the deadline.
                let old = all.iter().find(|it| it.key() == (principal, host) && !has_succeeded);
                let new = ExpectedTimer {
                    principal: principal.clone(),
                    host: host.clone(),
                    overdue_after: *overdue_after,
                    since: old.map_or(wall, |it| it.since),
                    has_succeeded: old.map_or(*has_succeeded, |it| it.has_succeeded),
                };
                replace(all, new, ExpectedTimer::key);
            }
            ClientCommand::Retire { principal, host } => {
                let (principal, host) = (principal.as_ref(), host.as_deref());
                clients.timers.retain(|it| !is_selected(it.key(), principal, host));
                clients.expected.retain(|it| !is_selected(it.key(), principal, host));
            }
        }
    }
}

fn is_selected(key: Key<'_>, principal: Option<&Principal>, host: Option<&str>) -> bool {
    principal.is_none_or(|it| it == key.0) && host.is_none_or(|it| it == key.1)
}

/// Adds a record in place of the same timer's, or else of the oldest if a limit is reached.
fn replace<T>(all: &mut Vec<T>, new: T, key: fn(&T) -> Key<'_>) {
    all.retain(|it| key(it) != key(&new));
    let is_own = |it: &T| key(it).0 == key(&new).0;
    if all.iter().filter(|it| is_own(it)).count() >= HOSTS_MAX
        && let Some(oldest) = all.iter().position(is_own)
    {
        all.remove(oldest);
    } else if all.len() >= REPORTS_MAX {
        all.remove(0);
    }
    all.push(new);
}
