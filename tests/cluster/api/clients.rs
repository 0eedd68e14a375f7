//! Tests behaviour that Mesos clients rely on: the fields of status updates, and a clean end of
//! their streams when a master stops. Also tests the driver of the `scheduler` crate.

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use proto::mesos::v1::scheduler::Event;
use proto::mesos::v1::{Offer, OperationState, TaskState};
use scheduler::{Driver, calls};
use serde_json::json;

use crate::support::harness::{DEADLINE, DevCluster};
use crate::support::scheduler::{Framework, info, launch, reserve, reserved_for, unreserved};

/// Clients read these fields without checking that they are present.
#[tokio::test]
async fn status_updates_carry_agent_executor_and_address() {
    let dev = DevCluster::start_with(1, 1, &["--master-flag", "allocation-interval=50ms"]);
    let mut framework = Framework::subscribe(&dev, "a").await;
    let offer = framework.offers().await.remove(0);
    let resources = [unreserved("cpus", 0.1), unreserved("mem", 32.0)];
    framework.accept(&[&offer], &[launch("t1", &offer, &resources, "sleep 1000")]).await;
    for state in ["TASK_STARTING", "TASK_RUNNING"] {
        // Take the very next update, to check that no state is skipped.
        let status = framework.status("t1").await;
        assert_eq!(
            (&status["state"], &status["source"]),
            (&json!(state), &json!("SOURCE_EXECUTOR"))
        );
        assert_eq!(status["agent_id"], offer["agent_id"]);
        assert_eq!(status["executor_id"], json!({"value": "t1"}));
        assert!(status["timestamp"].as_f64().unwrap() > 1e9, "{status}");
        let networks = &status["container_status"]["network_infos"];
        assert_eq!(networks[0]["ip_addresses"][0]["ip_address"], "127.0.0.1", "{status}");
        let body = json!({"agent_id": status["agent_id"], "task_id": status["task_id"],
            "uuid": status["uuid"]});
        framework.call("ACKNOWLEDGE", "acknowledge", body).await;
    }
    framework.call("RECONCILE", "reconcile", json!({"tasks": []})).await;
    let status = framework.status("t1").await;
    assert_eq!(status["reason"], "REASON_RECONCILIATION");
    assert!(status["uuid"].is_null(), "a reconciliation update needs no acknowledgement: {status}");
}

/// Clients that do not monitor heartbeats resubscribe only after a clean end of the stream.
#[tokio::test]
async fn a_master_that_stops_ends_its_streams() {
    let dev = DevCluster::start(1, 0);
    let address = dev.leader_address().await;
    let framework = json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": info("a")}});
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let mut streams = Vec::new();
    for (path, call) in
        [("/api/v1/scheduler", framework), ("/api/v1", json!({"type": "SUBSCRIBE"}))]
    {
        let request = http.post(format!("http://{address}{path}")).json(&call);
        let mut stream = request.send().await.unwrap();
        assert!(stream.chunk().await.unwrap().is_some(), "SUBSCRIBED");
        streams.push(stream);
    }
    dev.cluster.signal(Member::Master(0), Signal::TERM).unwrap();
    for mut stream in streams {
        // A truncated stream would return an error here.
        while stream.chunk().await.unwrap().is_some() {}
    }
}

async fn next_with<T>(driver: &mut Driver, extract: impl Fn(Event) -> Option<T>) -> T {
    let found = Box::pin(async {
        loop {
            if let Some(found) = extract(driver.next().await.unwrap()) {
                return found;
            }
        }
    });
    tokio::time::timeout(DEADLINE, found).await.unwrap()
}

#[tokio::test]
async fn the_driver_reconciles_a_lost_accept_and_acknowledges_statuses() {
    let dev = DevCluster::start_with(3, 1, &["--master-flag", "allocation-interval=50ms"]);
    let client = client::Client::new(dev.cluster.masters(), None, None).unwrap();
    let info = proto::json::decode(info("a").to_string().as_bytes()).unwrap();
    let mut driver = Driver::new(client, info);
    let accept = |offer: Offer, task: &str| {
        let agent = json!({"agent_id": {"value": offer.agent_id.value}});
        let steps = [
            reserve(task, &[reserved_for("a", "mem", 32.0)]),
            launch(task, &agent, &[unreserved("cpus", 0.1), unreserved("mem", 32.0)], "true"),
        ];
        let steps = steps.iter().map(|it| proto::json::decode(it.to_string().as_bytes()).unwrap());
        calls::accept(offer.id, steps.collect(), None)
    };
    let offer = next_with(&mut driver, |it| it.offers?.offers.pop()).await;
    let (id, leader) = (offer.framework_id.clone(), Member::Master(dev.leader().await));
    dev.cluster.terminate(&[leader], &[Signal::KILL]).await.unwrap();
    assert!(!driver.send(accept(offer, "lost")).await.unwrap());
    assert_eq!(driver.tasks().count(), 1);

    let (mut offer, mut task, mut operation) = (None::<Offer>, None, None::<OperationState>);
    while offer.is_none() || operation.is_none() || driver.tasks().count() > 0 {
        let event = next_with(&mut driver, Some).await;
        offer = event.offers.and_then(|mut it| it.offers.pop()).or(offer);
        task = event.update.map(|it| it.status.state()).or(task);
        operation = event.update_operation_status.map(|it| it.status.state()).or(operation);
    }
    assert_eq!(task, Some(TaskState::TaskGone));
    assert_eq!(operation, Some(OperationState::OperationUnknown));
    let offer = offer.unwrap();
    assert_eq!(offer.framework_id, id);

    // The agent sends each status only after the previous one is acknowledged.
    assert!(driver.send(accept(offer, "delivered")).await.unwrap());
    let end = |it: Event| it.update.filter(|it| it.status.state() == TaskState::TaskFinished);
    assert!(next_with(&mut driver, end).await.status.uuid.is_some());
    assert_eq!(driver.tasks().count(), 0);
}
