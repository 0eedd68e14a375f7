//! A client that runs while two masters act as leader. It writes through the new leader and then
//! queries the deposed one. Ordinary operators would rarely hit this short window.

use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::{Method, StatusCode};
use resources::types::id::Term;
use serde_json::json;

use crate::checks::Violation;
use crate::clients::http::{HttpRequest, HttpResponse, SendResult, send};
use crate::clients::operator::ClientContext;
use crate::clients::operator_model;
use crate::nodes::master::public_address;

pub(crate) const MACHINE: &str = "leadership-probe";
/// Time before each attempt.
const PAUSE: Duration = Duration::from_millis(20);
/// Long enough for late acknowledgements to reach the deposed leader while a read waits.
const TIMEOUT: Duration = Duration::from_millis(600);

/// Two masters that both act as leader.
#[derive(Debug, Clone)]
pub(crate) struct DualLeaders {
    pub(crate) deposed: u64,
    pub(crate) leader: u64,
    /// The new leader's term.
    pub(crate) term: Term,
    /// The id of any registered agent.
    pub(crate) agent_id: String,
}

/// Probes for as long as there are two leaders.
pub(crate) async fn run(context: ClientContext) -> turmoil::Result {
    while !context.should_stop.load(Ordering::Relaxed) {
        tokio::time::sleep(PAUSE).await;
        let Some(leaders) = context.observations.lock().dual_leaders.clone() else { break };
        let now = turmoil::sim_elapsed().unwrap_or_default();
        check_deposed_leader(&context, &leaders, &format!("w{}", now.as_millis())).await?;
    }
    Ok(())
}

/// Checks that a deposed leader neither serves a stale read nor rejects a call based on its stale
/// state.
async fn check_deposed_leader(
    context: &ClientContext,
    leaders: &DualLeaders,
    role: &str,
) -> Result<(), Violation> {
    let call = |kind| {
        let resources = json!({"resources": [operator_model::reserved(role, "mem", 1)]});
        let body = operator_model::call(&leaders.agent_id, kind, resources).to_string();
        HttpRequest { method: Method::POST, path: "/api/v1".to_owned(), key: None, body }
    };
    let accepted =
        send_to(leaders.leader, call("RESERVE")).await.filter(|it| it.status.is_success());
    let Some(id) = accepted.and_then(|response| response.operation_id) else { return Ok(()) };
    let path = format!("/api/v1/operations/{id}");
    let read = HttpRequest { method: Method::GET, path, key: None, body: String::new() };
    context.observations.lock().is_deposed_queried = true;
    // The first request starts a leadership confirmation round, and the second waits for the next
    // one.
    let unreserve = async {
        tokio::time::sleep(PAUSE).await;
        send_to(leaders.deposed, call("UNRESERVE")).await
    };
    let responses = tokio::join!(send_to(leaders.deposed, read), unreserve);
    let is_stale = |response: &HttpResponse| {
        response.status == StatusCode::NOT_FOUND || response.text().contains("no such resources")
    };
    match [responses.0, responses.1].into_iter().flatten().find(is_stale) {
        Some(response) => {
            Err(format!("{id} was accepted, but a deposed leader returned {}", response.text()))
        }
        None => Ok(()),
    }
}

async fn send_to(master: u64, request: HttpRequest) -> Option<HttpResponse> {
    match send(&public_address(master), &request, TIMEOUT).await {
        SendResult::Response(response) => Some(response),
        SendResult::NotSent | SendResult::NoResponse => None,
    }
}
