//! Renders the drain of an agent from prepared responses, for the states that a test cluster does
//! not reach: a failed drain, and a leader of an earlier release.
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::response::IntoResponse as _;
use http::{Method, Request, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};
use ui::{LocalApi, Shared, handler};

/// Serves one request. Returns the page, and each write to the API with its body.
async fn request(path: &str, form: &str, drain: (u16, Value)) -> (String, Vec<String>) {
    let writes = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&writes);
    let local: LocalApi = Arc::new(move |request| {
        let (seen, (head, body)) = (Arc::clone(&seen), request.into_parts());
        let agent = json!({"id": "c-S0", "hostname": "a1", "activation": "ACTIVE", "address": "",
            "checkpoint_id": "", "version": "", "status": "", "connected": true, "presence": "HERE",
            "tasks": 0, "resource_version": 0, "confirmed_seq": 0, "last_seq": 0, "pending": 0,
            "unavailable": [], "total": []});
        let job = json!({"move_id": 7, "instance": "db-0", "volumes": ["db-0-data"],
            "state": "COPYING", "to": "c-S1", "copied_bytes": 2048, "role": "ads", "from": "c-S0",
            "started_at": 0});
        let server = json!({"id": 1, "role": "leader", "term": 1, "members": [], "advertise": "",
            "leader": {"id": 1, "advertise": ""}, "last_log": 0, "committed": 0, "applied": 0,
            "digest": {"index": 0, "sha256": ""}, "disk_full": false, "time": 0, "divergences": 0,
            "version": "", "level": 1, "level_known": 1});
        let (status, answer) = match head.uri.path().trim_start_matches("/api/v1/") {
            "server" => (200, server),
            "search/agents" => (200, json!({"total": 1, "items": [agent]})),
            // An earlier leader lacks this filter, and the agent's page must do without it.
            "search/operations" if head.uri.to_string().contains("drill=") => (400, json!({})),
            "agents/c-S0" => (200, agent),
            "moves" => (200, json!([job])),
            "drains" | "drains/c-S0" => drain.clone(),
            _ => (200, json!({"total": 0, "items": []})),
        };
        Box::pin(async move {
            let write = format!("{} {} {}", head.method, head.uri, text(body).await);
            seen.lock().extend((head.method != Method::GET).then_some(write));
            (StatusCode::from_u16(status).unwrap(), answer.to_string()).into_response()
        })
    });
    let builder = if form.is_empty() { Request::get(path) } else { Request::post(path) };
    let ui = handler(None, Shared { translate: str::to_owned });
    let response = ui(builder.body(Body::from(form.to_owned())).unwrap(), local).await;
    let page = text(response.into_body()).await;
    (page, writes.lock().clone())
}

async fn text(body: Body) -> String {
    String::from_utf8(to_bytes(body, usize::MAX).await.unwrap().into()).unwrap()
}

fn drain(state: &str) -> (u16, Value) {
    let job = json!({"agent_id": "c-S0", "state": state, "reason": "db-1 is down", "blocked": true,
        "moves": [7], "remaining": ["db-0"], "started_at": 0});
    (200, job)
}

#[tokio::test]
async fn the_page_of_an_agent_follows_its_drain() {
    for (answer, shown, absent) in [
        (drain("MOVING"), &["is blocked", "db-1 is down", "Cancel drain"][..], "Drain with moves"),
        (drain("FAILED"), &["has failed", "db-0-data", "Drain with moves"], "Cancel drain"),
        ((404, json!({})), &["Drain with moves"], "Cancel drain"),
        ((405, json!({})), &["/ui/actions/drain?", "data-stale=\"false\""], "Drain with moves"),
    ] {
        let (page, _) = request("/ui/agents/c-S0", "", answer).await;
        assert!(shown.iter().all(|it| page.contains(it)) && !page.contains(absent), "{page}");
    }
}

#[tokio::test]
async fn previews_of_drains_change_nothing() {
    let start = "/ui/actions/evacuate?agent=c-S0";
    let preview = (200, json!({"dry_run": true, "targets": {"db-0": "c-S1"}}));
    let (page, writes) = request(start, "rate=2", preview.clone()).await;
    assert!(page.contains("db-0 would move to agent S1."), "{page}");
    let body = r#"{"agent_id":"c-S0","bytes_per_second":2097152}"#;
    assert_eq!(writes, [format!("POST /api/v1/drains?dry_run=true {body}")]);
    for form in ["rate=0", "rate=fast", "grace=soon"] {
        let (page, writes) = request(start, form, preview.clone()).await;
        assert!(page.contains("aria-invalid") && writes.is_empty(), "{page}");
    }

    let cancel = "/ui/actions/cancel-drain?agent=c-S0";
    assert!(request(cancel, "step=preview", drain("MOVING")).await.1.is_empty());
    let (_, writes) = request(cancel, "step=confirm&key=k&call={}", drain("MOVING")).await;
    assert_eq!(writes, ["DELETE /api/v1/drains/c-S0 "]);
}
