//! Flattens the messages of SUBSCRIBE to JSON lines, so that both streams have the same events and
//! the same filter by permissions.

use std::collections::BTreeSet;
use std::slice;

use axum::body::Bytes;
use proto::mesos::v1::master::Event as Message;
use resources::resource::Resource;
use schema::Event as Line;

use super::cache::FeedEvent;
use crate::api::render::{respond, typed};
use crate::history::{Event, Outcome, Removal};

pub(super) fn encode(message: Message, entry: Option<&FeedEvent>) -> Bytes {
    let mut line = Line::default();
    describe(&mut line, message);
    if let Some(entry) = entry {
        add_resources(&mut line, entry);
        if let Event::AgentRemoved(_, removal) = &entry.record.event {
            line.state = Some(removal_state(*removal).to_owned());
        }
    }
    let mut text = Vec::new();
    respond::write_json(&line, &mut text);
    text.push(b'\n');
    text.into()
}

const fn removal_state(removal: Removal) -> &'static str {
    match removal {
        Removal::Unreachable => "UNREACHABLE",
        Removal::Unregistered => "UNREGISTERED",
        Removal::Gone => "GONE",
        Removal::Superseded => "SUPERSEDED",
    }
}

fn describe(line: &mut Line, message: Message) {
    let seconds = |nanoseconds: i64| (nanoseconds / 1_000) as f64 / 1e6;
    let activity = |is_active| Some(if is_active { "ACTIVE" } else { "INACTIVE" }.to_owned());
    line.kind = message.r#type().as_str_name().into();
    line.cursor = message.place.unwrap_or_default();
    line.time = message.time.map(|it| seconds(it.nanoseconds));
    line.uids = message.uids.into_iter().map(|it| ([it.role, it.id].join("/"), it.uid)).collect();
    let agent = message.agent_added.map(|it| it.agent);
    let framework = message.framework_added.map(|it| it.framework);
    if let Some(task) = message.task_added.map(|it| it.task) {
        line.state = Some(task.state().as_str_name().to_owned());
        line.agent_id = Some(task.agent_id.value);
        line.framework_id = Some(task.framework_id.value);
        line.task_id = Some(task.task_id.value);
    } else if let Some(update) = message.task_updated {
        line.state = Some(update.state().as_str_name().to_owned());
        line.agent_id = update.status.agent_id.map(|id| id.value);
        line.framework_id = Some(update.framework_id.value);
        line.task_id = Some(update.status.task_id.value);
        line.message = update.status.message;
    } else if let Some(agent) = agent.or(message.agent_updated.map(|it| it.agent)) {
        line.agent_id = agent.agent_info.id.map(|id| id.value);
        line.state = activity(agent.active);
    } else if let Some(removed) = message.agent_removed {
        line.agent_id = Some(removed.agent_id.value);
    } else if let Some(framework) = framework.or(message.framework_updated.map(|it| it.framework)) {
        line.framework_id = framework.framework_info.id.map(|id| id.value);
        line.state = activity(framework.active);
    } else if let Some(removed) = message.framework_removed {
        line.framework_id = removed.framework_info.id.map(|id| id.value);
    } else if let Some(operation) = message.operation_updated.map(|it| it.operation) {
        line.operation = Some(operation.info.r#type().as_str_name().to_owned());
        line.state = Some(operation.latest_status.state().as_str_name().to_owned());
        line.message = operation.latest_status.message;
        line.agent_id = operation.agent_id.map(|id| id.value);
        line.framework_id = operation.framework_id.map(|id| id.value);
    } else if let Some(update) = message.reservation_updated.or(message.volume_updated) {
        line.agent_id = Some(update.agent_id.value);
    } else if let Some(safeguard) = message.volumes_safeguarded {
        line.operation = Some(safeguard.change().as_str_name().to_owned());
        line.agent_id = Some(safeguard.agent_id.value);
        line.expires_in = safeguard.grace_period.map(|it| seconds(it.nanoseconds));
    } else if let Some(copy) = message.volume_copy_updated {
        line.agent_id = Some(copy.agent_id.value);
        line.state = Some(copy.state);
        line.awaits_import = Some(copy.awaits_import);
    } else if let Some(loss) = message.volume_loss_recorded.or(message.volume_loss_cleared) {
        line.agent_id = Some(loss.agent_id.value);
        line.cause = Some(loss.cause);
    } else if let Some(lease) = message.reservation_expiring {
        line.agent_id = Some(lease.agent_id.value);
        line.reservation_id = Some(lease.reservation_id);
        line.role = Some(lease.role);
        line.expires_in = Some(seconds(lease.expires_in.nanoseconds));
    } else if let Some(quota) = message.quota_updated {
        line.role = Some(quota.role);
    }
}

/// Adds the resources and the operation's id in the form that the other routes use.
fn add_resources(line: &mut Line, entry: &FeedEvent) {
    line.operation_id = entry.operation.as_ref().map(|it| it.operation_id.to_string());
    match (&entry.record.event, &entry.operation) {
        (Event::ResourcesConverted(_, outcome), Some(record)) => {
            let (consumed, produced) = (record.operation.consumed(), record.operation.converted());
            match outcome {
                Outcome::Applied => add_change(line, &consumed, &produced),
                Outcome::RolledBack => add_change(line, &produced, &consumed),
            }
        }
        (Event::ResourceLost(_, lost), _) => add_change(line, slice::from_ref(&**lost), &[]),
        (Event::ResourceAdopted(_, new), _) => add_change(line, &[], slice::from_ref(&**new)),
        (Event::SafeguardChanged(safeguard), _) => add_names(line, &safeguard.volumes),
        (Event::CopyChanged(copy), _) => add_names(line, [&copy.volume]),
        (Event::LossRecorded(loss) | Event::LossCleared(loss), _) => {
            add_names(line, [&loss.volume])
        }
        _ => {}
    }
}

fn add_change(line: &mut Line, removed: &[Resource], added: &[Resource]) {
    line.removed = removed.iter().map(typed::resource).collect();
    line.added = added.iter().map(typed::resource).collect();
    add_names(line, removed.iter().chain(added));
}

fn add_names<'a>(line: &mut Line, resources: impl IntoIterator<Item = &'a Resource>) {
    let (mut roles, mut volumes) = (BTreeSet::new(), BTreeSet::new());
    for resource in resources {
        if let Some(role) = resource.reservation_role() {
            roles.insert(role);
        }
        if let Some(id) = resource.volume_id() {
            volumes.insert(id.to_string());
        }
    }
    line.role = roles.first().filter(|_| roles.len() == 1).map(ToString::to_string);
    let is_single = roles.len() == 1 && volumes.len() == 1;
    line.uid = line.uids.values().next().filter(|_| is_single).cloned();
    line.volumes = volumes.into_iter().collect();
}
