//! The headers of a stale read. `Holdfast-Applied-Index` is the last entry in the state that was
//! read, and `Holdfast-Cursor` is the event cursor after that entry, which unlike an index stays
//! unambiguous after a restore. `Holdfast-Age-Ms` is the time since this master last knew it was up
//! to date, and is absent if it has seen no leader since it started. `Holdfast-Restore` marks any
//! read of restored masters that may lack what is newer than their backup.

use axum::response::Response;
use http::{HeaderName, HeaderValue};
use resources::types::id::LogIndex;

use crate::leader::{Consistency, Handle};

const APPLIED_INDEX: HeaderName = HeaderName::from_static("holdfast-applied-index");
const CURSOR: HeaderName = HeaderName::from_static("holdfast-cursor");
const AGE_MS: HeaderName = HeaderName::from_static("holdfast-age-ms");
const RESTORE: HeaderName = HeaderName::from_static("holdfast-restore");

/// Adds the headers to a stale response. A linearizable one gets none.
pub(crate) fn add_headers(
    handle: &Handle,
    consistency: Consistency,
    applied: LogIndex,
    response: &mut Response,
) {
    if consistency == Consistency::Linearizable {
        return;
    }
    let headers = response.headers_mut();
    headers.insert(APPLIED_INDEX, HeaderValue::from(applied.0));
    let cursor = HeaderValue::try_from(handle.cursor_after(applied).to_string());
    headers.insert(CURSOR, cursor.expect("a cursor has only letters, digits and hyphens"));
    if let Some(age) = handle.status().staleness {
        let age = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        headers.insert(AGE_MS, HeaderValue::from(age));
    }
}

/// Adds the header of an open restore.
pub(crate) fn mark_restore(is_open: bool, response: &mut Response) {
    if is_open {
        response.headers_mut().insert(RESTORE, HeaderValue::from_static("open"));
    }
}
