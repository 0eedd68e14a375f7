//! Borrowed volumes: existing volumes that instances use because they have the role and the id
//! `SERVICE-INDEX-NAME`. A service never resizes, trashes or unreserves one.
//!
//! A volume cannot change its labels, so the service's record lists what it has borrowed. The entry
//! names no agent, and thus follows a move. It also outlasts the volume, so that the instance waits
//! instead of starting empty.
//!
//! To resize a borrowed volume, an operator stops the instance and changes the file that declares
//! the volume. It can be destroyed only while the instance does not run. After a replacement or a
//! restore, the way back to it is to delete the service with its own volumes and apply it again.

use std::collections::BTreeSet;
use std::sync::Arc;

use resources::resource::Resource;
use resources::types::id::{AgentId, VolumeId};
use resources::types::role::Role;
use serde::{Deserialize, Serialize};

use super::holdings::{Holdings, Owner, Part, Site, owner};
use super::{InstanceId, Revised, Service};
use crate::command::service::{ServiceAction, ServiceChange};
use crate::command::{Code, Message, level};
use crate::placement::choice::Chooser;
use crate::reservations::safeguards::VolumeName;
use crate::{Agent, State};

/// Maximum number of borrowed volumes of one service. Each lookup of its sites visits them all.
const BORROWED_MAX: usize = 256;
/// Maximum number of borrowed volumes that a response names.
const LINES_MAX: usize = 16;

/// An instance's index, and the role and name of a volume in its definition.
pub type Slot = (u32, Role, String);

/// The state of a borrowed volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Loan {
    /// The instance runs on it, or not at all.
    Current,
    /// A replacement or a restore has given the instance other data, so it must not return.
    Ended,
}

/// Returns whether a volume of a site is borrowed.
#[must_use]
pub fn is_borrowed(volume: &Resource) -> bool {
    owner(volume).is_none()
}

/// Returns each way to read an id as `SERVICE-INDEX-NAME`. Both names may contain numbers.
fn readings(id: &str) -> impl Iterator<Item = (InstanceId<'_>, &str)> {
    id.match_indices('-').filter_map(|(at, _)| Some((InstanceId::parse(&id[..at])?, &id[at + 1..])))
}

fn lines(codes: Vec<Code>) -> Vec<Message> {
    let more = (codes.len() > LINES_MAX).then(|| Code::MoreBorrowed(codes.len() - LINES_MAX));
    codes.into_iter().take(LINES_MAX).chain(more).map(Message::from).collect()
}

impl Service {
    pub(super) fn id_of(&self, (index, _, name): &Slot) -> Option<VolumeId> {
        VolumeId::parse(format!("{}-{index}-{name}", self.name())).ok()
    }

    /// Returns whether an instance needs a volume now, or after its turn in an update.
    fn defines(&self, (index, role, name): &Slot) -> bool {
        let both = [self.target(*index).1, &self.definition];
        both.iter().any(|it| it.role == *role && it.volume(name).is_some())
    }

    fn borrows(&self, slot: &Slot) -> bool {
        self.borrowed.get(slot) == Some(&Loan::Current) && self.defines(slot)
    }

    fn loans(&self) -> impl Iterator<Item = &Slot> {
        self.borrowed.keys().filter(|slot| self.borrows(slot))
    }

    /// Returns the volumes that an instance has borrowed, whether or not they still exist.
    pub(crate) fn borrowed_by(&self, index: u32) -> Vec<VolumeName> {
        let own = self.loans().filter(|slot| slot.0 == index);
        own.filter_map(|slot| Some((slot.1.clone(), self.id_of(slot)?))).collect()
    }

    /// Makes an instance give up the borrowed volumes with the selected names.
    pub(crate) fn end_loans(&mut self, index: u32, is_selected: impl Fn(&str) -> bool) {
        for (slot, loan) in &mut self.borrowed {
            if slot.0 == index && is_selected(&slot.2) {
                *loan = Loan::Ended;
            }
        }
    }

    /// Says that the borrowed volumes of the selected instances stay as they are.
    pub(super) fn kept_lines(&self, is_selected: impl Fn(u32) -> bool) -> Vec<Message> {
        let ids = self.loans().filter(|slot| is_selected(slot.0)).filter_map(|it| self.id_of(it));
        lines(ids.map(Code::KeepsBorrowed).collect())
    }

