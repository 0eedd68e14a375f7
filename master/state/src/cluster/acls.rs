//! Replicated access control lists. Once set, they override the lists in each master's flags. The
//! state stores them as text; the API layer parses and enforces them.

use resources::types::shared_str::SharedStr;

use crate::State;
use crate::command::limits::ACL_BYTES_MAX;
use crate::command::rejection::Rejection;
use crate::command::{Change, Effect};
pub use crate::values::AclUpdate;

impl AclUpdate {
    /// Checks the size limit. The API layer has already parsed the text.
    pub(crate) fn check_form(&self) -> Result<(), Rejection> {
        let bytes = self.text.as_ref().map_or(0, |text| text.len() as u64);
        if bytes > ACL_BYTES_MAX {
            Err(Rejection::TooLarge { bytes, bytes_max: ACL_BYTES_MAX })
        } else {
            Ok(())
        }
    }
}

impl State {
    /// Returns the replicated ACLs, if any are set.
    #[must_use]
    pub const fn acls(&self) -> Option<&SharedStr> {
        self.cluster.acls.as_ref()
    }

    pub(super) fn set_acls(&mut self, update: &AclUpdate) -> Vec<Effect> {
        self.cluster.acls.clone_from(&update.text);
        vec![Effect::Change(Change::AclsReplaced)]
    }
}
