//! The measured usage of instances, and its sums for a service.

use std::collections::{BTreeMap, BTreeSet};

use schema::{BackupHealth, InstanceUsage, ServiceUsage, routes};

use crate::context::{Context, filtered};
use crate::view::cell::{self, Cell};
use crate::view::format;

/// The usage of some instances.
#[derive(Default)]
pub(super) struct Usage {
    pub(super) instances: Vec<InstanceUsage>,
    /// Those whose last backup has failed.
    failed_backups: BTreeSet<String>,
}

impl Usage {
    /// Reads the usage of one service, or with an empty name of all. An older leader has none.
    pub(super) async fn read(cx: &Context, service: &str) -> Self {
        let only = [("service", service)];
        let (usage, health) = futures::join!(
            cx.api.optional::<ServiceUsage>(filtered(routes::get_service_usage(), &only).into()),
            cx.api.optional::<Vec<BackupHealth>>(
                filtered(routes::list_backup_health(), &only).into()
            ),
        );
        let failed = health.into_iter().flatten().filter(|it| it.error.is_some());
        let failed_backups = failed.map(|it| it.instance).collect();
        Self { instances: usage.unwrap_or_default().instances, failed_backups }
    }

    /// Divides the instances by a key.
    pub(super) fn split(self, key: fn(&InstanceUsage) -> &String) -> BTreeMap<String, Self> {
        let mut parts = BTreeMap::<_, Self>::new();
        for instance in self.instances {
            let part = parts.entry(key(&instance).clone()).or_default();
            part.failed_backups.extend(self.failed_backups.get(&instance.name).cloned());
            part.instances.push(instance);
        }
        parts
    }
}

pub(super) fn cpus(Usage { instances: all, .. }: &Usage) -> Cell {
    let measured = all.iter().filter_map(|it| Some((it.cpus_used?, it.cpus)));
    gauge(measured, |cpus| format::number((cpus * 100.0).round() / 100.0))
}

pub(super) fn memory(Usage { instances: all, .. }: &Usage) -> Cell {
    bytes(all.iter().filter_map(|it| Some((it.mem_used_bytes?, it.mem_bytes))))
}

pub(super) fn disk(Usage { instances: all, .. }: &Usage) -> Cell {
    bytes(all.iter().filter_map(|it| Some((it.disk_used_bytes?, it.disk_bytes))))
}

/// Shows the age of the newest backup, for the instance where that is greatest.
pub(super) fn last_backup(Usage { instances: all, failed_backups }: &Usage) -> Cell {
    let times = all.iter().filter_map(|it| it.last_backup_at);
    match (times.clone().reduce(f64::min), all.len() - times.count()) {
        (Some(time), 0) if !failed_backups.is_empty() => {
            let age = format::duration((format::now() - time).round().max(1.0));
            cell::state("failed").note(format!("last success {age} ago"))
        }
        _ if !failed_backups.is_empty() => cell::state("failed"),
        (None, _) => Cell::default(),
        (Some(time), 0) => cell::age(time),
        (Some(time), lacking) => cell::age(time).note(format!("{lacking} without a backup")),
    }
}

fn bytes(measured: impl Iterator<Item = (u64, u64)>) -> Cell {
    gauge(measured.map(|(used, size)| (used as f64, size as f64)), format::bytes)
}

/// Adds up pairs of a used and a reserved amount.
fn gauge(measured: impl Iterator<Item = (f64, f64)>, show: fn(f64) -> String) -> Cell {
    match measured.reduce(|sum, it| (sum.0 + it.0, sum.1 + it.1)) {
        Some((used, size)) if size > 0.0 => {
            let text = format!("{} of {}", show(used), show(size));
            cell::text(text).class("gauge").bar(cell::fill(100.0 * used / size), used, size)
        }
        Some((used, _)) => cell::text(show(used)),
        None => Cell::default(),
    }
}
