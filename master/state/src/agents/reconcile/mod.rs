//! Compares an agent's registration with the log. `compare` is a pure query: the leader calls it to
//! see whether a log entry is needed at all, and `apply` calls it again to make the change.
//!
//! | work directory | last order | digest | outcome |
//! |---|---|---|---|
//! | other cluster, or invalid resources | | | rejected |
//! | unknown | none | as declared | admitted |
//! | unknown | some | as declared | admitted, sequence continues |
//! | unknown, from Mesos | the import | as imported | admitted with its reservations and volumes |
//! | unknown | some | differs | admitted, DIVERGED |
//! | known | after the last issued | equal | sequence continues |
//! | known | after the last issued | differs | DIVERGED |
//! | known | before the last confirmed | | REGRESSED |
//! | known, reconciled | as reconciled | as reconciled | sent its new sequence number |
//! | known | other operations than issued | | DIVERGED, nothing confirmed |
//! | known | a pending one | differs | confirmed, DIVERGED |
//! | known, marked gone | any | | rejected |
//! | known, forgotten | any | | restored with its declared resources |
//! | known | the last confirmed | equal | no log entry |
//! | known | a pending one | equal | confirmed |
//! | known, declares other resources | as in the last three | | rebased, or rejected |
//! | known, id discarded, new identity | any | | superseded: continues under a new id |
//!
//! An agent is ahead of the log after a restore from a backup, or when the masters were rolled back
//! to older copies of their disks. Below `level::HARDENING` it is rejected in the second case.
//!
//! A REGRESSED or DIVERGED agent sends its total, and each difference is recorded until an operator
//! resolves it. An object is *foreign* if only the agent has it, and *missing* if only the log has
//! it. A volume whose directory is missing is not a difference: it stays recorded and is
//! unavailable until the directory returns. A directory without a record is ignored. Nothing here
//! deletes data.
//!
//! Any accepted registration also makes an absent agent present again, which needs a log entry.
//!
//! After a restore, `addons/restore/` has further reasons for which an agent is DIVERGED.
//!
//! - `difference.rs`: computes and records the differing objects
//! - `choices.rs`: applies an operator's resolution
//! - `incarnation.rs`: agents that are ahead of the log
//! - `running.rs`: compares tasks and executors
//! - `unavailable.rs`: fits many unavailable volumes into a log entry

mod choices;
mod difference;
mod incarnation;
mod running;
mod unavailable;

use std::collections::BTreeMap;
use std::sync::Arc;

use agent_protocol::message::{AgentInfo, Outcome, Registration};
use resources::operation::conversion::apply_checkpointed;
use resources::set::{Resources, digest};
use resources::types::id::{AgentId, LogIndex, Seq};
use resources::types::time::Timestamp;

use super::presence::Presence;
use super::{Agent, AgentStatus, check_declared};
use crate::command::rejection::RegistrationRefusal;
use crate::command::{Code, Message, SyncStatus, level};
use crate::{Moment, State};

pub use self::choices::{Choice, ReconcileRefusal};
pub use self::difference::{Difference, DiskState};
use self::running::ProcessDiff;
pub use self::running::stop_unwanted;
pub(crate) use self::running::unknown_processes;
pub use self::unavailable::pack_unavailable;
use self::unavailable::unpack_unavailable;
use crate::command::records::OperationRecord;
use crate::values::name;

/// Placeholder time for a record that is only compared and never stored.
const PLACEHOLDER_MOMENT: Moment =
    Moment { index: LogIndex(0), clock: Timestamp::from_nanos(0), wall: Timestamp::from_nanos(0) };

/// The result of comparing a registration with the log.
#[derive(Debug)]
pub enum Comparison {
    /// The agent is new.
    Admit,
    /// The agent matches its record, so no log entry is needed.
    Unchanged {
        agent_id: AgentId,
        /// Whether the agent's disk matches the log.
        sync_status: SyncStatus,
    },
    /// The agent has only executed more orders, so an ordinary confirmation is enough.
    Confirm {
        agent_id: AgentId,
        /// The last order that the agent executed.
        upto: Seq,
        /// The orders that failed, with their error messages.
        exceptions: BTreeMap<Seq, String>,
    },
    /// The agent is known and its record changes.
    Change(Box<Reregistration>),
    /// The registration is rejected.
    Refuse(RegistrationRefusal),
}

