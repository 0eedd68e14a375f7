//! Extracts a tar archive into an empty, unused volume. The response is sent once the data is
//! durable, or has been removed again.

use agent_protocol::usage::size_bytes;
use axum::body::BodyDataStream;
use axum::http::StatusCode;
use axum::response::Response;
use serde_json::json;
use tokio::runtime::Handle as Runtime;
use tracing::{info, warn};

use super::{Admitted, discard, plain, status_of};
use crate::archive::{Limits, pipe};
use crate::http::json_response;

pub(super) async fn respond(admitted: Admitted, mut body: BodyDataStream) -> Response {
    let Admitted { driver, key, lock, has_option: allows_external_links, .. } = admitted;
    if let Some(user) = &lock.user {
        discard(body);
        return plain(StatusCode::CONFLICT, format!("Volume {key} is in use by {user}; stop it"));
    }
    let bytes_max = size_bytes(&lock.volume);
    // The thread finishes or rolls back even if this future is dropped with its connection.
    let importing = tokio::task::spawn_blocking(move || {
        info!(volume = %key, "import started");
        let limits = Limits { bytes_max, allows_external_links };
        let import = |root| lock.import_marker.import(&root, pipe::reader(&mut body), limits);
        let imported = lock.open().and_then(import);
        let record = || Runtime::current().block_on(driver.record_import(key.clone()));
        let imported = imported.and_then(|summary| record().map(|()| summary));
        drop(lock);
        match imported {
            Ok(summary) => {
                let (entries, bytes) = (summary.entries, summary.bytes);
                info!(volume = %key, entries, bytes, "import finished");
                json_response(&json!({
                    "entries": entries,
                    "bytes": bytes,
                    "unowned": summary.unowned,
                    "skipped_attributes": summary.skipped_attributes,
                }))
            }
            Err(error) => {
                warn!(volume = %key, %error, "import failed");
                discard(body);
                plain(status_of(&error), format!("Nothing was imported into volume {key}: {error}"))
            }
        }
    });
    importing.await.unwrap_or_else(|it| plain(StatusCode::INTERNAL_SERVER_ERROR, it.to_string()))
}
