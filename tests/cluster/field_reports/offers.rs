//! Field reports about offers: R02, O01, O02, O03, O05, O06, O08 and H03.

use chaos::client::Outcome;
use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster, reserved};
use crate::support::request::send_once;
use crate::support::scheduler::{Framework, amount, info, reserve, reserved_for};
use crate::support::wait;

/// A short allocation interval, so that a test can run many offer cycles.
const FAST_ALLOCATION: [&str; 2] = ["--master-flag", "allocation-interval=50ms"];

/// The resources of each agent.
const AGENT_RESOURCES: [&str; 2] = ["--agent-resources", "cpus:4;mem:1024;disk:1024"];

fn flags() -> Vec<&'static str> {
    [FAST_ALLOCATION, AGENT_RESOURCES].concat()
}

fn is_entire_agent(resources: &Value) -> bool {
    (amount(resources, "cpus"), amount(resources, "mem"), amount(resources, "disk"))
        == (4.0, 1024.0, 1024.0)
}

/// Waits for an offer of an entire agent, and declines all others.
async fn full_offer(framework: &mut Framework) -> Value {
    full_offers(framework, 1).await.remove(0)
}

/// Waits for `count` offers of an entire agent each, and declines all others.
async fn full_offers(framework: &mut Framework, count: usize) -> Vec<Value> {
    let mut full = Vec::new();
    while full.len() < count {
        let (matching, others): (Vec<Value>, Vec<Value>) = framework
            .offers()
            .await
            .into_iter()
            .partition(|offer| is_entire_agent(&offer["resources"]));
        framework.decline(0.0, &others).await;
        full.extend(matching);
    }
    framework.decline(0.0, &full.split_off(count)).await;
    full
}

/// R02: RESERVE must be for the offer's role. Any other role gets OPERATION_ERROR, and the
/// resources are offered again.
#[tokio::test]
async fn r02_reserve_is_for_the_role_of_the_offer() {
    let dev = DevCluster::start_with(1, 1, &flags());
    let mut framework = Framework::subscribe(&dev, "a").await;
    for role in ["b", "*", "", "a/b", "aa"] {
        let offer = full_offer(&mut framework).await;
        let id = format!("for '{}'", role.replace('/', " below "));
        let operation = reserve(&id, &[reserved_for(role, "cpus", 1.0)]);
        framework.accept(&[&offer], &[operation]).await;
        let status = framework.operation_status(&id).await;
        assert_eq!(status["state"], "OPERATION_ERROR", "{status}");
        assert_eq!(status["uuid"], Value::Null, "the status needs no acknowledgement");
    }
    let offer = full_offer(&mut framework).await;
    framework.accept(&[&offer], &[reserve("for 'a'", &[reserved_for("a", "cpus", 1.0)])]).await;
    assert_eq!(framework.operation_status("for 'a'").await["state"], "OPERATION_FINISHED");
    let roles = dev.read("/roles").await;
    let names = roles["roles"].as_array().unwrap().iter().map(|role| role["name"].clone());
    assert!(!names.collect::<Vec<_>>().contains(&json!("b")), "{roles}");
}

