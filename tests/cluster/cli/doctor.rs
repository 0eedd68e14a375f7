//! Tests `holdfast doctor` and `holdfast status` before and after a failure, and the resource
//! metrics.

use std::process::Output;

use chaos::cluster::Member;
use chaos::cluster::process::{Signal, kill_all_in};
use serde_json::{Value, json};
use test_support::authority::{Authority, Validity};

use crate::support::harness::{
    DEADLINE, DevCluster, assert_success, command, holdfast, reserved, stderr_of,
};
use crate::support::wait;

/// Returns the exit code and findings, without findings about this machine's disk.
fn doctor(masters: &str) -> (Option<i32>, Vec<String>) {
    let output = holdfast(&["--master", masters, "-o", "json", "doctor"]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["masters"].as_array().unwrap().len(), 3, "{report:#}");
    let findings = report["findings"].as_array().unwrap().iter();
    let findings = findings.filter(|finding| finding["kind"] != "agent_disk_full");
    let findings = findings.map(|finding| finding["what"].as_str().unwrap().to_owned());
    (
        output.status.code(),
        findings.filter(|message| !message.contains("an fsync on master")).collect(),
    )
}

#[tokio::test]
async fn doctor_reports_a_dead_master_and_its_other_settings() {
    let mut dev = DevCluster::start(3, 1);
    let leader = dev.leader().await;
    let follower = (leader + 1) % 3;
    // Doctor discovers the other masters from the given one. The feature level is raised shortly
    // after startup.
    wait::until("nothing is wrong", DEADLINE, async || {
        let (_, findings) = doctor(&dev.cluster.masters()[leader]);
        if findings.is_empty() { Ok(()) } else { Err(format!("{findings:#?}")) }
    })
    .await
    .unwrap();

    let member = Member::Master(follower);
    dev.cluster.signal(member, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[member], DEADLINE).await.unwrap();
    let (code, findings) = doctor(&dev.cluster.masters()[leader]);
    let no_response = format!("{} does not answer", dev.cluster.masters()[follower]);
    assert!(findings.iter().any(|message| message.starts_with(&no_response)), "{findings:#?}");
    assert_eq!(code, Some(1));

    dev.cluster.set_flag(member, "root-submissions", "false");
    dev.cluster.start(member).unwrap();
    let text = format!("differ: root-submissions (false on master {}; true on", follower + 1);
    expect_finding(&dev, "", "settings_differ", &text).await;
}

#[tokio::test]
async fn a_refused_agent_is_named_with_the_reason() {
    let mut dev = DevCluster::start(1, 1);
    let master = Member::Master(0);
    dev.cluster.signal(master, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[master], DEADLINE).await.unwrap();
    dev.cluster.set_flag(master, "require-agent-domain", "true");
    dev.cluster.start(master).unwrap();
    expect_finding(&dev, "", "agent_refused", "start the agent with --domain").await;
}

fn run(dev: &DevCluster, line: &str) -> Output {
    let line = format!("--master {} {line}", dev.cluster.masters()[0]);
    holdfast(&line.split_whitespace().collect::<Vec<_>>())
}

/// Waits for a finding of this kind that contains `text`.
async fn expect_finding(dev: &DevCluster, flags: &str, kind: &str, text: &str) {
    let probe = async || {
        let output = run(dev, &format!("{flags} -o json doctor"));
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let mut all = report["findings"].as_array().unwrap().iter();
        let found = all.any(|it| it["kind"] == kind && it["what"].to_string().contains(text));
        found.then_some(()).ok_or_else(|| report["findings"].to_string())
    };
    wait::until(kind, DEADLINE, probe).await.unwrap();
    let text = String::from_utf8(run(dev, &format!("{flags} doctor")).stdout).unwrap();
    assert!(!text.contains("all is well"), "{text}");
}

