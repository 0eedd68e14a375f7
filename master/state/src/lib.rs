//! Owns the replicated state and its stored forms. `State::apply` is a pure function from a state
//! and a command to a new state, a response and effects. It does no I/O, reads no clock and does
//! not know whether this master leads. The leader executes the effects.
//!
//! Of the workspace, it may import `resources`, `agent_protocol` and `msgpack`.
//!
//! Responses and snapshots are hashed into the digests that masters compare. Any change to what
//! `apply` does therefore needs a new feature level (`command/level.rs`), and `apply` stores and
//! returns codes instead of sentences (`command/message/`).
//!
//! - `values/`: the plain values that commands carry
//! - `command/`: commands, responses, effects, rejections, feature levels and limits
//! - `queries.rs`: read-only access
//! - `table.rs`: the map of services and of frameworks
//! - `agents/`: registration, confirmation of orders, presence, draining and removal
//! - `operations/`: resource operations, transactions, dry runs and idempotency keys
//! - `reservations/`: the records and safeguards of volumes, the role guard, leases and purges
//! - `frameworks/`: subscriptions, ACCEPT and tasks
//! - `cluster/`: quota, weights, maintenance, ACLs, membership changes, drills and elections
//! - `placement/`: the choice of an agent, and of its free resources
//! - `addons/`: services, jobs, restores, healing and events
//! - `hooks.rs`: the only way from the other folders to the add-ons
//! - `desired/`: plans and applies the desired state of volumes and reservations
//! - `codec/`: snapshot encoding
//! - `testing.rs`: access for tests to states that no command can produce
#![deny(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

mod addons;
pub mod agents;
pub mod cluster;
pub mod codec;
pub mod command;
pub mod desired;
pub mod frameworks;
mod hooks;
pub mod operations;
pub mod placement;
mod queries;
pub mod reservations;
pub mod table;
#[cfg(debug_assertions)]
#[doc(hidden)]
pub mod testing;
pub mod values;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Deref;
use std::sync::Arc;

use resources::types::id::{
    AgentId, ClusterId, FrameworkId, Incarnation, LogIndex, MasterId, Term,
};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use self::addons::Addons;
pub use self::addons::{events, healing, jobs, restore, services};
use self::agents::Agents;
pub use self::agents::activation::{Activation, Drain};
pub use self::agents::gc::ForgottenAgent;
pub use self::agents::gone::GoneAgent;
pub use self::agents::presence::{Away, Presence, Silence};
pub use self::agents::rivals::RivalStatus;
pub use self::agents::{Agent, AgentStatus};
use self::cluster::Cluster;
pub use self::cluster::maintenance::Maintenance;
pub use self::cluster::rules::Rule;
use self::command::level;
use self::command::limits;
use self::command::moves::DrainRequest;
use self::command::rejection::AlarmAction;
pub use self::command::rejection::{ActivationRefusal, RegistrationRefusal, Rejection};
pub use self::command::{
    Change, Code, Command, CommandKind, Effect, Message, Response, SourceAddr, SyncStatus,
};
use self::frameworks::Frameworks;
pub use self::frameworks::apply_accept::VoidAccept;
pub use self::frameworks::tasks::{KillRequest, Task, TaskName};
pub use self::frameworks::{Connection, Framework};
use self::operations::Operations;
pub use self::operations::dry_run::{DryRun, OperationRequest};
use self::operations::idempotency::{KeyLimits, KeyLookup, KeyName};
pub use self::operations::transactions::{TransactionId, TransactionRecord, TransactionState};
pub use self::operations::{OperationRecord, OperationState};
use self::reservations::Reservations;
use self::table::Table;

/// The highest feature level that this build supports.
pub const LEVEL: u32 = level::VOLUME_RECORDS;

/// The log position and time at which a command is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    /// Index of the log entry.
    pub index: LogIndex,
    /// Cluster time, which never decreases and drives all deadlines.
    pub clock: Timestamp,
    /// Wall time of the leader, for display only.
    pub wall: Timestamp,
}

