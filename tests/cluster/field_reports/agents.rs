//! Field reports about disconnected, drained and gone agents: V06, V08, A11, A14 and A15.

use std::fs;
use std::path::{Path, PathBuf};

use chaos::cluster::process::Signal;
use chaos::cluster::{Cluster, Member};
use serde_json::{Value, json};

use crate::support::harness::{
    DEADLINE, DevCluster, assert_success, holdfast, reserved, stderr_of, volume,
};
use crate::support::request::CHECKPOINTED;
use crate::support::scheduler::{
    Framework, amount, create, launch, reserve, reserved_for, unreserved, volume_for,
};
use crate::support::wait;

/// Short timeouts: a silent agent is disconnected after two seconds, and marked unreachable soon
/// after.
pub(crate) const FLAGS: [&str; 8] = [
    "--master-flag",
    "allocation-interval=50ms",
    "--master-flag",
    "agent-ping-timeout=1s",
    "--master-flag",
    "max-agent-ping-timeouts=1",
    "--agent-resources",
    "cpus:4;mem:1024;disk:1024",
];

const UNKNOWN_AGENT: &str = "No agent found with specified ID";

/// Builds an operator call whose only argument is an agent id.
fn agent_call(kind: &str, agent_id: &str) -> Value {
    json!({"type": kind, kind.to_lowercase(): {"agent_id": {"value": agent_id}}})
}

/// Polls `/slaves` until `wanted` returns `Some`.
async fn wait_for_slaves<T>(
    dev: &DevCluster,
    description: &str,
    wanted: impl Fn(&Value) -> Option<T>,
) -> T {
    wait::until(description, DEADLINE, async || {
        let slaves = dev.read("/slaves").await;
        wanted(&slaves).ok_or_else(|| slaves.to_string())
    })
    .await
    .unwrap()
}

/// Returns an agent's entry in one of the lists of `/slaves`.
fn find_agent(slaves: &Value, list: &str, agent_id: &str) -> Option<Value> {
    let entries = slaves[list].as_array()?;
    entries.iter().find(|entry| entry["id"] == agent_id).cloned()
}

pub(crate) async fn wait_until_unreachable(dev: &DevCluster, agent_id: &str) -> Value {
    wait_for_slaves(dev, "the agent is unreachable", |slaves| {
        find_agent(slaves, "unreachable_slaves", agent_id)
    })
    .await
}

pub(crate) async fn wait_until_active(dev: &DevCluster, agent_id: &str) -> Value {
    wait_for_slaves(dev, "the agent is active", |slaves| {
        find_agent(slaves, "slaves", agent_id).filter(|entry| entry["active"] == true)
    })
    .await
}

fn volume_dir(dev: &DevCluster) -> PathBuf {
    dev.work_dir(0).join("volumes/roles/ads/v1")
}

/// Starts a task on the volume `v1` of 64 MB.
async fn task_on_volume(framework: &mut Framework, task_id: &str, command: &str) {
    let offer = framework.offers().await.remove(0);
    let volume = volume_for("ads", "v1", 64.0);
    let resources = [unreserved("cpus", 0.1), unreserved("mem", 32.0), volume.clone()];
    let operations = [
        reserve("reserve", &[reserved_for("ads", "disk", 64.0)]),
        create("create", &[volume]),
        launch(task_id, &offer, &resources, command),
    ];
    framework.accept(&[&offer], &operations).await;
    framework.wait_for_state(task_id, "TASK_RUNNING").await;
}

/// Waits for an offer with the volume `v1`, and asserts that it appears only once.
async fn wait_for_volume_offer(framework: &mut Framework) {
    loop {
        let offers = framework.offers().await;
        let volume_count = |offer: &Value| offer["resources"].to_string().matches("\"v1\"").count();
        match offers.iter().map(volume_count).sum::<usize>() {
            0 => framework.decline(0.0, &offers).await,
            count => return assert_eq!(count, 1, "{offers:?}"),
        }
    }
}

