//! The flags that all masters or all agents share, and a process' report of those that it uses.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The changes of `holdfast settings` to the flags of `holdfast init`, by canonical name. `None`
/// returns a flag to its default.
pub type Overlay = BTreeMap<String, Option<String>>;

/// A start that did not succeed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedStart {
    /// The settings of that start.
    pub overlay: Overlay,
    /// Its error.
    pub reason: String,
}

/// The shared settings of a running process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Applied {
    /// The values that it has started with, without inline secrets.
    pub values: BTreeMap<String, String>,
    /// The flags that its own file, arguments or environment set.
    pub own: BTreeSet<String>,
    /// Set if it has returned to its previous settings.
    pub failed: Option<FailedStart>,
}

impl Applied {
    /// Returns the flags that a restart would change.
    #[must_use]
    pub fn pending(&self, wanted: &Overlay) -> Vec<String> {
        let differing = wanted.iter().filter(|(name, it)| self.values.get(*name) != it.as_ref());
        differing.map(|(name, _)| name).filter(|it| !self.own.contains(*it)).cloned().collect()
    }

    /// Returns the error of a start with exactly these settings.
    #[must_use]
    pub fn error(&self, wanted: &Overlay) -> Option<String> {
        self.failed.as_ref().filter(|it| it.overlay == *wanted).map(|it| it.reason.clone())
    }
}
