//! Who may see the instances of a service, and the values in its file.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use reqwest::Method;
use serde_json::json;

use super::cli::{IDLE, apply, run, stdout};
use crate::support::harness::{DEADLINE, DevCluster};
use crate::support::request::send_once;
use crate::support::wait;

#[tokio::test]
#[ignore = "system: needs root"]
async fn the_rights_for_a_user_open_its_instances_and_no_others() {
    test_support::require::root();
    let rules = [json!({"values": ["nobody"]}), json!({"type": "NONE"})]
        .map(|users| json!({"principals": {"type": "ANY"}, "users": users}));
    let acls = json!({"view_frameworks": rules, "view_tasks": rules, "view_executors": rules,
        "access_sandboxes": rules});
    let flags = ["master", "agent"].map(|kind| format!("--{kind}-flag=acls={acls}"));
    let dev = DevCluster::start_with(1, 1, &flags.each_ref().map(String::as_str));
    fs::set_permissions(dev.dir().parent().unwrap(), fs::Permissions::from_mode(0o711)).unwrap();
    stdout(apply(&dev, &IDLE.replace("idle", "foreign"), &[]));
    let own = IDLE.replace("exec sleep", "echo hello; touch up; exec sleep");
    stdout(apply(&dev, &(own.replace("'true'", "test -e up") + "user: nobody"), &["--wait"]));

    let agent = dev.slave(0).await["pid"].as_str().unwrap().split_once('@').unwrap().1.to_owned();
    let on_agent = send_once(Method::GET, &agent, "/state", &[], "").await.unwrap().json();
    for state in [dev.read("/state").await, on_agent] {
        let names: Vec<_> =
            state["frameworks"].as_array().unwrap().iter().map(|it| &it["name"]).collect();
        assert_eq!(names, ["service:idle"]);
    }
    let tasks = stdout(run(&dev, &["task", "list"]));
    assert!(tasks.contains("idle-1") && !tasks.contains("foreign"), "{tasks}");
    assert!(stdout(run(&dev, &["task", "logs", "idle-0"])).contains("hello"));
    assert_eq!(stdout(run(&dev, &["task", "exec", "idle-0", "--", "id", "-un"])), "nobody\n");
}

#[tokio::test]
async fn values_stay_out_of_the_audit_log_the_logs_and_the_bundle() {
    const VALUE: &str = "k9private";
    let flags = ["--master-flag=audit-trail-mb=8"];
    let dev = DevCluster::start_with_env(&[("HOLDFAST_LOG", "master::api=debug")], 1, 1, &flags);
    stdout(apply(&dev, IDLE, &[]));
    stdout(apply(&dev, &format!("{IDLE}env: {{DSN: {VALUE}}}"), &["--wait"]));
    for (path, body) in [
        ("/api/v1/services", format!("{IDLE}env: {{DSN: a,{VALUE}}}")),
        ("/api/v1/services", json!({VALUE: 1}).to_string()),
        ("/api/v1/services/idle/scale", json!({"instances": VALUE}).to_string()),
    ] {
        // The caller still learns which part is wrong.
        dev.request(Method::POST, path, &[], &body).await.expect(&body, 400, VALUE);
    }
    wait::until("the audit records", DEADLINE, async || {
        let audit = dev.read("/api/v1/audit").await.to_string();
        if audit.contains("idle/scale") { Ok(()) } else { Err(audit) }
    })
    .await
    .unwrap();
    let out = dev.dir().join("bundle.tar.gz").display().to_string();
    stdout(run(&dev, &["debug", "bundle", "--agent", "S0", "--out", &out]));
    let bundle = stdout(Command::new("tar").args(["-xzOf", &out]).output().unwrap());
    for part in ["400: line 9", "env.DSN: changed", "request refused"] {
        assert!(bundle.contains(part), "the bundle lacks '{part}'");
    }
    assert_eq!(bundle.lines().find(|line| line.contains(VALUE)), None);
}
