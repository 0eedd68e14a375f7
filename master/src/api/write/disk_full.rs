//! Calls while the disks of the masters are full: what frees something is done with the room that
//! is kept back for it, and the rest is refused with 507 before it is proposed. Next: `dry_run.rs`.

use resources::operation::Operation;

use crate::api::App;
use crate::api::request::error::Failure;

/// Refuses what needs room while there is none.
pub(crate) fn check<'a>(
    app: &App,
    operations: impl IntoIterator<Item = &'a Operation>,
) -> Result<(), Failure> {
    match app.handle.lacks_room() && operations.into_iter().any(needs_room) {
        true => Err(Failure::DiskFull),
        false => Ok(()),
    }
}

fn needs_room(operation: &Operation) -> bool {
    match operation {
        Operation::Reserve { .. }
        | Operation::Create { .. }
        | Operation::Grow { .. }
        | Operation::Launch(_) => true,
        Operation::Unreserve { .. } | Operation::Destroy { .. } | Operation::Shrink { .. } => false,
    }
}
