//! Cluster-wide settings and membership changes. Each setting is changed by a `Rule`, which is
//! checked before it is proposed and again in `apply`. This module only stores the settings: the
//! allocator and the API enforce them.
//!
//! - `rules.rs`: the `Rule` enum and its audit diff
//! - `quota.rs`, `weights.rs`: role quotas and weights
//! - `sums.rs`: the running sums against which quota is checked
//! - `maintenance.rs`: the maintenance schedule and machines that are down
//! - `acls.rs`: replicated access control lists
//! - `principals.rs`: the principals that are created at run time
//! - `clients.rs`: the reports of timers, and the addresses that the masters are about to take
//! - `settings.rs`: the flags that hosts share
//! - `members.rs`: the queue and history of Raft membership changes
//! - `drills.rs`: the lease of the live drill
//! - `drill_log.rs`, `elections.rs`: the results of drills, and the causes of elections
//! - `audit_diff.rs`: the values before and after a command, for the audit log

pub mod acls;
mod audit_diff;
pub mod clients;
pub mod drill_log;
pub mod drills;
pub mod elections;
pub mod maintenance;
pub mod members;
pub mod principals;
pub mod quota;
pub mod rules;
pub mod settings;
pub(crate) mod sums;
pub mod weights;

use std::sync::Arc;

use agent_protocol::account::Accounts;
use resources::cluster::quota::Quota;
use resources::cluster::weight::Weight;
use resources::containers::persistent::PersistentMap;
use resources::types::role::Role;
use resources::types::shared_str::SharedStr;

use self::clients::Clients;
use self::drill_log::DrillLog;
use self::drills::Drill;
use self::elections::ElectionLog;
use self::maintenance::Maintenance;
use self::members::{ChangeId, MemberOperation};
use self::settings::Settings;
use self::sums::KeptSums;
use crate::command::service::secret::{Encrypted, SecretId};

/// The fields of the state that this folder owns.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Cluster {
    pub(crate) quotas: PersistentMap<Role, Arc<Quota>>,
    pub(crate) sums: KeptSums,
    pub(crate) weights: PersistentMap<Role, Weight>,
    pub(crate) maintenance: Arc<Maintenance>,
    pub(crate) acls: Option<SharedStr>,
    pub(crate) accounts: Arc<Accounts>,
    pub(crate) driver_secrets: PersistentMap<SecretId, Encrypted>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) clients: Arc<Clients>,
    pub(crate) member_operations: PersistentMap<ChangeId, MemberOperation>,
    pub(crate) member_change_count: u64,
    pub(crate) drill: Option<Drill>,
    pub(crate) drill_log: Arc<DrillLog>,
    pub(crate) elections: Arc<ElectionLog>,
}
