//! Types.

pub mod constraints;
mod display;
pub mod event;
pub mod request;
pub mod scheduler;
