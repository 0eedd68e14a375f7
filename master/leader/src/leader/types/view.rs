//! The types that readers receive: the leadership, this master's identity, and the state at one log
//! index.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use agent_protocol::disk::FailedDisk;
use agent_protocol::transfer::Scheme;
use agent_protocol::usage::{UsageReport, VolumeUsage, size_bytes};
use resources::cluster::capability::Features;
use resources::containers::trie::Trie;
use resources::resource::Resource;
use resources::resource::stable_id::VolumeKey;
use resources::types::id::{AgentId, LogIndex, MasterId, Term};
use resources::types::time::Timestamp;
use thiserror::Error;

use crate::leader::types::absence::LastContacts;
use crate::leader::types::confirmation::{Confirmation, Lapse};
use crate::leader::types::event::{Rival, SessionView};
use crate::state::placement::disks::Disks;
use crate::state::{Agent, LeaderRecord, StateSnapshot, Task};

/// The time for which new volumes avoid a disk after a failed CREATE, unless a later one succeeds.
const FAILED_CREATE_AVOIDED_FOR: Duration = Duration::from_secs(600);

/// The leadership as seen by the API layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leadership {
    /// This master leads and has applied all entries of earlier terms.
    Leading {
        /// The current term.
        term: Term,
    },
    /// Another master leads and was in contact within the longest election timeout.
    Following {
        /// The leader's id.
        master_id: MasterId,
        /// The leader's term.
        term: Term,
        /// The leader's public address.
        advertise: String,
    },
    /// No leader is known.
    Unknown,
}

/// The identity of this master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MasterIdentity {
    /// The master's id.
    pub id: MasterId,
    /// The master's public address.
    pub advertise: String,
    /// Wall time at which the process started, for display.
    pub started_at: Timestamp,
}

/// The consistency level of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// Reflects every call that was answered before the read started.
    Linearizable,
    /// Reflects the entries that this master has applied.
    Stale,
}

/// The reason why a read cannot be served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ReadFailure {
    /// Another master leads.
    #[error("this master is not the leader")]
    NotLeader,
    /// No leader, or no quorum.
    #[error("no leader elected")]
    NoLeader,
    /// The local state is known to have diverged and is being rebuilt.
    #[error("the state of this master is being rebuilt")]
    Quarantined,
}

/// A consistent view of the state and the sessions.
#[derive(Debug, Clone)]
pub struct View {
    /// The state as of `applied`.
    pub state: Arc<StateSnapshot>,
    /// Index of the last applied entry.
    pub applied: LogIndex,
    /// Cluster time of the read. On a follower, the time of the last applied entry.
    pub now: Timestamp,
    /// Wall time of the read.
    pub wall: Timestamp,
    /// The silence after which an agent is unreachable.
    pub agent_timeout: Duration,
    /// The last contacts with silent agents; empty unless this master leads.
    pub contacts: LastContacts,
    /// The newest term that this master knows.
    pub term: Term,
    /// Agents connected to this master; empty unless it leads.
    pub sessions: Trie<AgentId, SessionView>,
    /// Agents that have registered with this leader, connected or not.
    pub registered: Trie<AgentId, Confirmation>,
    /// The volume usage that connected agents have reported.
    pub usage: Trie<AgentId, UsageReport>,
    /// Whether this leader deletes nothing, because an agent was ahead of its log.
    pub are_deletions_paused: bool,
    /// The other incarnations that agents have reported to this leader.
    pub rivals: Vec<Rival>,
    /// The master that serves the read.
    pub identity: MasterIdentity,
    /// Wall time of the last election, for display.
    pub elected_at: Option<Timestamp>,
    /// The current leadership.
    pub leadership: Leadership,
}

/// A view of one agent.
#[derive(Debug, Clone)]
pub struct AgentView {
    /// The agent, or `None` if it is unknown.
    pub agent: Option<Arc<Agent>>,
    /// Index of the last applied entry.
    pub applied: LogIndex,
    /// Whether the agent has a live session with this master.
    pub is_connected: bool,
    /// Whether that session has left a ping unanswered.
    pub is_silent: bool,
    /// Whether the masters were restored, and the agent may have changed since their backup.
    pub is_restore_open: bool,
    /// Cluster time of the read. On a follower, the time of the last applied entry.
    pub now: Timestamp,
}

/// A volume with its reported usage.
#[derive(Debug, Clone)]
pub struct MeasuredVolume {
    /// The volume's name.
    pub key: VolumeKey,
    /// Its size in the replicated state.
    pub size_bytes: u64,
    /// Its agent's last measurement.
    pub usage: VolumeUsage,
}