/// The changes that a registration makes to a known agent.
#[derive(Debug)]
pub struct Reregistration {
    /// The updated record.
    pub(crate) agent: Box<Agent>,
    /// The agent's id before this registration.
    pub(super) old_id: AgentId,
    /// Whether the agent keeps that id.
    pub(super) id_change: IdChange,
    /// Operations that this registration settles.
    pub(crate) settled: Vec<Arc<OperationRecord>>,
    /// The alarm to raise, if any.
    pub(crate) alarm: Option<Code>,
    /// Differences in running tasks and executors.
    pub(super) process_diff: ProcessDiff,
}

/// Whether a re-registering agent keeps its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IdChange {
    /// The id stays.
    Keep,
    /// A new id supersedes the old one.
    Supersede,
}

/// Compares a registration with the log.
#[must_use]
pub fn compare(state: &State, registration: &Registration) -> Comparison {
    // Sequence numbers and digests can be compared only within one cluster's history.
    if let Some(refusal) =
        check_cluster(state, registration).or_else(|| check_declared(registration))
    {
        return Comparison::Refuse(refusal);
    }
    // The work directory identifies the agent, because an agent can discard its id. Frameworks were
    // told that a gone agent's tasks have ended, so it must not return by itself.
    if let Some(gone) = state.gone_agent_by_checkpoint(&registration.checkpoint_id) {
        let agent_id = gone.agent_id.clone();
        return Comparison::Refuse(RegistrationRefusal::Gone { agent_id });
    }
    // A garbage-collected agent keeps its id. Compare with the record that `apply` would restore.
    let rebuilt = state.rebuild_forgotten(PLACEHOLDER_MOMENT, registration);
    let Some(known) = rebuilt.as_ref().or(state.agent_by_checkpoint(&registration.checkpoint_id))
    else {
        return compare_new(state, registration);
    };
    match compare_known(state, known, registration) {
        Ok(found) => classify(known, registration, found),
        Err(refusal) => Comparison::Refuse(refusal),
    }
}

/// Rewrites a registration so that every master can apply it. Below `level::QUICK_DIGESTS`, a quick
/// digest is replaced by the full digest of the total that `found` implies. Returns `None` if the
/// quick digest does not match that total.
#[must_use]
pub fn with_compatible_digest(
    state: &State,
    mut registration: Box<Registration>,
    found: &Comparison,
) -> Option<Box<Registration>> {
    if state.level() >= level::QUICK_DIGESTS || !digest::is_quick(registration.resources_digest) {
        return Some(registration);
    }
    let held = match found {
        Comparison::Change(found) => found.agent.confirmed(),
        Comparison::Admit
        | Comparison::Unchanged { .. }
        | Comparison::Confirm { .. }
        | Comparison::Refuse(_) => declared_resources(&registration),
    };
    held.has_digest(registration.resources_digest).then(|| {
        registration.resources_digest = held.digest();
        registration
    })
}

/// Returns the agent of a registration if its machine has shrunk below its pending orders, and the
/// feature level cannot fail those orders in the log yet.
#[must_use]
pub fn overbooked<'a>(state: &'a State, registration: &Registration) -> Option<&'a Agent> {
    let known = state.agent_by_checkpoint(&registration.checkpoint_id).filter(|known| {
        state.level() < level::HARDWARE_CHANGES
            && !known.pending.is_empty()
            && registration.agent_id.is_some()
            && registration.applied_seq == known.confirmed_seq
    })?;
    let base = declared_resources(registration);
    let confirmed = apply_checkpointed(&base, &known.confirmed().checkpointed()).ok()?;
    let is_overbooked = base != *known.base
        && confirmed.has_digest(registration.resources_digest)
        && !known.clone().refold(confirmed, &[]).is_empty();
    is_overbooked.then_some(known)
}

