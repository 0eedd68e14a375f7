//! Field reports about reservations through the operator API: R06, R08, R09, R11 and R12.
//! `frameworks.rs` covers their effect on offers.

use std::fs;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::{Value, json};

use crate::support::harness::{
    DEADLINE, DevCluster, ROLE, assert_success, operator_call, reserved, volume,
};
use crate::support::request::CHECKPOINTED;

/// The Basic authentication header for principal `p` with secret `s`.
const BASIC_AUTH: &str = "Basic cDpz";

/// Builds a reservation stack from `(type, role)` pairs. Dynamic reservations have the principal
/// `ops`.
fn stack(layers: &[(&str, &str)]) -> Value {
    let layer = |(kind, role): &(&str, &str)| match *kind {
        "STATIC" => json!({"type": kind, "role": role}),
        _ => json!({"type": kind, "role": role, "principal": "ops"}),
    };
    layers.iter().map(layer).collect()
}

fn scalar(name: &str, amount: f64, reservations: Value) -> Value {
    let mut resource = reserved(name, amount);
    resource["reservations"] = reservations;
    resource
}

/// Returns the reserved amounts of `name` on the agent, sorted by serialized reservation stack.
async fn amounts(dev: &DevCluster, name: &str) -> Vec<(String, f64)> {
    let full = dev.reserved_on(0).await;
    let mut amounts: Vec<(String, f64)> = full
        .as_object()
        .unwrap()
        .values()
        .flat_map(|list| list.as_array().unwrap())
        .filter(|resource| resource["name"] == name)
        .map(|resource| {
            (resource["reservations"].to_string(), resource["scalar"]["value"].as_f64().unwrap())
        })
        .collect();
    amounts.sort_by(|a, b| a.partial_cmp(b).unwrap());
    amounts
}

/// R06: a reservation is identified by its stack, including principal and labels. Equal ones merge
/// and others stay separate, also after a failover.
#[tokio::test]
async fn r06_reservations_differ_by_principal_and_labels() {
    let dev = DevCluster::start_stable(1, &[]);
    let build = |principal: &str, label: Option<&str>, amount: f64| {
        let mut resource = reserved("cpus", amount);
        let top = &mut resource["reservations"][0];
        top["principal"] = json!(principal);
        if let Some(value) = label {
            top["labels"] = json!({"labels": [{"key": "x", "value": value}]});
        }
        resource
    };
    let distinct = [
        build("p1", None, 0.5),
        build("p2", None, 0.5),
        build("p1", Some("1"), 0.5),
        build("p1", Some("2"), 0.5),
    ];
    for resource in &distinct {
        dev.call(0, "RESERVE_RESOURCES", std::slice::from_ref(resource)).await.expect("", 202, "");
    }
    assert_eq!(amounts(&dev, "cpus").await.len(), 4);
    dev.call(0, "UNRESERVE_RESOURCES", &[build("p1", None, 1.0)]).await.expect(
        "more than one identity has",
        409,
        "",
    );
    dev.call(0, "UNRESERVE_RESOURCES", &[build("p1", Some("1"), 0.2)])
        .await
        .expect("part", 202, "");
    let before = amounts(&dev, "cpus").await;
    let mut values: Vec<f64> = before.iter().map(|(_, amount)| *amount).collect();
    values.sort_by(f64::total_cmp);
    assert_eq!(values, [0.3, 0.5, 0.5, 0.5]);
    let ids = reservation_ids(&dev).await;

    let leader = Member::Master(dev.leader().await);
    dev.cluster.signal(leader, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[leader], DEADLINE).await.unwrap();
    assert_eq!(amounts(&dev, "cpus").await, before);
    assert_eq!(reservation_ids(&dev).await, ids);
    let again = build("p1", Some("1"), 0.2);
    dev.call(0, "RESERVE_RESOURCES", &[again]).await.expect("adds up", 202, "");
    assert_eq!(amounts(&dev, "cpus").await.len(), 4);
    assert_eq!(reservation_ids(&dev).await, ids, "an id names the identity, whatever its amount");
}

