//! Clients.

pub(crate) mod http;
pub(crate) mod leadership_probe;
pub(crate) mod operator;
pub(crate) mod operator_model;
pub(crate) mod probe;
pub(crate) mod scheduler;
