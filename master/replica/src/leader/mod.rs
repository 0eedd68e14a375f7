//! The leader: one event loop around a pure core.
//!
//! Each iteration drains pending input, turns it into events, runs the core on them under the apply
//! lock, and executes the resulting actions. The loop makes no decisions itself and never blocks
//! while it executes actions. All leader state is soft and is discarded when the term ends;
//! anything that must survive a failover is proposed to the Raft log.
//!
//! - [`types`], [`core`]: the decisions, from the `master_leader` crate
//! - `runtime/`: the event loop: batching, clocks, queues and leadership changes
//! - `handle/`: the interface that the API layer uses to reach the loop and to read the state

mod handle;
mod runtime;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

pub use master_leader::leader::{constraints, core, types};
use resources::cluster::weight::Weight;
use resources::types::role::Role;

pub use self::constraints::offer_constraints;
pub use self::core::counters::{AgentCounts, Counts, OfferCounts, OperationCounts};
pub use self::core::{AgentGcPolicy, Rate, RemovalPolicy, Share};
pub use self::handle::Handle;
pub use self::handle::events::{EventPage, EventRecord};
pub use self::runtime::agent_outbox::Fenced;
pub use self::runtime::clock::WallClock;
pub use self::runtime::event_loop::Task;
pub use self::types::event::{SessionView, SessionViews};
pub use self::types::request::{
    Caller, Mutation, ProposeFailure, Request, RequestError, WaitError,
};
pub use self::types::view::{
    AgentView, Consistency, Leadership, MasterIdentity, MeasuredVolume, ReadFailure, View,
};

use crate::allocator;

/// Configuration of the leader.
#[derive(Debug, Clone)]
pub struct Config {
    pub identity: MasterIdentity,
    /// Source of wall time, used for display.
    pub wall: WallClock,
    /// `--agent-ping-timeout`: interval of the pings.
    pub agent_ping_timeout: Duration,
    /// `--max-agent-ping-timeouts`: unanswered pings until a session is closed.
    pub agent_pings_missed_max: u32,
    /// The longest election timeout. Streams are closed after this long without a quorum.
    pub election_timeout_max: Duration,
    /// Allocator settings: `--allocation-interval`, `--min-allocatable-resources`,
    /// `--filter-gpu-resources`, `--whitelist` and others.
    pub allocator: allocator::Settings,
    /// `--offer-timeout`: age at which an unused offer is rescinded.
    pub offer_timeout: Option<Duration>,
    /// `--agent-reregister-timeout`: time for agents to re-register with a new leader, and the
    /// minimum time for frameworks to resubscribe.
    pub agent_reregister_timeout: Duration,
    /// Initial role weights, used only if the cluster has none.
    pub weights: BTreeMap<Role, Weight>,
    /// `--recovery-agent-removal-limit`, `--agent-removal-rate-limit`.
    pub removal: RemovalPolicy,
    /// `--registry-gc-interval`, `--registry-max-agent-age`, `--registry-max-agent-count`.
    pub agent_gc: AgentGcPolicy,
    /// `--auto-finish-upgrades`.
    pub finishes_upgrades: bool,
}
