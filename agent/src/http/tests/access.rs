//! Tests what each principal can see on an agent with authentication and ACLs.

use agent_protocol::message::MasterMessage;
use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use resources::task::TaskState;

use super::*;
use crate::tests::harness::{DiskKind, Fixture};
use crate::tests::live_agent::{LiveAgent, Task, launch, sandbox, wait_for};

/// `ops` administers the agent, `eve` sees what runs as `nobody`, and others see nothing.
const ACLS: &str = r#"{"permissive": false,
    "access_mesos_logs": [{"principals": {"values": ["ops"]}, "logs": {"type": "ANY"}}],
    "get_endpoints": [{"principals": {"values": ["ops"]}, "paths": {"type": "ANY"}}],
    "set_log_level": [{"principals": {"values": ["ops"]}, "level": {"type": "ANY"}}],
    "view_flags": [{"principals": {"values": ["ops"]}, "flags": {"type": "ANY"}}],
    "access_sandboxes": [{"principals": {"values": ["eve"]}, "users": {"values": ["nobody"]}}],
    "view_frameworks": [{"principals": {"values": ["eve"]}, "users": {"type": "ANY"}}],
    "view_executors": [{"principals": {"values": ["eve"]}, "users": {"values": ["nobody"]}}],
    "view_tasks": [{"principals": {"values": ["eve"]}, "users": {"values": ["nobody"]}}]}"#;

const CREDENTIALS: &str = r#"{"credentials": [{"principal": "ops", "secret": "s"},
    {"principal": "eve", "secret": "s"}]}"#;

struct SecuredServer(Server);

impl SecuredServer {
    fn new(fixture: &Fixture, live: &LiveAgent) -> Self {
        let [credentials, log] =
            ["credentials", "log"].map(|name| fixture.temp_dir.path().join(name));
        std::fs::write(&credentials, CREDENTIALS).unwrap();
        std::fs::write(&log, "a line").unwrap();
        let flags = ["--acls", ACLS, "--http-credentials", credentials.to_str().unwrap()];
        let auth_flags = ["--authenticate-http-readonly", "--authenticate-http-readwrite"];
        Self(Server {
            access: fixture.config(&[&flags[..], &auth_flags].concat()).access,
            work_dir: fixture.work_dir().to_owned(),
            log_file: Some(log),
            ..server(Some(live.handle.clone()))
        })
    }

    async fn send(
        &self,
        principal: &str,
        request: axum::http::request::Builder,
        body: Body,
    ) -> Response {
        let header = format!("Basic {}", BASE64_STANDARD.encode(format!("{principal}:s")));
        dispatch(&self.0, request.header(AUTHORIZATION, header).body(body).unwrap()).await
    }

    async fn get(&self, principal: &str, path: &str) -> (u16, String) {
        text(self.send(principal, Request::get(path), Body::empty()).await).await
    }

    async fn call(&self, principal: &str, call: &Value) -> (u16, String) {
        let request = Request::post("/api/v1").header(CONTENT_TYPE, "application/json");
        text(self.send(principal, request, Body::from(call.to_string())).await).await
    }
}

#[tokio::test]
async fn acls_limit_what_each_principal_sees() {
    let mut fixture = Fixture::new(DiskKind::Root);
    let mut live = LiveAgent::start(&fixture, &[]).await;
    let task = Task::shell("t1", "echo secret; echo kept > data/file; while sleep 1; do :; done");
    let task = task.run_as("nobody");
    let task = task.with(fixture.volume("v1", 64));
    let orders =
        vec![fixture.reserve(64), fixture.create(&[("v1", 64)]), launch(3, &[task], None, true)];
    live.send(MasterMessage::Orders(orders)).await;
    live.until_state("t1", TaskState::Running).await;
    wait_for(&fixture.directory("v1").join("file")).await;

    let agent = SecuredServer::new(&fixture, &live);
    let unknown = agent.send("mia", Request::get("/state"), Body::empty()).await;
    assert_eq!(unknown.status(), 401);
    let realm = "Basic realm=\"mesos-agent-readonly\"";
    assert_eq!(unknown.headers()[WWW_AUTHENTICATE], realm);
    assert_eq!(agent.get("mia", "/health").await.0, 200);

    let directory = sandbox(&fixture, "t1").display().to_string();
    let read = |path: &str| format!("/files/read?offset=0&path={path}");
    for (path, ops_status, eve_status) in [
        (read(&format!("{directory}/stdout")), 403, 200),
        (read(&format!("{directory}/data/file")), 403, 200),
        (read("/framework/f/executor/t1/latest/stdout"), 403, 200),
        (format!("/files/browse?path={directory}"), 403, 200),
        (read(&format!("{directory}/../../../../../../../../log")), 403, 404),
        (read("/slave/log"), 200, 403),
        ("/files/debug".to_owned(), 200, 403),
        ("/flags".to_owned(), 200, 403),
        ("/metrics".to_owned(), 200, 403),
        ("/containers".to_owned(), 200, 403),
        ("/monitor/statistics".to_owned(), 200, 403),
        ("/logging/toggle".to_owned(), 200, 403),
        ("/logging/toggle?level=1&duration=1mins".to_owned(), 200, 403),
    ] {
        for (principal, expected) in [("ops", ops_status), ("eve", eve_status)] {
            let (status, text) = agent.get(principal, &path).await;
            assert_eq!(status, expected, "{principal} {path}: {text}");
        }
    }
    assert!(agent.get("eve", &read(&format!("{directory}/data/file"))).await.1.contains("kept"));
    let statistics = agent.get("ops", "/monitor/statistics").await.1;
    let statistics: Value = serde_json::from_str(&statistics).unwrap();
    let statistics = &statistics[0]["statistics"];
    assert!(statistics["processes"].as_u64().unwrap() >= 1, "{statistics}");
    assert!(statistics["mem_rss_bytes"].as_u64().unwrap() > 0, "{statistics}");
    // The list must be absent, not empty: monitoring tools sum these values.
    assert_ne!(statistics["disk_statistics"], json!([]));

    let read = json!({"type": "READ_FILE",
        "read_file": {"path": format!("{directory}/stdout"), "offset": 0}});
    let level = json!({"level": 1, "duration": {"nanoseconds": 1_000_000_000}});
    let set = json!({"type": "SET_LOGGING_LEVEL", "set_logging_level": level});
    for (call, ops_status, eve_status) in
        [(read, 403, 200), (set, 200, 403), (json!({"type": "GET_FLAGS"}), 200, 403)]
    {
        assert_eq!(agent.call("ops", &call).await.0, ops_status, "{call}");
        assert_eq!(agent.call("eve", &call).await.0, eve_status, "{call}");
    }
    for (principal, is_eve) in [("ops", false), ("eve", true)] {
        let state: Value = serde_json::from_str(&agent.get(principal, "/state").await.1).unwrap();
        assert_eq!(state["frameworks"][0]["executors"][0]["id"] == "t1", is_eve, "{state}");
        assert_eq!(state["flags"].is_null(), is_eve, "{state}");
        assert_eq!(state["reserved_resources"], json!({}), "nobody sees a role");
        assert!(state["resources"]["disk"].as_f64().unwrap() > 0.0, "totals are not filtered");
        let tasks = agent.call(principal, &json!({"type": "GET_TASKS"})).await.1;
        assert_eq!(tasks.contains("t1"), is_eve, "{tasks}");
    }
    live.stop().await;
}
