//! The report that `holdfast recover` leaves in the work directory.

use std::path::Path;

/// The name of the report's file.
pub(crate) const RECOVERY_REPORT: &str = "recovery.json";

/// Returns whether this master was recovered without other members. The state does not record that.
pub(crate) fn has_lost_members(work_dir: &Path) -> bool {
    let text = std::fs::read(work_dir.join(RECOVERY_REPORT)).unwrap_or_default();
    let report: serde_json::Value = serde_json::from_slice(&text).unwrap_or_default();
    report["left_behind"].as_array().is_some_and(|members| !members.is_empty())
}
