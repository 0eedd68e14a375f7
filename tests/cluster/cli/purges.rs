//! Tests purges and reservation TTLs through the CLI, with real agents.

use chaos::cluster::Member;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::cli::operator::Operator;
use crate::support::harness::{
    DEADLINE, DevCluster, ROLE, assert_success, operator_call, reserved, volume,
};
use crate::support::scheduler::Framework;
use crate::support::wait;

async fn wait_for_json(
    dev: &DevCluster,
    path: &str,
    is_expected: impl Fn(&Value) -> bool,
) -> Value {
    let probe = async || {
        let found = dev.read(path).await;
        if is_expected(&found) { Ok(found) } else { Err(found.to_string()) }
    };
    wait::until(path, DEADLINE, probe).await.unwrap()
}

#[tokio::test]
async fn a_purge_waits_for_an_agent_and_outlives_its_leader() {
    let mut dev = DevCluster::start_with(3, 2, &["--master-flag=audit-trail-mb=1"]);
    let operator = Operator::new(&dev);
    for agent in 0..2 {
        let resources = [reserved("disk", 128.0), reserved("cpus", 1.0)];
        dev.call(agent, "RESERVE_RESOURCES", &resources).await.expect("disk", 202, "");
        let volumes = [volume("v1", 64.0), volume("v2", 64.0)];
        dev.call(agent, "CREATE_VOLUMES", &volumes).await.expect("volumes", 202, "");
    }
    let roots = [0, 1].map(|agent| dev.work_dir(agent).join("volumes/roles").join(ROLE));
    let existing = || roots.each_ref().map(|root| ["v1", "v2"].map(|id| root.join(id).exists()));
    let first = dev.agent_id(0).await;
    operator.text(&format!("volume protect --agent {first} --role {ROLE} --id v2"));
    dev.cluster.terminate(&[Member::Agent(1)], &[Signal::USR1]).await.unwrap();

    let plan = operator.text("purge role ads --dry-run");
    assert!(plan.contains("protected") && plan.contains("once the agent is back"), "{plan}");
    assert_eq!(operator.exit_code("purge role ads"), 2);
    assert_eq!(dev.read("/api/v1/purges").await.to_string(), "[]");

    assert_eq!(operator.exit_code("purge role ads --yes --key once --wait --timeout 1ms"), 4);
    wait_for_json(&dev, "/api/v1/purges/1", |purge| purge["agents"][1].is_null()).await;
    assert_eq!(existing(), [[false, true], [true, true]]);

    let leader = Member::Master(dev.leader().await);
    dev.cluster.terminate(&[leader], &[Signal::KILL]).await.unwrap();
    dev.cluster.start(Member::Agent(1)).unwrap();
    let purge = operator.json("purge role ads --yes --key once --wait --timeout 60s");
    assert_eq!((purge["purge_id"].as_u64(), purge["destroyed"].as_u64()), (Some(1), Some(3)));
    assert_eq!(existing(), [[false, true], [false, false]]);
    let audit_log = dev.read("/api/v1/audit").await;
    let is_purge_entry =
        |entry: &&Value| entry["call"] == "DESTROY" && entry["detail"] == "purge 1";
    assert_eq!(
        audit_log.as_array().unwrap().iter().filter(is_purge_entry).count(),
        3,
        "{audit_log:#}"
    );
    let remaining = dev.read("/api/v1/reservations").await;
    assert_eq!(remaining.as_array().unwrap().len(), 1);
    assert_eq!(remaining[0]["quantities"].to_string(), r#"{"disk":64.0}"#);
    dev.assert_no_errors();
}

#[tokio::test]
async fn reservation_expires_after_its_ttl() {
    let dev = DevCluster::start(1, 1);
    let operator = Operator::new(&dev);
    let create = "reservation create --agent S0 --role ci --resources cpus:1 --ttl";
    assert_eq!(operator.exit_code(&format!("{create} 10ms")), 2);
    operator.text(&format!("{create} 1h"));
    operator.text(&format!("{create} 1s"));
    let remaining = wait_for_json(&dev, "/api/v1/reservations", |all| all[1].is_null()).await;
    assert_eq!(remaining[0]["labels"][0]["value"], "1h");
    assert!(remaining[0]["expires_in"].is_f64());
    operator
        .text(&format!("reservation renew {}", remaining[0]["reservation_id"].as_str().unwrap()));
}

/// S01: one agent holds thousands of distinct reservations and volumes, keeps them when all
/// processes are killed, and releases them in a purge. `--bench apply` measures the cost per
/// operation at this size.
#[tokio::test]
#[ignore = "system: a long run that loads the machine"]
async fn s01_one_agent_holds_thousands_of_reservations_and_volumes() {
    let mut dev = DevCluster::start_with(1, 1, &["--agent-resources=cpus:1;disk:5000"]);
    let labelled = |mut disk: Value, number: usize| {
        let label = json!({"key": "app", "value": number.to_string()});
        disk["reservations"][0]["labels"] = json!({"labels": [label]});
        disk
    };
    let disks: Vec<Value> = (0..5_000).map(|n| labelled(reserved("disk", 1.0), n)).collect();
    let volumes: Vec<Value> =
        (0..2_000).map(|n| labelled(volume(&format!("v{n}"), 1.0), n)).collect();
    let agent = dev.agent_id(0).await;
    // With many frameworks, each call must rescind an offer, and the remainder is offered to the
    // next framework.
    let mut frameworks = Vec::new();
    for number in 0..100 {
        frameworks.push(Framework::subscribe(&dev, &format!("other-{number}")).await);
    }
    for (kind, all) in [("RESERVE_RESOURCES", disks), ("CREATE_VOLUMES", volumes)] {
        for chunk in all.chunks(100) {
            let call = operator_call(&agent, kind, chunk);
            dev.post("/api/v1?wait=checkpointed&timeout=30s", &[], &call)
                .await
                .expect(kind, 202, "");
        }
    }
    dev.cluster.terminate(&[Member::Master(0), Member::Agent(0)], &[Signal::KILL]).await.unwrap();
    assert_success(&dev.resume());

    let purge = Operator::new(&dev).json("purge label app --yes --wait --timeout 5mins");
    assert_eq!((&purge["destroyed"], &purge["unreserved"]), (&json!(2_000), &json!(5_000)));
    assert_eq!(dev.read("/api/v1/reservations").await, json!([]));
    dev.assert_no_errors();
}
