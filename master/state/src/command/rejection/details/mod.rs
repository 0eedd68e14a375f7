//! User-facing details of a rejection: the object, the requested and available amounts, the
//! blockers and a hint. They are rendered by the API layer and are not replicated. `refusals.rs`
//! covers the nested reasons.

mod refusals;

use resources::resource::Resource;
use resources::resource::value::Scalar;
use resources::types::id::{AgentId, OperationId};

use super::Rejection;
use crate::command::limits::{PENDING_ORDERS_MAX, TRANSACTION_OPERATIONS_MAX};
use crate::values::{SafeguardKind, TaskName};

const IN_USE_HINT: &str = "Wait until the tasks that use it have ended, or kill them";

impl Rejection {
    /// Returns the rejected object, such as `agent c-S0` or `volume ads/v1 on agent c-S0`.
    #[must_use]
    pub fn object(&self) -> String {
        match self.root() {
            Self::VolumeExists { agent_id, role, volume_id, .. } => {
                format!("volume {role}/{volume_id} on agent {agent_id}")
            }
            Self::VolumesNotFound { agent_id, volumes, .. }
            | Self::VolumesInUse { agent_id, volumes, .. }
            | Self::VolumesGuarded { agent_id, volumes, .. } => {
                format!("{} on agent {agent_id}", names(volumes).join(", "))
            }
            Self::Framework { framework_id, .. } => format!("framework {framework_id}"),
            Self::Drill { .. } => "the drill".to_owned(),
            Self::Team { role, .. } => format!("team {role}"),
            Self::Token { .. } => "join token".to_owned(),
            Self::Principal { name, .. } => format!("principal {name}"),
            Self::Secret { id, .. } => format!("secret {id}"),
            Self::Service { name, .. } => format!("service {name}"),
            Self::Quota { role, .. } => format!("quota of role {role}"),
            Self::Maintenance { refusal } => refusal.object(),
            Self::SharesRemain { agent_id, volume, .. } => {
                format!("{} on agent {agent_id}", name(volume))
            }
            Self::DuplicateOperation { operation_id } => format!("operation {operation_id}"),
            Self::KeyReused { key, .. } => format!("key {key}"),
            Self::KeyTableFull { quota, .. } => quota.to_string(),
            Self::TooLarge { .. } => "command".to_owned(),
            Self::PlanOutdated | Self::TransactionSize { .. } => "transaction".to_owned(),
            Self::ClusterFormed { cluster_id } => format!("cluster {cluster_id}"),
            Self::Registration(_) => "registration".to_owned(),
            Self::NotTheCluster { .. } => "the masters".to_owned(),
            Self::Fault { index, .. } => format!("log entry {index}"),
            Self::UnknownAgent { agent_id }
            | Self::Invalid { agent_id, .. }
            | Self::Insufficient { agent_id, .. }
            | Self::Overloaded { agent_id, .. }
            | Self::Regressed { agent_id, .. }
            | Self::Diverged { agent_id }
            | Self::VersionMismatch { agent_id, .. }
            | Self::Activation { agent_id, .. }
            | Self::Reconcile { agent_id, .. }
            | Self::NeverIssued { agent_id, .. } => format!("agent {agent_id}"),
            Self::Member { position, .. } => format!("operation {position} of the transaction"),
        }
    }

