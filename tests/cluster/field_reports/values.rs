//! Field reports about invalid values: R01, R04 and R05. An invalid element rejects the whole
//! request, the error locates it, and nothing is written to the log.

use std::process::{Command, Stdio};

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster, free_port, operator_call, reserved, volume};
use crate::support::wait;

/// Percent-encodes a form value.
fn percent_encode(text: &str) -> String {
    text.bytes()
        .map(|byte| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' => char::from(byte).to_string(),
            other => format!("%{other:02X}"),
        })
        .collect()
}

/// R01: sends three resources, of which the second is invalid, to every endpoint.
#[tokio::test]
async fn r01_one_bad_element_rejects_the_request_and_is_named() {
    let dev = DevCluster::start(1, 1);
    let agent = dev.agent_id(0).await;
    dev.call(0, "RESERVE_RESOURCES", &[reserved("disk", 64.0)]).await.expect("disk", 202, "");
    let before = dev.slave(0).await;
    let index = dev.last_log_index().await;
    let with_field = |resource: &Value, pointer: &str, value: Value| {
        let mut bad = resource.clone();
        *bad.pointer_mut(pointer).unwrap() = value;
        bad
    };
    for (list, kinds) in [
        ("resources", [("RESERVE_RESOURCES", "reserve"), ("UNRESERVE_RESOURCES", "unreserve")]),
        ("volumes", [("CREATE_VOLUMES", "create-volumes"), ("DESTROY_VOLUMES", "destroy-volumes")]),
    ] {
        let good: Vec<Value> = match list {
            "volumes" => (0..3).map(|n| volume(&format!("v{n}"), 1.0)).collect(),
            _ => (0..3).map(|_| reserved("disk", 1.0)).collect(),
        };
        let element = &good[1];
        let role = "/reservations/0/role";
        let mut payload = with_field(element, "/type", json!("RANGES"));
        payload["name"] = json!("other");
        for (case, bad) in [
            ("negative", with_field(element, "/scalar/value", json!(-1.0))),
            ("another type than its payload", payload),
            ("no name", with_field(element, "/name", json!(""))),
            ("role with a blank", with_field(element, role, json!("a b"))),
            ("role that begins with a dash", with_field(element, role, json!("-a"))),
            ("role that begins with a slash", with_field(element, role, json!("/a"))),
            ("role of nobody", with_field(element, role, json!("*"))),
            ("empty role", with_field(element, role, json!(""))),
        ] {
            let all = [good[0].clone(), bad, good[2].clone()];
            for (kind, endpoint) in kinds {
                let call = operator_call(&agent, kind, &all);
                let response = dev.post("/api/v1", &[("holdfast-errors", "json")], &call).await;
                response.expect(&format!("{kind}: {case}"), 400, "");
                assert_eq!(response.json()["index"], 1, "{kind}: {case}: {}", response.text);
                let form = format!(
                    "slaveId={}&{list}={}",
                    percent_encode(&agent),
                    percent_encode(&json!(all).to_string())
                );
                let headers = [("content-type", "application/x-www-form-urlencoded")];
                let path = format!("/master/{endpoint}");
                let response = dev.request(Method::POST, &path, &headers, &form).await;
                response.expect(&format!("{endpoint}: {case}"), 400, "[1]");
            }
        }
    }
    assert_eq!(dev.last_log_index().await, index, "an invalid request reached the log");
    let after = dev.slave(0).await;
    assert_eq!(after["reserved_resources_full"], before["reserved_resources_full"]);
    assert_eq!(after["resource_version"], before["resource_version"]);
    dev.assert_no_errors();
}

/// Builds a RESERVE of CPUs with `amount` as raw JSON text.
fn reserve(agent: &str, amount: &str) -> String {
    operator_call(agent, "RESERVE_RESOURCES", &[reserved("cpus", 77.25)])
        .to_string()
        .replace("77.25", amount)
}

async fn check_rejected(dev: &DevCluster, body: &str) {
    let response =
        dev.request(Method::POST, "/api/v1", &[("content-type", "application/json")], body).await;
    let excerpt: String = response.text.chars().take(300).collect();
    assert!([400, 409].contains(&response.status), "{}: {excerpt}\n{body}", response.status);
    assert!(response.text.len() < 2_000, "an answer of {} bytes", response.text.len());
}

