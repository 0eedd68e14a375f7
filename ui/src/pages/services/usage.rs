//! The measured usage of instances, and its sums for a service.

use schema::{InstanceUsage, ServiceUsage, routes};

use crate::context::{Context, filtered};
use crate::view::cell::{self, Cell};
use crate::view::format;

/// Reads the usage of one service, or with an empty name of all. An older leader has none.
pub(super) async fn read(cx: &Context, service: &str) -> Vec<InstanceUsage> {
    let route = filtered(routes::get_service_usage(), &[("service", service)]);
    cx.api.optional::<ServiceUsage>(route.into()).await.unwrap_or_default().instances
}

pub(super) fn cpus(all: &[InstanceUsage]) -> Cell {
    let measured = all.iter().filter_map(|it| Some((it.cpus_used?, it.cpus)));
    gauge(measured, |cpus| format::number((cpus * 100.0).round() / 100.0))
}

pub(super) fn memory(all: &[InstanceUsage]) -> Cell {
    bytes(all.iter().filter_map(|it| Some((it.mem_used_bytes?, it.mem_bytes))))
}

pub(super) fn disk(all: &[InstanceUsage]) -> Cell {
    bytes(all.iter().filter_map(|it| Some((it.disk_used_bytes?, it.disk_bytes))))
}

/// Shows the age of the newest backup, for the instance where that is greatest.
pub(super) fn last_backup(all: &[InstanceUsage]) -> Cell {
    let times = all.iter().filter_map(|it| it.last_backup_at);
    match (times.clone().reduce(f64::min), all.len() - times.count()) {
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
