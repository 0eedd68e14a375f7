//! How old a stale answer may be: `Holdfast-Applied-Index` names the last entry in the state that
//! was read, and `Holdfast-Age-Ms` how long ago this master last knew that it missed nothing. A
//! master that has heard of no leader since its start knows no age. Next: `server.rs`.

use axum::response::Response;
use http::{HeaderName, HeaderValue};
use resources::types::id::LogIndex;

use crate::api::App;
use crate::leader::Consistency;

const APPLIED_INDEX: HeaderName = HeaderName::from_static("holdfast-applied-index");
const AGE_MS: HeaderName = HeaderName::from_static("holdfast-age-ms");

/// Puts the headers on a stale answer; a linearizable one is of no age.
pub(crate) fn mark(app: &App, asked: Consistency, applied: LogIndex, response: &mut Response) {
    if asked == Consistency::Linearizable {
        return;
    }
    let headers = response.headers_mut();
    headers.insert(APPLIED_INDEX, HeaderValue::from(applied.0));
    if let Some(age) = app.handle.status().age {
        let age = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        headers.insert(AGE_MS, HeaderValue::from(age));
    }
}
