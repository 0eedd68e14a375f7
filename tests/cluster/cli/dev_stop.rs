//! Checks that `holdfast dev stop` ends all tasks, including those of a dead agent.

use std::fs;
use std::path::Path;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;

use crate::support::harness::{DEADLINE, DevCluster, assert_success, holdfast};
use crate::support::scheduler::{Framework, launch, unreserved};

#[tokio::test]
async fn tasks_of_a_dead_agent_end_with_the_cluster() {
    let dev = DevCluster::start_with(1, 1, &["--master-flag", "allocation-interval=50ms"]);
    let mut framework = Framework::subscribe(&dev, "a").await;
    let offer = framework.offers().await.remove(0);
    let file = dev.dir().join("pid");
    let command = format!("echo $$ > {}; exec sleep 1000", file.display());
    let resources = [unreserved("cpus", 0.1), unreserved("mem", 32.0)];
    framework.accept(&[&offer], &[launch("t1", &offer, &resources, &command)]).await;
    framework.wait_for_state("t1", "TASK_RUNNING").await;
    let pid = chaos::client::wait::until("the task's pid", DEADLINE, async || {
        let text = fs::read_to_string(&file).map_err(|error| error.to_string())?;
        text.trim().parse::<u32>().map_err(|error| error.to_string())
    })
    .await
    .unwrap();
    dev.cluster.signal(Member::Agent(0), Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[Member::Agent(0)], DEADLINE).await.unwrap();
    let process = format!("/proc/{pid}");
    assert!(Path::new(&process).exists(), "a task outlives its agent");
    assert_success(&holdfast(&["dev", "stop", "--dir", dev.dir().to_str().unwrap()]));
    assert!(!Path::new(&process).exists(), "the task survived dev stop");
}