/// O01: an ACCEPT that fails for any reason releases all its resources.
#[tokio::test]
async fn o01_failed_accepts_release_all_resources() {
    let dev = DevCluster::start_with(1, 2, &flags());
    let mut framework = Framework::subscribe(&dev, "a").await;
    let operation = |n: usize| reserve(&format!("op{n}"), &[reserved_for("a", "cpus", 1.0)]);
    let unknown = json!({"id": {"value": "nobody-O1-1"}});
    for round in 0..5 {
        let mut offers = full_offers(&mut framework, 2).await;
        let (second, first) = (offers.remove(1), offers.remove(0));
        assert_ne!(first["agent_id"], second["agent_id"]);
        if round != 2 {
            framework.decline(0.0, std::slice::from_ref(&second)).await;
        }
        let operations = [operation(round)];
        match round {
            0 => framework.accept(&[&first, &unknown], &operations).await,
            1 => framework.accept(&[&first, &first], &operations).await,
            2 => framework.accept(&[&first, &second], &operations).await,
            3 => {
                framework.decline(0.0, std::slice::from_ref(&first)).await;
                framework.accept(&[&first], &operations).await;
            }
            _ => framework.accept(&[&first], &[]).await,
        }
    }
    for offer in full_offers(&mut framework, 2).await {
        framework.accept(&[&offer], &[]).await;
    }
    // Waiting for each status would skip the offers that overtake it.
    let statuses = framework.received.iter().map(|it| &it["update_operation_status"]["status"]);
    let states = Vec::from_iter(statuses.filter_map(|it| it["state"].as_str()));
    assert_eq!(states, ["OPERATION_ERROR"; 4]);
    for agent in 0..2 {
        assert_eq!(dev.reserved_on(agent).await, json!({}));
        assert_eq!(amount_of(&dev.slave(agent).await["used_resources"], "cpus"), 0.0);
    }

    framework.call("TEARDOWN", "teardown", json!({})).await;

    // Send TEARDOWN while other calls are in flight.
    for _ in 0..5 {
        let mut short_lived = Framework::subscribe(&dev, "b").await;
        let offers = short_lived.offers().await;
        let accepts = (0..20).map(|n| {
            let operation = reserve(&format!("op{n}"), &[reserved_for("b", "cpus", 0.1)]);
            let body = json!({
                "offer_ids": [offers[0]["id"]],
                "operations": [operation],
                "filters": {"refuse_seconds": 0.0},
            });
            short_lived.try_call("ACCEPT", "accept", body)
        });
        let accepts = futures::future::join_all(accepts);
        let (_, teardown) =
            tokio::join!(accepts, short_lived.try_call("TEARDOWN", "teardown", json!({})));
        assert_eq!(teardown, Outcome::Accepted);
        short_lived.wait_for_end().await;
    }
    // Anything reserved before the teardown is offered to the role, and no resources are lost.
    let mut last = Framework::subscribe(&dev, "b").await;
    full_offers(&mut last, 2).await;
    dev.assert_no_errors();
}

fn amount_of(scalars: &Value, name: &str) -> f64 {
    scalars[name].as_f64().unwrap_or_default()
}

/// O02: a disconnected scheduler's offers go to others at once. A dead agent's offers are
/// rescinded, and accepting one yields an error status.
#[tokio::test]
async fn o02_offers_end_with_their_scheduler_or_agent() {
    let dev = DevCluster::start_with(1, 1, &flags());
    let mut holder = Framework::subscribe(&dev, "a").await;
    full_offer(&mut holder).await;
    let mut successor = Framework::subscribe(&dev, "b").await;
    drop(holder);
    let offer = full_offer(&mut successor).await;

    dev.cluster.signal(Member::Agent(0), Signal::KILL).unwrap();
    successor
        .next("RESCIND", |event| (event["rescind"]["offer_id"] == offer["id"]).then_some(()))
        .await;
    successor.accept(&[&offer], &[reserve("late", &[reserved_for("b", "cpus", 1.0)])]).await;
    let status = successor.operation_status("late").await;
    assert!(status["state"] == "OPERATION_ERROR" || status["state"] == "OPERATION_DROPPED");
}