    /// Returns the sites with volumes that an instance has not given up, and the volumes' names.
    fn kept_volumes<'a>(
        &self,
        state: &'a State,
        holdings: &'a Holdings,
        (index, role, _): &Slot,
    ) -> Vec<(&'a Site, &'a str)> {
        let sites = holdings.sites(*index).iter();
        let sites = sites.filter(|it| it.role == *role && self.abandonment(it).is_none());
        sites
            .flat_map(|site| self.volumes(state, site).into_iter().map(move |it| (site, it.0)))
            .collect()
    }

    /// Returns whether a copy is in a gone agent's trash, and the instance borrows a volume of that
    /// name. A site lists such copies, so that other instances do not start empty. This instance
    /// waits for its borrowed volume anyway, so the copy must not count as its volume or its home.
    pub(super) fn is_trashed_copy_of_loan(
        &self,
        state: &State,
        site: &Site,
        (name, volume): (&str, &Resource),
    ) -> bool {
        state.level >= level::BORROWED_COPIES
            && state.gone_agent(&site.agent_id).is_some_and(|gone| {
                self.borrows(&(site.index, site.role.clone(), name.to_owned()))
                    && gone.kept_volumes().all(|it| it != volume)
            })
    }

    pub(super) fn has_volume(&self, state: &State, holdings: &Holdings, slot: &Slot) -> bool {
        self.kept_volumes(state, holdings, slot).iter().any(|(_, name)| *name == slot.2)
    }
}

impl Holdings {
    /// Adds a service's borrowed volumes to the sites that the labels give.
    pub(super) fn add_borrowed(&mut self, state: &State, service: &Service) {
        for slot in service.loans() {
            // A volume of the instance's own is the newer one. Restored masters may not know that
            // it has ended the loan.
            if !service.has_volume(state, self, slot) {
                self.add_loan(state, service, slot);
            }
        }
    }

    fn add_loan(&mut self, state: &State, service: &Service, slot: &Slot) {
        let (Some(id), (index, role, name)) = (service.id_of(slot), slot) else { return };
        let mut sites = self.sites(*index).to_vec();
        for agent_id in self.agents_with_unlabeled(id.as_str()) {
            let found = match (state.agent(agent_id), state.gone_agent(agent_id)) {
                (Some(agent), _) => agent.borrowable(role, &id).zip(Some(&agent.checkpoint_id)),
                (None, Some(gone)) => {
                    gone.resources.find_volume(role, &id).zip(Some(&gone.checkpoint_id))
                }
                (None, None) => None,
            };
            let Some((volume, place)) = found else { continue };
            let part = (Part::Volume(name.clone()), volume.clone());
            match sites.iter_mut().find(|it| it.agent_id == *agent_id && it.role == *role) {
                Some(site) => site.parts.push(part),
                None => sites.push(Site {
                    index: *index,
                    agent_id: agent_id.clone(),
                    checkpoint_id: place.clone(),
                    role: role.clone(),
                    parts: vec![part],
                }),
            }
        }
        self.sites.insert_mut(*index, sites);
    }
}

impl Agent {
    /// Returns the current copy of a volume that no service has made.
    pub(crate) fn borrowable(&self, role: &Role, id: &VolumeId) -> Option<&Resource> {
        let volume = self.total.find_volume(role, id);
        volume.filter(|it| is_borrowed(it) && !self.is_trashed(it) && !self.is_inactive_copy(it))
    }
}

