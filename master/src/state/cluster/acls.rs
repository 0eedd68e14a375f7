//! The access control lists that hold for the whole cluster, once somebody has set them: they take
//! the place of those that each master was started with. Must not know what they say: edges judge
//! by them. Next: `owners.rs`.

use std::fmt;

use resources::types::shared_str::Text;
use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::state::command::limits::ACL_BYTES_MAX;
use crate::state::command::rejection::Rejection;
use crate::state::command::{Change, Effect};

/// Other lists, or none: then those of each master's flags count again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclUpdate {
    /// Mesos' JSON.
    pub text: Option<Text>,
}

impl AclUpdate {
    /// Bounds the text. That it parses was seen before.
    pub(crate) fn check_form(&self) -> Result<(), Rejection> {
        let bytes = self.text.as_ref().map_or(0, |text| text.len() as u64);
        match bytes > ACL_BYTES_MAX {
            true => Err(Rejection::TooLarge { bytes, bytes_max: ACL_BYTES_MAX }),
            false => Ok(()),
        }
    }
}

impl fmt::Display for AclUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.text {
            Some(text) => write!(f, "set-acls of {} bytes", text.len()),
            None => f.write_str("reset-acls"),
        }
    }
}

impl State {
    /// The lists that were set, if any are in force.
    #[must_use]
    pub const fn acls(&self) -> Option<&Text> {
        self.acls.as_ref()
    }

    pub(super) fn set_acls(&mut self, update: &AclUpdate) -> Vec<Effect> {
        self.acls.clone_from(&update.text);
        vec![Effect::Change(Change::AclsReplaced)]
    }
}
