//! Field reports about reservations as frameworks see them: resources in use or on offer (R08),
//! refined reservations (R09) and moves between roles (R11).

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster, operator_call};
use crate::support::request::{CHECKPOINTED, HttpResponse};
use crate::support::scheduler::{
    Framework, amount, info, launch, reserved_for, unreserved, volume_for,
};

const FAST_ALLOCATION: [&str; 2] = ["--master-flag", "allocation-interval=50ms"];

/// Starts a cluster with a short allocation interval and one agent with the `declared` resources.
fn start(masters: u16, declared: &str) -> DevCluster {
    DevCluster::start_with(
        masters,
        1,
        &[&FAST_ALLOCATION[..], &["--agent-resources", declared]].concat(),
    )
}

/// Builds a CPU resource with this reservation stack, bottom first.
fn cpus_with_stack(amount: f64, layers: &[(&str, &str)]) -> Value {
    let layer = |(kind, role): &(&str, &str)| json!({"type": kind, "role": role});
    let mut resource = unreserved("cpus", amount);
    resource["reservations"] = layers.iter().map(layer).collect();
    resource
}

/// Returns the CPUs in an offer by reservation role, with `*` for unreserved ones.
fn cpus(offer: &Value) -> Vec<(String, f64)> {
    let resources = offer["resources"].as_array().unwrap().iter();
    let matching = resources.filter(|resource| resource["name"] == "cpus");
    let mut by_role: Vec<(String, f64)> = matching
        .map(|resource| {
            let top = resource["reservations"].as_array().and_then(|stack| stack.last());
            let owner = top.and_then(|top| top["role"].as_str()).unwrap_or("*");
            (owner.to_owned(), resource["scalar"]["value"].as_f64().unwrap())
        })
        .collect();
    by_role.sort_by(|a, b| a.partial_cmp(b).unwrap());
    by_role
}

fn cpus_by_role(amounts: &[(&str, f64)]) -> Vec<(String, f64)> {
    amounts.iter().map(|(owner, amount)| ((*owner).to_owned(), *amount)).collect()
}

/// Declines offers until one has exactly these CPUs, and returns it.
async fn wait_for_offer(framework: &mut Framework, wanted: &[(&str, f64)]) -> Value {
    loop {
        let offers = framework.offers().await;
        if let Some(found) = offers.iter().find(|offer| cpus(offer) == cpus_by_role(wanted)) {
            return found.clone();
        }
        framework.decline(0.0, &offers).await;
    }
}

/// Returns the offers received after the first OFFERS event, or else waits for the next ones.
async fn later_offers(framework: &mut Framework) -> Vec<Value> {
    let offers = |event: &Value| event["offers"]["offers"].as_array().cloned();
    let later: Vec<Value> =
        framework.received.iter().filter_map(offers).skip(1).flatten().collect();
    if later.is_empty() { framework.offers().await } else { later }
}

/// R08: resources that a task uses or a volume occupies cannot be unreserved, and the error names
/// the blocker. Unreserving offered resources rescinds the offer.
#[tokio::test]
async fn r08_unreserve_spares_tasks_and_rescinds_offers() {
    let dev = start(1, "cpus:4;mem:1024;disk:1024");
    let (cpus, disk) = (reserved_for("r", "cpus", 2.0), reserved_for("r", "disk", 100.0));
    let (one_cpu, volume) = (reserved_for("r", "cpus", 1.0), volume_for("r", "v1", 100.0));
    let reservations = [cpus.clone(), disk.clone()];
    dev.call(0, "RESERVE_RESOURCES", &reservations).await.expect("reserve", 202, "");
    dev.call(0, "CREATE_VOLUMES", std::slice::from_ref(&volume)).await.expect("create", 202, "");
    let total = dev.slave(0).await["resources"].clone();
    let mut framework = Framework::subscribe(&dev, "r").await;
    let offer = framework.offers().await[0].clone();
    let used = [one_cpu.clone(), volume.clone(), unreserved("mem", 32.0)];
    framework.accept(&[&offer], &[launch("t1", &offer, &used, "sleep 1000")]).await;
    framework.wait_for_state("t1", "TASK_RUNNING").await;
    let offered = later_offers(&mut framework).await;
    assert_eq!(offered.len(), 1, "{offered:?}");

    let agent_id = dev.agent_id(0).await;
    let assert_rejected = async |kind: &str, resource: &Value, (status, blocker): (u16, &str)| {
        let call = operator_call(&agent_id, kind, std::slice::from_ref(resource));
        let response: HttpResponse =
            dev.post("/api/v1", &[("holdfast-errors", "json")], &call).await;
        response.expect(kind, status, "");
        let blocked_by = response.json()["blocked_by"].to_string();
        assert!(blocked_by.contains(blocker), "{kind}: {}", response.text);
        assert_eq!(dev.slave(0).await["resources"], total, "{kind}");
    };
    assert_rejected("UNRESERVE_RESOURCES", &cpus, (409, "t1")).await;
    assert_rejected("UNRESERVE_RESOURCES", &disk, (409, "v1")).await;
    assert_rejected("DESTROY_VOLUMES", &volume, (400, "t1")).await;
    let is_rescinded = |event: &Value| event["rescind"]["offer_id"] == offered[0]["id"];
    assert!(!framework.received.iter().any(is_rescinded), "a rejected call rescinded an offer");

    dev.call(0, "UNRESERVE_RESOURCES", std::slice::from_ref(&one_cpu)).await.expect(
        "what is free",
        202,
        "",
    );
    framework.next("the offer taken back", |event| is_rescinded(event).then_some(())).await;
    assert_eq!(dev.slave(0).await["resources"], total, "what is free");

    let task = json!({"task_id": {"value": "t1"}, "agent_id": {"value": agent_id}});
    framework.call("KILL", "kill", task).await;
    framework.wait_for_state("t1", "TASK_KILLED").await;
    dev.call(0, "DESTROY_VOLUMES", &[volume]).await.expect("destroy", 202, "");
    dev.call(0, "UNRESERVE_RESOURCES", &[one_cpu, disk]).await.expect("the rest", 202, "");
    assert_eq!(dev.slave(0).await["resources"], total, "the total changed");
    assert_eq!(dev.reserved_on(0).await, json!({}));
}

