//! Cluster.

pub mod acls;
pub mod maintenance;
pub mod members;
pub mod quota;
pub mod rules;
pub mod weights;
