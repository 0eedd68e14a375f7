//! The flags that all masters or all agents share. The API layer has checked their names and
//! values, and each host applies them at its next start.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::command::Effect;
use crate::command::rejection::Rejection;
pub use crate::values::SharedFlags;
use crate::{Moment, State};

/// Maximum size of all names and values.
pub const SETTINGS_BYTES_MAX: u64 = 16 << 10;

/// The cluster's settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Rises with each change. It follows the wall time, so that restored masters reuse no value.
    pub version: u64,
    pub flags: SharedFlags,
}

impl State {
    /// Returns the shared settings.
    #[must_use]
    pub const fn settings(&self) -> &Arc<Settings> {
        &self.cluster.settings
    }

    fn flags_after(&self, update: &SharedFlags) -> SharedFlags {
        let mut flags = self.cluster.settings.flags.clone();
        flags.master.extend(update.master.clone());
        flags.agent.extend(update.agent.clone());
        flags
    }

    pub(super) fn check_settings(&self, update: &SharedFlags) -> Result<(), Rejection> {
        let SharedFlags { master, agent } = self.flags_after(update);
        let texts = master.iter().chain(&agent).flat_map(|(name, it)| it.iter().chain([name]));
        let bytes = texts.map(|it| it.len() as u64).sum();
        if bytes > SETTINGS_BYTES_MAX {
            return Err(Rejection::TooLarge { bytes, bytes_max: SETTINGS_BYTES_MAX });
        }
        Ok(())
    }

    pub(super) fn set_settings(&mut self, now: Moment, update: &SharedFlags) -> Vec<Effect> {
        let (flags, old) = (self.flags_after(update), &self.cluster.settings);
        if flags != old.flags {
            let version = now.wall.as_nanos().max(old.version.saturating_add(1));
            self.cluster.settings = Arc::new(Settings { version, flags });
        }
        Vec::new()
    }
}
