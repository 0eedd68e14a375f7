//! Volumes keep their identity and data through restores and full disks.

use std::fs;
use std::path::PathBuf;

use chaos::cluster::namespace::Namespace;
use chaos::cluster::{Member, disk};
use rustix::fs::{Mode, OFlags};

use crate::support::harness::{DEADLINE, DevCluster, ROLE, assert_success, reserved, volume};
use crate::support::scheduler::{Framework, launch, unreserved};
use crate::support::wait;

const AGENT: Member = Member::Agent(0);

/// Returns a cluster whose agent has the volume `v1`, and that volume's directory.
async fn cluster_with_volume() -> (DevCluster, PathBuf) {
    let dev = DevCluster::start(1, 1);
    dev.call(0, "RESERVE_RESOURCES", &[reserved("disk", 512.0)]).await.expect("disk", 202, "");
    dev.call(0, "CREATE_VOLUMES", &[volume("v1", 64.0)]).await.expect("v1", 202, "");
    let directory = dev.work_dir(0).join("volumes/roles").join(ROLE).join("v1");
    (dev, directory)
}

/// Waits until the agent's metrics contain `line`.
async fn wait_for_metric(dev: &DevCluster, line: &str) {
    let url = format!("http://{}/metrics", dev.cluster.layout().agents[0].http);
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    wait::until(line, DEADLINE, async || {
        let response = http.get(&url).send().await.map_err(|error| error.to_string())?;
        let text = response.text().await.map_err(|error| error.to_string())?;
        if text.lines().any(|found| found == line) { Ok(()) } else { Err("not yet".to_owned()) }
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn volume_is_available_after_a_restore_of_the_work_directory() {
    let (mut dev, directory) = cluster_with_volume().await;
    fs::write(directory.join("precious"), "x").unwrap();
    dev.cluster.stop_members(&[AGENT]).await.unwrap();
    let original = dev.dir().join("original");
    fs::rename(dev.work_dir(0), &original).unwrap();
    disk::copy(&original, dev.work_dir(0)).unwrap();
    assert_success(&dev.resume());
    assert_eq!(dev.read("/api/v1/volumes").await[0]["unavailable"], false);
    assert!(directory.join("precious").exists());
    dev.call(0, "DESTROY_VOLUMES", &[volume("v1", 64.0)]).await.expect("destroy", 202, "");
    assert!(!directory.exists());
}

#[tokio::test]
async fn very_deep_volume_is_destroyed() {
    let (dev, directory) = cluster_with_volume().await;
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
    let mut level = rustix::fs::open(&directory, flags, Mode::empty()).unwrap();
    for _ in 0..10_000 {
        rustix::fs::mkdirat(&level, "d", Mode::RWXU).unwrap();
        level = rustix::fs::openat(&level, "d", flags, Mode::empty()).unwrap();
    }
    drop(level);
    dev.call(0, "DESTROY_VOLUMES", &[volume("v1", 64.0)]).await.expect("destroy", 202, "");
    wait::until("an empty trash", DEADLINE, async || {
        assert!(dev.cluster.is_alive(AGENT), "the agent has crashed");
        let trash = disk::trash(dev.work_dir(0)).map_err(|error| error.to_string())?;
        if trash.is_empty() { Ok(()) } else { Err(format!("{trash:?}")) }
    })
    .await
    .unwrap();
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn agent_with_a_full_disk_rejects_create_but_allows_destroy() {
    let (mut dev, directory) = cluster_with_volume().await;
    let work_dir = dev.work_dir(0).to_owned();
    let namespace =
        Namespace::with_small_disk(&work_dir, 16 << 10).expect("this test needs a mount namespace");
    dev.cluster.stop_members(&[AGENT]).await.unwrap();
    disk::copy(&work_dir, &namespace.path(&work_dir)).unwrap();
    dev.cluster.start_under(AGENT, &namespace.wrapper()).unwrap();
    wait_for_metric(&dev, "agent_registered 1").await;

    let mut framework = Framework::subscribe(&dev, ROLE).await;
    let offers = framework.offers().await;
    let resources = [unreserved("cpus", 0.1), unreserved("mem", 32.0), volume("v1", 64.0)];
    let filler = launch("filler", &offers[0], &resources, "cat /dev/zero > data/all");
    framework.accept(&[&offers[0]], &[filler]).await;
    framework.wait_for_state("filler", "TASK_FAILED").await;
    wait_for_metric(&dev, "agent_disk_full 1").await;

    let refused = dev.call(0, "CREATE_VOLUMES", &[volume("v2", 64.0)]).await;
    refused.expect("on a full disk", 409, "work directory is full");
    dev.call(0, "DESTROY_VOLUMES", &[volume("v1", 64.0)]).await.expect("destroy", 202, "");
    assert!(!namespace.path(&directory).exists());
    dev.call(0, "CREATE_VOLUMES", &[volume("v2", 64.0)]).await.expect("with space", 202, "");
    wait_for_metric(&dev, "agent_disk_full 0").await;
}
