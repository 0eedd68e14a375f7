//! Several services in one file, templates, history and revert.

use std::process::Output;

use reqwest::Method;
use serde_json::{Value, json};

use super::cli::{apply, run, stdout};
use crate::support::harness::{DEADLINE, DevCluster};
use crate::support::wait;

const FILE: &str = r#"
name: web
role: web
after: [store]
command: echo "uses $STORE"; touch up; exec sleep 600
env: {STORE: {template: "{{ services.store[0].name }}:{{ services.store[0].ports.main }}"}}
health: {command: test -e up, interval: 100ms}
resources: {cpus: 0.1, mem: 32MiB}
---
name: store
role: db
command: exec sleep 600
health: {command: 'true'}
resources: {cpus: 0.1, mem: 32MiB}
ports: [main]
"#;

fn assert_refused(output: &Output, part: &str) {
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && text.contains(part), "{text}");
}

#[tokio::test]
async fn a_file_is_checked_whole_and_its_change_can_be_reverted() {
    let dev = DevCluster::start_with(1, 1, &[]);
    let wrong = FILE.replace("ports.main", "ports.mian");
    dev.request(Method::POST, "/api/v1/services", &[], &wrong).await.expect(&wrong, 400, "line 6");
    let preview = stdout(apply(&dev, FILE, &["--dry-run"]));
    assert!(preview.starts_with("service store would be created\nservice web would"), "{preview}");
    assert_eq!(dev.read("/api/v1/services").await["services"], json!([]));

    let result: Value =
        stdout(apply(&dev, FILE, &["--wait", "--key=k", "-ojson"])).parse().unwrap();
    let port = &result["services"][0]["service"]["instances"][0]["ports"]["main"];
    assert!(stdout(run(&dev, &["task", "logs", "web-0"])).contains(&format!("store-0:{port}")));
    let repeated = stdout(apply(&dev, FILE, &["--key=k"]));
    assert_eq!(repeated, "service store created\nservice web created\n");

    assert_refused(&run(&dev, &["service", "revert", "store"]), "no earlier version");
    let changed = format!("{FILE}env: {{A: hidden}}\nvolumes: [{{name: data, size: 16MiB}}]");
    stdout(apply(&dev, &changed, &[]));
    let history = stdout(run(&dev, &["service", "history", "store", "-ojson"]));
    assert!(history.contains("env.A: changed") && !history.contains("hidden"), "{history}");
    assert_refused(&run(&dev, &["service", "revert", "store", "7"]), "no version 7");
    assert_refused(&run(&dev, &["service", "revert", "store"]), "--allow-data-loss");
    stdout(run(&dev, &["service", "revert", "store", "--allow-data-loss"]));
    assert_eq!(stdout(apply(&dev, FILE, &[])), "service store unchanged\nservice web unchanged\n");
}

#[tokio::test]
async fn permissions_cover_dependencies_and_all_processes() {
    let none = json!({"type": "NONE"});
    let acls = json!({"view_roles": [{"principals": none, "roles": {"values": ["db"]}}],
        "run_tasks": [{"principals": none, "users": {"values": ["daemon"]}}]});
    let dev = DevCluster::start_with(1, 1, &[&format!("--master-flag=acls={acls}")]);
    let (web, store) = FILE.split_once("---").unwrap();
    for key in ["init", "sidecars"] {
        assert_refused(
            &apply(&dev, &format!("{web}{key}: [{{command: id, user: daemon}}]"), &[]),
            "daemon",
        );
    }
    assert_refused(&apply(&dev, FILE, &[]), "the service 'store' needs");
    // The dependency may also be created later.
    stdout(apply(&dev, web, &[]));
    stdout(apply(&dev, store, &[]));
    wait::until("the refusal to render", DEADLINE, async || {
        let status = dev.read("/api/v1/services/web").await.to_string();
        if status.contains("may not view") { Ok(()) } else { Err(status) }
    })
    .await
    .unwrap();
    assert_refused(&run(&dev, &["service", "history", "store"]), "does not exist");
}