/// Returns the `/proc` path of the pid that a task wrote into its volume.
async fn process_of_task(dev: &DevCluster) -> PathBuf {
    let file = volume_dir(dev).join("pid");
    wait::until("the task's process", DEADLINE, async || {
        let text = fs::read_to_string(&file).map_err(|error| error.to_string())?;
        let id: u32 = text.trim().parse().map_err(|_| format!("'{text}'"))?;
        Ok(Path::new("/proc").join(id.to_string()))
    })
    .await
    .unwrap()
}

/// V06: an unreachable agent is not gone. Its volumes stay listed, cannot be changed, and are
/// offered once when it returns.
#[tokio::test]
async fn v06_volumes_of_an_unreachable_agent_come_back_with_it() {
    let dev = DevCluster::start_with(1, 1, &FLAGS);
    let id = dev.agent_id(0).await;
    dev.call(0, "RESERVE_RESOURCES", &[reserved("disk", 64.0)]).await.operation_id();
    dev.call(0, "CREATE_VOLUMES", &[volume("v1", 64.0)]).await.operation_id();
    fs::write(volume_dir(&dev).join("marker"), "kept").unwrap();

    dev.cluster.signal(Member::Agent(0), Signal::STOP).unwrap();
    let unreachable = wait_until_unreachable(&dev, &id).await;
    assert!(unreachable["reserved_resources_full"].to_string().contains("\"v1\""), "{unreachable}");
    let volumes = dev.read("/api/v1/volumes").await;
    assert_eq!(
        (&volumes[0]["id"], &volumes[0]["agent_state"]),
        (&json!("v1"), &json!("unreachable"))
    );
    let address = dev.leader_address().await;
    let list = holdfast(&["--master", &address, "agent", "list"]);
    assert_success(&list);
    assert!(String::from_utf8_lossy(&list.stdout).contains("unreachable"), "{list:?}");
    for (line, expected) in [
        ("agent inspect S0", "lost for "),
        ("status", "(S0): lost for "),
        ("volume list --field agent=S0", " absent "),
        ("agent gone S0 --dry-run", "has the only copy of volume v1 (role ads)"),
    ] {
        let output = holdfast(&Vec::from_iter(line.split(' ').chain(["--master", &address])));
        assert!(format!("{output:?}").contains(expected), "{line}: {output:?}");
    }
    let destroy =
        chaos::drills::workload::operator_call(&id, "DESTROY_VOLUMES", &[volume("v1", 64.0)]);
    dev.post("/api/v1", &[], &destroy).await.expect("DESTROY", 400, UNKNOWN_AGENT);
    assert_eq!(dev.read("/api/v1/volumes").await, volumes, "nothing changed");

    dev.cluster.signal(Member::Agent(0), Signal::CONT).unwrap();
    let returned = wait_until_active(&dev, &id).await;
    assert_eq!(returned["reserved_resources_full"], unreachable["reserved_resources_full"]);
    let mut framework = Framework::subscribe(&dev, "ads").await;
    wait_for_volume_offer(&mut framework).await;
    assert_eq!(fs::read_to_string(volume_dir(&dev).join("marker")).unwrap(), "kept");
    dev.assert_no_errors();
}

