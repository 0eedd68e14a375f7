//! Tests JSON bodies with a byte order mark or a repeated key.

use crate::support::calls::send;
use crate::support::{Cluster, client};

#[tokio::test(flavor = "multi_thread")]
async fn byte_order_marks_are_accepted_and_repeated_permissions_refused() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let guard = r#"{"type":"GUARD_ROLE","guard_role":{"role":"a","role":"b","guarded":true}}"#;
    for (path, body, status, text) in [
        ("/api/v1", r#"{"type":"GET_HEALTH"}"#, 200, "healthy"),
        ("/maintenance/schedule", "{}", 200, ""),
        ("/api/v1", guard, 400, "duplicate key 'role'"),
        ("/api/v1/acls", r#"{"run_tasks":[],"run_tasks":[]}"#, 400, "duplicate key 'run_tasks'"),
    ] {
        let request =
            client().post(format!("http://{leader}{path}")).body(format!("\u{feff}{body}"));
        let response = send(request.header("content-type", "application/json")).await;
        assert_eq!(response.status, status, "{}", response.text);
        assert!(response.text.contains(text), "{}", response.text);
    }
}
