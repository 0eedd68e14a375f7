//! Reservations, volumes and operations as rows.

use std::collections::BTreeMap;

use agent_protocol::usage::size_bytes;
use resources::operation::Operation;
use resources::resource::stable_id::reservation_id;
use resources::resource::stack::Stack;
use resources::resource::{ReservationKind, Resource};
use resources::types::id::Principal;
use schema::SearchPage;

use super::capacity::Amounts;
use super::query::{Field, Query, Row};
use crate::advice::faults::absences;
use crate::api::render::read_context::ReadContext;
use crate::api::render::unversioned::seconds;
use crate::api::request::error::ApiError;
use crate::api::resources::operations::is_drill;
use crate::leader::View;
use crate::state::Agent;
use crate::state::operations::{self, OperationRecord};
use crate::state::reservations::safeguards::{Safeguard, volume_name};

/// The number of resources that the summary of an operation names.
const RESOURCES_MAX: usize = 8;

/// Returns one of the fields that reservations and volumes share.
fn shared_field<'a>(agent: &'a Agent, stack: &'a Stack, name: &str) -> Field<'a> {
    let Some(top) = stack.last() else { return Field::Null };
    match name {
        "agent_id" => Field::text(agent.id.as_str()),
        "hostname" => Field::text(&agent.info.hostname),
        "reservation_id" => Field::text(String::from(reservation_id(&agent.id, stack))),
        "role" => Field::text(top.role.as_str()),
        "principal" => Field::optional(top.principal.as_ref().map(Principal::as_str)),
        "type" if top.kind == ReservationKind::Dynamic => Field::text("DYNAMIC"),
        "type" => Field::text("STATIC"),
        "labels" => {
            let labels = top.labels.as_slice().iter().map(|label| match &label.value {
                Some(value) => [label.key.as_str(), value.as_str()].join("="),
                None => label.key.to_string(),
            });
            Field::List(labels.collect())
        }
        _ => Field::Null,
    }
}

struct ReservationRow<'a> {
    agent: &'a Agent,
    stack: &'a Stack,
    amounts: Amounts,
}

impl Row for ReservationRow<'_> {
    const SEARCHED: &'static str = "role hostname agent_id principal labels reservation_id";
    const OTHERS: &'static str = "type framework_id cpus mem disk gpus ports";

    fn get(&self, name: &str) -> Field<'_> {
        let Self { agent, stack, amounts } = self;
        match name {
            "cpus" | "mem" | "disk" | "gpus" | "ports" => amounts.get(name),
            "framework_id" => Field::optional(agent.reserver(stack).map(|id| id.as_str())),
            _ => shared_field(agent, stack, name),
        }
    }
}

pub(super) fn reservations(
    context: &ReadContext<'_>,
    query: &Query,
) -> Result<SearchPage, ApiError> {
    let agents = context.view.state.agents().filter(|it| query.allows("agent_id", it.id.as_str()));
    query.run(agents.flat_map(|agent| {
        let mut stacks: BTreeMap<&Stack, Amounts> = BTreeMap::new();
        let reserved = agent.total.iter().filter(|resource| resource.is_reserved());
        for resource in reserved.filter(|resource| context.viewer.can_view(resource)) {
            stacks.entry(&resource.reservations).or_default().add(resource);
        }
        stacks.into_iter().map(move |(stack, amounts)| ReservationRow { agent, stack, amounts })
    }))
}

struct VolumeRow<'a> {
    view: &'a View,
    agent: &'a Agent,
    volume: &'a Resource,
}

impl VolumeRow<'_> {
    fn is_unavailable(&self) -> bool {
        volume_name(self.volume).is_some_and(|name| !self.agent.is_available(&name))
    }

    fn state(&self) -> &'static str {
        let Self { agent, volume, .. } = *self;
        let is_pending =
            || !agent.pending.is_empty() && !agent.has_confirmed(&[volume].into_iter().collect());
        match agent.safeguard(volume) {
            _ if self.is_unavailable() => "unavailable",
            Some(Safeguard::Trashed { .. }) => "trash",
            None if agent.superseded().any(|(_, kept)| kept == volume) => "superseded",
            None if agent.is_inactive_copy(volume) => "incoming",
            _ if agent.awaits_import(volume) => "incoming",
            _ if agent.job_of(volume).is_some() => "moving",
            _ if is_pending() => "pending",
            Some(Safeguard::Protected) => "protected",
            None if self.view.absence(agent).is_some() => "absent",
            None => "ready",
        }
    }

    fn used_percent(&self) -> Option<u64> {
        let report = self.view.usage.get(&self.agent.id).filter(|_| !self.is_unavailable())?;
        let key = (self.volume.reservation_role()?.clone(), self.volume.volume_id()?.clone());
        Some(report.volumes.get(&key)?.percent(size_bytes(self.volume)))
    }
}