/// V08: a gone agent's volumes are listed only in its tombstone. The agent cannot return, and its
/// data stays on disk.
#[tokio::test]
async fn v08_volumes_of_a_gone_agent_are_unlisted() {
    let mut dev = DevCluster::start_with(1, 2, &FLAGS);
    let id = dev.agent_id(1).await;
    let operations: Vec<Value> = [json!({"type": "RESERVE", "agent_id": id,
        "reserve": {"resources": [reserved("disk", 100.0)]}})]
    .into_iter()
    .chain((0..100).map(|n| {
        let volumes = [volume(&format!("v{n}"), 1.0)];
        json!({"type": "CREATE", "agent_id": id, "create": {"volumes": volumes}})
    }))
    .collect();
    let path = CHECKPOINTED.replace("/api/v1?", "/api/v1/transaction?");
    let created = dev.post(&path, &[], &json!({"operations": operations})).await;
    assert_eq!(created.status, 202, "{}", created.text);
    let data = dev.work_dir(1).join("volumes/roles/ads/v7/precious");
    fs::write(&data, "kept").unwrap();

    dev.cluster.signal(Member::Agent(1), Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[Member::Agent(1)], DEADLINE).await.unwrap();
    let address = dev.leader_address().await;
    let mark_gone = |extra_flags: &[&str]| {
        holdfast(
            &[&["--master", address.as_str(), "agent", "gone", id.as_str()], extra_flags].concat(),
        )
    };
    let unconfirmed = mark_gone(&[]);
    assert_eq!(
        unconfirmed.status.code(),
        Some(2),
        "must require --yes: {}",
        stderr_of(&unconfirmed)
    );
    assert_success(&mark_gone(&["--dry-run"]));
    assert_eq!(dev.read("/api/v1/volumes").await.as_array().unwrap().len(), 100);
    assert_success(&mark_gone(&["--yes"]));
    assert_eq!(dev.read("/api/v1/volumes").await, json!([]));
    let tombstones = dev.read("/api/v1/agents?gone=true").await;
    assert_eq!(tombstones[0]["id"], id.as_str());
    let volumes = tombstones[0]["held"].as_array().unwrap();
    assert_eq!(volumes.iter().filter(|resource| resource["disk"].is_object()).count(), 100);
    dev.post("/api/v1", &[], &agent_call("MARK_AGENT_GONE", &id)).await.expect("again", 200, "");
    dev.call(0, "RESERVE_RESOURCES", &[reserved("cpus", 1.0)]).await.operation_id();

    dev.cluster.start(Member::Agent(1)).unwrap();
    dev.cluster.wait_for_exit(&[Member::Agent(1)], DEADLINE).await.unwrap();
    let log = fs::read_to_string(dev.cluster.log(Member::Agent(1))).unwrap();
    assert!(log.contains("gone"), "{log}");
    assert_eq!(fs::read_to_string(&data).unwrap(), "kept");
    let slaves = dev.read("/slaves").await;
    assert_eq!(slaves["slaves"].as_array().unwrap().len(), 1, "{slaves}");
}

/// V08: a gone agent's reservations no longer count against the role's quota.
#[tokio::test]
async fn v08_quota_of_a_gone_agent_is_free_again() {
    let dev = DevCluster::start_with(1, 2, &FLAGS);
    let id = dev.agent_id(1).await;
    let quota = json!({"type": "UPDATE_QUOTA", "update_quota": {"quota_configs": [
        {"role": "ads", "limits": {"disk": {"value": 100.0}}}]}});
    dev.post("/api/v1", &[], &quota).await.expect("quota", 200, "");
    dev.call(1, "RESERVE_RESOURCES", &[reserved("disk", 100.0)]).await.operation_id();
    dev.call(1, "CREATE_VOLUMES", &[volume("v1", 60.0)]).await.operation_id();
    let wait_for_consumed = async |wanted: f64| {
        wait::until("what the quota consumes", DEADLINE, async || {
            let roles = dev.read("/roles").await;
            let roles = roles["roles"].as_array().cloned().unwrap_or_default();
            let role = roles.iter().find(|role| role["name"] == "ads");
            let disk = role.map(|role| role["quota"]["consumed"]["disk"].clone());
            let disk = disk.and_then(|disk| disk.as_f64()).unwrap_or_default();
            if disk == wanted { Ok(()) } else { Err(format!("{roles:?}")) }
        })
        .await
        .unwrap();
    };
    wait_for_consumed(100.0).await;
    dev.post("/api/v1", &[], &agent_call("MARK_AGENT_GONE", &id)).await.expect("gone", 200, "");
    wait_for_consumed(0.0).await;
    // The role can be offered the same amount on another agent.
    let mut framework = Framework::subscribe(&dev, "ads").await;
    let offers = framework.offers().await;
    let disk = offers.iter().map(|offer| amount(&offer["resources"], "disk")).sum::<f64>();
    assert_eq!(disk, 100.0, "{offers:?}");
}