/// O03: the inputs of an unconfirmed operation stay unavailable to others, also after a failover.
#[tokio::test]
async fn o03_pending_operations_hold_their_inputs() {
    let dev = DevCluster::start_with(3, 1, &flags());
    let mut framework = Framework::subscribe(&dev, "a").await;
    let offer = full_offer(&mut framework).await;
    dev.cluster.signal(Member::Agent(0), Signal::STOP).unwrap();
    framework.accept(&[&offer], &[reserve("all", &[reserved_for("a", "disk", 1024.0)])]).await;

    let leader = Member::Master(dev.leader().await);
    dev.cluster.signal(leader, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[leader], DEADLINE).await.unwrap();
    framework.resubscribe().await;
    let body = json!({"operations": [{"operation_id": {"value": "all"},
        "agent_id": offer["agent_id"]}]});
    framework.call("RECONCILE_OPERATIONS", "reconcile_operations", body).await;
    assert_eq!(framework.operation_status("all").await["state"], "OPERATION_PENDING");

    let agent_id = offer["agent_id"]["value"].as_str().unwrap();
    let wanted = [reserved("disk", 1.0)];
    let call = crate::support::harness::operator_call(agent_id, "RESERVE_RESOURCES", &wanted);
    let response = dev.post("/api/v1", &[("holdfast-errors", "json")], &call).await;
    response.expect("disk that is pending", 409, "");
    let pending = dev.read("/api/v1/operations").await;
    let pending = pending[0]["operation_id"].as_str().unwrap().to_owned();
    assert!(response.json()["blocked_by"].to_string().contains(&pending), "{}", response.text);

    dev.cluster.signal(Member::Agent(0), Signal::CONT).unwrap();
    assert_eq!(framework.operation_status("all").await["state"], "OPERATION_FINISHED");
    framework.call("TEARDOWN", "teardown", json!({})).await;
    let mut other = Framework::subscribe(&dev, "b").await;
    loop {
        let offers = other.offers().await;
        assert!(offers.iter().all(|offer| amount(&offer["resources"], "disk") == 0.0));
        if offers.iter().any(|offer| amount(&offer["resources"], "cpus") == 4.0) {
            break;
        }
        other.decline(0.0, &offers).await;
    }
    let reserved = dev.reserved_on(0).await;
    assert_eq!(amount(&reserved["a"], "disk"), 1024.0, "{reserved}");
}

/// O05: reserved resources are offered only to their role and its descendants.
#[tokio::test]
async fn o05_reserved_resources_go_to_their_role() {
    let dev = DevCluster::start_with(1, 1, &flags());
    for role in ["a", "a/b", "c"] {
        let mut resource = reserved("disk", 100.0);
        resource["reservations"][0]["role"] = json!(role);
        let wanted = [resource];
        dev.call(0, "RESERVE_RESOURCES", &wanted).await.expect("reserve", 202, "");
    }
    let roles = [("a", &["a"][..]), ("a/b", &["a", "a/b"]), ("c", &["c"]), ("d", &[])];
    let frameworks =
        roles.map(|(role, visible_roles)| check_offers_of_role(&dev, role, visible_roles));
    futures::future::join_all(frameworks).await;
}

/// Declines offers until the reservation of `role` was offered five times. Asserts that all offered
/// reservations belong to `visible_roles`.
async fn check_offers_of_role(dev: &DevCluster, role: &str, visible_roles: &[&str]) {
    let mut framework = Framework::subscribe(dev, role).await;
    let mut own_offers = 0;
    while own_offers < 5 {
        let offers = framework.offers().await;
        let owners: Vec<&str> = offers.iter().flat_map(owners).collect();
        framework.decline(0.0, &offers).await;
        assert!(owners.iter().all(|owner| visible_roles.contains(owner)), "{role}: {owners:?}");
        if visible_roles.is_empty() || owners.contains(&role) {
            own_offers += 1;
        }
    }
    // Release any outstanding offer for the other frameworks.
    framework.call("TEARDOWN", "teardown", json!({})).await;
}

/// Returns the roles for which an offer's resources are reserved.
fn owners(offer: &Value) -> Vec<&str> {
    let resources = offer["resources"].as_array().unwrap().iter();
    let stacks = resources.filter_map(|resource| resource["reservations"].as_array());
    stacks.filter_map(|stack| stack.last()?["role"].as_str()).collect()
}