/// Waits until doctor advises exactly these changes, and runs the first as it is given.
async fn follow(dev: &DevCluster, expected: &[&str]) -> Option<String> {
    let probe = async || {
        let report: Value = serde_json::from_slice(&run(dev, "-o json doctor").stdout).unwrap();
        let mut findings = report["findings"].as_array().unwrap().clone();
        findings.retain(|it| it["subject"]["type"] != "masters" && it["kind"] != "agent_disk_full");
        let steps = findings.iter().flat_map(|it| it["steps"].as_array().unwrap());
        let mut changes: Vec<&Value> = steps.filter(|it| it["kind"] == "change").collect();
        changes.dedup();
        let types: Vec<_> = changes.iter().filter_map(|it| it["action"]["type"].as_str()).collect();
        let is_expected = types == expected && findings.is_empty() == expected.is_empty();
        let argv = changes.first().map(|it| it["argv"].clone());
        is_expected.then_some(argv).ok_or_else(|| json!(findings).to_string())
    };
    let argv = wait::until("the advice", DEADLINE, probe).await.unwrap()?;
    let line = serde_json::from_value::<Vec<String>>(argv).unwrap().join(" ");
    assert_success(&run(dev, &line));
    Some(line)
}

#[tokio::test]
async fn the_advised_commands_end_the_findings() {
    let dev = DevCluster::start_with(1, 2, &["--master-flag=agent-ping-timeout=1s"]);
    let service = json!({"name": "db", "role": "ads", "command": "exec sleep 600",
        "resources": {"cpus": 0.1}, "volumes": [{"name": "data", "size": "16MiB"}]});
    dev.post("/api/v1/services", &[], &service).await.expect("apply", 200, "created");
    let instance = async || {
        follow(&dev, &[]).await;
        let output = run(&dev, "-o json service inspect db").stdout;
        let found = &serde_json::from_slice::<Value>(&output).unwrap()["instances"][0];
        [&found["agent_id"], &found["volumes"][0]].map(|it| it.as_str().unwrap().to_owned())
    };
    let [agent, first] = instance().await;
    assert_success(&run(&dev, &format!("agent deactivate {agent}")));
    follow(&dev, &["reactivate_agent", "move"]).await;

    assert_success(&run(&dev, "service replace db-0 --wait"));
    let restore = format!("volume restore {agent}/ads/{first}");
    let is_restored =
        async || run(&dev, &restore).status.success().then_some(()).ok_or(String::new());
    wait::until("the old copy is back", DEADLINE, is_restored).await.unwrap();
    expect_finding(&dev, "", "volume_ambiguous", &format!("{agent}/ads/{first} is outdated")).await;
    follow(&dev, &["trash_volume"]).await;
    assert_success(&run(&dev, &format!("volume destroy {agent}/ads/{first} --yes --wait")));

    // The agent is removed only once its instance no longer needs it.
    let [home, second] = instance().await;
    let is_refused = |line: &str| {
        let text = String::from_utf8(run(&dev, line).stderr).unwrap();
        assert!(text.contains("not advised"), "{line}: {text}");
        text
    };
    let replace = format!("service replace db-0 --lost {home}");
    is_refused(&replace);
    let text = is_refused(&format!("agent gone {home} --lost --yes"));
    assert!(text.contains("has the only copy of a volume"), "{text}");
    let has_volume =
        |it: &usize| dev.work_dir(*it).join("volumes/roles/ads").join(&second).exists();
    let lost = (0..2).find(has_volume).unwrap();
    dev.cluster.signal(Member::Agent(lost), Signal::KILL).unwrap();
    kill_all_in(&dev.work_dir(lost).canonicalize().unwrap(), DEADLINE).await.unwrap();
    expect_finding(&dev, "", "service_down", "is disconnected").await;
    is_refused("service replace db-0 --lost S9");
    let leader = dev.leader_address().await;
    expect_finding(&dev, "", "agent_absent", "lost for").await;
    let released = dev.client.text(&leader, "/api/v1/diagnostics").await.unwrap();
    assert!(released.contains("holdfast service replace db-0 --force"), "{released}");
    assert_eq!(follow(&dev, &["replace"]).await.unwrap(), replace);
    is_refused(&replace);
    follow(&dev, &["mark_gone"]).await;
    is_refused(&replace);
    follow(&dev, &[]).await;
}