/// R04: an amount that rounds to zero is rejected.
#[tokio::test]
async fn r04_amounts_that_round_to_zero_are_rejected() {
    let dev = DevCluster::start(1, 1);
    let agent = dev.agent_id(0).await;
    let (index, server) = (dev.last_log_index().await, dev.read("/api/v1/server").await);
    for amount in ["0.0001", "0.0004", "0.00049", "1e-30", "5e-324", "-0.0", "0", "0.0"] {
        let body = reserve(&agent, amount);
        let headers = [("content-type", "application/json")];
        dev.request(Method::POST, "/api/v1", &headers, &body).await.expect(amount, 400, "");
    }
    assert_eq!(dev.last_log_index().await, index);
    let headers = [("content-type", "application/json")];
    let smallest = reserve(&agent, "0.001");
    dev.request(Method::POST, "/api/v1", &headers, &smallest).await.expect("0.001", 202, "");
    assert_eq!(dev.read("/api/v1/server").await["term"], server["term"]);
    dev.assert_no_errors();
}

/// R05: an amount outside the fixed-point range is rejected in every call, and responses stay valid
/// JSON.
#[tokio::test]
async fn r05_out_of_range_amounts_are_rejected() {
    let dev = DevCluster::start(1, 1);
    let agent = dev.agent_id(0).await;
    dev.call(0, "RESERVE_RESOURCES", &[reserved("disk", 64.0)]).await.expect("disk", 202, "");
    dev.call(0, "CREATE_VOLUMES", &[volume("v1", 8.0)]).await.expect("volume", 202, "");
    let before = dev.reserved_on(0).await;
    let digits = "9".repeat(400);
    let amounts = [
        "9e15",
        "1e18",
        "1.8e308",
        "1e400",
        "-1e400",
        "\"Infinity\"",
        "\"-Infinity\"",
        "\"NaN\"",
        "Infinity",
        "NaN",
        &digits,
    ];
    for amount in amounts {
        check_rejected(&dev, &reserve(&agent, amount)).await;
        for (kind, part) in [("GROW_VOLUME", "addition"), ("SHRINK_VOLUME", "subtract")] {
            let member = kind.to_lowercase();
            let mut body = json!({"type": kind, member.as_str(): {
                "agent_id": {"value": agent}, "volume": volume("v1", 8.0)}});
            body[&member][part] = match part {
                "addition" => reserved("disk", 77.25),
                _ => json!({"value": 77.25}),
            };
            check_rejected(&dev, &body.to_string().replace("77.25", amount)).await;
        }
    }
    assert_eq!(dev.reserved_on(0).await, before);
    let state = dev.post("/api/v1", &[], &json!({"type": "GET_STATE"})).await;
    assert_eq!(state.json()["type"], "GET_STATE");
    dev.assert_no_errors();
}

#[tokio::test]
async fn r05_agent_does_not_start_with_invalid_amounts() {
    let folder = tempfile::tempdir().unwrap();
    let port = free_port();
    for amount in ["9e15", "1e18", "1.8e308", "inf", "Infinity", "nan", "-1", "0.0001"] {
        let mut agent = Command::new(env!("CARGO_BIN_EXE_holdfast"))
            .args(["agent", "--master=127.0.0.1:1", &format!("--listen=127.0.0.1:{port}")])
            .arg(format!("--work-dir={}", folder.path().display()))
            .arg(format!("--resources=cpus:{amount}"))
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let exit_status = wait::until("the agent ends", DEADLINE, async || {
            agent.try_wait().unwrap().ok_or_else(|| format!("it runs with cpus:{amount}"))
        })
        .await;
        if exit_status.is_err() {
            agent.kill().unwrap();
        }
        assert_eq!(exit_status.unwrap().code(), Some(2), "{amount}");
        let text = std::io::read_to_string(agent.stderr.take().unwrap()).unwrap();
        assert_eq!(text.trim().lines().count(), 1, "{amount}: {text}");
    }
}