/// R09: each reservation is offered to its role and that role's descendants. Popping one returns
/// the resources to the previous role in the stack.
#[tokio::test]
async fn r09_refined_reservations_are_offered_to_their_roles() {
    let dev = start(1, "cpus:1;cpus(eng):3;mem:64;disk:64");
    let eng = ("STATIC", "eng");
    let (db, pg) = (("DYNAMIC", "eng/db"), ("DYNAMIC", "eng/db/pg"));
    let top = [cpus_with_stack(0.5, &[eng, db, pg])];
    dev.call(0, "RESERVE_RESOURCES", &[cpus_with_stack(1.0, &[eng, db])])
        .await
        .expect("db", 202, "");
    dev.call(0, "RESERVE_RESOURCES", &top).await.expect("pg", 202, "");
    let all = [("*", 1.0), ("eng", 2.0), ("eng/db", 0.5), ("eng/db/pg", 0.5)];
    for (role, visible) in [("ops", 1), ("eng", 2), ("eng/db", 3), ("eng/db/pg", 4)] {
        let mut framework = Framework::subscribe(&dev, role).await;
        let offers = framework.offers().await;
        assert_eq!(cpus(&offers[0]), cpus_by_role(&all[..visible]), "{role}");
        framework.call("TEARDOWN", "teardown", json!({})).await;
        framework.wait_for_end().await;
    }
    // A framework without RESERVATION_REFINEMENT is offered no refined reservations.
    let mut plain_info = info("eng/db/pg");
    let capabilities = plain_info["capabilities"].as_array_mut().unwrap();
    capabilities.retain(|capability| capability["type"] != "RESERVATION_REFINEMENT");
    let mut framework = Framework::subscribe_as(&dev, plain_info).await;
    let offers = framework.offers().await;
    assert_eq!(amount(&offers[0]["resources"], "cpus"), 3.0, "{offers:?}");
    framework.call("TEARDOWN", "teardown", json!({})).await;
    framework.wait_for_end().await;

    let mut owner = Framework::subscribe(&dev, "eng/db").await;
    assert_eq!(cpus(&owner.offers().await[0]), cpus_by_role(&all[..3]));
    dev.call(0, "UNRESERVE_RESOURCES", &top).await.expect("pop", 202, "");
    assert_eq!(cpus(&owner.offers().await[0]), cpus_by_role(&[("eng/db", 0.5)]));
}

/// R11: resources that move between two roles are never offered to a third, even across a leader
/// failover.
#[tokio::test]
async fn r11_moved_resources_are_never_offered_to_other_roles() {
    let dev = start(3, "cpus:4;mem:1024;disk:1024");
    let agent_id = dev.agent_id(0).await;
    let move_call = |from: &str, to: &str| {
        let resources = [reserved_for(to, "cpus", 1.0)];
        let mut call = operator_call(&agent_id, "RESERVE_RESOURCES", &resources);
        call["reserve_resources"]["source"] = json!([reserved_for(from, "cpus", 1.0)]);
        call
    };
    let reservations = [reserved_for("a", "cpus", 1.0)];
    dev.call(0, "RESERVE_RESOURCES", &reservations).await.expect("a", 202, "");
    let mut watcher = Framework::subscribe(&dev, "c").await;
    for _ in 0..10 {
        for (from, to) in [("a", "b"), ("b", "a")] {
            dev.post(CHECKPOINTED, &[], &move_call(from, to)).await.expect("move", 202, "");
            assert_offers_exclude_moved_cpu(&mut watcher).await;
        }
    }
    let leader = Member::Master(dev.leader().await);
    dev.post("/api/v1", &[], &move_call("a", "b")).await.expect("the last move", 202, "");
    dev.cluster.signal(leader, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[leader], DEADLINE).await.unwrap();
    watcher.resubscribe().await;
    for _ in 0..3 {
        assert_offers_exclude_moved_cpu(&mut watcher).await;
    }
    watcher.call("TEARDOWN", "teardown", json!({})).await;
    let mut owner = Framework::subscribe(&dev, "b").await;
    wait_for_offer(&mut owner, &[("*", 3.0), ("b", 1.0)]).await;
}

/// Checks that the next offers exclude the CPU that is being moved, and declines them.
async fn assert_offers_exclude_moved_cpu(watcher: &mut Framework) {
    let offers = watcher.offers().await;
    for offer in &offers {
        assert_eq!(cpus(offer), cpus_by_role(&[("*", 3.0)]));
    }
    watcher.decline(0.0, &offers).await;
}
