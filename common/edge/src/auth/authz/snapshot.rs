//! Lists that stay as they were, for whoever keeps what follows from them: that is right for as
//! long as they are in force. Decides nothing. Next: `../viewer.rs`.

use std::sync::Arc;

use arc_swap::ArcSwapOption;

use super::{Acls, Authorizer};

/// The lists of one moment. Two are equal when nothing has replaced them in between.
#[derive(Debug, Clone)]
pub struct InForce(Option<Arc<Acls>>);

impl Authorizer {
    /// The lists as they are now.
    #[must_use]
    pub fn in_force(&self) -> InForce {
        InForce(self.acls.load_full())
    }
}

impl InForce {
    /// Whether there were none, so that everybody might do everything.
    #[must_use]
    pub const fn is_none(&self) -> bool {
        self.0.is_none()
    }

    /// An authorizer that keeps to them.
    #[must_use]
    pub fn authorizer(&self) -> Authorizer {
        Authorizer { acls: Arc::new(ArcSwapOption::new(self.0.clone())), own: None }
    }
}

impl PartialEq for InForce {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_ref().map(Arc::as_ptr) == other.0.as_ref().map(Arc::as_ptr)
    }
}

impl Eq for InForce {}