    /// Returns the requested items with their amounts.
    #[must_use]
    pub fn wanted(&self) -> Vec<String> {
        match self.root() {
            Self::UnknownAgent { agent_id } => vec![format!("agent {agent_id}")],
            Self::Invalid { operation, .. } => vec![format!("a valid {operation}")],
            Self::VolumeExists { volume_id, .. } => vec![format!("1 new volume {volume_id}")],
            Self::VolumesNotFound { volumes, .. } => texts(volumes),
            Self::Insufficient { wanted, .. } => texts(wanted),
            Self::SharesRemain { .. } => vec!["0 further shares".to_owned()],
            Self::VolumesInUse { .. } => vec!["0 tasks that use it".to_owned()],
            Self::VolumesGuarded { guard, .. } => vec![format!("a volume that is not {guard}")],
            Self::Framework { refusal, .. } => vec![refusal.wanted().to_owned()],
            Self::Quota { refusal, .. } => vec![refusal.wanted()],
            Self::Drill { .. } => vec!["one drill on a healthy cluster".to_owned()],
            Self::PlanOutdated | Self::Token { .. } | Self::Team { .. } => Vec::new(),
            Self::Principal { refusal, .. } => vec![refusal.wanted().to_owned()],
            Self::Secret { refusal, .. } => vec![refusal.wanted().to_owned()],
            Self::Service { refusal, .. } => vec![refusal.wanted().to_owned()],
            Self::Activation { refusal, .. } => vec![refusal.wanted().to_owned()],
            Self::Reconcile { .. } => vec!["one choice for each object that differs".to_owned()],
            Self::Maintenance { refusal } => vec![refusal.wanted()],
            Self::Overloaded { pending, .. } => {
                vec![format!("{} unconfirmed orders", pending.saturating_add(1))]
            }
            Self::Regressed { confirmed_seq, .. } => vec![format!("order {confirmed_seq}")],
            Self::Diverged { .. } => vec!["the resources of the log".to_owned()],
            Self::VersionMismatch { wanted, .. } => vec![format!("version {wanted}")],
            Self::DuplicateOperation { operation_id } => {
                vec![format!("1 new operation {operation_id}")]
            }
            Self::KeyReused { key, .. } => vec![format!("the first command of key {key}")],
            Self::KeyTableFull { keys, .. } => vec![format!("{} keys", keys.saturating_add(1))],
            Self::TooLarge { bytes, .. } => vec![format!("{bytes} bytes")],
            Self::TransactionSize { operations } => vec![format!("{operations} operations")],
            Self::ClusterFormed { .. } => vec!["a cluster without an id".to_owned()],
            Self::NeverIssued { upto, .. } => vec![format!("order {upto}")],
            Self::Registration(refusal) => refusal.wanted().into_iter().collect(),
            Self::Fault { .. } | Self::Member { .. } | Self::NotTheCluster { .. } => Vec::new(),
        }
    }

    /// Returns the available items with their amounts. The list is empty if there are none.
    #[must_use]
    pub fn available(&self) -> Vec<String> {
        match self.root() {
            Self::VolumeExists { existing, .. } => vec![existing.to_string()],
            Self::VolumesNotFound { available, .. } | Self::Insufficient { available, .. } => {
                texts(available)
            }
            Self::SharesRemain { shares, .. } => vec![format!("{shares} further shares")],
            Self::VolumesInUse { tasks, .. } => {
                vec![format!("{} tasks that use it", tasks.len().max(1))]
            }
            Self::VolumesGuarded { guard, .. } => vec![format!("one that is {guard}")],
            Self::Overloaded { .. } => vec![format!("{PENDING_ORDERS_MAX} unconfirmed orders")],
            Self::Regressed { applied_seq, .. } => vec![format!("order {applied_seq}")],
            Self::VersionMismatch { found, .. } => vec![format!("version {found}")],
            Self::KeyReused { index, .. } => vec![format!("the command at index {index}")],
            Self::KeyTableFull { keys_max, bytes_max, .. } => {
                vec![format!("{keys_max} keys"), format!("{bytes_max} bytes")]
            }
            Self::TooLarge { bytes_max, .. } => vec![format!("{bytes_max} bytes")],
            Self::TransactionSize { .. } => {
                vec![format!("{TRANSACTION_OPERATIONS_MAX} operations")]
            }
            Self::ClusterFormed { cluster_id } => vec![format!("cluster {cluster_id}")],
            Self::NeverIssued { given, .. } => vec![format!("order {given}")],
            Self::Registration(refusal) => refusal.available().into_iter().collect(),
            Self::Quota { refusal, .. } => refusal.available().into_iter().collect(),
            Self::Activation { refusal, .. } => vec![format!("an agent that {refusal}")],
            Self::Reconcile { refusal, .. } => vec![refusal.to_string()],
            Self::UnknownAgent { .. }
            | Self::Service { .. }
            | Self::Token { .. }
            | Self::Team { .. }
            | Self::Secret { .. }
            | Self::Principal { .. }
            | Self::Drill { .. }
            | Self::Framework { .. }
            | Self::Maintenance { .. }
            | Self::Invalid { .. }
            | Self::Diverged { .. }
            | Self::DuplicateOperation { .. }
            | Self::Member { .. }
            | Self::NotTheCluster { .. }
            | Self::PlanOutdated
            | Self::Fault { .. } => Vec::new(),
        }
    }

