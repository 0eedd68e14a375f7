//! Tests masters that return after a recovery has left them behind, through `doctor` and
//! `restore claim`. The simulation covers the same under faults.

use std::fs;
use std::process::Command;

use chaos::cluster::Member;

use crate::support::harness::{
    DEADLINE, DevCluster, assert_success, holdfast, reserved, stderr_of,
};
use crate::support::wait;

const MASTER: Member = Member::Master(0);

async fn await_agents(dev: &DevCluster) {
    for agent in 0..2 {
        wait::until("the agent's session", DEADLINE, async || {
            let slave = dev.slave(agent).await;
            if slave["active"] == true { Ok(()) } else { Err(slave.to_string()) }
        })
        .await
        .unwrap();
    }
}

#[tokio::test]
async fn masters_that_were_left_behind_refuse_writes_until_a_claim() {
    let mut dev = DevCluster::start(1, 2);
    let master = dev.leader_address().await;
    let work_dir = dev.cluster.layout().masters[0].work_dir.clone();
    let former = format!("{work_dir}.former");
    dev.cluster.stop_members(&[MASTER]).await.unwrap();
    assert_success(&Command::new("cp").args(["-a", &work_dir, &former]).output().unwrap());
    assert_success(&holdfast(&["recover", "--work-dir", &work_dir, "--yes"]));
    dev.cluster.start(MASTER).unwrap();
    dev.leader().await;
    await_agents(&dev).await;

    dev.cluster.stop_members(&[MASTER]).await.unwrap();
    fs::remove_dir_all(&work_dir).unwrap();
    fs::rename(&former, &work_dir).unwrap();
    dev.cluster.start(MASTER).unwrap();
    dev.leader().await;
    let run = |line: &str| {
        holdfast(&Vec::from_iter(["--master", &master].into_iter().chain(line.split(' '))))
    };
    wait::until("the verdict", DEADLINE, async || {
        let text = String::from_utf8_lossy(&run("doctor").stdout).into_owned();
        if text.contains("these masters were left behind") { Ok(()) } else { Err(text) }
    })
    .await
    .unwrap();
    let refusal = stderr_of(&run("reservation create --agent S0 --role x --resources cpus:0.1"));
    assert!(refusal.contains("not the cluster") && refusal.contains(&master), "{refusal}");

    assert_success(&run("restore claim --yes"));
    await_agents(&dev).await;
    dev.operate(0, "RESERVE_RESOURCES", &[reserved("cpus", 0.1)]).await;
}