async fn reservation_ids(dev: &DevCluster) -> Vec<String> {
    let list = dev.read("/api/v1/reservations").await;
    let ids = list.as_array().unwrap().iter().map(|entry| entry["reservation_id"].to_string());
    let mut ids: Vec<String> = ids.collect();
    ids.sort();
    ids
}

/// R08: disk that a volume occupies cannot be unreserved, and the error names the volume.
#[tokio::test]
async fn r08_unreserve_under_a_volume_names_the_volume() {
    let dev = DevCluster::start(1, 1);
    let initial = [reserved("cpus", 2.0), reserved("disk", 100.0)];
    dev.call(0, "RESERVE_RESOURCES", &initial).await.expect("reserve", 202, "");
    dev.call(0, "CREATE_VOLUMES", &[volume("v1", 100.0)]).await.expect("create", 202, "");
    let total = dev.slave(0).await["resources"].clone();
    let call = operator_call(&dev.agent_id(0).await, "UNRESERVE_RESOURCES", &[initial[1].clone()]);
    let response = dev.post("/api/v1", &[("holdfast-errors", "json")], &call).await;
    response.expect("disk under the volume", 409, "");
    assert!(response.json()["blocked_by"].to_string().contains("v1"), "{}", response.text);
    dev.call(0, "UNRESERVE_RESOURCES", &[reserved("cpus", 1.0)]).await.expect("free", 202, "");
    dev.call(0, "DESTROY_VOLUMES", &[volume("v1", 100.0)]).await.expect("destroy", 202, "");
    let rest = [reserved("cpus", 1.0), initial[1].clone()];
    dev.call(0, "UNRESERVE_RESOURCES", &rest).await.expect("the rest", 202, "");
    assert_eq!(dev.slave(0).await["resources"], total, "the total changed");
    assert_eq!(dev.reserved_on(0).await, json!({}));
}

/// R09: UNRESERVE pops only the top of the reservation stack.
#[tokio::test]
async fn r09_unreserve_pops_the_top_and_a_restart_keeps_the_stack() {
    let mut dev = DevCluster::start_with(1, 1, &["--agent-resources=cpus:2;cpus(eng):2;mem:64"]);
    let eng = ("STATIC", "eng");
    let (db, pg) = (("DYNAMIC", "eng/db"), ("DYNAMIC", "eng/db/pg"));
    let build = |layers: &[(&str, &str)]| [scalar("cpus", 1.0, stack(layers))];
    dev.call(0, "RESERVE_RESOURCES", &build(&[eng, db])).await.expect("eng/db", 202, "");
    dev.call(0, "RESERVE_RESOURCES", &build(&[eng, db, pg])).await.expect("eng/db/pg", 202, "");
    dev.call(0, "UNRESERVE_RESOURCES", &build(&[eng])).await.expect("static", 400, "");
    dev.call(0, "UNRESERVE_RESOURCES", &build(&[eng, db])).await.expect("not on top", 409, "");

    let before = amounts(&dev, "cpus").await;
    let member = Member::Agent(0);
    dev.cluster.signal(member, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[member], DEADLINE).await.unwrap();
    assert_success(&dev.resume());
    assert_eq!(amounts(&dev, "cpus").await, before);

    dev.call(0, "UNRESERVE_RESOURCES", &build(&[eng, db, pg])).await.expect("pop", 202, "");
    let roles =
        |amounts: Vec<(String, f64)>| amounts.into_iter().map(|(s, _)| s).collect::<Vec<_>>();
    let stacks = roles(amounts(&dev, "cpus").await);
    assert!(stacks.iter().any(|stack| stack.contains("\"eng/db\"")), "{stacks:?}");
    assert!(!stacks.iter().any(|stack| stack.contains("eng/db/pg")), "{stacks:?}");
    assert_eq!(dev.slave(0).await["unreserved_resources"]["cpus"], 2.0);
    dev.call(0, "UNRESERVE_RESOURCES", &build(&[eng, db])).await.expect("pop", 202, "");
    assert_eq!(amounts(&dev, "cpus").await.len(), 1);
    assert_eq!(dev.slave(0).await["reserved_resources"]["eng"]["cpus"], 2.0);
}

