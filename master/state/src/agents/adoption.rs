//! Takes back an agent that was marked gone, at an operator's request. It gets its id and confirmed
//! resources again, and then registers like an agent that was shut down. Its tasks and operations
//! stay ended, and its leases and purges are dropped.
//!
//! A returning volume never replaces a newer one. It stays in the trash if another agent has got a
//! volume with its role and id since, even if that agent is gone too. One that was in the trash
//! stays there for at least another day. An adoption is refused during a restore of the masters.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent_protocol::transfer::JobId;
use resources::operation::conversion::apply_checkpointed;
use resources::resource::Resource;
use resources::resource::stack::Stack;
use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId, Principal, Seq};
use serde::{Deserialize, Serialize};

use super::Agent;
use super::gone::GoneAgent;
use super::presence::Presence;
use super::reconcile::DiskState;
use crate::command::{Change, Code, Effect, Rejection, Response, level};
use crate::reservations::ownership::locks::Lock;
use crate::reservations::safeguards::{Safeguard, VolumeName, volume_name};
use crate::reservations::volumes::tags::Tag;
use crate::{Moment, State};

/// Above any real order. An agent whose last number is unknown thus counts as regressed, and never
/// as ahead of the log, which would open a restore.
const UNKNOWN_SEQ: Seq = Seq(1 << 40);

/// A part of a gone agent's record that only its adoption needs. Each is one row of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Retained {
    LastIssued(Seq),
    /// The state of its disk if it has executed none of the pending orders.
    Disk(DiskState),
    Principal(Principal),
    /// A token that was valid until the removal.
    Token(String),
    Confirmed(Box<Resource>),
    Reserver(Stack, FrameworkId),
    Creator(VolumeName, FrameworkId),
    Safeguard(VolumeName, Safeguard),
    Lock(JobId, Lock),
    /// Other agents already had volumes of this name, so such a volume is not its successor.
    SharedName(VolumeName),
    Import(VolumeName, Seq),
    Tag(VolumeName, Tag),
}

impl State {
    /// Returns what to keep of an agent that is being marked gone.
    pub(super) fn retain_for_adoption(
        &self,
        agent: &Agent,
        in_doubt: &BTreeSet<VolumeName>,
    ) -> Vec<Retained> {
        if self.level < level::ADOPTION {
            return Vec::new();
        }
        let (confirmed, own) = (agent.confirmed(), &agent.ownership);
        let mut all = vec![Retained::LastIssued(agent.last_issued())];
        let behind = (!agent.pending.is_empty())
            .then(|| DiskState { applied_seq: agent.confirmed_seq, digest: confirmed.digest() });
        all.extend(behind.or(agent.adopted.as_deref().copied()).map(Retained::Disk));
        all.extend(agent.principal.clone().map(Retained::Principal));
        let tokens = self.tokens().filter(|it| it.is_joined() && it.principal.is_some());
        let tokens = tokens.filter(|it| it.principal == agent.principal);
        all.extend(tokens.map(|it| Retained::Token(it.id.clone())));
        all.extend(confirmed.iter_with_shares().cloned().map(Box::new).map(Retained::Confirmed));
        for (stack, id) in own.reservers.iter() {
            all.push(Retained::Reserver(stack.clone(), id.clone()));
        }
        for name in confirmed.volumes().filter_map(volume_name) {
            let (creator, safeguard) = (own.creators.get(&name), own.safeguards.get(&name));
            all.extend(creator.map(|it| Retained::Creator(name.clone(), it.clone())));
            all.extend(safeguard.map(|it| Retained::Safeguard(name.clone(), it.clone())));
            all.extend(own.tags.confirmed(&name).map(|it| Retained::Tag(name.clone(), it.clone())));
        }
        all.extend(own.imports.iter().map(|(name, seq)| Retained::Import(name.clone(), *seq)));
        all.extend(own.locks.iter().map(|(id, it)| Retained::Lock(*id, it.clone())));
        // If a copy is in doubt, the other agent has the same volume, not just the same name.
        let shared = &self.names_used_elsewhere(agent) - in_doubt;
        all.extend(shared.into_iter().map(Retained::SharedName));
        all
    }

    /// Returns the names of an agent's volumes that other agents have outside the trash, except as
    /// the targets of its moves. Visits every volume.
    fn names_used_elsewhere(&self, agent: &Agent) -> BTreeSet<VolumeName> {
        let own: BTreeSet<VolumeName> = agent.total.volumes().filter_map(volume_name).collect();
        let mut found = BTreeSet::new();
        for other in self.agents().take_while(|_| !own.is_empty()).filter(|it| it.id != agent.id) {
            let volumes = other.total.volumes().filter(|it| !other.is_copy_out_of_use(it));
            found.extend(volumes.filter_map(volume_name).filter(|it| own.contains(it)));
        }
        found
    }

