//! Resources become free only after their last user has ended.