/// Lets an [`overbooked`] agent register with its earlier resources. It then receives its orders
/// and fails those that do not fit, which masters of every release can record.
pub fn defer_shrinking(state: &State, registration: &mut Registration) {
    if let Some(known) = overbooked(state, registration) {
        registration.info.resources.clone_from(&known.info.resources);
        registration.resources_digest = known.confirmed().reported_digest();
    }
}

fn check_cluster(state: &State, registration: &Registration) -> Option<RegistrationRefusal> {
    let Some(ours) = state.cluster_id() else { return Some(RegistrationRefusal::NoCluster) };
    if let Some(machine) = state.machine_down(&registration.info) {
        return Some(RegistrationRefusal::MachineDown { machine: machine.clone() });
    }
    let fence = registration.fence.as_ref()?;
    if fence.cluster_id != *ours {
        let theirs = fence.cluster_id.clone();
        return Some(RegistrationRefusal::OtherCluster { theirs, ours: ours.clone() });
    }
    // The agent has followed masters that were restored since, so these are the replaced ones.
    (fence.incarnation > state.incarnation()).then(|| RegistrationRefusal::NewerIncarnation {
        theirs: fence.incarnation.0,
        ours: state.incarnation().0,
    })
}

fn compare_new(state: &State, registration: &Registration) -> Comparison {
    // An unknown agent that has executed orders got them from entries that this log lacks.
    if registration.applied_seq > Seq(0) {
        if state.admits_ahead(registration) {
            return Comparison::Admit;
        }
        let (applied_seq, last_issued) = (registration.applied_seq, Seq(0));
        return Comparison::Refuse(RegistrationRefusal::AheadOfLog {
            applied_seq,
            given: last_issued,
        });
    }
    // Without any order, it can hold only what it declares.
    if declared_resources(registration).has_digest(registration.resources_digest) {
        Comparison::Admit
    } else {
        Comparison::Refuse(RegistrationRefusal::DigestMismatch)
    }
}

fn declared_resources(registration: &Registration) -> Resources {
    registration.info.resources.iter().cloned().collect()
}

fn classify(known: &Agent, registration: &Registration, found: Reregistration) -> Comparison {
    let agent_id = known.id.clone();
    // Choose the cheapest outcome. After a failover all agents register at once, and most need no
    // log entry at all.
    let is_kept =
        found.id_change == IdChange::Keep && found.process_diff.is_empty() && !known.is_awaited();
    if is_kept && *found.agent == *known {
        return Comparison::Unchanged { agent_id, sync_status: known.status.sync_status() };
    }
    // A confirmation carries only outcomes. Any other change needs the whole registration logged.
    let has_same_info = found.agent.info == known.info
        && found.agent.boot_counter == known.boot_counter
        && found.agent.unavailable == known.unavailable
        && found.agent.failed_disks == known.failed_disks
        && found.agent.ownership.reports == known.ownership.reports
        && found.agent.ownership.imports == known.ownership.imports
        && found.agent.presence == known.presence
        && (found.agent.adopted.is_none() || found.agent.adopted == known.adopted);
    let is_in_sync = known.status == AgentStatus::Registered && found.agent.status == known.status;
    if is_kept && has_same_info && is_in_sync {
        let (upto, exceptions) = (registration.applied_seq, exceptions(known, registration));
        return Comparison::Confirm { agent_id, upto, exceptions };
    }
    Comparison::Change(Box::new(found))
}