    /// Returns the objects that block the request, such as operations, volumes and tasks.
    #[must_use]
    pub fn blocked_by(&self) -> Vec<String> {
        match self.root() {
            Self::VolumeExists { existing, .. } => vec![name(existing)],
            Self::Insufficient { blocked_by, volumes, tasks, .. } => {
                let objects = blocked_by.iter().map(operation_label).chain(names(volumes));
                objects.chain(tasks.iter().map(task_label)).collect()
            }
            Self::VolumesInUse { tasks, .. } => tasks.iter().map(task_label).collect(),
            Self::VolumesGuarded { volumes, .. } => names(volumes),
            Self::Framework { framework_id, .. } => vec![format!("framework {framework_id}")],
            Self::Drill { .. }
            | Self::Token { .. }
            | Self::Team { .. }
            | Self::Principal { .. }
            | Self::Secret { .. } => Vec::new(),
            Self::Service { name, .. } => vec![format!("service {name}")],
            Self::Quota { role, .. } => vec![format!("role {role}")],
            Self::Maintenance { refusal } => vec![refusal.object()],
            Self::SharesRemain { volume, .. } => vec![name(volume)],
            Self::DuplicateOperation { operation_id } => vec![format!("operation {operation_id}")],
            Self::KeyReused { index, .. } => vec![format!("log entry {index}")],
            Self::Overloaded { agent_id, .. }
            | Self::Regressed { agent_id, .. }
            | Self::Diverged { agent_id }
            | Self::Activation { agent_id, .. }
            | Self::Reconcile { agent_id, .. }
            | Self::VersionMismatch { agent_id, .. } => vec![format!("agent {agent_id}")],
            Self::UnknownAgent { .. }
            | Self::Invalid { .. }
            | Self::VolumesNotFound { .. }
            | Self::KeyTableFull { .. }
            | Self::TooLarge { .. }
            | Self::TransactionSize { .. }
            | Self::Member { .. }
            | Self::ClusterFormed { .. }
            | Self::NeverIssued { .. }
            | Self::Registration(_)
            | Self::NotTheCluster { .. }
            | Self::PlanOutdated
            | Self::Fault { .. } => Vec::new(),
        }
    }