impl Row for VolumeRow<'_> {
    const SEARCHED: &'static str = "id role hostname agent_id labels state";
    const OTHERS: &'static str = "reservation_id framework_id size used_percent absence uid";

    fn get(&self, name: &str) -> Field<'_> {
        let Self { agent, volume, .. } = *self;
        match name {
            "id" => Field::optional(volume.volume_id().map(|id| id.as_str())),
            "uid" => agent.uid_of(volume).map_or(Field::Null, |it| Field::text(it.to_string())),
            "state" => Field::text(self.state()),
            "framework_id" => Field::optional(agent.owner(volume).map(|id| id.as_str())),
            "size" => Field::Number(volume.value.as_scalar().unwrap_or_default().to_f64()),
            "absence" => Field::absence(absences::render(self.view, agent)),
            "used_percent" => self.used_percent().map_or(Field::Null, Field::Count),
            _ => shared_field(agent, &volume.reservations, name),
        }
    }
}

pub(super) fn volumes(context: &ReadContext<'_>, query: &Query) -> Result<SearchPage, ApiError> {
    let view = context.view;
    let agents = view.state.agents().filter(|it| query.allows("agent_id", it.id.as_str()));
    let rows = agents.flat_map(|agent| {
        agent.total.volumes().map(move |volume| VolumeRow { view, agent, volume })
    });
    query.run(rows.filter(|row| context.viewer.can_view(row.volume)))
}

struct OperationRow<'a>(&'a View, &'a OperationRecord);

impl Row for OperationRow<'_> {
    const SEARCHED: &'static str = "id type agent_id principal state role volumes";
    const OTHERS: &'static str =
        "hostname framework_id transaction_id submitted_at resources drill";

    fn get(&self, name: &str) -> Field<'_> {
        let Self(view, record) = *self;
        let subject = subject(&record.operation);
        match name {
            "id" => Field::text(record.operation_id.as_str()),
            "type" => Field::text(operations::name(&record.operation)),
            "state" => Field::text(record.state.to_string()),
            "agent_id" => Field::text(record.agent_id.as_str()),
            "hostname" => {
                Field::optional(view.state.agent(&record.agent_id).map(|it| &*it.info.hostname))
            }
            "principal" => Field::optional(record.principal.as_ref().map(Principal::as_str)),
            "framework_id" => Field::optional(record.framework_id.as_ref().map(|id| id.as_str())),
            "transaction_id" => {
                Field::optional(record.transaction_id.as_ref().map(|id| id.as_str()))
            }
            "submitted_at" => Field::Number(seconds(record.submitted_at)),
            "role" => {
                Field::optional(subject.iter().find_map(|it| Some(it.reservation_role()?.as_str())))
            }
            "volumes" => volume_ids(subject),
            "drill" => Field::Flag(is_drill(&record.operation)),
            _ => {
                // A resized volume is shown with its new size.
                let result = record.operation.converted();
                let volumes: Vec<_> =
                    result.into_iter().filter(|it| it.volume_id().is_some()).collect();
                let shown = if volumes.is_empty() { subject } else { &volumes };
                let named = shown.iter().take(RESOURCES_MAX);
                Field::List(named.map(|it| it.to_unreserved().human().mib().to_string()).collect())
            }
        }
    }
}

pub(super) fn volume_ids(resources: &[Resource]) -> Field<'static> {
    Field::List(resources.iter().filter_map(|it| Some(it.volume_id()?.to_string())).collect())
}

/// Returns the reserved resources that an operation names.
fn subject(operation: &Operation) -> &[Resource] {
    match operation {
        Operation::Reserve { resources, .. } | Operation::Unreserve { resources } => resources,
        Operation::Create { volumes } | Operation::Destroy { volumes } => volumes,
        Operation::Grow { volume, .. } | Operation::Shrink { volume, .. } => {
            std::slice::from_ref(&**volume)
        }
        Operation::Launch(_) => &[],
    }
}

pub(super) fn operations(context: &ReadContext<'_>, query: &Query) -> Result<SearchPage, ApiError> {
    let records = context.view.state.operations().filter(|record| {
        query.allows("agent_id", record.agent_id.as_str())
            && context.viewer.can_view_operation(&record.operation)
    });
    query.run(records.map(|record| OperationRow(context.view, record)))
}
