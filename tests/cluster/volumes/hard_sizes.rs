//! Tests that a task cannot write beyond the size of an image volume.

use std::fs;
use std::path::Path;
use std::process::Command;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::Value;

use super::naming::Cli;
use super::usage::listed;
use crate::support::harness::{DEADLINE, DevCluster, assert_success};
use crate::support::scheduler::{self, Framework, launch, unreserved};

/// Runs a shell command as `nobody` in a task that has volume `id` at `data`. The command must
/// succeed.
pub(super) async fn run_on(dev: &DevCluster, id: &str, command: &str) {
    let mut info = scheduler::info("ads");
    info["user"] = "nobody".into();
    let mut framework = Framework::subscribe_as(dev, info).await;
    let is_volume = |resource: &&Value| resource["disk"]["persistence"]["id"] == id;
    let (offer, volume) = loop {
        let offer = framework.offers().await.remove(0);
        match offer["resources"].as_array().unwrap().iter().find(is_volume).cloned() {
            Some(volume) => break (offer, volume),
            None => framework.decline(0.0, &[offer]).await,
        }
    };
    let resources = [unreserved("cpus", 0.1), unreserved("mem", 64.0), volume];
    framework.accept(&[&offer], &[launch("t", &offer, &resources, command)]).await;
    framework.wait_for_state("t", "TASK_FINISHED").await;
    framework.call("TEARDOWN", "teardown", serde_json::json!({})).await;
}

/// Fills the 64 MB volume `v1` until ENOSPC, and writes again after a grow.
pub(super) async fn fill_and_grow(dev: &DevCluster, enforcement: &str) {
    let cli = Cli::new(dev);
    cli.text("reservation create --agent S0 --role ads --resources disk:256 --wait");
    for id in ["v1", "v2"] {
        let flags = "--agent S0 --role ads --size 64 --path data --wait --timeout 60s";
        cli.text(&format!("volume create {id} {flags}"));
    }
    let fill = "test -z \"$(ls -A data/)\" && echo kept > data/note && \
                LC_ALL=C dd if=/dev/zero of=data/fill bs=1M count=100 2>&1 | grep 'No space left'";
    run_on(dev, "v1", fill).await;
    run_on(dev, "v2", "dd if=/dev/zero of=data/fill bs=1M count=8").await;
    let full = listed(&cli, "v1", |volume| volume["used_percent"].as_u64() >= Some(95)).await;
    assert_eq!((&full["enforcement"], &full["used_inodes"]), (&enforcement.into(), &2.into()));
    assert!((50.0..=64.0).contains(&full["used_mb"].as_f64().unwrap()), "{full}");
    let findings = String::from_utf8(cli.run("doctor").stdout).unwrap();
    assert!(findings.contains("error: volumes that are full"), "{findings}");

    // A hard limit cannot be forced below the data.
    cli.fails("volume shrink v1 --by 32", "add --force");
    cli.fails("volume shrink v1 --by 32 --force --wait --timeout 60s", "do not fit into 32 MiB");
    let findings = || String::from_utf8(cli.run("doctor").stdout).unwrap();
    assert!(findings().contains("the resize of volume S0/ads/v1 failed"), "{}", findings());
    cli.text("volume grow v1 --by 64 --wait --timeout 60s");
    assert!(!findings().contains("the resize of"), "{}", findings());
    run_on(dev, "v1", "grep kept data/note && dd if=/dev/zero of=data/more bs=1M count=48").await;
}

#[tokio::test]
#[ignore = "system: needs root and loop devices"]
async fn a_full_image_volume_gives_enospc_until_it_grows() {
    test_support::require::root();
    assert!(Path::new("/dev/loop-control").exists(), "this test needs loop devices");
    let mut dev = DevCluster::start_with(1, 1, &["--agent-flag=volume-enforcement=image"]);
    fill_and_grow(&dev, "image").await;
    let cli = Cli::new(&dev);
    cli.text("volume destroy v1 --grace 1h");
    cli.text("volume destroy v2 --yes --wait");

    // After a reboot the mount point is empty.
    dev.cluster.signal(Member::Agent(0), Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[Member::Agent(0)], DEADLINE).await.unwrap();
    let mounts = dev.work_dir(0).join("volumes/mounts/ads");
    assert_success(&Command::new("umount").arg(mounts.join("v1")).output().unwrap());
    assert_success(&dev.resume());
    cli.text("volume restore v1");
    run_on(&dev, "v1", "grep kept data/note && rm data/fill data/more").await;
    listed(&cli, "v1", |volume| volume["used_percent"] == 0).await;
    cli.text("volume shrink v1 --by 112 --wait --timeout 60s");
    run_on(&dev, "v1", "grep kept data/note && ! dd if=/dev/zero of=data/f bs=1M count=16").await;

    dev.assert_no_errors();
    dev.cluster.stop_members(&[Member::Agent(0)]).await.unwrap();
    assert_eq!(fs::read_dir(mounts).unwrap().count(), 0, "a stopped agent unmounts unused images");
}
