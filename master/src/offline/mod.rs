//! Offline.

pub mod backup;
pub mod dump;
pub mod recovery;