/// O06: a decline filter lasts for the requested time, at most a year, and covers only the declined
/// resources.
#[tokio::test]
async fn o06_filters_cover_only_declined_resources() {
    let dev = DevCluster::start_with(1, 1, &flags());
    for seconds in [1e12, 1e300] {
        let mut framework = Framework::subscribe(&dev, "a").await;
        let offer = full_offer(&mut framework).await;
        framework.decline(seconds, std::slice::from_ref(&offer)).await;
        // Count allocation cycles with a second framework, which is offered the same resources.
        let mut observer = Framework::subscribe(&dev, "b").await;
        for _ in 0..5 {
            let offers = observer.offers().await;
            observer.decline(0.0, &offers).await;
        }
        observer.call("TEARDOWN", "teardown", json!({})).await;
        framework.call("REVIVE", "revive", json!({})).await;
        framework.offers().await;
        let offers = framework.received.iter().filter(|event| event["type"] == "OFFERS");
        assert_eq!(offers.count(), 2, "one before DECLINE, one after REVIVE");
        framework.call("TEARDOWN", "teardown", json!({})).await;
        framework.wait_for_end().await;
    }
    // The filter does not apply once more is available than was declined.
    let reservations = [reserved_disk("a", 1000.0)];
    dev.call(0, "RESERVE_RESOURCES", &reservations).await.expect("reserve", 202, "");
    let mut framework = Framework::subscribe(&dev, "b").await;
    let offers = framework.offers().await;
    assert_eq!(amount(&offers[0]["resources"], "disk"), 24.0);
    framework.decline(1e12, &offers).await;
    dev.call(0, "UNRESERVE_RESOURCES", &reservations).await.expect("unreserve", 202, "");
    assert_eq!(amount(&framework.offers().await[0]["resources"], "disk"), 1024.0);
}

fn reserved_disk(role: &str, amount: f64) -> Value {
    let mut resource = reserved("disk", amount);
    resource["reservations"][0]["role"] = json!(role);
    resource
}

/// O08: calls of a subscription take effect in the order in which they are sent.
#[tokio::test]
async fn o08_calls_take_effect_in_order() {
    let dev = DevCluster::start_with(1, 1, &flags());
    let mut framework = Framework::subscribe(&dev, "a").await;
    for _ in 0..20 {
        let offer = full_offer(&mut framework).await;
        framework.accept_with_filter(3600.0, &[&offer], &[]).await;
        framework.call("REVIVE", "revive", json!({})).await;
    }
    let offer = full_offer(&mut framework).await;
    let operation = reserve("last", &[reserved_for("a", "cpus", 1.0)]);
    framework.accept(&[&offer], &[operation]).await;
    framework.call("TEARDOWN", "teardown", json!({})).await;
    let reserved = dev.reserved_on(0).await;
    assert_eq!(amount(&reserved["a"], "cpus"), 1.0, "{reserved}");
}

/// H03: followers redirect a scheduler to the leader with 307, which preserves method and body.
#[tokio::test]
async fn h03_followers_redirect_schedulers() {
    let mut dev = DevCluster::start(3, 1);
    let call = json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": info("a")}});
    for is_after_failover in [false, true] {
        let leader = dev.leader().await;
        let masters = dev.cluster.masters();
        for (index, address) in masters.iter().enumerate() {
            if index == leader || !dev.cluster.is_alive(Member::Master(index)) {
                continue;
            }
            for (method, path) in [
                (Method::POST, "/api/v1/scheduler"),
                (Method::POST, "/master/api/v1/scheduler?x=1"),
                (Method::GET, "/api/v1/scheduler"),
            ] {
                let response = wait::until("a known leader", DEADLINE, async || {
                    let headers = [("content-type", "application/json")];
                    let body = call.to_string();
                    let response = send_once(method.clone(), address, path, &headers, &body).await;
                    let response = response.map_err(|error| error.to_string())?;
                    if response.status == 503 { Err(response.text) } else { Ok(response) }
                })
                .await
                .unwrap();
                response.expect(path, 307, "");
                let tail = path.strip_prefix("/master").unwrap_or(path);
                let wanted = format!("//{}/master{tail}", masters[leader]);
                assert_eq!(response.header("location"), wanted);
            }
        }
        if !is_after_failover {
            let killed = Member::Master(leader);
            dev.cluster.signal(killed, Signal::KILL).unwrap();
            dev.cluster.wait_for_exit(&[killed], DEADLINE).await.unwrap();
            let mut framework = Framework::subscribe(&dev, "a").await;
            let offers = framework.offers().await;
            assert!(amount(&offers[0]["resources"], "cpus") > 0.0, "{offers:?}");
        }
    }
    crate::support::harness::assert_success(&dev.resume());
}
