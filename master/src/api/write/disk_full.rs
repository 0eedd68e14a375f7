//! Rejects operations with 507 while the masters' disks are full. Operations that free resources
//! still run, using the disk reserve.

use resources::operation::Operation;

use crate::api::App;
use crate::api::request::error::Failure;

/// Rejects operations that add resources while the disks are full.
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
