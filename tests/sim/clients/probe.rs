//! Clients that exit as soon as the cluster serves a write and a read, or the agents confirm one.

use std::time::Duration;

use futures::future::{join_all, select_all};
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

/// Has each agent confirm a reservation of about 3 KB, through the leader that `masters` name.
pub(crate) async fn confirm_on_all(masters: Vec<u64>, agents: u64) -> turmoil::Result {
    let masters = &masters;
    let writes = (0..usize::try_from(agents)?).map(|agent| async move {
        for master in masters.iter().cycle() {
            if Box::pin(confirm(*master, agent)).await.is_some() {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
    });
    join_all(writes).await;
    Ok(())
}

async fn confirm(master: u64, agent: usize) -> Option<()> {
    let agents = send_to_leader(master, &HttpRequest::get("/api/v1/agents")).await?.json()?;
    let mut resource = operator_model::reserved("probe", "mem", 1);
    let labels = (0..15).map(|key| json!({"key": key.to_string(), "value": "v".repeat(200)}));
    resource["reservations"][0]["labels"] = json!({"labels": Vec::from_iter(labels)});
    let (id, body) = (agents[agent]["id"].as_str()?, json!({"resources": [resource]}));
    let call = operator_model::call(id, "RESERVE", body);
    send_to_leader(master, &HttpRequest::post("/api/v1?wait=checkpointed&timeout=10s", &call))
        .await
        .map(drop)
}

/// Follows one redirect. It has no timeout of its own, because a master must end every call.
async fn send_to_leader(master: u64, request: &HttpRequest) -> Option<HttpResponse> {
    let mut address = public_address(master);
    for _ in 0..2 {
        // A dead host never answers.
        let SendResult::Response(_) = send(&address, &HttpRequest::get("/health"), PAUSE).await
        else {
            return None;
        };
        let SendResult::Response(response) = send(&address, request, DEADLINE * 10).await else {
            return None;
        };
        if response.status.is_success() {
            return Some(response);
        }
        address = response.leader?;
    }
    None
}
