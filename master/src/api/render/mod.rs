//! Render.

pub(super) mod lists;
pub(super) mod offers;
pub(super) mod prefetch;
pub(super) mod read_context;
pub(super) mod records;
pub(super) mod roles;
pub(super) mod streamed_body;
pub(super) mod unversioned;
pub(super) mod usage;
pub(super) mod v1_messages;
pub(super) mod v1_state;
pub(super) mod version;
