//! Clients that exit as soon as the cluster serves a write and a read, or the agents confirm one.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{select_all, try_join_all};
use hyper::StatusCode;
use parking_lot::Mutex;
use serde_json::{Value, json};
use turmoil::net::TcpStream;

use crate::clients::http::{HttpRequest, HttpResponse, SendResult, exchange, send};
use crate::clients::operator_model;
use crate::nodes::master::public_address;

/// The time within which a connected majority must serve.
pub(crate) const DEADLINE: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(3);
/// The role of the reservation from which probes release.
const STOCK: &str = "stock";
const CONFIRMED: &str = "/api/v1?wait=checkpointed&timeout=10s";

/// The answer to a call that adds data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answer {
    Accepted,
    RefusedForSpace,
}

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

/// Reserves memory for later releases.
pub(crate) async fn stock(masters: Vec<u64>) -> turmoil::Result {
    let resource = operator_model::reserved(STOCK, "mem", 500);
    call(&masters, CONFIRMED, 0, "RESERVE", &resource).await;
    Ok(())
}

/// Makes a small reservation through all `masters` at once, until one of them answers.
pub(crate) async fn write(masters: Vec<u64>) -> turmoil::Result {
    let resource = operator_model::reserved("probe", "mem", 1);
    let calls = masters.chunks(1).map(|it| Box::pin(call(it, "/api/v1", 0, "RESERVE", &resource)));
    match select_all(calls).await.0 {
        Answer::Accepted => Ok(()),
        Answer::RefusedForSpace => {
            Err("a write got 507, although a majority should have space".into())
        }
    }
}

/// Stores a master's view of the members' fitness in `report`, if it answers.
pub(crate) async fn fitness(master: u64, report: Arc<Mutex<Value>>) -> turmoil::Result {
    let response = send_if_ok(master, &HttpRequest::get("/api/v1/fitness")).await;
    *report.lock() = response.and_then(|it| it.json()).unwrap_or_default();
    Ok(())
}

/// Has each agent confirm a reservation of about 3 KB, and records the answers. After a 507, an
/// agent must confirm a release instead.
pub(crate) async fn confirm_on_all(
    masters: Vec<u64>,
    agents: u64,
    answers: Arc<Mutex<Vec<Answer>>>,
) -> turmoil::Result {
    let mut large = operator_model::reserved("probe", "mem", 1);
    let labels = (0..15).map(|key| json!({"key": key.to_string(), "value": "v".repeat(200)}));
    large["reservations"][0]["labels"] = json!({"labels": Vec::from_iter(labels)});
    let released = operator_model::reserved(STOCK, "mem", 1);
    let confirm = async |agent| {
        let answer = call(&masters, CONFIRMED, agent, "RESERVE", &large).await;
        answers.lock().push(answer);
        if answer == Answer::RefusedForSpace
            && call(&masters, CONFIRMED, 0, "UNRESERVE", &released).await != Answer::Accepted
        {
            return Err("a release got 507");
        }
        Ok(())
    };
    try_join_all((0..usize::try_from(agents)?).map(confirm)).await?;
    Ok(())
}

/// Repeats a read and a call until the leader that `masters` name has answered both.
async fn call(masters: &[u64], path: &str, agent: usize, kind: &str, resource: &Value) -> Answer {
    let attempt = async |master| {
        let agents = send_to_leader(master, &HttpRequest::get("/api/v1/agents")).await?.json()?;
        let body = json!({"resources": [resource]});
        let call = operator_model::call(agents[agent]["id"].as_str()?, kind, body);
        send_to_leader(master, &HttpRequest::post(path, &call)).await
    };
    for master in masters.iter().cycle() {
        match Box::pin(attempt(*master)).await {
            Some(response) if response.status.is_success() => return Answer::Accepted,
            Some(_) => return Answer::RefusedForSpace,
            None => tokio::time::sleep(PAUSE).await,
        }
    }
    unreachable!("there is a master")
}

/// Follows one redirect, and returns a success or a 507. It has no timeout of its own, because a
/// master must end every call.
async fn send_to_leader(master: u64, request: &HttpRequest) -> Option<HttpResponse> {
    let mut address = public_address(master);
    for _ in 0..2 {
        // A dead host never answers.
        let SendResult::Response(_) = send(&address, &HttpRequest::get("/health"), PAUSE).await
        else {
            return None;
        };
        // The port may have closed since.
        let stream = tokio::time::timeout(PAUSE, TcpStream::connect(&*address)).await.ok()?.ok()?;
        let response = exchange(stream, &address, request, None).await.ok()?;
        if response.status.is_success() || response.status == StatusCode::INSUFFICIENT_STORAGE {
            return Some(response);
        }
        address = response.leader?;
    }
    None
}