#[tokio::test]
async fn a_final_pass_that_does_not_end_can_be_cancelled() {
    let dev = DevCluster::start(1, 2);
    let script =
        "trap 'head -c 24000000 /dev/urandom > data/f; exit' TERM; touch up; sleep 600 & wait";
    let service = json!({"name": "db", "role": "ads", "command": script,
        "ready": {"command": "test -e up"},
        "resources": {"cpus": 0.1}, "volumes": [{"name": "data", "size": "32MiB"}]});
    dev.post("/api/v1/services", &[], &service).await.expect("apply", 200, "created");
    follow(&dev, &[]).await;
    assert_success(&run(&dev, "service move db-0 --rate-limit 64KiB"));
    expect_finding(&dev, "", "service_down", "move 1").await;
    follow(&dev, &["cancel_move"]).await;
    follow(&dev, &[]).await;
}

#[test]
fn a_closed_standard_error_does_not_change_the_exit_code() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let status = command(&["doctor", "--no-such-flag"]).stderr(writer).status().unwrap();
    assert_eq!(status.code(), Some(2));
}

#[tokio::test]
async fn a_crash_loop_is_in_the_findings_the_overview_and_the_metrics() {
    let dev = DevCluster::start(1, 1);
    let service = json!({"name": "db", "role": "ads", "command": "echo out; echo why >&2; exit 3",
        "resources": {"cpus": 0.1}, "health": {"command": "false"}});
    dev.post("/api/v1/services", &[], &service).await.expect("apply", 200, "created");
    expect_finding(&dev, "", "crash_loop", "db-0").await;
    expect_finding(&dev, "", "service_down", "db is down (0 of 1 healthy)").await;
    let report = run(&dev, "doctor");
    assert_eq!(report.status.code(), Some(1));
    let report = String::from_utf8(report.stdout).unwrap();
    let advised = report.lines().find(|it| it.contains("holdfast task logs")).unwrap();
    let log = run(&dev, &advised.replacen("holdfast", "", 1));
    assert!(log.stdout == b"out\n" && stderr_of(&log).contains("why\n"), "{log:?}");
    for (path, part) in [
        ("/ui/", "Service db is down"),
        ("/ui/", "href=\"/ui/services/db\""),
        ("/metrics", "\nmaster_services_down 1\n"),
        ("/metrics", "\nmaster_service_instances_crashing 1\n"),
        ("/metrics", "\nmaster_agent_disk_used_ratio{agent="),
    ] {
        let text = dev.client.text(&dev.leader_address().await, path).await.unwrap();
        assert!(text.contains(part), "{part} is not in {text}");
    }
}

#[tokio::test]
async fn doctor_reports_bad_certificates_of_masters_and_agents() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, mut flags) = (Authority::new(dir.path(), "ca"), Vec::new());
    for (name, prefix) in
        [("public", "master-flag="), ("peer", "master-flag=peer-"), ("agent", "agent-flag=")]
    {
        let pair = authority.issue(dir.path(), name, Validity::Valid);
        let files = [("cert", &pair.cert), ("key", &pair.key), ("ca", &authority.ca)];
        flags.extend(files.map(|(flag, path)| format!("--{prefix}tls-{flag}={}", path.display())));
    }
    let dev = DevCluster::start_with(1, 1, &flags.iter().map(String::as_str).collect::<Vec<_>>());
    let trust = format!("--tls-ca {}", authority.ca.display());
    let healthy = String::from_utf8(run(&dev, &format!("{trust} doctor")).stdout).unwrap();
    assert!(healthy.contains("leader") && !healthy.contains("error: cert"), "{healthy}");

    // Open connections outlive a certificate, so nothing else shows these faults.
    for name in ["peer", "agent"] {
        authority.issue_for("127.0.0.2", dir.path(), name, Validity::Expired);
    }
    for name in ["peer", "S0"] {
        expect_finding(&dev, &trust, "certificate_expiry", &format!("{name} (expired)")).await;
        let text = format!("{name} (not valid for 127.0.0.1)");
        expect_finding(&dev, &trust, "certificate_host", &text).await;
    }
    let metrics = dev.client.text(&dev.leader_address().await, "/metrics").await.unwrap();
    for line in [
        "master_certificate_wrong_host{listener=\"public\"} 0",
        "master_certificate_wrong_host{listener=\"peer\"} 1",
        "master_certificate_expiry_timestamp_seconds{listener=\"peer\"} 1609459200",
    ] {
        assert!(metrics.lines().any(|it| it == line), "{line} is not in {metrics}");
    }
}

