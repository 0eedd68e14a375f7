//! The endpoints of services and drains. See docs/services.md.
//!
//! - `read.rs`, `write.rs`: `/api/v1/services`
//! - `drains.rs`: `/api/v1/drains`

pub(super) mod drains;
pub(super) mod read;
pub(super) mod write;
