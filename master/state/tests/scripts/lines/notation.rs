//! Parses the scripts' short notation for resources, which are separated by `;`.
//!
//! - `cpus:4`: unreserved
//! - `disk:64@ads~ops`: dynamically reserved for `ads` by `ops`
//! - `disk:64@=eng@eng/web`: statically reserved, then refined
//! - `cpus:1@ads^x=1`: with a label
//! - `disk:64@ads#v1`: a volume; `#v1&` is shared, and `#v1:path` sets the container path
//! - `disk:64%mount:/m1`: with a disk source

use resources::resource::value::{Range, Ranges, Scalar, Value};
use resources::resource::{
    Disk, DiskSource, DiskSourceKind, Label, Labels, Persistence, Reservation, ReservationKind,
    Resource, VolumeMode, VolumeMount,
};
use resources::types::id::{Principal, VolumeId};
use resources::types::role::Role;

pub(crate) fn list(text: &str) -> Vec<Resource> {
    text.split(';').filter(|part| !part.is_empty()).map(resource).collect()
}

fn resource(text: &str) -> Resource {
    let (text, volume) = split_at_char(text, '#');
    let is_shared = volume.is_some_and(|volume| volume.ends_with('&'));
    let volume = volume.map(|volume| split_at_char(volume.trim_end_matches('&'), ':'));
    let (text, source) = split_at_char(text, '%');
    let mut levels = text.split('@');
    let (name, value) = levels.next().unwrap().split_once(':').unwrap();
    let source = source.map(disk_source);
    let disk = (source.is_some() || volume.is_some()).then(|| Disk {
        source: source.map(Box::new),
        persistence: volume
            .map(|(id, _)| Persistence { id: VolumeId::parse(id).unwrap(), principal: None }),
        volume: volume.map(|(_, path)| VolumeMount {
            container_path: path.unwrap_or("data").to_owned(),
            mode: VolumeMode::Rw,
        }),
    });
    Resource {
        name: name.into(),
        value: self::value(value),
        reservations: levels.map(reservation).collect(),
        disk: disk.map(Into::into),
        allocation_role: None,
        revocable: false,
        shared: is_shared,
        provider_id: None,
    }
}

fn split_at_char(text: &str, separator: char) -> (&str, Option<&str>) {
    match text.split_once(separator) {
        Some((before, after)) => (before, Some(after)),
        None => (text, None),
    }
}

fn value(text: &str) -> Value {
    match text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        None => Value::Scalar(amount(text)),
        Some(ranges) => {
            let ranges = ranges.split(',').map(|range| {
                let (begin, end) = range.split_once('-').unwrap();
                Range { begin: begin.parse().unwrap(), end: end.parse().unwrap() }
            });
            Value::Ranges(Ranges::from_unsorted(ranges.collect()))
        }
    }
}

/// Parses a number with up to three decimal places.
pub(crate) fn amount(text: &str) -> Scalar {
    let (whole, decimals) = split_at_char(text, '.');
    let decimals = format!("{:0<3}", decimals.unwrap_or_default());
    Scalar::from_milli(format!("{whole}{decimals}").parse().unwrap())
}

fn reservation(text: &str) -> Reservation {
    let (text, label) = split_at_char(text, '^');
    let (text, principal) = split_at_char(text, '~');
    let (kind, role) = match text.strip_prefix('=') {
        Some(role) => (ReservationKind::Static, role),
        None => (ReservationKind::Dynamic, text),
    };
    Reservation {
        kind,
        role: Role::parse(role).unwrap(),
        principal: principal.map(Principal::new),
        labels: label.map_or_else(Labels::default, |label| {
            let (key, value) = split_at_char(label, '=');
            vec![Label { key: key.into(), value: value.map(Into::into) }].into()
        }),
    }
}

fn disk_source(text: &str) -> DiskSource {
    let (kind, root) = text.split_once(':').unwrap();
    let kind = match kind {
        "mount" => DiskSourceKind::Mount,
        "path" => DiskSourceKind::Path,
        other => panic!("no such disk source: {other}"),
    };
    DiskSource {
        kind,
        root: Some(root.to_owned()),
        id: None,
        metadata: Labels::default(),
        profile: None,
        vendor: None,
    }
}
