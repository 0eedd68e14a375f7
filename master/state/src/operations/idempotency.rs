//! Idempotency keys, each stored with its command's digest and response. A key is kept for an hour
//! of cluster time, or for five minutes when the table is crowded; the oldest expires first.

use std::sync::Arc;

use resources::containers::persistent::PersistentMap;
use resources::types::id::{LogIndex, Principal};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::Moment;
use crate::command::backup::{BackupCommand, JobAction, JobRequest};
use crate::command::moves::{MoveCommand, MoveRequest};
use crate::command::rejection::Rejection;
use crate::command::service::secret::SecretCommand;
use crate::command::{Command, CommandKind, Response, level, limits};
pub use crate::values::{IdempotencyKey, InvalidKey, KeyLimits, KeyQuota, KeyUsage};
use crate::values::{KeyDetails, digest, encoded_bytes};

/// An idempotency key with the principal that it is scoped to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyName {
    /// The caller that used the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<Principal>,
    /// The caller-chosen key.
    pub key: IdempotencyKey,
}

/// A stored key with its response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyEntry {
    /// Sequence number, in order of first use.
    pub number: u64,
    /// The key and its principal.
    pub name: KeyName,
    /// SHA-256 of the command, excluding the ids that the leader generates.
    pub digest: [u8; 32],
    /// The response to repeat on a retry.
    pub response: Response,
    /// Index of the log entry that first used the key.
    pub index: LogIndex,
    /// Cluster time of that entry.
    pub clock: Timestamp,
    /// The data that is stored with the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<KeyDetails>>,
}

impl KeyEntry {
    /// Returns whether the key was first used for the API request with these details.
    #[must_use]
    pub fn has_request(&self, details: Option<&KeyDetails>) -> bool {
        let own = self.details.as_ref().and_then(|it| it.request);
        own.is_some() && own == details.and_then(|it| it.request)
    }
}

/// The table of stored idempotency keys.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct KeyTable {
    entries: PersistentMap<KeyName, Arc<KeyEntry>>,
    /// Oldest first.
    by_age: PersistentMap<u64, Arc<KeyEntry>>,
    usage: PersistentMap<Option<Principal>, KeyUsage>,
    total_usage: KeyUsage,
    next_number: u64,
}

impl KeyLimits {
    pub const fn for_level(level: u32) -> &'static Self {
        if level >= level::HARDENING { &limits::KEYS } else { &limits::KEYS_BEFORE_HARDENING }
    }
}

/// The result of looking up a command's key.
#[derive(Debug)]
pub enum KeyLookup {
    /// The command is a retry, with this stored response.
    Repeat(Response),
    /// The key is new. The response is to be stored under this digest.
    Fresh([u8; 32]),
}

impl KeyTable {
    /// Removes expired keys, a bounded number per call.
    pub fn expire(&mut self, clock: Timestamp, key_limits: &KeyLimits) {
        for _ in 0..limits::KEYS_EXPIRED_AT_ONCE_MAX {
            let Some((number, entry)) = self.by_age.first() else { return };
            if self.is_retained(entry, clock, key_limits) {
                return;
            }
            let (number, entry) = (*number, Arc::clone(entry));
            self.by_age.remove_mut(&number);
            self.entries.remove_mut(&entry.name);
            let cost = KeyUsage { keys: 1, bytes: encoded_bytes(&*entry) };
            self.total_usage.subtract(cost);
            let principal = &entry.name.principal;
            if let Some(usage) = self.usage.get_mut(principal) {
                usage.subtract(cost);
                if usage.keys == 0 {
                    self.usage.remove_mut(principal);
                }
            }
        }
    }

    fn is_retained(&self, entry: &KeyEntry, clock: Timestamp, key_limits: &KeyLimits) -> bool {
        let is_crowded = key_limits.crowded.is_some_and(|it| !self.total_usage.is_below(it));
        let retention = if is_crowded { limits::KEY_RETENTION_MIN } else { limits::KEY_RETENTION };
        clock.since(entry.clock) <= retention
    }

    /// Returns a key's entry unless it is due to expire. An idle cluster keeps such entries until
    /// its next command.
    #[must_use]
    pub fn get(
        &self,
        principal: Option<Principal>,
        key: IdempotencyKey,
        clock: Timestamp,
    ) -> Option<&KeyEntry> {
        let entry: &KeyEntry = self.entries.get(&KeyName { principal, key })?;
        self.is_retained(entry, clock, &limits::KEYS).then_some(entry)
    }