/// R11: a reservation moves to another role atomically, and a rejected move changes nothing.
#[tokio::test]
async fn r11_moving_a_reservation_is_atomic() {
    let dev = DevCluster::start_stable(1, &[]);
    let agent = dev.agent_id(0).await;
    let build =
        |role: &str, name: &str, amount: f64| scalar(name, amount, stack(&[("DYNAMIC", role)]));
    let move_call = |name: &str, amount: f64| {
        let mut call = operator_call(&agent, "RESERVE_RESOURCES", &[build("b", name, amount)]);
        call["reserve_resources"]["source"] = json!([build("a", name, amount)]);
        call
    };
    let reservations = [build("a", "cpus", 1.0), build("a", "disk", 100.0)];
    dev.call(0, "RESERVE_RESOURCES", &reservations).await.expect("a", 202, "");
    let mut data = build("a", "disk", 100.0);
    data["disk"] = volume("v1", 100.0)["disk"].clone();
    dev.call(0, "CREATE_VOLUMES", &[data]).await.expect("volume", 202, "");
    let before = dev.reserved_on(0).await;
    let free = dev.slave(0).await["unreserved_resources"].clone();
    dev.post(CHECKPOINTED, &[], &move_call("cpus", 2.0)).await.expect(
        "more than there is",
        409,
        "",
    );
    dev.post(CHECKPOINTED, &[], &move_call("disk", 50.0)).await.expect("under a volume", 409, "");
    assert_eq!(dev.reserved_on(0).await, before);

    dev.post("/api/v1", &[], &move_call("cpus", 1.0)).await.expect("legal", 202, "");
    let leader = Member::Master(dev.leader().await);
    dev.cluster.signal(leader, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[leader], DEADLINE).await.unwrap();
    let slave = dev.slave(0).await;
    assert_eq!(slave["reserved_resources"]["b"]["cpus"], 1.0, "{slave}");
    assert_eq!(slave["reserved_resources"]["a"]["cpus"], 0.0, "{slave}");
    assert_eq!(slave["unreserved_resources"], free, "the move changed unreserved resources");
}

/// R12: every combination of caller and reservation principal is accepted or rejected
/// synchronously.
#[tokio::test]
async fn r12_principal_mismatch_is_rejected_synchronously() {
    let folder = tempfile::tempdir().unwrap();
    let credentials = folder.path().join("credentials.json");
    let list = r#"{"credentials": [{"principal": "p", "secret": "s"}]}"#;
    fs::write(&credentials, list).unwrap();
    let flags = [
        "--master-flag",
        &format!("credentials={}", credentials.display()),
        "--master-flag=authenticate-http-readwrite",
    ];
    let open = DevCluster::start(1, 1);
    let strict = DevCluster::start_with(1, 1, &flags);
    for (dev, caller, expected) in [
        (&open, None, [202, 202, 202]),
        (&strict, None, [401, 401, 401]),
        (&strict, Some(BASIC_AUTH), [400, 202, 400]),
    ] {
        let agent = dev.agent_id(0).await;
        for (principal, expected) in [None, Some("p"), Some("q")].into_iter().zip(expected) {
            let mut resource = reserved("mem", 1.0);
            match principal {
                Some(principal) => resource["reservations"][0]["principal"] = json!(principal),
                None => {
                    let layer = resource["reservations"][0].as_object_mut().unwrap();
                    layer.remove("principal");
                }
            }
            let call = operator_call(&agent, "RESERVE_RESOURCES", &[resource]);
            let headers: Vec<(&str, &str)> =
                caller.map(|caller| ("authorization", caller)).into_iter().collect();
            let response = dev.post("/api/v1", &headers, &call).await;
            let case = format!("{caller:?}, {principal:?}");
            response.expect(&case, expected, if expected == 400 { "principal" } else { "" });
        }
    }
    assert!(open.reserved_on(0).await[ROLE].is_array());
}