    /// Returns one sentence on what to do next.
    #[must_use]
    pub fn hint(&self) -> String {
        if let Some(hint) = self.more_disk_hint() {
            return hint;
        }
        let text = match self.root() {
            Self::UnknownAgent { .. } => "List the agents and use the id of one that is registered",
            Self::Invalid { .. } => "Correct the request; nothing was done",
            Self::VolumeExists { .. } => "Use the existing volume, or choose another id",
            Self::VolumesNotFound { available, .. } if !available.is_empty() => {
                "Name the volume as it is listed, with its size and its reservations"
            }
            Self::VolumesNotFound { .. } => "List the volumes of the agent; it may be gone already",
            Self::Insufficient { wanted, volumes, .. }
                if wanted.iter().any(Resource::is_indivisible) && !volumes.is_empty() =>
            {
                "Use the volume that takes up this disk, or choose another disk"
            }
            Self::Insufficient { wanted, available, .. }
                if wanted.iter().any(Resource::is_indivisible) && !available.is_empty() =>
            {
                "Request the whole disk as it is listed: it cannot be divided"
            }
            Self::Insufficient { tasks, .. } if !tasks.is_empty() => {
                "Wait until the blocking tasks have ended, or kill them"
            }
            Self::VolumesInUse { .. } => IN_USE_HINT,
            Self::VolumesGuarded { guard, .. } => safeguard_hint(*guard),
            Self::Framework { refusal, .. } => refusal.hint(),
            Self::Quota { refusal, .. } => refusal.hint(),
            Self::Drill { refusal } => refusal.hint(),
            Self::Token { refusal } => refusal.hint(),
            Self::Team { refusal, .. } => refusal.hint(),
            Self::Principal { refusal, .. } => refusal.hint(),
            Self::Secret { refusal, .. } => refusal.hint(),
            Self::Service { refusal, .. } => refusal.hint(),
            Self::Activation { refusal, .. } => refusal.hint(),
            Self::Reconcile { refusal, .. } => refusal.hint(),
            Self::Maintenance { refusal } => refusal.hint(),
            Self::Insufficient { blocked_by, .. } if !blocked_by.is_empty() => {
                "Ask for less, or wait for the blocking operations and retry if one fails"
            }
            Self::Insufficient { wanted, available, .. } if available.is_empty() => {
                return absent_hint(wanted);
            }
            Self::Insufficient { .. } => "Ask for no more than what is available",
            Self::SharesRemain { .. } => "Wait until the other shares are released",
            Self::Overloaded { .. } => "Try again when the agent has confirmed some of its orders",
            Self::Regressed { .. } | Self::Diverged { .. } => {
                "Inspect the agent, then repair it with `holdfast agent reconcile`"
            }
            Self::PlanOutdated | Self::VersionMismatch { .. } => {
                "Read the agent again and repeat the call with its current version"
            }
            Self::DuplicateOperation { .. } => "Look up the existing operation with this id",
            Self::KeyReused { .. } => {
                "Nothing was done now; check what the first call with this key has changed"
            }
            Self::KeyTableFull { .. } => {
                "Try again later, and make fewer keyed calls a second: old keys expire"
            }
            Self::TooLarge { .. } => "Split the request",
            Self::TransactionSize { .. } => "Split the transaction",
            Self::NotTheCluster { .. } => "Use the other masters, and see `holdfast doctor`",
            Self::ClusterFormed { .. } => "No action is needed",
            Self::NeverIssued { .. } => "Check the alarms: the masters may have lost data",
            Self::Registration(refusal) => refusal.hint(),
            Self::Fault { .. } => "Check the alarms and report this as a bug",
            Self::Member { .. } => "Correct the operation that is named",
        };
        text.to_owned()
    }

    /// Returns the hint for a reservation with too little disk. A rejection does not name its
    /// operation, so the text has to fit CREATE and GROW_VOLUME as well as UNRESERVE.
    fn more_disk_hint(&self) -> Option<String> {
        let Self::Insufficient { agent_id, wanted, available, volumes, tasks, .. } = self.root()
        else {
            return None;
        };
        let is_plain_disk = |it: &&Resource| {
            it.name == "disk"
                && it.is_reserved()
                && it.volume_id().is_none()
                && !it.is_indivisible()
        };
        let disk = wanted.iter().find(is_plain_disk)?;
        let is_same_kind = |it: &&Resource| {
            is_plain_disk(it)
                && it.reservations == disk.reservations
                && it.disk_source() == disk.disk_source()
        };
        let free = available.iter().find(is_same_kind);
        if volumes.is_empty() && (free.is_none() || !tasks.is_empty()) {
            return None;
        }
        let missing = free.map_or(disk.value.clone(), |free| disk.value.subtract(&free.value));
        let command =
            missing.as_scalar().and_then(|amount| reserve_command(agent_id, disk, amount));
        let command = command.map(|command| format!(" with `{command}`")).unwrap_or_default();
        // Under another principal, the disk would be in another reservation.
        let principal = disk.reservations.last().and_then(|top| top.principal.as_ref());
        let principal = principal.map(|it| format!(" as principal '{it}'")).unwrap_or_default();
        let advice = if volumes.is_empty() || !disk.is_dynamically_reserved() {
            format!("Reserve more disk{principal}{command} if this is for a volume")
        } else {
            format!(
                "To grow a volume, use `holdfast volume grow --reserve`; for a new one, reserve \
                 more disk{principal}{command}"
            )
        };
        Some(format!("{advice}; otherwise ask only for what is available"))
    }
}

