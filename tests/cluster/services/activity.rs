//! The usage, events and Prometheus targets of real instances.

use reqwest::Method;
use serde_json::json;

use super::cli::{IDLE, apply, inspect, run, stdout};
use crate::support::harness::{DEADLINE, DevCluster};
use crate::support::wait;

/// Crashes once. Then it holds 4 MiB in memory and 3 MiB on disk, and starts short processes.
const BUSY: &str = "\
name: busy
role: db
command: |
  test -e data/file || { head -c 3145728 /dev/urandom > data/file; exit 3; }
  held=$(yes ab | head -c 4194304)
  while sleep 0.02; do head -c 999999 /dev/urandom > /dev/null; done
resources: {cpus: 0.5, mem: 128MiB}
ports: [main, metrics]
volumes: [{name: data, size: 16MiB}]
";

#[tokio::test]
async fn usage_events_and_targets_show_only_the_visible_roles() {
    let acls = json!({"view_roles": [
        {"principals": {"type": "ANY"}, "roles": {"values": ["db"]}},
        {"principals": {"type": "ANY"}, "roles": {"type": "NONE"}}]});
    let dev = DevCluster::start_with(1, 1, &[&format!("--master-flag=acls={acls}")]);
    let hidden = IDLE.replace("role: db", "role: other");
    let too_large = |name: &str, role: &str| {
        format!(
            "name: {name}\nrole: {role}\ncommand: sleep 9\nresources: {{cpus: 999, mem: 32MiB}}"
        )
    };
    for file in [hidden, too_large("large", "other")] {
        dev.request(Method::POST, "/api/v1/services", &[], &file)
            .await
            .expect(&file, 200, "created");
    }
    stdout(apply(&dev, BUSY, &[]));
    wait::until("the measurements", DEADLINE, async || {
        let all = dev.read("/api/v1/service-usage").await["instances"].take();
        let has = |key: &str, least: f64| all[0][key].as_f64() >= Some(least);
        let is_measured =
            has("cpus_used", 0.001) && has("mem_used_bytes", 4e6) && has("disk_used_bytes", 3e6);
        assert!(all[1].is_null(), "{all}");
        if is_measured && has("restarts", 1.0) { Ok(()) } else { Err(all.to_string()) }
    })
    .await
    .unwrap();
    let instance = inspect(&dev, "busy")["instances"][0].take();
    assert_eq!(instance["usage"]["mem_bytes"], 128 << 20);
    let events = stdout(run(&dev, &["service", "events", "busy-0"]));
    assert!(events.contains("crashed    Command exited with status 3"), "{events}");

    let targets = dev.read("/api/v1/service-targets?port=main").await;
    let address = format!("{}:{}", instance["host"].as_str().unwrap(), instance["ports"]["main"]);
    assert_eq!((&targets[0]["targets"], &targets[1]), (&json!([address]), &json!(null)));
    assert_eq!(targets[0]["labels"]["service_address"], address);
    let series = r#"restarts_total{role="db",service="busy",service_instance="busy-0"} 1"#;
    let response =
        dev.request(Method::POST, "/api/v1/services", &[], &too_large("huge", "db")).await;
    response.expect("huge", 200, "created");
    wait::until("one named and one hidden fault", DEADLINE, async || {
        let text = dev.request(Method::GET, "/metrics", &[], "").await.text;
        let faults = [r#"{fault="down",role="db",service="huge"} 1"#, r#"{fault="down"} 1"#];
        if faults.iter().all(|it| text.contains(it)) { Ok(()) } else { Err(text) }
    })
    .await
    .unwrap();
    for (path, status, part) in [
        ("/metrics", 200, r#"role="db",service="busy",volume="busy-0-data"} 1"#),
        ("/api/v1/host-targets?kind=master", 200, r#""__meta_holdfast_master":"1""#),
        ("/api/v1/host-targets?kind=agent", 200, instance["agent_id"].as_str().unwrap()),
        ("/api/v1/host-targets?kind=agents", 400, "'kind=agents'"),
        ("/metrics", 200, series),
        ("/api/v1/services/idle/events", 404, "does not exist"),
        ("/api/v1/service-targets?prot=main", 400, "'prot'"),
        ("/api/v1/service-usage?top=-1", 400, "'-1'"),
    ] {
        let response = dev.request(Method::GET, path, &[], "").await;
        response.expect(path, status, part);
        assert!(!response.text.contains(r#"service="idle""#), "{path}");
    }
}
