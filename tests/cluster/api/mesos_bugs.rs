//! Checks that Holdfast does not reproduce bugs observed in Mesos.

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use reqwest::Method;
use serde_json::json;

use crate::support::harness::{
    DEADLINE, DevCluster, ROLE, assert_success, operator_call, reserved, volume,
};
use crate::support::request::send_once;
use crate::support::wait;

/// In Mesos, an operator CREATE of an existing shared volume crashes the master.
#[tokio::test]
async fn create_of_an_existing_shared_volume_is_rejected() {
    let dev = DevCluster::start(1, 1);
    let mut shared = volume("s1", 32.0);
    shared["shared"] = json!({});
    dev.call(0, "RESERVE_RESOURCES", &[reserved("disk", 128.0)]).await.expect("disk", 202, "");
    dev.call(0, "CREATE_VOLUMES", std::slice::from_ref(&shared)).await.expect("first", 202, "");
    let before = dev.reserved_on(0).await;
    dev.call(0, "CREATE_VOLUMES", std::slice::from_ref(&shared)).await.expect("again", 400, "s1");
    let twice = [shared.clone(), shared];
    dev.call(0, "CREATE_VOLUMES", &twice).await.expect("twice in one call", 400, "s1");
    assert_eq!(dev.reserved_on(0).await, before);
    assert!(dev.cluster.is_alive(Member::Master(0)));
    dev.assert_no_errors();
}

/// Mesos loses an accepted reservation if the agent dies within milliseconds of the 202.
#[tokio::test]
async fn reservation_survives_an_agent_kill_right_after_the_202() {
    let mut dev = DevCluster::start(1, 1);
    let member = Member::Agent(0);
    for round in 1..=5_u32 {
        let id = dev.agent_id(0).await;
        let leader = dev.leader_address().await;
        let call = operator_call(&id, "RESERVE_RESOURCES", &[reserved("mem", 1.0)]).to_string();
        let headers = [("content-type", "application/json")];
        let response = send_once(Method::POST, &leader, "/api/v1", &headers, &call).await.unwrap();
        dev.cluster.signal(member, Signal::KILL).unwrap();
        response.expect("reserve", 202, "");
        dev.cluster.wait_for_exit(&[member], DEADLINE).await.unwrap();
        assert_success(&dev.resume());
        let http = dev.cluster.layout().agents[0].http.clone();
        wait::until("the agent has it", DEADLINE, async || {
            let state = dev.client.get(&http, "/state").await?;
            let on_disk = &state["reserved_resources"][ROLE]["mem"];
            if *on_disk == f64::from(round) { Ok(()) } else { Err(state.to_string()) }
        })
        .await
        .unwrap();
        assert_eq!(dev.agent_id(0).await, id);
        assert_eq!(dev.slave(0).await["reserved_resources"][ROLE]["mem"], f64::from(round));
    }
}

/// In Mesos, one master of three still serves the unversioned endpoints without a quorum.
#[tokio::test]
async fn one_master_of_three_answers_503_on_both_apis() {
    let dev = DevCluster::start(3, 1);
    let agent = dev.agent_id(0).await;
    let survivor = (dev.leader().await + 1) % 3;
    for killed in (0..3).filter(|index| *index != survivor) {
        dev.cluster.signal(Member::Master(killed), Signal::KILL).unwrap();
    }
    let address = dev.cluster.masters()[survivor].clone();
    let call = operator_call(&agent, "RESERVE_RESOURCES", &[reserved("mem", 1.0)]).to_string();
    let form = format!("slaveId={agent}&resources=[]");
    let urlencoded = "application/x-www-form-urlencoded";
    for (path, content_type, body) in [
        ("/api/v1", "application/json", call.as_str()),
        ("/master/reserve", urlencoded, form.as_str()),
        ("/create-volumes", urlencoded, form.as_str()),
    ] {
        wait::until(path, DEADLINE, async || {
            let headers = [("content-type", content_type)];
            let response = send_once(Method::POST, &address, path, &headers, body).await;
            let response = response.map_err(|error| error.to_string())?;
            if response.status == 503 && !response.header("retry-after").is_empty() {
                Ok(())
            } else {
                Err(format!("{} {}", response.status, response.text))
            }
        })
        .await
        .unwrap();
    }
}