    /// Looks up a key. Fails if it was used for another command, or if it is new and the table is
    /// full.
    pub fn look_up(
        &self,
        name: &KeyName,
        command: &Command,
        key_limits: &KeyLimits,
    ) -> Result<KeyLookup, Rejection> {
        let digest = body_digest(command);
        if let Some(entry) = self.entries.get(name) {
            if entry.digest == digest || entry.has_request(command.details.as_deref()) {
                return Ok(KeyLookup::Repeat(entry.response.clone()));
            }
            return Err(Rejection::KeyReused { key: name.key.clone(), index: entry.index });
        }
        let caller_usage = self.usage.get(&name.principal).copied().unwrap_or_default();
        let caller = KeyQuota::Caller(name.principal.clone());
        caller_usage.check_limit(caller, key_limits.principal)?;
        self.total_usage.check_limit(KeyQuota::Cluster, key_limits.cluster)?;
        Ok(KeyLookup::Fresh(digest))
    }

    /// Stores a response, if it is of a kind that retries repeat.
    pub fn store(
        &mut self,
        now: Moment,
        name: KeyName,
        digest: [u8; 32],
        details: Option<Box<KeyDetails>>,
        response: &Response,
    ) {
        let is_kept = match response {
            Response::Accepted { .. }
            | Response::MoveStarted { .. }
            | Response::Transacted { .. }
            | Response::Declared(_)
            | Response::RuleSet
            | Response::Service(_)
            | Response::PurgeStarted { .. }
            | Response::MemberChangeAccepted { .. }
            | Response::Done => true,
            // A retry changes nothing, so it must not repeat the audit diff.
            Response::Amended(_) => {
                return self.store(now, name, digest, details, &Response::RuleSet);
            }
            Response::Rejected(rejection) => rejection.is_stored_under_key(),
            Response::Registered { .. }
            | Response::Subscribed { .. }
            | Response::AcceptApplied { .. }
            | Response::Reclaimed(_) => false,
        };
        if is_kept {
            let (number, response, index) = (self.next_number, response.clone(), now.index);
            self.next_number += 1;
            let clock = now.clock;
            self.insert(KeyEntry { number, name, digest, response, index, clock, details });
        }
    }

    /// Returns whether a decoded entry has an issued number and collides with no other entry.
    pub(crate) fn can_insert(&self, entry: &KeyEntry) -> bool {
        entry.number < self.next_number
            && !self.by_age.contains_key(&entry.number)
            && !self.entries.contains_key(&entry.name)
    }

    /// Inserts an entry and updates the usage counters.
    pub(crate) fn insert(&mut self, entry: KeyEntry) {
        let entry = Arc::new(entry);
        let cost = KeyUsage { keys: 1, bytes: encoded_bytes(&*entry) };
        self.total_usage.add(cost);
        let principal = &entry.name.principal;
        let mut usage = self.usage.get(principal).copied().unwrap_or_default();
        usage.add(cost);
        self.usage.insert_mut(principal.clone(), usage);
        self.by_age.insert_mut(entry.number, Arc::clone(&entry));
        self.entries.insert_mut(entry.name.clone(), entry);
    }

    /// Returns the sequence number of the next key.
    pub(crate) const fn next_number(&self) -> u64 {
        self.next_number
    }

    pub(crate) fn set_next_number(&mut self, next: u64) {
        self.next_number = next;
    }

    /// Returns all entries, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &KeyEntry> {
        self.by_age.values().map(Arc::as_ref)
    }

    /// Returns whether a request with this key would get a stored response.
    #[must_use]
    pub fn contains(&self, principal: Option<Principal>, key: IdempotencyKey) -> bool {
        self.entries.contains_key(&KeyName { principal, key })
    }

    /// Returns the number of stored keys.
    #[must_use]
    pub const fn len(&self) -> u64 {
        self.total_usage.keys
    }

    /// Returns whether the table is empty.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.total_usage.keys == 0
    }
}

impl KeyUsage {
    const fn add(&mut self, cost: Self) {
        self.keys += cost.keys;
        self.bytes += cost.bytes;
    }
    const fn subtract(&mut self, cost: Self) {
        self.keys -= cost.keys;
        self.bytes -= cost.bytes;
    }
    const fn is_below(self, limit: Self) -> bool {
        self.keys < limit.keys && self.bytes < limit.bytes
    }
    /// Checks that another key fits. The last response may exceed the byte limit by its own bounded
    /// size.
    fn check_limit(self, quota: KeyQuota, limit: Self) -> Result<(), Rejection> {
        if self.is_below(limit) {
            return Ok(());
        }
        let (Self { keys, bytes }, Self { keys: keys_max, bytes: bytes_max }) = (self, limit);
        Err(Rejection::KeyTableFull { quota, keys, keys_max, bytes, bytes_max })
    }
}

