//! The parts of the state that are built on reservations, agents, frameworks and operations. They
//! call those freely, and are called back only through `hooks.rs`. `State::apply` and the codec see
//! both sides.
//!
//! They share the crate because the stored enums of commands, responses and rows have their
//! variants, and because their locks and holds are part of an agent's record.
//!
//! - `services/`: definitions of services
//! - `jobs/`: jobs that move volumes between agents, and to and from backups
//! - `restore/`: what waits after a restore or recovery of the masters
//! - `healing.rs`: the power cycle, pause and findings of `holdfast heal`
//! - `events/`: the recent events of services

pub mod events;
pub mod healing;
pub mod jobs;
pub mod restore;
pub mod services;

use std::collections::BTreeSet;
use std::sync::Arc;

use resources::containers::persistent::PersistentMap;
use resources::types::id::Term;

use self::events::EventLog;
use self::healing::Healing;
use self::jobs::Jobs;
use self::restore::RestorePhase;
use self::services::Service;
use self::services::index::Index;
use self::services::secrets::Secrets;
use crate::table::Table;

/// The fields of the state that this folder owns.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Addons {
    pub(crate) services: Table<String, Service>,
    pub(crate) index: Index,
    pub(crate) secrets: Secrets,
    pub(crate) jobs: Jobs,
    /// Set from a restore until an operator finishes it.
    pub(crate) restore: Option<RestorePhase>,
    /// The terms of a lost history that agents have reported. Each opens only one restore.
    pub(crate) lost_terms: BTreeSet<Term>,
    /// Set for good by the first restore from `level::CURSOR_FINGERPRINTS` on.
    pub(crate) reuses_indexes: bool,
    pub(crate) healing: Arc<Healing>,
    pub(crate) events: PersistentMap<String, Arc<EventLog>>,
}
