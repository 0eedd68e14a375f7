//! Rejects operations with 507 while the masters' disks are full. Operations that free resources
//! still run, using the disk reserve.

use resources::operation::Operation;

use crate::api::app::App;
use crate::api::request::error::ApiError;

/// Rejects operations that add resources while the disks are full.
pub(crate) fn check<'a>(
    app: &App,
    operations: impl IntoIterator<Item = &'a Operation>,
) -> Result<(), ApiError> {
    if app.handle.is_disk_full() && operations.into_iter().any(needs_disk_space) {
        Err(ApiError::DiskFull)
    } else {
        Ok(())
    }
}

fn needs_disk_space(operation: &Operation) -> bool {
    match operation {
        Operation::Reserve { .. }
        | Operation::Create { .. }
        | Operation::Grow { .. }
        | Operation::Launch(_) => true,
        Operation::Unreserve { .. } | Operation::Destroy { .. } | Operation::Shrink { .. } => false,
    }
}
