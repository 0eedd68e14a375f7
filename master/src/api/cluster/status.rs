//! `/api/v1/server`: this master's Raft status.

use std::time::{SystemTime, UNIX_EPOCH};

use axum::response::Response;
use resources::types::id::LogIndex;
use schema::{Digest, Leader, Quarantine, RaftRole, Server};

use crate::api::app::App;
use crate::api::render::respond::json;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::leader::Leadership;
use crate::state::LEVEL;

/// Returns this master's own status. Never redirected.
pub(crate) fn server(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    json(request, &own_status(app))
}

pub(super) fn own_status(app: &App) -> Server {
    let status = app.handle.status();
    let config = &app.config;
    // Read role and term together: Raft's term changes slightly before the role does.
    let (role, term, leader) = match app.handle.leadership() {
        Leadership::Leading { term } => {
            let advertise = config.advertise.to_string();
            (RaftRole::Leader, term, Some(Leader { id: config.id.0, advertise }))
        }
        Leadership::Following { master_id, advertise, term } => {
            (RaftRole::Follower, term, Some(Leader { id: master_id.0, advertise }))
        }
        Leadership::Unknown => (RaftRole::Candidate, status.term, None),
    };
    let (index, sha256) = status.digest;
    Server {
        id: config.id.0,
        role,
        term: term.0,
        leader,
        members: super::servers::entries(app),
        last_log: index_or_zero(status.last_log),
        committed: index_or_zero(status.committed),
        applied: index_or_zero(status.applied),
        digest: Digest { index: index.0, sha256: hex::encode(sha256) },
        cluster_id: status.cluster_id,
        advertise: config.advertise.to_string(),
        disk_stalled_seconds: status.disk_stalled.map(|stalled| stalled.as_secs_f64()),
        disk_full: status.is_disk_full,
        snapshot_error: app.snapshots.lock().error.clone(),
        fsync_p99_seconds: status.commit_p99.map(|p99| p99.as_secs_f64()),
        election_timeout_seconds: status.timing.election_timeout.as_secs_f64(),
        time: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64(),
        quarantine: status.quarantine.map(|found| Quarantine {
            index: found.index.0,
            sha256: hex::encode(found.local),
            majority_sha256: hex::encode(found.majority),
        }),
        compared: status.comparisons.index.map(|index| index.0),
        divergences: status.comparisons.divergences,
        version: edge::version::HOLDFAST_VERSION.to_owned(),
        level: app.handle.level(),
        level_known: LEVEL,
    }
}

/// Returns the index as a number, or 0 if there is none.
fn index_or_zero(index: Option<LogIndex>) -> u64 {
    index.map_or(0, |index| index.0)
}
