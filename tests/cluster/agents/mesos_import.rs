//! Migrates from Mesos: a real agent's work directory, and the settings of a mock master.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::process::Command;

use chaos::cluster::{AgentEntry, Member};
use rustix::fs::{FlockOperation, fcntl_lock};
use serde_json::{Value, json};

use crate::support::harness::{DevCluster, assert_success, holdfast, stderr_of};
use crate::support::scheduler::{Framework, info, launch};

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/mesos-agent");
const FRAMEWORK_ID: &str = "e45647a1-8e5b-436a-8761-c350e1da2f58-0000";

/// Adds an agent on a copy of the sample, without starting it.
fn add_sample_agent(dev: &mut DevCluster) {
    let work_dir = dev.dir().join("mesos").display().to_string();
    let sample = format!("{SAMPLE}/work-dir");
    assert_success(&Command::new("cp").args(["-a", &sample, &work_dir]).output().unwrap());
    let http = format!("127.0.0.1:{}", dev.port + 15);
    let argv = vec![
        env!("CARGO_BIN_EXE_holdfast").to_owned(),
        "agent".to_owned(),
        "--import-mesos".to_owned(),
        format!("--master={}", dev.cluster.masters()[0]),
        format!("--listen={http}"),
        format!("--work-dir={work_dir}"),
    ];
    let (name, log) = ("mesos".to_owned(), format!("{work_dir}.log"));
    dev.cluster.add_agent(AgentEntry { name, http, pid: 0, work_dir, log, argv }).unwrap();
}

fn reservations(agent: &Value) -> Vec<Value> {
    let mut list = agent["reserved_resources_full"]["db"].as_array().unwrap().clone();
    list.sort_by_key(|it| format!("{} {}", it["name"], it["disk"]["persistence"]["id"]));
    list
}

#[tokio::test]
async fn a_framework_finds_its_volumes_on_an_imported_agent() {
    const AGENT: Member = Member::Agent(0);
    let mut dev = DevCluster::start(1, 0);
    add_sample_agent(&mut dev);
    let lock = dev.work_dir(0).join("meta/slaves/latest/resource_provider_registry/LOCK");
    let lock = File::create(lock).unwrap();
    fcntl_lock(&lock, FlockOperation::NonBlockingLockExclusive).unwrap();
    let argv: Vec<&str> = dev.cluster.argv(AGENT)[1..].iter().map(String::as_str).collect();
    let error = stderr_of(&holdfast(&argv));
    assert!(error.contains(&format!("a Mesos agent (pid {})", std::process::id())), "{error}");
    drop(lock);

    dev.cluster.start(AGENT).unwrap();
    let expected = fs::read(format!("{SAMPLE}/agent.json")).unwrap();
    let expected: Value = serde_json::from_slice(&expected).unwrap();
    let agent = dev.slave(0).await;
    assert_eq!((&agent["id"], reservations(&agent)), (&expected["id"], reservations(&expected)));
    let all = [AGENT, Member::Master(0)];
    dev.cluster.stop_members(&all).await.unwrap();
    all.into_iter().for_each(|member| dev.cluster.start(member).unwrap());

    let mut info = info("db");
    info["id"] = json!({"value": FRAMEWORK_ID});
    let mut framework = Framework::subscribe_as(&dev, info).await;
    assert_eq!(framework.id, FRAMEWORK_ID);
    let offer = framework.offers().await.remove(0);
    assert_eq!(offer["agent_id"]["value"], expected["id"]);
    let mut resources = offer["resources"].as_array().unwrap().clone();
    resources.retain(|it| it["name"] != "disk" || it["disk"]["persistence"]["id"] == "pg-1");
    let task = launch("t", &offer, &resources, "grep 'data of pg-1' data/rows");
    framework.accept(&[&offer], &[task]).await;
    framework.wait_for_state("t", "TASK_FINISHED").await;
    dev.assert_no_errors();
}

/// Serves the members of `responses` by path, and returns the URL.
fn mock_master(responses: Value) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            assert!(head[0].starts_with("GET ") && !head.concat().contains("Basic"), "{head:?}");
            let body = &responses[head[0].split(' ').nth(1).unwrap()];
            stream.write_all(format!("HTTP/1.0 200 OK\r\n\r\n{body}").as_bytes()).unwrap();
        }
    });
    url
}

#[tokio::test]
async fn settings_are_copied_from_a_mesos_master() {
    let dev = DevCluster::start(1, 0);
    let master = format!("--master={}", dev.leader_address().await);
    let import = |arguments: &[&str]| {
        let identity = [master.as_str(), "--principal=ops", "--secret=s", "import", "mesos"];
        holdfast(&[&identity[..], arguments].concat())
    };
    let window = |host: &str| {
        json!({"machine_ids": [{"hostname": host}],
            "unavailability": {"start": {"nanoseconds": 1_900_000_000_000_000_001_i64}}})
    };
    let own = json!({"windows": [window("own")]});
    assert_eq!(dev.post("/maintenance/schedule", &[], &own).await.status, 200);
    let cpus = |amount: f64| json!({"cpus": {"value": amount}});
    let quota = json!({"role": "db", "guarantees": cpus(4.0), "limits": cpus(8.0)});
    let responses = json!({
        "/quota": {"configs": [quota]},
        "/weights": [{"role": "db", "weight": 2.5}],
        "/maintenance/schedule": {"windows": [window("m1")]},
        "/maintenance/status": {"down_machines": [{"hostname": "m1"}]},
    });
    let with = |path: &str, body: Value| {
        let mut responses = responses.clone();
        responses[path] = body;
        mock_master(responses)
    };
    for (url, expected) in [
        (with("/weights", json!([{"role": "db", "weight": -1}])), "eight"),
        (with("/quota", json!({"error": "x"})), "not the response of a Mesos master"),
        ("zk://127.0.0.1:1/mesos".to_owned(), "expected one Mesos master"),
        ("https://127.0.0.1:1".to_owned(), "--mesos-tls-ca"),
        ("http://a:b@127.0.0.1:1".to_owned(), "--mesos-credential"),
    ] {
        let output = import(&[&url]);
        assert!(!output.status.success() && stderr_of(&output).contains(expected), "{output:?}");
    }
    let url = mock_master(responses.clone());
    let shown = String::from_utf8(import(&[&url, "--dry-run"]).stdout).unwrap();
    assert!(shown.contains("quota of db: guarantee cpus 4; limit cpus 8"), "{shown}");
    assert_eq!(dev.read("/quota").await["configs"][0], Value::Null);

    for _ in 0..2 {
        let output = import(&[&url]);
        assert!(stderr_of(&output).contains("holdfast maintenance start m1"), "{output:?}");
        assert_eq!(dev.read("/quota").await["configs"], json!([quota]));
        assert_eq!(dev.read("/weights").await, responses["/weights"]);
        let schedule = dev.read("/maintenance/schedule").await;
        assert_eq!(schedule["windows"], json!([window("own"), window("m1")]));
    }
    let old = json!([{"role": "db", "guarantee": [{"name": "cpus", "scalar": {"value": 3}}]}]);
    assert_success(&import(&[&with("/quota", json!({"infos": old}))]));
    assert_eq!(dev.read("/quota").await["configs"][0]["limits"], cpus(3.0));
}
