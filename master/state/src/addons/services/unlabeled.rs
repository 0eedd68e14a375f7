//! Volumes that have the id of an instance's volume but not its labels, such as one made for an
//! import. The instance would start on an empty volume beside it, so it waits until it has borrowed
//! the volume. It also waits for a borrowed volume that is missing.

use super::borrowed::{Loan, Slot};
use super::definition::Volume;
use super::holdings::Holdings;
use super::record::Service;
use crate::State;
use crate::command::service::ServiceAction;
use crate::command::{Code, Message, level};
use crate::reservations::safeguards::SafeguardKind;

impl State {
    /// Returns the volumes that an instance would get new and empty.
    pub(crate) fn lacking_volumes<'a>(
        &self,
        service: &'a Service,
        holdings: &Holdings,
        index: u32,
    ) -> Vec<&'a Volume> {
        let home = service.home(self, holdings, index).site();
        let held = home.map(|site| service.volumes(self, site)).unwrap_or_default();
        let wanted = service.target(index).1.volumes.iter();
        wanted.filter(|volume| held.iter().all(|(name, _)| *name != volume.name)).collect()
    }

    /// Describes a volume that an instance would pass over, and how to make the instance use it.
    pub(crate) fn passed_over(
        &self,
        service: &Service,
        holdings: &Holdings,
        index: u32,
    ) -> Option<Message> {
        let (_, definition) = service.target(index);
        definition.volumes.iter().find_map(|volume| {
            let (instance, name) = (definition.instance_name(index), &volume.name);
            if self.level >= level::BORROWED_VOLUMES {
                let slot = (index, definition.role.clone(), name.clone());
                return self.awaited_loan(service, holdings, &slot).map(Message::from);
            }
            let id = format!("{instance}-{name}");
            let mut agents = holdings.agents_with_unlabeled(&id).filter_map(|it| self.agent(it));
            let agent = agents.find(|agent| {
                let found = id.parse().ok();
                let found = found.and_then(|id| agent.total.find_volume(&definition.role, &id));
                let is_trashed =
                    |it| agent.safeguard(it).is_some_and(|it| it.kind() == SafeguardKind::Trashed);
                found.is_some_and(|it| !is_trashed(it))
            })?;
            self.lacking_volumes(service, holdings, index).contains(&volume).then(|| {
                Code::Unlabeled(definition.name.clone(), index, name.clone(), agent.id.clone())
                    .into()
            })
        })
    }

    fn awaited_loan(&self, service: &Service, holdings: &Holdings, slot: &Slot) -> Option<Code> {
        let reason = match service.borrowed.get(slot) {
            Some(Loan::Ended) => return None,
            Some(Loan::Current) => Code::BorrowedMissing(
                service.definition.instance_name(slot.0),
                service.id_of(slot)?,
            ),
            None => {
                let (id, agent_id, obstacle) = self.find_loan(service, holdings, slot)?;
                Code::NotBorrowed(
                    id,
                    agent_id,
                    obstacle.unwrap_or(Code::BorrowingNotRequested).into(),
                )
            }
        };
        (!service.has_volume(self, holdings, slot)).then_some(reason)
    }

    /// Returns the warning for a request after which an instance waits for this reason.
    pub(super) fn unlabeled_warning(
        &self,
        service: &Service,
        action: &ServiceAction,
    ) -> Option<Message> {
        let adds = matches!(action, ServiceAction::Apply { .. } | ServiceAction::Scale { .. });
        if !adds || self.level < level::RESTORE_HOLDS || service.definition.volumes.is_empty() {
            return None;
        }
        let holdings = Holdings::of_record(self, service);
        let found = (0..service.desired()).find_map(|it| self.passed_over(service, &holdings, it));
        found.map(|reason| Code::InstanceWaits(reason).into())
    }
}