/// A11: a drain survives an unreachable agent and a leader failover. It completes once the agent is
/// back and its tasks have ended. Nothing is offered until the agent is reactivated.
#[tokio::test]
async fn a11_a_drain_outlives_absence_and_leader() {
    let dev = DevCluster::start_with(3, 1, &FLAGS);
    let id = dev.agent_id(0).await;
    let mut framework = Framework::subscribe(&dev, "ads").await;
    task_on_volume(&mut framework, "t1", "sleep 1000").await;
    dev.cluster.signal(Member::Agent(0), Signal::STOP).unwrap();
    wait_until_unreachable(&dev, &id).await;
    let mut drain = agent_call("DRAIN_AGENT", &id);
    drain["drain_agent"]["max_grace_period"] = json!({"seconds": 1});
    dev.post("/api/v1", &[], &drain).await.expect("DRAIN_AGENT", 200, "");

    let leader = Member::Master(dev.leader().await);
    dev.cluster.signal(leader, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[leader], DEADLINE).await.unwrap();
    let unreachable = wait_until_unreachable(&dev, &id).await;
    assert_eq!(unreachable["drain_info"]["state"], "DRAINING", "{unreachable}");
    assert_eq!(
        (&unreachable["active"], &unreachable["deactivated"]),
        (&json!(false), &json!(true))
    );
    let early = dev.post("/api/v1", &[], &agent_call("REACTIVATE_AGENT", &id)).await;
    assert_eq!(early.status, 400, "{}", early.text);

    framework.resubscribe().await;
    dev.cluster.signal(Member::Agent(0), Signal::CONT).unwrap();
    framework.wait_for_state("t1", "TASK_KILLED").await;
    let drained = wait_for_slaves(&dev, "the agent is drained", |slaves| {
        find_agent(slaves, "slaves", &id).filter(|entry| entry["drain_info"]["state"] == "DRAINED")
    })
    .await;
    assert!(drained["reserved_resources_full"].to_string().contains("\"v1\""), "{drained}");
    let offers = framework.received.iter().find(|event| event["type"] == "OFFERS");
    assert_eq!(offers, None, "nothing of a draining agent is offered");
    let address = dev.leader_address().await;
    assert_success(&holdfast(&["--master", &address, "agent", "reactivate", &id]));
    wait_for_volume_offer(&mut framework).await;
    wait_until_active(&dev, &id).await;
}

/// A14: a dead agent is marked unreachable even if the leader fails during the timeout. It becomes
/// active again when it returns at another address.
#[tokio::test]
async fn a14_absence_and_return_converge_under_another_leader() {
    let flags = FLAGS.map(|flag| flag.replace("timeouts=1", "timeouts=4"));
    let mut dev = DevCluster::start_with(3, 1, &flags.each_ref().map(String::as_str));
    let id = dev.agent_id(0).await;
    let agent = Member::Agent(0);
    dev.cluster.signal(agent, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[agent], DEADLINE).await.unwrap();
    wait::until("the agent is away", DEADLINE, async || {
        let agents = dev.read("/api/v1/agents").await;
        let in_seconds = agents[0]["unreachable_in"].as_f64();
        in_seconds.filter(|_| agents[0]["presence"] == "AWAY").ok_or_else(|| agents.to_string())
    })
    .await
    .unwrap();
    let leader = Member::Master(dev.leader().await);
    dev.cluster.signal(leader, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[leader], DEADLINE).await.unwrap();
    wait_until_unreachable(&dev, &id).await;

    let mut layout = dev.cluster.layout().clone();
    let (old, new) = (layout.agents[0].http.clone(), format!("127.0.0.2:{}", dev.port + 30));
    for argument in &mut layout.agents[0].argv {
        *argument = argument.replace(&old, &new);
    }
    // Pin the hostname. A hostname derived from the new address would make it a different agent.
    layout.agents[0].argv.push("--hostname=127.0.0.1".to_owned());
    layout.agents[0].http.clone_from(&new);
    dev.cluster = Cluster::new(dev.dir(), layout);
    dev.cluster.start(agent).unwrap();
    let returned = wait_until_active(&dev, &id).await;
    assert_eq!(returned["pid"], format!("slave(1)@{new}"));
    let slaves = dev.read("/slaves").await;
    assert_eq!(slaves["slaves"].as_array().unwrap().len(), 1, "{slaves}");
    assert_eq!(slaves["unreachable_slaves"], json!([]));
}

