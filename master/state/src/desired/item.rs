//! One entry of a file.

use std::collections::BTreeMap;

use resources::resource::stack::Stack;
use resources::resource::value::{Scalar, Value};
use resources::resource::{Label, Labels, Reservation, ReservationKind, Resource};
use resources::types::id::{Principal, VolumeId};

use super::catalog::Subject;
use super::{DeclaredPlacement, ItemKind, ItemName, PlacementKey, Refusal};
use crate::State;

/// Amounts by resource name. A volume has only `disk`.
pub type Amounts = BTreeMap<String, Value>;

/// The principal that a reservation or volume records. It may record none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner(pub Option<Principal>);

/// A volume or reservation as it should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    /// Its identity, which must be valid as a volume's id. With `stack`, it is only for display.
    pub name: ItemName,
    /// The identity of a reservation without a name.
    pub stack: Option<Stack>,
    /// Empty if it must be absent, or has only volumes.
    pub amounts: Amounts,
    /// Whether it must not exist.
    pub is_absent: bool,
    /// The volumes of a reservation. If this is set, `amounts` count no volume, listed or not.
    pub volumes: Option<Vec<Self>>,
    /// An agent's id, id suffix or hostname.
    pub agent: Option<String>,
    pub placement: DeclaredPlacement,
    /// The labels of its reservation, without the one that has its name.
    pub labels: Option<Labels>,
    /// The default is the caller, or for a nested volume the owner of its reservation.
    pub owner: Option<Owner>,
    /// A volume's container path.
    pub path: Option<String>,
    /// Whether a volume is protected.
    pub protected: Option<bool>,
    /// Whether a volume is shared.
    pub shared: Option<bool>,
    /// Whether a new volume is withheld until an import has filled it.
    pub awaits_import: bool,
}

impl Item {
    pub(super) fn subject(&self) -> Subject {
        self.stack.clone().map_or_else(|| Subject::Name(self.name.clone()), Subject::Stack)
    }

    /// Returns the volumes that are listed under a reservation.
    #[must_use]
    pub fn nested(&self) -> &[Self] {
        self.volumes.as_deref().unwrap_or_default()
    }

    pub(super) fn and_nested(&self) -> impl Iterator<Item = &Self> {
        [self].into_iter().chain(self.nested())
    }

    /// Returns its own amount of disk and the sizes of its volumes.
    pub(super) fn disk_sizes(&self) -> impl Iterator<Item = Scalar> {
        self.and_nested().filter_map(|it| Some(it.amounts.get("disk")?.quantity()))
    }

    /// Returns whether it asks for no resources.
    pub(super) fn is_empty(&self) -> bool {
        self.and_nested().all(|it| it.amounts.is_empty())
    }

    pub(super) fn volume_id(&self) -> Option<VolumeId> {
        VolumeId::parse(&self.name.name).ok().filter(|_| self.name.kind == ItemKind::Volume)
    }

    pub(super) fn key(&self, stack: &Stack) -> PlacementKey {
        (stack.clone(), self.volume_id())
    }

    /// Returns whether one of its resources counts towards `amounts`.
    pub(super) fn counts(&self, part: &Resource) -> bool {
        self.volumes.is_none() || !part.is_persistent_volume() && part.is_dynamically_reserved()
    }

    /// Returns its reservation without the label that has its name.
    pub(super) fn unnamed(&self, caller: Option<&Principal>) -> Reservation {
        Reservation {
            kind: ReservationKind::Dynamic,
            role: self.name.role.clone(),
            principal: self.owner.as_ref().map_or(caller, |it| it.0.as_ref()).cloned(),
            labels: self.labels.clone().unwrap_or_default(),
        }
    }

    /// Returns the stack that it gets if it is created.
    pub(super) fn new_stack(&self, caller: Option<&Principal>) -> Stack {
        self.stack.clone().unwrap_or_else(|| {
            let unnamed = self.unnamed(caller);
            let mut labels = unnamed.labels.as_slice().to_vec();
            let value = Some(self.name.name.as_str().into());
            labels.push(Label { key: self.name.kind.label().into(), value });
            Stack::from(vec![Reservation { labels: labels.into(), ..unnamed }])
        })
    }

    /// Returns the stack that it has, given one of its resources. A named reservation includes its
    /// refinements.
    pub(super) fn stack_of(&self, part: &Resource) -> Stack {
        if self.name.kind == ItemKind::Reservation && self.stack.is_none() {
            part.reservations.iter().take(1).cloned().collect()
        } else {
            part.reservations.clone()
        }
    }

    /// Compares the keys that no operation can change with one of its resources.
    pub(super) fn check_fixed(&self, part: &Resource) -> Result<(), Refusal> {
        let stack = self.stack_of(part);
        let Some(top) = stack.last().filter(|_| self.stack.is_none()) else { return Ok(()) };
        if let Some(mount) = part.disk.as_ref().and_then(|it| it.volume.as_ref())
            && self.path.as_ref().is_some_and(|path| *path != mount.container_path)
        {
            return Err(Refusal::Fixed(format!("the path '{}'", mount.container_path)));
        }
        if self.shared.is_some_and(|it| it != part.shared) {
            return Err(Refusal::Fixed(format!("`shared: {}`", part.shared)));
        }
        let is_volume = self.name.kind == ItemKind::Volume;
        let recorded = if is_volume { part.creator() } else { top.principal.as_ref() };
        // A volume without a creator belongs to the principal of its reservation.
        let owners = [recorded, recorded.or(top.principal.as_ref())];
        if self.owner.as_ref().is_some_and(|it| !owners.contains(&it.0.as_ref())) {
            let name = owners[1].map_or("", Principal::as_str);
            return Err(Refusal::Fixed(format!("the principal '{name}'")));
        }
        let labels = top.labels.as_slice().iter();
        let labels = labels.filter(|it| it.key.as_str() != self.name.kind.label());
        if self.labels.as_ref().is_some_and(|it| labels.clone().ne(it.as_slice())) {
            let pair =
                |it: &Label| format!("{}: {}", it.key, it.value.as_deref().unwrap_or("null"));
            let pairs = Vec::from_iter(labels.map(pair)).join(", ");
            return Err(Refusal::Fixed(format!("`labels: {{{pairs}}}`")));
        }
        Ok(())
    }

    /// Returns the service that gives this id to a volume of its own.
    pub(super) fn service(&self, state: &State) -> Option<&str> {
        let id = (self.name.kind == ItemKind::Volume).then_some(&self.name.name)?;
        state.service_naming_volume(&self.name.role, id)
    }
}
