//! A client that keeps writing on one connection for as long as that works. Its commits go on when
//! the leader's port closes to new connections, and they leave stopped followers behind.

use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::clients::http::{HttpRequest, HttpResponse, KeptConnection};
use crate::clients::operator::ClientContext;
use crate::clients::operator_model;
use crate::nodes::master::public_address;

pub(crate) const MACHINE: &str = "steady";
/// The role of its reservations, by which its entries can be found in a file.
pub(crate) const ROLE: &str = "steady";
const TIMEOUT: Duration = Duration::from_secs(2);

/// Writes after each `pause`, until the load ends.
pub(crate) async fn run(context: ClientContext, pause: Duration) -> turmoil::Result {
    let (mut masters, mut leader) = ((1..=context.masters).cycle().map(public_address), None);
    while !context.should_stop.load(Ordering::Relaxed) {
        sleep(pause).await;
        let target = leader.or_else(|| masters.next()).expect("the cycle has no end");
        leader = Box::pin(write_to(&target, &context, pause)).await;
    }
    Ok(())
}

/// Returns the leader's address if the master ends the writes with a redirect.
async fn write_to(target: &str, context: &ClientContext, pause: Duration) -> Option<String> {
    let mut connection = timeout(TIMEOUT, KeptConnection::open(target)).await.ok()?.ok()?;
    let mut send = async |request: &HttpRequest| -> Option<HttpResponse> {
        timeout(TIMEOUT, connection.send(request)).await.ok()?.ok()
    };
    let mut response = send(&HttpRequest::get("/api/v1/agents")).await?;
    if response.leader.is_some() {
        return response.leader;
    }
    let resources = json!({"resources": [operator_model::reserved(ROLE, "mem", 1)]});
    let call = operator_model::call(response.json()?[0]["id"].as_str()?, "RESERVE", resources);
    while response.leader.is_none() && !context.should_stop.load(Ordering::Relaxed) {
        response = send(&HttpRequest::post("/api/v1", &call)).await?;
        sleep(pause).await;
    }
    response.leader
}