impl State {
    /// Returns the instance that a resource is reserved for, or that has borrowed it.
    #[must_use]
    pub fn user_of<'a>(&self, resource: &'a Resource) -> Option<Owner<'a>> {
        owner(resource).or_else(|| {
            let (id, role) = (resource.volume_id()?, resource.reservation_role()?);
            readings(id.as_str()).find_map(|(InstanceId { service, index }, name)| {
                let borrows =
                    self.service(service)?.borrows(&(index, role.clone(), name.to_owned()));
                borrows.then(|| Owner { service, index, part: Part::Volume(name.to_owned()) })
            })
        })
    }

    /// Returns the service that gives this id, `SERVICE-INDEX-NAME`, to a volume of its own.
    pub(crate) fn creator_of_id<'a>(&self, role: &Role, id: &'a str) -> Option<&'a str> {
        readings(id).find_map(|(instance, name)| {
            let service = self.service(instance.service)?;
            // An instance that a scale-up adds can borrow the volume, and one that has done so
            // waits for it.
            let is_its_own = service.definition.role == *role
                && service.definition.volume(name).is_some()
                && instance.index < service.desired()
                && !service.borrowed.contains_key(&(instance.index, role.clone(), name.to_owned()));
            is_its_own.then_some(instance.service)
        })
    }

    /// Finds the existing volume for a slot. Returns its id and agent, and any reason that the
    /// instance may not borrow it.
    pub(super) fn find_loan(
        &self,
        service: &Service,
        holdings: &Holdings,
        slot: &Slot,
    ) -> Option<(VolumeId, AgentId, Option<Code>)> {
        let id = service.id_of(slot)?;
        let agents = holdings.agents_with_unlabeled(id.as_str()).filter_map(|it| self.agent(it));
        let mut copies = agents.filter_map(|it| Some((it, it.borrowable(&slot.1, &id)?)));
        let (agent, volume) = copies.next()?;
        let kept = service.kept_volumes(self, holdings, slot);
        let obstacle = if let Some((other, _)) = copies.next() {
            Some(Code::VolumeAlsoOn(other.id.clone()))
        } else if let Some(Owner { service, index, .. }) = self.user_of(volume) {
            Some(Code::BorrowedBy(InstanceId { service, index }.to_string()))
        } else if !self.guarded_roles().may_use(volume, service.principal.as_ref()) {
            Some(Code::VolumeOfOtherPrincipal)
        } else if let Some(maker) = agent.owner(volume).filter(|it| self.framework(it).is_some()) {
            Some(Code::VolumeOfFramework(maker.clone()))
        } else if volume.shared {
            Some(Code::VolumeShared)
        } else if let Some((site, _)) = kept.iter().find(|it| it.0.agent_id != agent.id) {
            Some(Code::OtherVolumesOn(site.agent_id.clone()))
        } else if service.borrowed.len() >= BORROWED_MAX {
            Some(Code::TooManyBorrowed(BORROWED_MAX))
        } else {
            // The scheduler checks `spread`, as for any instance that returns to its volumes.
            let (placement, taken) = (&service.definition.placement, &BTreeSet::new());
            let unmet = Chooser { state: self, placement, taken }.check(agent).err();
            unmet.map(|rule| Code::BreaksPlacement(rule.into()))
        };
        Some((id.clone(), agent.id.clone(), obstacle))
    }

    /// Borrows the existing volumes that the instances lack. Only a request does this, so that an
    /// authorized caller has asked for it and reads about it.
    pub(super) fn borrow_volumes(&self, revised: &mut Revised, action: &ServiceAction) {
        let adds = matches!(action, ServiceAction::Apply { .. } | ServiceAction::Scale { .. });
        if !adds || self.level < level::BORROWED_VOLUMES {
            return;
        }
        let Revised { service, change, differences } = revised;
        let (old, definition) = (self.service(service.name()), Arc::clone(&service.definition));
        let mut loans = std::mem::take(&mut service.borrowed);
        // A volume that was dropped from the definition and returns is checked anew.
        loans.retain(|slot, _| service.defines(slot) && old.is_some_and(|it| it.defines(slot)));
        service.borrowed = loans;
        let (mut holdings, mut taken) = (Holdings::of_record(self, service), Vec::new());
        for volume in &definition.volumes {
            let before = old.and_then(|it| it.definition.volume(&volume.name));
            if before.is_some_and(|it| it.size != volume.size)
                && service.loans().any(|slot| slot.2 == volume.name)
            {
                differences.push(Code::BorrowedNotResized(volume.name.clone()).into());
            }
            for index in 0..service.desired() {
                let slot = (index, definition.role.clone(), volume.name.clone());
                let found = self.find_loan(service, &holdings, &slot);
                let found = found.filter(|_| !service.borrowed.contains_key(&slot));
                let Some((id, agent_id, obstacle)) = found else { continue };
                if service.has_volume(self, &holdings, &slot) {
                    // The loan was on the record of a deleted service, removed with its last agent.
                    let is_forgotten = old.is_none() && self.level >= level::ENDED_LOANS;
                    if is_forgotten && service.borrowed.len() < BORROWED_MAX {
                        service.borrowed.insert(slot, Loan::Ended);
                    }
                } else if obstacle.is_none() {
                    holdings.add_loan(self, service, &slot);
                    service.borrowed.insert(slot, Loan::Current);
                    taken.push(Code::Borrows(definition.instance_name(index), id, agent_id));
                }
            }
        }
        if *change == ServiceChange::Unchanged && !taken.is_empty() {
            *change = ServiceChange::Updated;
        }
        differences.extend(lines(taken));
    }
}