/// The state that all masters replicate. Its collections are persistent, so a clone is cheap.
#[derive(Debug, Clone, PartialEq)]
pub struct State {
    level: u32,
    cluster_id: Option<ClusterId>,
    incarnation: Incarnation,
    /// Whether the state was restored from a backup and no leader has started a new incarnation
    /// yet.
    is_restored: bool,
    rival_status: Option<RivalStatus>,
    clock: Timestamp,
    leader: Option<LeaderRecord>,
    /// The public address that each master announced when it last led.
    masters: BTreeMap<MasterId, String>,
    alarms: VecDeque<Alarm>,
    /// The number of declarations that have changed anything.
    declarations: u64,
    agents: Agents,
    operations: Operations,
    frameworks: Frameworks,
    reservations: Reservations,
    cluster: Cluster,
    addons: Addons,
}

/// The record that a leader writes at the start of its term.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderRecord {
    pub master_id: MasterId,
    /// The leader's public address.
    pub advertise: String,
    /// The leader's Raft term.
    pub term: Term,
    /// Wall time of the election, for display.
    pub elected_at: Timestamp,
}

/// A problem that needs an operator's attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    /// Index of the log entry that raised the alarm.
    pub index: LogIndex,
    /// Description of the problem.
    pub text: Message,
    /// Its cluster time, from `level::ROLLBACKS` on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Timestamp>,
}

/// An immutable view of the state. It is cheap to take, because it shares all data with the state.
#[derive(Debug, Clone)]
pub struct StateSnapshot(State);

impl Deref for StateSnapshot {
    type Target = State;
    fn deref(&self) -> &State {
        &self.0
    }
}

impl Default for State {
    fn default() -> Self {
        Self {
            level: level::FIRST,
            cluster_id: None,
            incarnation: Incarnation(1),
            is_restored: false,
            rival_status: None,
            clock: Timestamp::default(),
            leader: None,
            masters: BTreeMap::new(),
            alarms: VecDeque::new(),
            declarations: 0,
            agents: Agents::default(),
            operations: Operations::default(),
            frameworks: Frameworks::default(),
            reservations: Reservations::default(),
            cluster: Cluster::default(),
            addons: Addons::default(),
        }
    }
}

impl State {
    /// Applies one command. A rejected command changes nothing, except that it may raise an alarm
    /// and store its response under its idempotency key.
    pub fn apply(&mut self, now: Moment, command: &Command) -> (Response, Vec<Effect>) {
        self.clock = self.clock.max(now.clock);
        let now = Moment { clock: self.clock, ..now };
        if let Err(rejection) = self.check_rival_status(&command.kind) {
            return (Response::Rejected(rejection), Vec::new());
        }
        self.operations.keys.expire(now.clock, KeyLimits::for_level(self.level));
        let outcome = match &command.key {
            Some(key) => {
                let (principal, key) = (command.principal.clone(), key.clone());
                self.execute_keyed(now, command, KeyName { principal, key })
            }
            None => self.execute(now, command),
        };
        // The index shares the agents, so the next write after a refresh copies one. Operations
        // come in large batches, for which one refresh at the end is enough.
        if !matches!(command.kind, CommandKind::Operate { .. }) {
            self.refresh_index();
        }
        outcome
    }

    /// Returns the stored response of a repeated idempotency key, or applies the command and stores
    /// its response.
    fn execute_keyed(
        &mut self,
        now: Moment,
        command: &Command,
        name: KeyName,
    ) -> (Response, Vec<Effect>) {
        match self.operations.keys.look_up(&name, command, KeyLimits::for_level(self.level)) {
            Ok(KeyLookup::Repeat(response)) => (response, Vec::new()),
            Ok(KeyLookup::Fresh(digest)) => {
                let (response, effects) = self.execute(now, command);
                let details = command.details.clone().filter(|_| self.level >= level::KEY_DETAILS);
                self.operations.keys.store(now, name, digest, details, &response);
                (response, effects)
            }
            Err(rejection) => (Response::Rejected(rejection), Vec::new()),
        }
    }

