//! Formats a resource for people, such as `disk 192 MB (role ads, volume v1)`. Masters below
//! feature level 14 replicate this text when they refuse a move.

use std::fmt;

use crate::resource::value::Value;
use crate::resource::{Reservation, ReservationKind, Resource};

impl Resource {
    /// Returns an adapter that displays the name, the amount and, in parentheses, the details that
    /// are present: reservations (bottom first), disk source, volume and flags.
    #[must_use]
    pub const fn human(&self) -> Human<'_> {
        Human(self, "MB")
    }
}

/// Displays a resource for people. Returned by [`Resource::human`].
#[derive(Debug, Clone, Copy)]
pub struct Human<'a>(&'a Resource, &'static str);

impl Human<'_> {
    /// Names the unit of sizes MiB instead of Mesos' MB, for any text that is not replicated.
    #[must_use]
    pub const fn mib(self) -> Self {
        Self(self.0, "MiB")
    }
}

impl fmt::Display for Human<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.0.name, amount(self.0, self.1))?;
        let details = details(self.0);
        if details.is_empty() { Ok(()) } else { write!(f, " ({})", details.join(", ")) }
    }
}

fn amount(resource: &Resource, unit: &str) -> String {
    match &resource.value {
        Value::Scalar(amount) if matches!(&*resource.name, "mem" | "disk") => {
            format!("{amount} {unit}")
        }
        Value::Scalar(amount) => amount.to_string(),
        Value::Ranges(ranges) => {
            let ranges = ranges.iter().map(|range| {
                let (begin, end) = (range.begin, range.end);
                if begin == end { begin.to_string() } else { format!("{begin}-{end}") }
            });
            ranges.collect::<Vec<_>>().join(",")
        }
        Value::Set(items) => items.to_string(),
    }
}

fn details(resource: &Resource) -> Vec<String> {
    let mut details = Vec::new();
    for (level, reservation) in resource.reservations.iter().enumerate() {
        let relation = if level == 0 { "role" } else { "refined to" };
        details.push(format!("{relation} {}", reservation.role));
        details.extend(reservation_details(reservation));
    }
    if let Some(source) = resource.disk_source() {
        let location = source.root.as_ref().or(source.id.as_ref());
        let location = location.map(|location| format!(" {location}")).unwrap_or_default();
        details.push(format!("{}{location}", source.kind));
    }
    details.extend(resource.volume_id().map(|id| format!("volume {id}")));
    details.extend(resource.shared.then(|| "shared".to_owned()));
    details.extend(resource.revocable.then(|| "revocable".to_owned()));
    details
}

fn reservation_details(reservation: &Reservation) -> impl Iterator<Item = String> {
    let kind = (reservation.kind == ReservationKind::Static).then(|| "static".to_owned());
    let principal = reservation.principal.as_ref().map(|name| format!("principal {name}"));
    let labels = reservation.labels.as_slice().iter().map(|label| match &label.value {
        Some(value) => format!("label {}={value}", label.key),
        None => format!("label {}", label.key),
    });
    kind.into_iter().chain(principal).chain(labels)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::format::parse::resources_text;
    use crate::resource::{Disk, DiskSource, DiskSourceKind, Label, Labels, Persistence};
    use crate::types::id::{Principal, VolumeId};
    use crate::types::role::Role;

    fn parse(text: &str) -> Resource {
        let resources = resources_text(text, &Role::star()).unwrap();
        resources.iter().next().unwrap().clone()
    }

    fn dynamic(role: &str) -> Reservation {
        let (kind, role) = (ReservationKind::Dynamic, Role::parse(role).unwrap());
        Reservation { kind, role, principal: None, labels: Labels::default() }
    }

    fn volume(source: Option<(DiskSourceKind, &str)>) -> Resource {
        let source = source.map(|(kind, root)| DiskSource {
            kind,
            root: Some(root.to_owned()),
            id: None,
            metadata: Labels::default(),
            profile: None,
            vendor: None,
        });
        let persistence = Some(Persistence { id: VolumeId::parse("v1").unwrap(), principal: None });
        let disk = Disk { source: source.map(Box::new), persistence, volume: None };
        let reserved = parse("disk:192").push_reservation(dynamic("ads"));
        Resource { disk: Some(Arc::new(disk)), ..reserved }
    }

    #[test]
    fn details_are_shown_only_when_present() {
        let cpus = |reservation| parse("cpus:2").push_reservation(reservation);
        let labels = Labels::from(vec![
            Label { key: "app".into(), value: Some("db".into()) },
            Label { key: "pinned".into(), value: None },
        ]);
        let principal = Some(Principal::new("ops"));
        for (resource, expected) in [
            (parse("cpus:2"), "cpus 2"),
            (parse("cpus:0.25"), "cpus 0.25"),
            (parse("mem:128"), "mem 128 MB"),
            (parse("ports:[31000-31005]"), "ports 31000-31005"),
            (parse("ports:[80-80,31000-31005]"), "ports 80,31000-31005"),
            (parse("zones:{a,b}"), "zones {a, b}"),
            (parse("disk:512").push_reservation(dynamic("ads")), "disk 512 MB (role ads)"),
            (parse("cpus(ads):2"), "cpus 2 (role ads, static)"),
            (cpus(Reservation { principal, ..dynamic("ads") }), "cpus 2 (role ads, principal ops)"),
            (
                cpus(Reservation { labels, ..dynamic("ads") }),
                "cpus 2 (role ads, label app=db, label pinned)",
            ),
            (
                parse("cpus(ads):2").push_reservation(dynamic("ads/web")),
                "cpus 2 (role ads, static, refined to ads/web)",
            ),
            (Resource { revocable: true, ..parse("cpus:2") }, "cpus 2 (revocable)"),
            (volume(None), "disk 192 MB (role ads, volume v1)"),
            (
                Resource { shared: true, ..volume(None) },
                "disk 192 MB (role ads, volume v1, shared)",
            ),
            (
                volume(Some((DiskSourceKind::Mount, "/m1"))),
                "disk 192 MB (role ads, MOUNT /m1, volume v1)",
            ),
            (
                volume(Some((DiskSourceKind::Path, "/p1"))),
                "disk 192 MB (role ads, PATH /p1, volume v1)",
            ),
        ] {
            assert_eq!(resource.human().to_string(), expected);
        }
    }
}