#[tokio::test]
async fn another_principal_takes_over_a_service_and_grows_its_volume() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, content: Value| {
        std::fs::write(dir.path().join(name), content.to_string()).unwrap();
        dir.path().join(name).display().to_string()
    };
    let users = ["ann", "bob"].map(|name| json!({"principal": name, "secret": "s"}));
    let users =
        format!("--master-flag=credentials={}", file("users.json", json!({"credentials": users})));
    let dev = DevCluster::start_with(1, 1, &[&users, "--master-flag=authenticate-http"]);
    let [ann, bob] = ["ann", "bob"].map(|name| format!("--principal {name} --secret s"));
    let apply = |login: &str, size: u32| {
        let service = json!({"name": "db", "role": "ads", "resources": {"cpus": 0.1, "mem": size},
            "command": "echo start >> data/log; exec sleep 600",
            "volumes": [{"name": "data", "size": format!("{size}MiB")}]});
        let line = format!("{login} service apply --wait -f {}", file("db.json", service));
        assert_success(&run(&dev, &line));
    };
    apply(&ann, 32);

    for (action, object) in [("run_tasks", "users"), ("register_frameworks", "roles")] {
        let acls = json!({action: [{"principals": {"values": ["ann"]}, object: {"type": "NONE"}}],
            "manage_acls": [{"principals": {"values": ["bob"]}, "acls": {"type": "ANY"}}]});
        let set = format!("{bob} auth acls --set {}", file("acls.json", acls));
        for line in [format!("{set} --dry-run"), set] {
            let warning = stderr_of(&run(&dev, &line));
            assert!(warning.contains("cannot restart their instances: db;"), "{line}: {warning}");
        }
        expect_finding(&dev, &bob, "service_unauthorized", "principal 'ann' may not").await;
    }

    let refusal = stderr_of(&run(&dev, &format!("{bob} volume grow db-0-data --by 32")));
    assert!(refusal.contains("holdfast service apply"), "{refusal}");
    apply(&bob, 64);
    let read = |command: &str| -> Value {
        serde_json::from_slice(&run(&dev, &format!("{bob} -o json {command}")).stdout).unwrap()
    };
    assert_eq!(read("volume inspect db-0-data")["size"], 64.0);
    let log = dev.work_dir(0).join("volumes/roles/ads/db-0-data/log");
    assert_eq!(std::fs::read_to_string(log).unwrap(), "start\nstart\n");
    assert!(!read("doctor").to_string().contains("service_unauthorized"));
}

#[tokio::test]
async fn status_shows_dead_masters_that_were_not_listed() {
    let dev = DevCluster::start(3, 0);
    let leader = dev.leader().await;
    let wait_for_status = async |code: i32, responding: [bool; 3]| {
        let probe = async || {
            let output =
                holdfast(&["--master", &dev.cluster.masters()[leader], "-o", "json", "status"]);
            let report: Value = serde_json::from_slice(&output.stdout).unwrap();
            let found =
                report["servers"].as_array().unwrap().iter().map(|it| it["error"].is_null());
            let is_expected = output.status.code() == Some(code) && found.eq(responding);
            is_expected.then_some(()).ok_or_else(|| format!("{}: {report}", output.status))
        };
        wait::until("the status", DEADLINE, probe).await.unwrap();
    };
    wait_for_status(0, [true; 3]).await;
    for other in [1, 2] {
        dev.cluster.signal(Member::Master((leader + other) % 3), Signal::KILL).unwrap();
    }
    wait_for_status(3, [true, false, false]).await;
}

#[tokio::test]
async fn metrics_report_reservations_by_role() {
    let dev = DevCluster::start(1, 1);
    let outcome = dev.operate(0, "RESERVE_RESOURCES", &[reserved("disk", 64.0)]).await;
    let text = dev.client.text(&dev.leader_address().await, "/metrics").await.unwrap();
    for line in [
        r#"master_role_resources_reserved{role="ads",resource="disk",disk="root"} 64"#,
        r#"master_resources_reserved{resource="disk"} 64"#,
        "master_raft_disk_stalled_seconds 0",
    ] {
        assert!(text.lines().any(|report| report == line), "{outcome:?}\n{text}");
    }
    assert!(text.contains("\nprocess_resident_memory_bytes "), "{text}");
}