    fn execute(&mut self, now: Moment, command: &Command) -> (Response, Vec<Effect>) {
        let versions = self.check_versions(&command.if_versions);
        // Describe the affected objects before the change, for the audit diff.
        let old = self.describe_affected(&command.kind);
        let before = self.before_review(&command.kind);
        match versions.and_then(|()| self.dispatch(now, command)) {
            Ok((response, mut effects)) => {
                self.release_failed_items(now, &command.kind, &mut effects);
                effects.extend(self.review_restore(now, &command.kind));
                self.review_volumes(now, &command.kind, before, &mut effects);
                self.log_result(now, command, &response, &effects);
                let diff = old.map(|old| self.diff_since(&old, &command.kind));
                (diff.map_or(response, Response::Amended).at_level(self.level), effects)
            }
            Err(rejection) => {
                // A rejection carries no effects, so the event for its alarm is built here.
                let effects = match rejection.alarm_action() {
                    AlarmAction::Raise(text) => self.raise_alarm(now.index, text),
                    AlarmAction::AlreadyRaised => self.alarm_effects(now.index),
                    AlarmAction::None => Vec::new(),
                };
                (Response::Rejected(rejection).at_level(self.level), effects)
            }
        }
    }

    #[expect(clippy::too_many_lines, reason = "an arm for each command")]
    fn dispatch(
        &mut self,
        now: Moment,
        command: &Command,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        match &command.kind {
            CommandKind::FormCluster { cluster_id } => self.form_cluster(cluster_id),
            CommandKind::AnnounceLeader { master_id, advertise, term } => {
                Ok(self.announce_leader(now, *master_id, advertise, *term))
            }
            CommandKind::RegisterAgent(registration) => {
                let restarted = self.restarted_agent(registration);
                self.check_and_register(now, registration).inspect(|_| self.note_restart(restarted))
            }
            CommandKind::Heal(step) => {
                // The record and the rescue change together, or not at all.
                let healing = self.healing_after(now, step)?;
                let rescue =
                    step.rescue().map(|it| Command { kind: it.clone(), ..command.clone() });
                let outcome = rescue.map(|it| self.dispatch(now, &it)).transpose()?;
                self.addons.healing = healing.into();
                Ok(outcome.unwrap_or((Response::Done, Vec::new())))
            }
            CommandKind::Operate { agent_id, operation_id, operation } => {
                let principal = command.principal.as_ref();
                self.check_team_quota_in_batch(principal, operation)?;
                self.order(now, principal, agent_id, operation_id, operation)
            }
            CommandKind::Safeguard { agent_id, volumes, action } => {
                self.safeguard(now, command.principal.as_ref(), agent_id, volumes, *action)
            }
            CommandKind::EmptyTrash { agent_id, operation_id, volume, until } => {
                self.empty_trash(now, agent_id, operation_id, volume, *until)
            }
            CommandKind::Renew { agent_id, resources } => self.renew(now, agent_id, resources),
            CommandKind::Purge { scope } => {
                Ok(self.start_purge(now, command.principal.as_ref(), scope))
            }
            CommandKind::Drill(step) => self.apply_drill(now, command.principal.as_ref(), *step),
            CommandKind::DrillLog(change) => {
                self.change_drill_log(now.wall, command.principal.as_ref(), change)
                    .map_err(|refusal| Rejection::Drill { refusal })?;
                Ok((Response::Done, Vec::new()))
            }
            CommandKind::PlanElection { term, cause } => {
                self.plan_election(*term, *cause);
                Ok((Response::Done, Vec::new()))
            }
            CommandKind::CancelPurge { purge_id } => Ok(self.cancel_purge(*purge_id)),
            CommandKind::Reclaim { agent_id, name } => Ok(self.reclaim(now, agent_id, name)),
            CommandKind::Move(change) => self.apply_move(now, command.principal.as_ref(), change),
            CommandKind::Backup(job) => self.apply_backup(now, command.principal.as_ref(), job),
            CommandKind::Transact { transaction_id, members } => {
                self.transact(now, command.principal.as_ref(), transaction_id, members, false)
            }
            CommandKind::Declare { transaction_id, members, declaration } => {
                self.declare(now, command.principal.as_ref(), transaction_id, members, declaration)
            }
            CommandKind::Confirm { agent_id, upto, exceptions } => {
                self.confirm(now, agent_id, *upto, exceptions)
            }
            CommandKind::RecordDivergence { agent_id, foreign, missing, held } => {
                self.record_divergence(now, agent_id, foreign, missing, *held)
            }
            CommandKind::Reconcile { agent_id, held, choices } => {
                self.reconcile(now, command, agent_id, *held, choices)
            }
            CommandKind::NewIncarnation { incarnation } => {
                Ok(self.start_incarnation(now, *incarnation))
            }
            CommandKind::Restore(decision) => self.decide_restore(now, decision),
            CommandKind::Volume(change) => self.change_volume(now, change),
            CommandKind::RaiseLevel { level } => {
                let old_level = self.level;
                self.level = old_level.max(*level);
                self.start_election_log(old_level);
                self.start_volume_records(old_level);
                Ok((Response::Done, Vec::new()))
            }
            CommandKind::Subscribe { framework_id, subscription } => {
                self.subscribe(now, framework_id.as_ref(), subscription)
            }
            CommandKind::UpdateFramework { framework_id, subscription } => {
                self.update_framework(framework_id, subscription)
            }
            CommandKind::SetSuppressed { framework_id, suppressed } => {
                self.set_suppressed(framework_id, suppressed)
            }
            CommandKind::Disconnect { frameworks, grace } => {
                Ok(self.disconnect(now, frameworks, *grace))
            }
            CommandKind::RemoveFramework { framework_id, expected } => {
                self.check_no_service(framework_id)?;
                Ok(self.remove_framework(now, framework_id, *expected))
            }
            CommandKind::Accept { name, accept } => self.apply_accept(now, name, accept),
            CommandKind::Kill { framework_id, task_id, grace } => {
                Ok(self.kill(framework_id, task_id, *grace))
            }
            CommandKind::UpdateTasks { agent_id, updates, exited } => {
                self.update_tasks(now.wall, agent_id, updates, exited)
            }
            CommandKind::AcknowledgeTask { framework_id, task_id, uuid } => {
                Ok(self.acknowledge_task(framework_id, task_id, *uuid))
            }
            CommandKind::AcknowledgeOperation { framework_id, framework_operation_id, uuid } => {
                Ok(self.acknowledge_operation(framework_id, framework_operation_id, *uuid))
            }
            CommandKind::SetRule(rule) => self.set_rule(now, rule),
            CommandKind::Service(change) => {
                let outcome = self.change_service(now, command.principal.as_ref(), change)?;
                self.drop_unpinned_secrets();
                Ok(outcome)
            }
            CommandKind::Secret(change) => Ok((self.change_secret(now, change)?, Vec::new())),
            CommandKind::MarkAway { agents, since } => Ok(self.mark_away(now, agents, since)),
            CommandKind::MarkPresent { agent_id, epoch } => Ok(self.mark_present(agent_id, *epoch)),
            CommandKind::MarkUnreachable { agent_id, expected } => {
                Ok(self.mark_unreachable(now, agent_id, *expected))
            }
            CommandKind::Unregister { agent_id } => self.unregister(now, agent_id),
            CommandKind::AdoptGone { agent_id } => self.adopt_gone(now, agent_id),
            CommandKind::MarkGone { agent_id } => self.mark_gone(now, agent_id),
            CommandKind::Forget { agents } => Ok(self.forget(agents)),
            CommandKind::Deactivate { agent_id } => self.deactivate(agent_id),
            CommandKind::Reactivate { agent_id } => self.reactivate_and_cancel_drain(now, agent_id),
            CommandKind::Token(change) => {
                self.change_token(now.wall, change)
                    .map_err(|refusal| Rejection::Token { refusal })?;
                Ok((Response::Done, Vec::new()))
            }
            CommandKind::Client(change) => {
                self.change_clients(now.wall, change);
                Ok((Response::Done, Vec::new()))
            }
            CommandKind::BindAgent { agent_id, principal } => {
                Ok(self.bind_agent(agent_id, principal))
            }
            CommandKind::SetAgentPrincipal { agent_id, principal } => {
                self.set_agent_principal(agent_id, principal.as_ref())
            }
            CommandKind::Drain { agent_id, max_grace, mark_gone } => {
                let (max_grace, mark_gone) = (*max_grace, *mark_gone);
                let request = DrainRequest { max_grace, mark_gone, ..DrainRequest::default() };
                let effects =
                    self.start_drain(now, command.principal.as_ref(), agent_id, &request)?;
                Ok((Response::Done, effects))
            }
            CommandKind::CompleteDrain { agent_id } => Ok(self.complete_drain(now, agent_id)),
            CommandKind::ChangeMembers(change) => {
                Ok((self.begin_member_change(now, command.principal.as_ref(), change), Vec::new()))
            }
            CommandKind::EndMemberChange { change_id, outcome } => {
                self.end_member_change(now, *change_id, outcome);
                Ok((Response::Done, Vec::new()))
            }
            // The log entry itself is the audit record, so the state does not change.
            CommandKind::RecordRequests { .. } => Ok((Response::Done, Vec::new())),
            CommandKind::RaiseAlarm { agent_id, text } => {
                let text = match agent_id {
                    Some(agent_id) => format!("{agent_id}: {text}"),
                    None => text.clone(),
                };
                let effects = self.raise_alarm(now.index, Message::Verbatim(text));
                Ok((Response::Done, effects))
            }
        }
    }

