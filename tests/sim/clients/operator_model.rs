//! An operator's model of one role on one agent, and the JSON of its calls. Only that operator
//! changes the role, so it can predict the role's resources.

use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Map, Value, json};

/// The resources that are reserved for the role.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RoleResources {
    pub(crate) cpus: u64,
    /// Reserved disk outside the volume, in MB.
    pub(crate) disk: u64,
    /// Size of the volume in MB. The volume always has the same id.
    pub(crate) volume: Option<u64>,
}

/// One operation on the role's resources.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Reserve { cpus: u64, disk: u64 },
    Unreserve { cpus: u64, disk: u64 },
    Create { size: u64 },
    Destroy,
    Grow { by: u64 },
    Shrink { by: u64 },
}

impl Change {
    /// Returns whether the change competes with other clients for unreserved resources.
    pub(crate) const fn is_contended(self) -> bool {
        matches!(self, Self::Reserve { .. })
    }
}

impl RoleResources {
    /// Returns the resources after `change` has been applied.
    pub(crate) fn after(self, change: Change) -> Self {
        let Self { cpus, disk, volume } = self;
        let size = volume.unwrap_or_default();
        match change {
            Change::Reserve { cpus: added, disk: disk_mb } => {
                Self { cpus: cpus + added, disk: disk + disk_mb, volume }
            }
            Change::Unreserve { cpus: removed, disk: disk_mb } => {
                Self { cpus: cpus - removed, disk: disk - disk_mb, volume }
            }
            Change::Create { size } => Self { cpus, disk: disk - size, volume: Some(size) },
            Change::Destroy => Self { cpus, disk: disk + size, volume: None },
            Change::Grow { by } => Self { cpus, disk: disk - by, volume: Some(size + by) },
            Change::Shrink { by } => Self { cpus, disk: disk + by, volume: Some(size - by) },
        }
    }
}

/// The expected state of one role on one agent.
#[derive(Debug, Clone)]
pub(crate) struct RoleModel {
    /// Number of the agent's machine.
    pub(crate) agent: u64,
    pub(crate) role: String,
    /// The possible states. There is more than one after a call without a key whose outcome is
    /// unknown; the role then gets no further calls.
    pub(crate) possible_states: Vec<RoleResources>,
    /// Whether the agent may have failed to create the volume. The next call destroys it, so it is
    /// gone in either case.
    pub(crate) is_volume_uncertain: bool,
}

impl RoleModel {
    pub(crate) fn new(agent: u64, role: String) -> Self {
        Self {
            agent,
            role,
            possible_states: vec![RoleResources::default()],
            is_volume_uncertain: false,
        }
    }

    /// Returns the state if only one is possible.
    pub(crate) fn known_state(&self) -> Option<RoleResources> {
        match self.possible_states[..] {
            [state] => Some(state),
            _ => None,
        }
    }

    /// Picks a random change that is valid in the current state.
    pub(crate) fn choose(&self, random: &mut StdRng) -> Option<Change> {
        let RoleResources { cpus, disk, volume } = self.known_state()?;
        if self.is_volume_uncertain {
            return Some(Change::Destroy);
        }
        let up_to = |random: &mut StdRng, max: u64| random.random_range(1..=max);
        Some(match (random.random_range(0..10), volume) {
            (0..3, None) if disk > 0 => Change::Create { size: up_to(random, disk) },
            (0..2, Some(_)) => Change::Destroy,
            (2..4, Some(_)) if disk > 0 => Change::Grow { by: up_to(random, disk) },
            (4..6, Some(size)) if size > 1 => Change::Shrink { by: up_to(random, size - 1) },
            (6..8, _) if cpus > 0 => {
                let disk = random.random_range(0..=disk);
                Change::Unreserve { cpus: up_to(random, cpus), disk }
            }
            _ => {
                // CPUs run out quickly. Reserving only disk keeps volume operations going.
                let cpus = if random.random_bool(0.5) { random.random_range(1..20) } else { 0 };
                let disk = random.random_range(1..400);
                Change::Reserve { cpus, disk }
            }
        })
    }

    fn volume(&self, size: u64) -> Value {
        let mut volume = reserved(&self.role, "disk", size);
        volume["disk"] = json!({
            "persistence": {"id": "v"},
            "volume": {"container_path": "data", "mode": "RW"},
        });
        volume
    }

    /// Returns the type and body of the change as a Mesos `Offer.Operation`.
    pub(crate) fn operation(&self, change: Change) -> (&'static str, Value) {
        let amounts = |cpus, disk| {
            let all = [("cpus", cpus), ("disk", disk)];
            let nonzero = all.into_iter().filter(|(_, amount)| *amount > 0);
            nonzero.map(|(name, amount)| reserved(&self.role, name, amount)).collect::<Vec<_>>()
        };
        let size = self.known_state().and_then(|state| state.volume).unwrap_or_default();
        let volume = self.volume(size);
        match change {
            Change::Reserve { cpus, disk } => {
                ("RESERVE", json!({"resources": amounts(cpus, disk)}))
            }
            Change::Unreserve { cpus, disk } => {
                ("UNRESERVE", json!({"resources": amounts(cpus, disk)}))
            }
            Change::Create { size } => ("CREATE", json!({"volumes": [self.volume(size)]})),
            Change::Destroy => ("DESTROY", json!({"volumes": [volume]})),
            Change::Grow { by } => (
                "GROW_VOLUME",
                json!({"volume": volume, "addition": reserved(&self.role, "disk", by)}),
            ),
            Change::Shrink { by } => {
                ("SHRINK_VOLUME", json!({"volume": volume, "subtract": {"value": by}}))
            }
        }
    }
}

/// Builds a scalar resource that is reserved for `role`.
pub(crate) fn reserved(role: &str, name: &str, amount: u64) -> Value {
    json!({
        "name": name,
        "type": "SCALAR",
        "scalar": {"value": amount},
        "reservations": [{"type": "DYNAMIC", "role": role}],
    })
}

/// Builds the operator call for one operation.
pub(crate) fn call(agent_id: &str, kind: &str, mut body: Value) -> Value {
    let kind = match kind {
        "RESERVE" | "UNRESERVE" => format!("{kind}_RESOURCES"),
        "CREATE" | "DESTROY" => format!("{kind}_VOLUMES"),
        other => other.to_owned(),
    };
    body["agent_id"] = json!({"value": agent_id});
    let mut call = Map::from_iter([(kind.to_lowercase(), body)]);
    call.insert("type".to_owned(), json!(kind));
    Value::Object(call)
}

/// Builds the body of a transaction.
pub(crate) fn transaction(operations: Vec<(&str, (&str, Value))>) -> Value {
    let operations = operations.into_iter().map(|(agent_id, (kind, body))| {
        let mut operation = Map::from_iter([(kind.to_lowercase(), body)]);
        operation.insert("type".to_owned(), json!(kind));
        operation.insert("agent_id".to_owned(), json!(agent_id));
        Value::Object(operation)
    });
    json!({"operations": operations.collect::<Vec<_>>()})
}