    /// Makes a gone agent a current one again. Idempotent.
    pub(crate) fn adopt_gone(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let Some(gone) = self.agents.gone.get(agent_id).cloned() else {
            return self.known_agent(agent_id).map(|_| (Response::Done, Vec::new()));
        };
        let refuse = |code: Code| Rejection::Invalid {
            agent_id: agent_id.clone(),
            operation: "ADOPT".to_owned(),
            reason: code.into(),
        };
        self.check_adoption_allowed(&gone).map_err(refuse)?;
        let mut agent = Agent::new(agent_id.clone(), &gone.checkpoint_id, &gone.info, now);
        agent.presence = Presence::Unregistered { at: now.wall };
        agent.total = gone.confirmed(&agent.base).map_err(refuse)?;
        agent.confirmed_seq = UNKNOWN_SEQ;
        let mut outdated = self.names_used_elsewhere(&agent);
        for entry in gone.retained.iter().cloned() {
            match entry {
                // The cancelled orders keep their numbers, as after a reconciliation.
                Retained::LastIssued(seq) => agent.confirmed_seq = seq,
                Retained::Disk(disk) => agent.adopted = Some(Box::new(disk)),
                Retained::Principal(principal) => agent.principal = Some(principal),
                Retained::Token(id) => self.reinstate_token(&id),
                Retained::Confirmed(_) => {}
                Retained::Reserver(stack, id) => {
                    if agent.resources_under(&stack).next().is_some() {
                        agent.ownership.reservers.insert_mut(stack, id);
                    }
                }
                Retained::Creator(name, id) => agent.ownership.creators.insert_mut(name, id),
                Retained::Safeguard(name, it) => agent.ownership.safeguards.insert_mut(name, it),
                Retained::Lock(id, lock) => agent.ownership.locks.insert_mut(id, lock),
                Retained::Import(name, seq) => agent.ownership.imports.insert_mut(name, seq),
                Retained::Tag(name, tag) => agent.ownership.tags.insert(name, tag),
                Retained::SharedName(name) => _ = outdated.remove(&name),
            }
        }
        agent.next_seq = agent.confirmed_seq.next();
        agent.index_volumes();
        if self.has_volume_records() {
            agent.tag_volumes();
        }
        // The uids of the volumes that return to the trash, and so no longer count as lost.
        let mut found = BTreeSet::new();
        for (volume, name) in
            agent.total.clone().volumes().filter_map(|it| Some((it, volume_name(it)?)))
        {
            if self.is_outdated_by_loss(&agent, volume) {
                outdated.insert(name.clone());
            }
            if outdated.contains(&name) && self.has_continued_elsewhere(&agent, volume) {
                agent.note_replaced(&name, gone.at);
            } else if outdated.contains(&name) && !Self::is_instance_volume(volume) {
                found.extend(agent.uid(&name));
            }
        }
        self.on_agent_adopted(now, &gone, &mut agent, &outdated);
        self.remove_gone(&gone);
        self.agents.by_checkpoint.insert(gone.checkpoint_id.clone(), agent_id.clone());
        self.agents.by_id.insert(agent_id.clone(), Arc::new(agent));
        self.begin_silence(now, agent_id, now.clock);
        let change = Effect::Change(Change::AgentUpdated(agent_id.clone()));
        let mut effects = vec![change, Effect::CapacityChanged(agent_id.clone())];
        effects.extend(self.confirm_losses(|it| found.contains(&it.uid)));
        Ok((Response::Done, effects))
    }

    /// Undoes a revocation, unless the token's host or principal has joined again since.
    fn reinstate_token(&mut self, id: &str) {
        let Some(mut token) = self.token(id).cloned() else { return };
        let is_replaced = self.tokens().any(|it| {
            it.is_joined_agent() && (it.host == token.host || it.principal == token.principal)
        });
        token.is_revoked &= is_replaced;
        self.agents.tokens.insert_mut(id.to_owned(), token);
    }
}

impl GoneAgent {
    fn confirmed(&self, declared: &Resources) -> Result<Resources, Code> {
        if self.retained.is_empty() {
            return apply_checkpointed(declared, &self.resources).map_err(Code::CheckpointMismatch);
        }
        let all = self.retained.iter().filter_map(|entry| {
            if let Retained::Confirmed(resource) = entry { Some(&**resource) } else { None }
        });
        Ok(all.collect())
    }

    /// Returns the framework that had created one of its volumes.
    pub(crate) fn creator(&self, name: &VolumeName) -> Option<&FrameworkId> {
        self.retained.iter().find_map(|entry| {
            let Retained::Creator(own, id) = entry else { return None };
            (own == name).then_some(id)
        })
    }

    /// Returns its volumes that were not in the trash.
    pub fn kept_volumes(&self) -> impl Iterator<Item = &Resource> {
        let trashed = self.retained.iter().filter_map(|entry| {
            let Retained::Safeguard(name, Safeguard::Trashed { .. }) = entry else { return None };
            Some(name.clone())
        });
        let trashed: BTreeSet<VolumeName> = trashed.collect();
        let volumes = self.resources.volumes();
        volumes.filter(move |it| volume_name(it).is_some_and(|name| !trashed.contains(&name)))
    }
}