    fn form_cluster(&mut self, id: &ClusterId) -> Result<(Response, Vec<Effect>), Rejection> {
        if let Some(existing) = &self.cluster_id {
            return Err(Rejection::ClusterFormed { cluster_id: existing.clone() });
        }
        self.cluster_id = Some(id.clone());
        Ok((Response::Done, vec![Effect::Change(Change::ClusterFormed(id.clone()))]))
    }

    fn announce_leader(
        &mut self,
        now: Moment,
        master_id: MasterId,
        advertise: &str,
        term: Term,
    ) -> (Response, Vec<Effect>) {
        let (advertise, elected_at) = (advertise.to_owned(), now.wall);
        self.masters.insert(master_id, advertise.clone());
        self.leader = Some(LeaderRecord { master_id, advertise, term, elected_at });
        self.record_election();
        (Response::Done, vec![Effect::Change(Change::LeaderAnnounced(master_id, term))])
    }

    fn raise_alarm(&mut self, index: LogIndex, text: impl Into<Message>) -> Vec<Effect> {
        let at = (self.level >= level::ROLLBACKS).then_some(self.clock);
        self.alarms.push_back(Alarm { index, text: text.into().at_level(self.level), at });
        if self.alarms.len() > limits::ALARMS_MAX {
            self.alarms.pop_front();
        }
        self.alarm_effects(index)
    }

    fn alarm_effects(&self, index: LogIndex) -> Vec<Effect> {
        let last = self.alarms.back().filter(|alarm| alarm.index == index);
        last.map(|alarm| Effect::Change(Change::AlarmRaised(alarm.text.to_string())))
            .into_iter()
            .collect()
    }

    pub const fn framework_table(&self) -> &Table<FrameworkId, Framework> {
        &self.frameworks.by_id
    }

    fn agent_mut(&mut self, id: &AgentId) -> Option<&mut Agent> {
        self.agents.by_id.get_mut(id).map(Arc::make_mut)
    }

    /// Returns an immutable view of the current state.
    #[must_use]
    pub fn snapshot(&self) -> StateSnapshot {
        StateSnapshot(self.clone())
    }
}
