//! The variables with the lasting paths of an instance's volumes. Only the agent knows a path, so
//! the leader renders a placeholder into templates, which the agent replaces.

use std::collections::BTreeMap;

/// The directory in which an isolated instance finds its volumes. On the host it stays empty. It is
/// not the runtime directory of a systemd unit, whose removal would detach the tasks' mounts.
pub const LASTING_PATHS: &str = "/run/holdfast-volumes";
const PREFIX: &str = "HOLDFAST_VOLUME_";

/// Returns the name of a volume's variable.
#[must_use]
pub fn variable(volume: &str) -> String {
    format!("{PREFIX}{}", volume.to_ascii_uppercase().replace('-', "_"))
}

/// Returns the text that stands for the path of a volume.
#[must_use]
pub fn placeholder(volume: &str) -> String {
    format!("@{}@", variable(volume))
}

/// Returns whether a text has a placeholder, even one that a filter has changed to lowercase.
#[must_use]
pub fn has_placeholder(text: &str) -> bool {
    text.to_ascii_uppercase().contains(&format!("@{PREFIX}"))
}

/// Replaces the placeholders whose variables are given.
#[must_use]
pub fn fill(text: &str, variables: &BTreeMap<String, String>) -> String {
    let paths = variables.iter().filter(|(name, _)| name.starts_with(PREFIX));
    paths.fold(text.to_owned(), |text, (name, path)| text.replace(&format!("@{name}@"), path))
}