/// Computes a known agent's record after this registration.
fn compare_known(
    state: &State,
    known: &Agent,
    registration: &Registration,
) -> Result<Reregistration, RegistrationRefusal> {
    let (applied_seq, last_issued) = (registration.applied_seq, known.last_issued());
    let is_ahead = applied_seq > last_issued;
    let is_diverged = known.status.sync_status() == SyncStatus::Diverged;
    // An agent that is already diverged may be ahead; reconciliation resolves that.
    if is_ahead && !is_diverged && !state.admits_ahead(registration) {
        return Err(RegistrationRefusal::AheadOfLog { applied_seq, given: last_issued });
    }
    // 1. Compare the sequence numbers. The work is done on a copy, because this is also a query.
    let mut agent = known.clone();
    let (mut found, mut settled) = (Vec::new(), Vec::new());
    // A confirmed order was durable, so an agent that lacks one has an older copy of its disk. The
    // exception is an agent whose number a reconciliation has just raised.
    let awaits_adoption = is_adoption_pending(known, registration);
    let is_regressed = applied_seq < known.confirmed_seq && !awaits_adoption;
    if is_ahead {
        // If the unknown orders left the resources as the log has them, only the numbers must catch
        // up. New orders with used numbers would be skipped as repeats.
        if agent.matches_record(registration) {
            agent.continue_sequence(applied_seq, registration);
        } else {
            found.push(Code::AheadOfLog(applied_seq, last_issued));
        }
    } else if !is_regressed && !awaits_adoption {
        // The usual case: the agent has executed some of the pending orders, or none. A number
        // alone confirms nothing, because restored masters may have reused it.
        match operation_mismatch(known, registration) {
            Some(mismatch) => found.push(mismatch),
            None => {
                let confirmation =
                    agent.confirm_upto(applied_seq, &exceptions(known, registration));
                found.extend(confirmation.discrepancy.clone());
                settled = confirmation.into_settled();
            }
        }
    }
    // 2. Compare the resources. The agent's digest covers what it declares now, so rebase first.
    // After an earlier finding, the digests are expected to differ.
    settled.extend(rebase(state, &mut agent, registration)?);
    if !is_regressed
        && found.is_empty()
        && !agent.confirmed().has_digest(registration.resources_digest)
    {
        found.push(Code::OtherDigest(applied_seq));
    }
    found.extend(known.divergence_after_restore(registration));
    // 3. Decide the status. Either side may hold the only record of a volume, so a finding repairs
    // nothing, and the agent waits for an operator.
    agent.status = if is_regressed {
        found.push(Code::BehindLog(applied_seq, known.confirmed_seq));
        regressed_status(&known.status, applied_seq)
    } else if found.is_empty() {
        AgentStatus::Registered
    } else {
        match &known.status {
            // Keep the recorded differences.
            AgentStatus::Diverged(_) => known.status.clone(),
            AgentStatus::Registered | AgentStatus::Regressed(_) => AgentStatus::diverged(),
        }
    };
    // 4. Copy the facts that only the agent knows. Equal values keep their shared allocation.
    let id_change = id_change(known, registration);
    if *agent.info != registration.info {
        agent.info = Arc::new(registration.info.clone());
    }
    agent.boot_counter = registration.boot_counter;
    agent.presence = Presence::Present;
    agent.absences.silence = None;
    agent.unavailable = unpack_unavailable(&agent, registration);
    if *agent.failed_disks != registration.failed_disks {
        agent.failed_disks = registration.failed_disks.clone().into();
    }
    state.on_registration_compared(&mut agent, registration);
    // Raise an alarm only when the status changes, not on every reconnect.
    let is_changed = agent.status != known.status && !found.is_empty();
    let alarm = if is_ahead && !is_diverged && !state.is_from_earlier_incarnation(registration) {
        Some(Code::EntriesLost(known.id.clone(), applied_seq, last_issued))
    } else {
        let found = found.into_iter().map(Message::from).collect();
        is_changed.then(|| Code::AgentFindings(known.id.clone(), found))
    };
    let old_id = known.id.clone();
    // 5. Compare the processes. Tasks belong to their frameworks' records, so `apply` ends them.
    let process_diff = ProcessDiff::new(state, known, registration);
    Ok(Reregistration { agent: Box::new(agent), old_id, id_change, settled, alarm, process_diff })
}

/// Returns the status of an agent that is behind its confirmed orders. The previous status is kept
/// if the agent is still at the same order.
fn regressed_status(previous: &AgentStatus, applied_seq: Seq) -> AgentStatus {
    match previous {
        AgentStatus::Regressed(regressed) if regressed.applied_seq == applied_seq => {
            previous.clone()
        }
        AgentStatus::Registered | AgentStatus::Regressed(_) | AgentStatus::Diverged(_) => {
            AgentStatus::regressed(applied_seq)
        }
    }
}

