//! The operations of the reference model and their effect on a map of amounts.

use std::collections::BTreeMap;

use proptest::prelude::*;

/// A requested operation. Roles are `ads` and `web`; amounts are small, so that operations
/// conflict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Request {
    Reserve {
        name: &'static str,
        role: &'static str,
        amount: i64,
    },
    Unreserve {
        name: &'static str,
        role: &'static str,
        amount: i64,
    },
    Move {
        role: &'static str,
        to: &'static str,
        amount: i64,
    },
    Create {
        role: &'static str,
        id: &'static str,
        size: i64,
    },
    Destroy {
        role: &'static str,
        id: &'static str,
        size: i64,
    },
    Grow {
        role: &'static str,
        id: &'static str,
        size: i64,
        by: i64,
    },
    Shrink {
        role: &'static str,
        id: &'static str,
        size: i64,
        by: i64,
    },
    /// A framework's launch of one task that uses these resources.
    Launch {
        name: &'static str,
        role: &'static str,
        id: &'static str,
        amount: i64,
    },
}

impl Request {
    /// Returns the verb and arguments of the script line, without agent and operation id.
    pub(super) fn words(&self) -> (&'static str, String) {
        match self {
            Self::Reserve { name, role, amount } => ("reserve", format!("{name}:{amount}@{role}")),
            Self::Unreserve { name, role, amount } => {
                ("unreserve", format!("{name}:{amount}@{role}"))
            }
            Self::Move { role, to, amount } => {
                ("reserve", format!("disk:{amount}@{to} from=disk:{amount}@{role}"))
            }
            Self::Create { role, id, size } => ("create", format!("disk:{size}@{role}#{id}")),
            Self::Destroy { role, id, size } => ("destroy", format!("disk:{size}@{role}#{id}")),
            Self::Grow { role, id, size, by } => {
                ("grow", format!("disk:{size}@{role}#{id} by=disk:{by}@{role}"))
            }
            Self::Shrink { role, id, size, by } => {
                ("shrink", format!("disk:{size}@{role}#{id} by={by}"))
            }
            Self::Launch { name, role, id, amount } => {
                ("launch", super::text(&(name, role, id), *amount))
            }
        }
    }
    /// Returns whether the operation fails validation, whose rejections are not stored under a key.
    pub(super) fn is_malformed(&self) -> bool {
        matches!(self, Self::Shrink { size, by, .. } if by >= size)
    }
    pub(super) fn may_fail(&self) -> bool {
        matches!(self, Self::Create { .. })
    }
}

/// Amounts by name, role and volume.
pub(super) type Amounts = BTreeMap<(&'static str, &'static str, &'static str), i64>;

/// Applies an operation. Returns `false` if it does not fit.
pub(super) fn try_apply(amounts: &mut Amounts, request: &Request) -> bool {
    let get = |amounts: &Amounts, key| amounts.get(&key).copied().unwrap_or_default();
    let shift = |amounts: &mut Amounts, from, to, amount| {
        if get(amounts, from) < amount {
            return false;
        }
        *amounts.entry(from).or_default() -= amount;
        *amounts.entry(to).or_default() += amount;
        amounts.retain(|_, amount| *amount > 0);
        true
    };
    match *request {
        Request::Reserve { name, role, amount } => {
            shift(amounts, (name, "", ""), (name, role, ""), amount)
        }
        Request::Unreserve { name, role, amount } => {
            shift(amounts, (name, role, ""), (name, "", ""), amount)
        }
        Request::Move { role, to, amount } => {
            shift(amounts, ("disk", role, ""), ("disk", to, ""), amount)
        }
        Request::Create { role, id, size } => {
            get(amounts, ("disk", role, id)) == 0
                && shift(amounts, ("disk", role, ""), ("disk", role, id), size)
        }
        Request::Destroy { role, id, size } => {
            get(amounts, ("disk", role, id)) == size
                && shift(amounts, ("disk", role, id), ("disk", role, ""), size)
        }
        Request::Grow { role, id, size, by } => {
            get(amounts, ("disk", role, id)) == size
                && shift(amounts, ("disk", role, ""), ("disk", role, id), by)
        }
        Request::Shrink { role, id, size, by } => {
            get(amounts, ("disk", role, id)) == size
                && by < size
                && shift(amounts, ("disk", role, id), ("disk", role, ""), by)
        }
        // A launch changes no amounts. Its resources must exist, and a volume must be used whole.
        Request::Launch { name, role, id, amount } => {
            let available = get(amounts, (name, role, id));
            if id.is_empty() { available >= amount } else { available == amount }
        }
    }
}

pub(super) fn any_request() -> impl Strategy<Value = Request> {
    let role = || prop_oneof![3 => Just("ads"), 1 => Just("web")];
    let name = prop_oneof![1 => Just("cpus"), 3 => Just("disk")];
    let id = || prop_oneof![Just("v1"), Just("v2"), Just("v3")];
    let amount = || prop_oneof![1i64..4, Just(10), Just(20)];
    let sized = move || (role(), id(), prop_oneof![Just(10i64), Just(11), Just(9), Just(20)]);
    prop_oneof![
        4 => (name.clone(), role(), amount())
            .prop_map(|(name, role, amount)| Request::Reserve { name, role, amount }),
        2 => (name, role(), amount())
            .prop_map(|(name, role, amount)| Request::Unreserve { name, role, amount }),
        1 => amount().prop_map(|amount| Request::Move { role: "ads", to: "web", amount }),
        4 => sized().prop_map(|(role, id, size)| Request::Create { role, id, size }),
        2 => sized().prop_map(|(role, id, size)| Request::Destroy { role, id, size }),
        2 => (sized(), 1i64..3)
            .prop_map(|((role, id, size), by)| Request::Grow { role, id, size, by }),
        2 => (sized(), 1i64..12)
            .prop_map(|((role, id, size), by)| Request::Shrink { role, id, size, by }),
    ]
}
