//! A client that runs while two masters act as leader. It writes through the new leader and then
//! queries the deposed one. Ordinary operators would rarely hit this short window.

use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::{Method, StatusCode};
use resources::types::id::Term;
use serde_json::json;

use crate::checks::Broken;
use crate::clients::http::{Answer, Ask, Sent, send};
use crate::clients::operator::Shared;
use crate::clients::operator_model;
use crate::nodes::master::public_address;

pub(crate) const MACHINE: &str = "leadership-probe";
/// Time before each attempt.
const PAUSE: Duration = Duration::from_millis(20);
/// Long enough for late acknowledgements to reach the deposed leader while a read waits.
const PATIENCE: Duration = Duration::from_millis(600);

/// Two masters that both act as leader.
#[derive(Debug, Clone)]
pub(crate) struct Rivals {
    pub(crate) deposed: u64,
    pub(crate) leader: u64,
    /// The new leader's term.
    pub(crate) term: Term,
    /// The id of any registered agent.
    pub(crate) agent_id: String,
}

/// Probes for as long as there are two leaders.
pub(crate) async fn run(shared: Shared) -> turmoil::Result {
    while !shared.is_over.load(Ordering::Relaxed) {
        tokio::time::sleep(PAUSE).await;
        let Some(rivals) = shared.notes.lock().rivals.clone() else { break };
        let now = turmoil::sim_elapsed().unwrap_or_default();
        the_deposed_deny_nothing(&shared, &rivals, &format!("w{}", now.as_millis())).await?;
    }
    Ok(())
}

/// Checks that a deposed leader neither serves a stale read nor rejects a call based on its stale
/// state.
async fn the_deposed_deny_nothing(
    shared: &Shared,
    rivals: &Rivals,
    role: &str,
) -> Result<(), Broken> {
    let call = |kind| {
        let resources = json!({"resources": [operator_model::reserved(role, "mem", 1)]});
        let body = operator_model::call(&rivals.agent_id, (kind, resources)).to_string();
        Ask { method: Method::POST, path: "/api/v1".to_owned(), key: None, body }
    };
    let promised = ask(rivals.leader, call("RESERVE")).await.filter(|it| it.status.is_success());
    let Some(id) = promised.and_then(|answer| answer.operation_id) else { return Ok(()) };
    let path = format!("/api/v1/operations/{id}");
    let read = Ask { method: Method::GET, path, key: None, body: String::new() };
    shared.notes.lock().is_deposed_asked = true;
    // The first request starts a leadership confirmation round, and the second waits for the next
    // one.
    let refusal = async {
        tokio::time::sleep(PAUSE).await;
        ask(rivals.deposed, call("UNRESERVE")).await
    };
    let answers = tokio::join!(ask(rivals.deposed, read), refusal);
    let denies = |answer: &Answer| {
        answer.status == StatusCode::NOT_FOUND || answer.text().contains("no such resources")
    };
    match [answers.0, answers.1].into_iter().flatten().find(denies) {
        Some(answer) => {
            Err(format!("{id} was accepted, but a deposed leader returned {}", answer.text()))
        }
        None => Ok(()),
    }
}

async fn ask(master: u64, ask: Ask) -> Option<Answer> {
    match send(&public_address(master), &ask, PATIENCE).await {
        Sent::Answered(answer) => Some(answer),
        Sent::Withheld | Sent::Unanswered => None,
    }
}
