//! Cluster.

pub mod capability;
pub mod compatibility;
pub mod machine;
pub mod members;
pub mod message;
pub mod quota;
pub mod weight;