/// A15: if a framework was removed while its agent was unreachable, its task is killed when the
/// agent returns. The volume is then offered once, with its data.
#[tokio::test]
async fn a15_tasks_of_removed_frameworks_end_when_their_agent_returns() {
    let dev = DevCluster::start_with(1, 1, &FLAGS);
    let id = dev.agent_id(0).await;
    let mut framework = Framework::subscribe(&dev, "ads").await;
    let command = "echo kept > data/marker; echo $$ > data/pid; exec sleep 1000";
    task_on_volume(&mut framework, "t1", command).await;
    let process = process_of_task(&dev).await;
    dev.cluster.signal(Member::Agent(0), Signal::STOP).unwrap();
    framework.wait_for_state("t1", "TASK_UNREACHABLE").await;
    wait_until_unreachable(&dev, &id).await;
    assert!(process.exists(), "the task goes on");
    framework.call("TEARDOWN", "teardown", json!({})).await;

    dev.cluster.signal(Member::Agent(0), Signal::CONT).unwrap();
    wait::until("the task has ended", DEADLINE, async || {
        if process.exists() { Err(format!("{} is there", process.display())) } else { Ok(()) }
    })
    .await
    .unwrap();
    let mut next = Framework::subscribe(&dev, "ads").await;
    wait_for_volume_offer(&mut next).await;
    assert_eq!(fs::read_to_string(volume_dir(&dev).join("marker")).unwrap(), "kept\n");
}

/// A15: if the framework still exists, the task keeps running under the same id and the framework
/// gets an update.
#[tokio::test]
async fn a15_tasks_run_on_when_their_agent_returns() {
    let dev = DevCluster::start_with(1, 1, &FLAGS);
    let id = dev.agent_id(0).await;
    let mut framework = Framework::subscribe(&dev, "ads").await;
    task_on_volume(&mut framework, "t1", "echo $$ > data/pid; exec sleep 1000").await;
    let process = process_of_task(&dev).await;
    dev.cluster.signal(Member::Agent(0), Signal::STOP).unwrap();
    let lost = framework.wait_for_state("t1", "TASK_UNREACHABLE").await;
    assert_eq!(lost["reason"], "REASON_AGENT_REMOVED", "{lost}");
    assert!(lost["unreachable_time"].is_object(), "{lost}");
    let tasks = dev.read("/tasks").await;
    assert_eq!(tasks["tasks"][0]["state"], "TASK_UNREACHABLE", "{tasks}");
    let frameworks = dev.read("/frameworks").await;
    assert_eq!(frameworks["frameworks"][0]["unreachable_tasks"][0]["id"], "t1", "{frameworks}");

    dev.cluster.signal(Member::Agent(0), Signal::CONT).unwrap();
    let returned = framework.wait_for_state("t1", "TASK_RUNNING").await;
    assert_eq!(returned["agent_id"]["value"], id.as_str());
    wait_until_active(&dev, &id).await;
    assert!(process.exists(), "it is the same task");
    let frameworks = dev.read("/frameworks").await;
    assert_eq!(frameworks["frameworks"][0]["unreachable_tasks"], json!([]));
    assert_eq!(frameworks["frameworks"][0]["tasks"][0]["state"], "TASK_RUNNING");
}
