//! Tests the endpoints for a master's own log file and log level.

use serde_json::json;

use crate::support::calls::call;
use crate::support::{Cluster, get};

#[tokio::test(flavor = "multi_thread")]
async fn log_level_is_read_and_set() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let level = async || {
        let response = call(&leader, "", &json!({"type": "GET_LOGGING_LEVEL"})).await.json();
        response["get_logging_level"]["level"].as_u64().unwrap()
    };
    assert_eq!(level().await, 0);
    let set = |level: i64, nanoseconds: i64| {
        json!({"type": "SET_LOGGING_LEVEL", "set_logging_level":
            {"level": level, "duration": {"nanoseconds": nanoseconds}}})
    };
    let dry_run = call(&leader, "?dry_run=true", &set(2, 3_600_000_000_000)).await;
    assert_eq!((dry_run.status, level().await), (200, 0));
    let response = call(&leader, "", &set(2, 3_600_000_000_000)).await;
    assert_eq!((response.status, response.text.as_str()), (200, ""));
    assert_eq!(response.header("content-type"), None);
    assert_eq!(level().await, 2);
    assert_eq!(call(&leader, "", &set(1, -1)).await.status, 400);
    for (query, expected) in [
        ("", (200, "2\n")),
        ("?level=1&duration=5mins", (200, "")),
        ("?level=x&duration=5mins", (400, "Invalid level: expected a whole number")),
        ("?level=1", (400, "Expecting 'duration=value' in query")),
    ] {
        let (status, text) = get(&leader, &format!("/logging/toggle{query}")).await.unwrap();
        assert_eq!((status, text.as_str()), expected, "{query}");
    }
    assert_eq!(level().await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_log_file_can_be_read() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("master.log");
    std::fs::write(&log, "one line\n").unwrap();
    let flag = format!("--external-log-file={}", log.display());
    let cluster = Cluster::start(1, 1, &[&flag]).await;
    let leader = cluster.leader().await;
    let read = |path: &str, offset: u64| {
        let body = json!({"path": path, "offset": offset});
        json!({"type": "READ_FILE", "read_file": body})
    };
    let response = call(&leader, "", &read("/master/log", 4)).await.json();
    // "line\n" in base64.
    assert_eq!(response["read_file"], json!({"size": 9, "data": "bGluZQo="}));
    let part = get(&leader, "/files/read?path=/master/log&offset=0&length=3").await.unwrap();
    assert_eq!(part, (200, r#"{"data":"one","offset":0}"#.to_owned()));
    let wrapped = get(&leader, "/files/read?path=/master/log&jsonp=f").await.unwrap();
    assert_eq!(wrapped, (200, r#"f({"data":"","offset":9});"#.to_owned()));
    let download = get(&leader, "/files/download?path=/master/log").await.unwrap();
    assert_eq!(download, (200, "one line\n".to_owned()));
    for path in ["/etc/passwd", "/master/log/../../etc/passwd", "/master/log/..", "/master", ""] {
        let response = call(&leader, "", &read(path, 0)).await;
        assert_eq!(response.status, 404, "{path}: {}", response.text);
        let list = json!({"type": "LIST_FILES", "list_files": {"path": path}});
        assert_eq!(call(&leader, "", &list).await.status, 404, "{path}");
    }
    let escaped = "/files/read?path=%2Fmaster%2Flog%2F..%2F..%2Fetc%2Fpasswd&offset=0";
    assert_eq!(get(&leader, escaped).await.unwrap().0, 404);
    assert_eq!(get(&leader, "/files/read").await.unwrap().0, 400);
}

/// The read-only endpoints are unauthenticated here, so the ACLs apply to an anonymous caller.
#[tokio::test(flavor = "multi_thread")]
async fn log_access_is_authorized() {
    let log = concat!("--external-log-file=", env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
    let acls = r#"--acls={"access_mesos_logs": [
        {"principals": {"type": "ANY"}, "logs": {"type": "NONE"}}]}"#;
    let cluster = Cluster::start(1, 1, &[log, acls]).await;
    let leader = cluster.leader().await;
    for endpoint in ["browse", "read", "download"] {
        let path = format!("/files/{endpoint}?path=/master/log&offset=0");
        assert_eq!(get(&leader, &path).await.unwrap().0, 403, "{endpoint}");
    }
    assert_eq!(get(&leader, "/files/debug").await.unwrap(), (200, "{}".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_need_the_right_to_view_flags() {
    for (kind, status) in [("ANY", 200), ("NONE", 403)] {
        let acls =
            json!({"view_flags": [{"principals": {"type": "ANY"}, "flags": {"type": kind}}]});
        let cluster = Cluster::start(1, 1, &[&format!("--acls={acls}")]).await;
        let (found, text) = get(&cluster.leader().await, "/api/v1/settings").await.unwrap();
        assert_eq!((found, text.contains(r#""acls":"rules "#)), (status, status == 200), "{text}");
    }
}