/// Builds the CLI command that adds disk to a reservation. Returns `None` for a static or refined
/// reservation, a disk with a source, or labels that a shell would misread.
fn reserve_command(agent_id: &AgentId, disk: &Resource, amount: Scalar) -> Option<String> {
    let [reservation] = &disk.reservations[..] else { return None };
    let role = reservation.role.as_str();
    let mut command = format!("holdfast reservation create --agent {agent_id} --role {role}");
    let mut words = vec![role];
    for label in reservation.labels.as_slice() {
        let (key, value) = (&*label.key, label.value.as_deref()?);
        command = format!("{command} --label {key}={value}");
        words.extend([key, value]);
    }
    let is_safe = words.concat().chars().all(|c| c.is_alphanumeric() || "._/-".contains(c));
    let is_possible = disk.is_dynamically_reserved() && disk.disk_source().is_none();
    (is_safe && is_possible).then(|| format!("{command} --resources disk:{amount}"))
}

/// Formats `operation 2-1`, or just the position for an earlier operation of the same request.
fn operation_label(id: &OperationId) -> String {
    let is_position = id.as_str().contains('[');
    if is_position { id.to_string() } else { format!("operation {id}") }
}

fn task_label(name: &TaskName) -> String {
    format!("task {name}")
}

/// Formats a volume as `volume ads/v1`, and any other resource in full.
fn name(resource: &Resource) -> String {
    match resource.reservation_role().zip(resource.volume_id()) {
        Some((role, id)) => format!("volume {role}/{id}"),
        None => resource.to_string(),
    }
}

fn names(resources: &[Resource]) -> Vec<String> {
    resources.iter().map(name).collect()
}

fn texts(resources: &[Resource]) -> Vec<String> {
    resources.iter().map(ToString::to_string).collect()
}

/// The hint for resources of which the agent has nothing free.
fn absent_hint(wanted: &[Resource]) -> String {
    let misspelt = wanted.iter().find_map(|resource| {
        let name = resource.name.as_str();
        Some((name, resources::resource::standard_name(name).filter(|meant| *meant != name)?))
    });
    match (misspelt, wanted.iter().find(|resource| !resource.is_reserved())) {
        (Some((name, meant)), _) => {
            format!("The agent has no resource '{name}' available; did you mean '{meant}'?")
        }
        (None, Some(resource)) => format!(
            "The agent has no unreserved '{}' available; check the name, or choose another agent",
            resources::types::truncate::text(&resource.name)
        ),
        (None, None) => {
            "Check role, principal and labels of the reservation: nothing there matches them".into()
        }
    }
}

const fn safeguard_hint(guard: SafeguardKind) -> &'static str {
    match guard {
        SafeguardKind::Protected => "Remove the protection first, with `holdfast volume unprotect`",
        SafeguardKind::Moving => "Wait for the move or cancel it; see `holdfast move list`",
        SafeguardKind::AwaitingImport => "Fill it with `holdfast volume import`, or destroy it",
        SafeguardKind::Moved => {
            "A newer copy exists, and moving it back destroys this one. While the newer one is \
             absent or unavailable, the trash keeps this one; `holdfast doctor` has the steps"
        }
        SafeguardKind::Trashed => "Take it out of the trash first, with `holdfast volume restore`",
    }
}
