//! Checks that `holdfast dev stop` ends all tasks, including those of a dead agent.

use std::fs;
use std::path::Path;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;

use crate::support::harness::{DEADLINE, DevCluster, assert_success, holdfast};
use crate::support::scheduler::{Framework, launch, unreserved};

/// Starts a cluster with one task, and kills its agent. Returns the task's entry in `/proc`.
async fn with_dead_agent() -> (DevCluster, String) {
    let dev = DevCluster::start_with(1, 1, &["--master-flag", "allocation-interval=50ms"]);
    let mut framework = Framework::subscribe(&dev, "a").await;
    let offer = framework.offers().await.remove(0);
    let file = dev.dir().join("pid");
    let command = format!("echo $$ > {}; exec sleep 1000", file.display());
    let resources = [unreserved("cpus", 0.1), unreserved("mem", 32.0)];
    framework.accept(&[&offer], &[launch("t1", &offer, &resources, &command)]).await;
    framework.wait_for_state("t1", "TASK_RUNNING").await;
    let pid = crate::support::wait::until("the task's pid", DEADLINE, async || {
        let text = fs::read_to_string(&file).map_err(|error| error.to_string())?;
        text.trim().parse::<u32>().map_err(|error| error.to_string())
    })
    .await
    .unwrap();
    dev.cluster.signal(Member::Agent(0), Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[Member::Agent(0)], DEADLINE).await.unwrap();
    let process = format!("/proc/{pid}");
    assert!(Path::new(&process).exists(), "a task outlives its agent");
    (dev, process)
}

#[tokio::test]
async fn tasks_of_a_dead_agent_end_with_the_cluster() {
    let (dev, process) = with_dead_agent().await;
    let stop = || holdfast(&["dev", "stop", "--dir", dev.dir().to_str().unwrap()]);

    // The cleanup fails if it cannot open the agent's log.
    let log = dev.cluster.log(Member::Agent(0));
    fs::remove_file(log).and_then(|()| fs::create_dir(log)).unwrap();
    let failed = stop();
    fs::remove_dir(log).unwrap();
    assert_eq!(failed.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&failed.stderr).contains("are left"), "{failed:?}");
    assert!(!dev.cluster.is_alive(Member::Master(0)), "the master survived dev stop");

    assert_success(&stop());
    assert!(!Path::new(&process).exists(), "the task survived dev stop");
}

#[tokio::test]
async fn tasks_of_a_dead_agent_that_is_marked_gone_end_with_the_cluster() {
    let (dev, process) = with_dead_agent().await;
    let (leader, agent) = (dev.leader_address().await, dev.agent_id(0).await);
    assert_success(&holdfast(&["--master", &leader, "agent", "gone", &agent, "--yes"]));

    assert_success(&holdfast(&["dev", "stop", "--dir", dev.dir().to_str().unwrap()]));
    assert!(!Path::new(&process).exists(), "the task survived dev stop");
}
