//! Compares two definitions of a service. The lines are replicated responses, so their wording can
//! change only with a feature level.

use std::collections::BTreeSet;

use resources::types::truncate;

use super::definition::{Definition, Volume};

impl Definition {
    /// Returns the volume of this name.
    #[must_use]
    pub fn volume(&self, name: &str) -> Option<&Volume> {
        self.volumes.iter().find(|volume| volume.name == name)
    }

    /// Describes the data that the new definition would lose, one line each.
    pub(super) fn losses(&self, new: &Self) -> Vec<String> {
        if self.role != new.role && !self.volumes.is_empty() {
            let (old, new) = (&self.role, &new.role);
            return vec![format!("the volumes cannot move from role {old} to {new}")];
        }
        let loss = |old: &Volume| match new.volume(&old.name) {
            None => Some(format!("volume {} is removed", old.name)),
            Some(Volume { name, size, .. }) if *size < old.size => {
                Some(format!("volume {name} shrinks from {} MB to {size} MB", old.size))
            }
            Some(_) => None,
        };
        self.volumes.iter().filter_map(loss).collect()
    }

    /// Describes the differences to the new definition, one line each.
    pub(super) fn differences(&self, new: &Self) -> Vec<String> {
        let mut lines = Vec::new();
        let mut compare = |what: &str, value: &dyn Fn(&Self) -> Option<String>| {
            let show = |it: Option<String>| {
                it.map_or_else(|| "none".to_owned(), |text| truncate::text(&text).to_string())
            };
            let (before, after) = (value(self), value(new));
            if before != after {
                let (before, after) = (show(before), show(after));
                let text =
                    if before == after { "changed" } else { &format!("{before} -> {after}") };
                lines.push(format!("{what}: {text}"));
            }
        };
        compare("role", &|it| Some(it.role.to_string()));
        compare("instances", &|it| Some(it.instances.to_string()));
        compare("user", &|it| it.user.clone());
        compare("image", &|it| it.image.clone());
        compare("ports", &|it| Some(it.ports.join(", ")).filter(|names| !names.is_empty()));
        compare("wait_for_peers", &|it| Some(it.wait_for_peers.to_string()));
        compare("stop_grace", &|it| it.stop_grace_ms.map(|ms| format!("{ms} ms")));
        compare("max_unavailable", &|it| it.max_unavailable.map(|it| it.to_string()));
        let both = [self, new];
        for name in both.iter().flat_map(|it| it.resources.keys()).collect::<BTreeSet<_>>() {
            let amount = |it: &Self| it.resources.get(name).map(ToString::to_string);
            compare(&format!("resources.{name}"), &amount);
        }
        let volumes = both.iter().flat_map(|it| &it.volumes).map(|volume| &volume.name);
        for name in volumes.collect::<BTreeSet<_>>() {
            let describe = |it: &Volume| format!("{} MB at {}", it.size, it.path);
            compare(&format!("volumes.{name}"), &|it| it.volume(name).map(describe));
        }
        // These may contain secrets or have no short form.
        let variables: BTreeSet<&String> = both.iter().flat_map(|it| it.env.keys()).collect();
        let others = [
            ("command", self.command != new.command),
            ("uris", self.uris != new.uris),
            ("health", self.health != new.health),
            ("placement", self.placement != new.placement),
        ];
        lines.extend(others.iter().filter(|it| it.1).map(|(what, _)| format!("{what}: changed")));
        let variables = variables.into_iter().filter(|it| self.env.get(*it) != new.env.get(*it));
        lines.extend(variables.map(|name| format!("env.{}: changed", truncate::text(name))));
        if lines.is_empty() && self != new {
            lines.push("volumes: reordered".to_owned());
        }
        lines
    }
}
