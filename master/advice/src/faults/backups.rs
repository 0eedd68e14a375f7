//! Describes the health of each instance's backups.

use std::collections::BTreeMap;
use std::time::Duration;

use edge::auth::Viewer;
use master_leader::leader::types::view::View;
use master_leader::state::command::level;
use master_leader::state::jobs::backups::{Backup, Proof, Purpose};
use master_leader::state::services::holdings::{Owner, owner};
use master_leader::state::services::{Lifecycle, Service};
use resources::cluster::capability::Features;
use schema::{BackupHealth, build};

/// The time that a due backup has to end is its interval, within these limits.
const BACKUP_DELAY_MIN: Duration = Duration::from_secs(30);
const BACKUP_DELAY_MAX: Duration = Duration::from_secs(6 * 3600);

/// Returns the instances that are backed up or have volumes from before a recovery, by name.
pub fn backups(view: &View, viewer: Option<&Viewer<'_>>) -> Vec<BackupHealth> {
    let mut found = BTreeMap::new();
    for service in view.state.services().filter(|it| it.lifecycle == Lifecycle::Active) {
        let definition = &service.definition;
        let may_view = viewer.is_none_or(|it| it.can_view_role(definition.role.as_str()));
        if definition.backup.is_some() && may_view {
            let all = (0..definition.instances).map(|index| backup_status(view, service, index));
            found.extend(all.map(|health| (health.instance.clone(), health)));
        }
    }
    for agent in view.state.agents().filter(|agent| view.is_connected(&agent.id)) {
        let kept =
            agent.superseded().filter(|it| viewer.is_none_or(|viewer| viewer.can_view(it.1)));
        for Owner { service, index, .. } in kept.filter_map(|(_, volume)| owner(volume)) {
            let (instance, service) = (format!("{service}-{index}"), service.to_owned());
            let health = found.entry(instance.clone()).or_default();
            (health.service, health.instance) = (service, instance);
            health.returned_agents.push(agent.id.to_string());
            health.returned_agents.dedup();
        }
    }
    found.into_values().collect()
}

fn backup_status(view: &View, service: &Service, index: u32) -> BackupHealth {
    let (state, mut status) = (&view.state, backup_health(view, service, index));
    status.expects_proof = state.level() >= level::BACKUP_PROOFS;
    let prober = state.unprobed_agent(service, index).and_then(|it| view.features(&it.id));
    status.probing = prober.is_some_and(|it| it.has(Features::BACKUP_PROBES));
    status.paused = state.is_backup_paused(service, index);
    let catalog = state.catalog(&service.definition.role, service.name(), index);
    let Some(catalog) = catalog.filter(|_| status.expects_proof) else { return status };
    let seconds = |it: &Backup| Duration::from_millis(it.snapshot.captured_at_ms).as_secs_f64();
    status.proven_captured_at = catalog.choose(Purpose::Proven).map(|it| seconds(it));
    status.target_error = catalog.target_error().map(ToString::to_string);
    status.rivals = state.rival_backups(catalog).iter().map(|it| it.id.0).collect();
    let is_being_read = |it: &Backup| state.running_jobs().any(|job| job.id == it.id);
    status.unproven = match catalog.choose(Purpose::Current).map(|it| (it, &it.proof)) {
        None => {
            catalog.choose(Purpose::Latest).map(|_| "all hold data that it has given up".to_owned())
        }
        Some((_, Some(Proof::Read(_)))) => None,
        // The newest one may be another cluster's, which has a finding of its own.
        Some((it, _)) if !status.rivals.is_empty() && !state.has_stored(it) => None,
        Some((it, None)) if it.verify_error.is_some() => None,
        Some((it, None)) if is_being_read(it) && status.proven_captured_at.is_some() => None,
        Some((_, None)) => Some("no other agent has read it yet".to_owned()),
        Some((_, Some(Proof::Local))) => Some("there was no other agent to read it".to_owned()),
        Some((_, Some(Proof::Unreadable(error)))) => {
            status.unreadable = true;
            Some(error.to_string())
        }
    };
    status
}

fn backup_health(view: &View, service: &Service, index: u32) -> BackupHealth {
    let (name, definition) = (service.name(), &service.definition);
    let catalog = view.state.catalog(&definition.role, name, index);
    let every = definition.backup.as_ref().and_then(|it| it.every_ms).unwrap_or_default();
    let delay = Duration::from_millis(every).clamp(BACKUP_DELAY_MIN, BACKUP_DELAY_MAX);
    let newest =
        catalog.and_then(|it| it.choose(Purpose::Latest)).map(|it| it.snapshot.captured_at_ms);
    let damaged = catalog.into_iter().flat_map(|it| it.damaged());
    build!(BackupHealth {
        service: name.to_owned(),
        instance: format!("{name}-{index}"),
        captured_at: newest.map(|at| Duration::from_millis(at).as_secs_f64()),
        overdue: view.state.backup_due_at(service, index).is_some_and(|at| at + delay < view.now),
        error: catalog.and_then(|it| it.failure.as_ref()).map(|(_, error)| error.to_string()),
        prune_error: catalog.and_then(|it| it.prune_error.as_ref()).map(ToString::to_string),
        unverifiable: damaged.map(|it| it.id.0).collect(),
    })
}