impl View {
    /// Returns at most `limit` of the measured volumes that `is_visible` accepts, fullest first.
    pub fn fullest_volumes(
        &self,
        limit: usize,
        is_visible: impl Fn(&Resource) -> bool,
    ) -> Vec<MeasuredVolume> {
        let mut found = Vec::new();
        for (agent_id, report) in self.usage.iter() {
            let Some(agent) = self.state.agent(agent_id) else { continue };
            for ((role, id), usage) in &report.volumes {
                let volume = agent.total.find_volume(role, id).filter(|it| is_visible(it));
                found.extend(volume.map(|volume| (agent_id, volume, usage)));
            }
        }
        found.sort_by_cached_key(|(_, volume, usage)| Reverse(usage.percent(size_bytes(volume))));
        let measured = found.into_iter().take(limit).filter_map(|(agent_id, volume, usage)| {
            let key = VolumeKey::of(agent_id, volume)?;
            Some(MeasuredVolume { key, size_bytes: size_bytes(volume), usage: *usage })
        });
        measured.collect()
    }
    /// Returns whether the agent has a live session with this master.
    #[must_use]
    pub fn is_connected(&self, agent_id: &AgentId) -> bool {
        self.sessions.contains_key(agent_id)
    }
    /// Returns whether the leader should announce itself to the agent.
    #[must_use]
    pub fn needs_hint(&self, agent: &Agent) -> bool {
        !self.is_connected(&agent.id) && self.state.may_call(agent)
    }
    /// Returns whether the agent is connected and runs a release without containers and moves.
    #[must_use]
    pub fn is_outdated(&self, agent_id: &AgentId) -> bool {
        self.sessions.get(agent_id).is_some_and(|session| session.transfer_scheme.is_none())
    }
    /// Returns the features of an agent, or `None` if it is not connected.
    #[must_use]
    pub fn features(&self, agent_id: &AgentId) -> Option<Features> {
        self.sessions.get(agent_id).map(|session| session.features)
    }
    /// Returns the protocol of an agent that is connected and can take part in a move.
    #[must_use]
    pub fn transfer_scheme(&self, agent_id: &AgentId) -> Option<Scheme> {
        self.sessions.get(agent_id)?.transfer_scheme
    }
    /// Returns why the last status of an instance cannot be relied on. Only the leader knows.
    #[must_use]
    pub fn lapse(&self, task: &Task) -> Option<Lapse> {
        let volumes = || task.resources.iter().filter(|it| it.is_persistent_volume());
        let mut disks =
            self.state.agent(&task.agent_id).into_iter().flat_map(|it| it.failed_disks.iter());
        match disks.find(|disk| volumes().any(|it| disk.holds(it))) {
            Some(disk) => Some(Lapse::FailedDisk(disk.path.clone())),
            None => self.registered.get(&task.agent_id)?.lapse(task),
        }
    }
    /// Returns the real condition of an agent's disks. Visits each of its volumes.
    #[must_use]
    pub fn disks(&self, agent: &Agent) -> Disks {
        let mut disks = Disks::of(agent, self.usage.get(&agent.id).map(Arc::as_ref));
        let failures = self.sessions.get(&agent.id).into_iter().flat_map(|it| &it.failed_creates);
        for (root, _) in failures.filter(|(_, at)| self.now.since(*at) < FAILED_CREATE_AVOIDED_FOR)
        {
            disks.note_failed_create(root.as_deref());
        }
        disks
    }
    /// Describes what speaks against the disks that some volumes of an agent have.
    pub fn disk_warning<'a>(
        &self,
        agent: &Agent,
        volumes: impl Iterator<Item = &'a Resource>,
    ) -> Option<String> {
        let disks = self.disks(agent);
        let warning = volumes.map(|it| disks.risk(it, 0)).max()?.warning()?;
        Some(format!("the new copy is on agent {}, {warning}", agent.id))
    }
    /// Returns each failed disk with its agent.
    pub fn failed_disks(&self) -> impl Iterator<Item = (&AgentId, &FailedDisk)> {
        self.state.agents().flat_map(|it| it.failed_disks.iter().map(|disk| (&it.id, disk)))
    }
    /// Returns each disk that hung at its agent's last heartbeat, with that agent.
    pub fn hung_disks(&self) -> impl Iterator<Item = (&AgentId, &str)> {
        let disks = self
            .registered
            .iter()
            .flat_map(|(id, it)| it.hung_disks().map(move |disk| (id, disk.path.as_str())));
        disks.filter(|(id, _)| self.state.agent(id).is_some())
    }
    /// Returns the milliseconds by which each agent's clock is ahead of this wall time, as far as a
    /// recent heartbeat tells.
    pub fn clock_leads(&self, wall: Timestamp) -> impl Iterator<Item = (&AgentId, i64)> {
        let [wall, now] = [wall, self.now].map(|it| (it.as_nanos() / 1_000_000).cast_signed());
        self.sessions.iter().filter_map(move |(id, session)| {
            let is_recent = matches!(self.registered.get(id), Some(Confirmation::Current(_)));
            Some((id, session.clock_offset_ms.filter(|_| is_recent)?.saturating_sub(wall - now)))
        })
    }
    /// Returns whether the agent has registered with this leader.
    #[must_use]
    pub fn has_registered(&self, agent_id: &AgentId) -> bool {
        self.registered.contains_key(agent_id)
    }
    /// Returns the agents whose connection or confirmation has changed since an earlier view.
    #[must_use]
    pub fn sessions_changed_since<'a>(&'a self, earlier: &'a Self) -> Vec<&'a AgentId> {
        let key = |it: &SessionView| (it.connected_at, it.features, it.transfer_scheme);
        let live = self.sessions.changes_since(&earlier.sessions, |old, new| {
            old.0 == new.0 && key(old.1) == key(new.1)
        });
        let registered = self.registered.changes_since(&earlier.registered, |old, new| old == new);
        let live = live.into_iter().filter_map(|(old, new)| Some(old.or(new)?.0));
        live.chain(registered.into_iter().filter_map(|(old, new)| Some(old.or(new)?.0))).collect()
    }
    /// Returns the last announced leader.
    #[must_use]
    pub fn leader(&self) -> Option<&LeaderRecord> {
        self.state.leader()
    }
}