/// Returns whether the agent was reconciled but has not yet learned its new sequence number.
fn is_adoption_pending(known: &Agent, registration: &Registration) -> bool {
    let previous =
        known.adopted.as_deref().filter(|held| held.applied_seq == registration.applied_seq);
    previous.is_some() && known.confirmed().has_digest(registration.resources_digest)
}

/// Returns the pending orders that the agent reports as failed.
fn exceptions(known: &Agent, registration: &Registration) -> BTreeMap<Seq, String> {
    let unconfirmed =
        registration.settled.iter().filter(|settled| settled.seq > known.confirmed_seq);
    let failed = unconfirmed.filter_map(|settled| match &settled.outcome {
        Outcome::Finished => None,
        Outcome::Failed { reason } => Some((settled.seq, reason.clone())),
    });
    failed.collect()
}

/// Describes the first executed order whose operation id differs from the log or is unreported.
/// Within an incarnation, a sequence number names the same operation on both sides, and the agent
/// keeps each outcome until it is acknowledged.
fn operation_mismatch(known: &Agent, registration: &Registration) -> Option<Code> {
    let reported: BTreeMap<Seq, _> =
        registration.settled.iter().map(|s| (s.seq, &s.operation_id)).collect();
    let applied = |(seq, _): &(&Seq, _)| **seq <= registration.applied_seq;
    known.pending.iter().take_while(applied).find_map(|(seq, record)| {
        let ours = &record.operation_id;
        match reported.get(seq) {
            Some(theirs) if *theirs == ours => None,
            Some(theirs) => Some(Code::OtherOperation(*seq, ours.clone(), (*theirs).clone())),
            None => Some(Code::OutcomeMissing(*seq, ours.clone())),
        }
    })
}

/// Reapplies the agent's reservations and volumes to its newly declared resources. The agent's own
/// reconfiguration policy decides whether they may change; this only checks that everything fits.
/// Returns the pending orders that have failed because the machine has shrunk.
fn rebase(
    state: &State,
    agent: &mut Agent,
    registration: &Registration,
) -> Result<Vec<Arc<OperationRecord>>, RegistrationRefusal> {
    let base = declared_resources(registration);
    if base == *agent.base {
        return Ok(Vec::new());
    }
    let incompatible = |code: Code| RegistrationRefusal::Incompatible { reason: code.into() };
    let confirmed = apply_checkpointed(&base, &agent.confirmed().checkpointed())
        .map_err(|error| incompatible(Code::CheckpointMismatch(error)))?;
    agent.base = base.into();
    // An agent that is in step and declares less under its id has detected less. It fails the same
    // orders.
    let is_resized = state.level() >= level::HARDWARE_CHANGES
        && registration.agent_id.is_some()
        && registration.applied_seq == agent.confirmed_seq
        && registration.boot_counter > agent.boot_counter;
    let failed = agent.refold(confirmed, &[]);
    match failed.first().filter(|_| !is_resized) {
        None => Ok(failed),
        Some(it) => {
            let name = name(&it.operation).to_owned();
            Err(incompatible(Code::OrderDoesNotFit(it.operation_id.clone(), it.seq, name)))
        }
    }
}

/// Assigns a new id only if the agent discarded its id, restarted, and changed its hostname,
/// attributes, resources or fault domain. Otherwise a lost reply to a first registration would use
/// up an id.
fn id_change(known: &Agent, registration: &Registration) -> IdChange {
    let identity =
        |info: &AgentInfo| (info.hostname.clone(), info.attributes.clone(), info.resources.clone());
    if registration.agent_id.is_none()
        && registration.boot_counter > known.boot_counter
        && (identity(&registration.info) != identity(&known.info)
            || registration.info.domain != known.info.domain)
    {
        IdChange::Supersede
    } else {
        IdChange::Keep
    }
}
