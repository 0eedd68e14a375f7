//! A client that exits as soon as the cluster serves a write and a read.

use std::time::Duration;

use futures::future::select_all;
use serde_json::json;

use crate::clients::http::{HttpRequest, HttpResponse, SendResult, send};
use crate::clients::operator_model;
use crate::nodes::master::public_address;

/// The time within which a connected majority must serve.
pub(crate) const DEADLINE: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(3);

/// Tries all masters concurrently until one accepts a reservation and returns it in a read.
pub(crate) async fn run(masters: u64, agent_id: String) -> turmoil::Result {
    let resources = json!({"resources": [operator_model::reserved("probe", "mem", 1)]});
    let write =
        &HttpRequest::post("/api/v1", &operator_model::call(&agent_id, "RESERVE", resources));
    let attempts = (1..=masters).map(|id| {
        Box::pin(async move {
            while write_and_read(id, write).await.is_none() {
                tokio::time::sleep(PAUSE).await;
            }
        })
    });
    select_all(attempts).await;
    Ok(())
}

async fn write_and_read(master: u64, write: &HttpRequest) -> Option<HttpResponse> {
    let id = send_if_ok(master, write).await?.operation_id?;
    send_if_ok(master, &HttpRequest::get(&format!("/api/v1/operations/{id}"))).await
}

async fn send_if_ok(master: u64, request: &HttpRequest) -> Option<HttpResponse> {
    match send(&public_address(master), request, TIMEOUT).await {
        SendResult::Response(response) => response.status.is_success().then_some(response),
        SendResult::NotSent | SendResult::NoResponse => None,
    }
}
