//! The unvalidated form of a resource, and Mesos' three reservation formats.

pub use forms::resource::Resource as ResourceForm;
use thiserror::Error;

use crate::resource::Resource;

/// The fields that describe reservations. See `docs/reference/resources.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// The full stack; `role` and `reservation` unset.
    Post,
    /// `role` and `reservation` only; impossible for refined reservations.
    Pre,
    /// The stack, plus `role` and `reservation` if it has at most one level.
    Endpoint,
}

/// A refined reservation has no pre-refinement format.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("cannot downgrade {resource}, it has refined reservations")]
pub struct Refined {
    /// The resource.
    pub resource: Box<Resource>,
}
