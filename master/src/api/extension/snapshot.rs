//! `GET /api/v1/snapshot`: exports the committed state as one checksummed file. It is streamed from
//! disk, so memory use does not depend on the size of the state.

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::auth::Action;
use crate::leader::Consistency;

/// The number of parts buffered ahead of the socket, each at most 1 MiB.
const PARTS_AHEAD: usize = 4;

/// Streams the snapshot file.
pub(crate) async fn save(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    if !app.config.authorizer.may(request.principal.as_ref(), Action::ManageServers, None) {
        return Err(ApiError::Forbidden("not authorized to export a snapshot".to_owned()));
    }
    // The read barrier ensures that the snapshot includes every write acknowledged before this
    // call.
    app.view(request, Consistency::Linearizable).await?;
    let export = app.handle.export().await.map_err(|_| ApiError::NoLeader)?;
    tracing::info!(index = export.index().0, "exporting a snapshot");
    let (parts, body) = mpsc::channel::<std::io::Result<Bytes>>(PARTS_AHEAD);
    tokio::task::spawn_blocking(move || {
        for part in export {
            if let Err(error) = &part {
                tracing::warn!(%error, "snapshot export failed");
            }
            if parts.blocking_send(part).is_err() {
                // The client disconnected.
                return;
            }
        }
    });
    let mut response = Response::new(Body::from_stream(ReceiverStream::new(body)));
    let binary = HeaderValue::from_static("application/octet-stream");
    response.headers_mut().insert(CONTENT_TYPE, binary);
    Ok(response)
}