/// Hashes the parts of a command that a retry repeats, which excludes leader-generated operation
/// ids.
#[expect(clippy::too_many_lines, reason = "a pattern for each command")]
fn body_digest(command: &Command) -> [u8; 32] {
    let versions = &command.if_versions;
    match &command.kind {
        CommandKind::Operate { agent_id, operation_id: _, operation } => {
            digest(&("operate", versions, [(agent_id, operation)].as_slice()))
        }
        CommandKind::Secret(change) => match &**change {
            // A retry encrypts the same value with another nonce.
            SecretCommand::Set { id, value, .. } => digest(&("secret", id, &value.fingerprint)),
            SecretCommand::Delete(_) | SecretCommand::ForceDelete(_) | SecretCommand::Rekey(_) => {
                digest(&("secret", change))
            }
        },
        CommandKind::SetRule(rule) => digest(&("rule", rule)),
        CommandKind::Service(it) => digest(&("service", &it.name, &it.action)),
        CommandKind::Transact { transaction_id: _, members } => {
            let operations: Vec<_> = members.iter().map(|m| (&m.agent_id, &m.operation)).collect();
            digest(&("transact", versions, operations.as_slice()))
        }
        CommandKind::Declare { declaration, .. } => declaration.file,
        CommandKind::Move(MoveCommand::Start(request)) => {
            let MoveRequest { subject, target, bytes_per_second, grace, .. } = &**request;
            digest(&("move", subject, target, bytes_per_second, grace))
        }
        CommandKind::Backup(BackupCommand::Start(it)) => job_digest(it),
        kind @ (CommandKind::FormCluster { .. }
        | CommandKind::AnnounceLeader { .. }
        | CommandKind::Move(_)
        | CommandKind::Backup(_)
        | CommandKind::RegisterAgent(_)
        | CommandKind::Confirm { .. }
        | CommandKind::RecordDivergence { .. }
        | CommandKind::Reconcile { .. }
        | CommandKind::NewIncarnation { .. }
        | CommandKind::RaiseLevel { .. }
        | CommandKind::Subscribe { .. }
        | CommandKind::UpdateFramework { .. }
        | CommandKind::SetSuppressed { .. }
        | CommandKind::Disconnect { .. }
        | CommandKind::RemoveFramework { .. }
        | CommandKind::Accept { .. }
        | CommandKind::Kill { .. }
        | CommandKind::UpdateTasks { .. }
        | CommandKind::AcknowledgeTask { .. }
        | CommandKind::AcknowledgeOperation { .. }
        | CommandKind::MarkAway { .. }
        | CommandKind::MarkPresent { .. }
        | CommandKind::MarkUnreachable { .. }
        | CommandKind::Unregister { .. }
        | CommandKind::MarkGone { .. }
        | CommandKind::AdoptGone { .. }
        | CommandKind::Forget { .. }
        | CommandKind::Deactivate { .. }
        | CommandKind::Reactivate { .. }
        | CommandKind::BindAgent { .. }
        | CommandKind::Token(_)
        | CommandKind::SetAgentPrincipal { .. }
        | CommandKind::Drain { .. }
        | CommandKind::CompleteDrain { .. }
        | CommandKind::RecordRequests { .. }
        | CommandKind::Safeguard { .. }
        | CommandKind::EmptyTrash { .. }
        | CommandKind::Renew { .. }
        | CommandKind::Purge { .. }
        | CommandKind::Drill(_)
        | CommandKind::DrillLog(_)
        | CommandKind::Heal(_)
        | CommandKind::Client(_)
        | CommandKind::PlanElection { .. }
        | CommandKind::CancelPurge { .. }
        | CommandKind::Restore(_)
        | CommandKind::Volume(_)
        | CommandKind::ChangeMembers(_)
        | CommandKind::EndMemberChange { .. }
        | CommandKind::Reclaim { .. }
        | CommandKind::RaiseAlarm { .. }) => digest(&("other", versions, kind)),
    }
}

fn job_digest(it: &JobRequest) -> [u8; 32] {
    // A retry encrypts the new password with another nonce.
    let action = if let JobAction::ChangePassword(secret, _) = &it.action {
        &JobAction::Rekey(secret.clone())
    } else {
        &it.action
    };
    digest(&("job", &it.service, &it.role, action))
}
