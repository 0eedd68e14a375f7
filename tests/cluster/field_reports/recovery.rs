//! Field report A10: an agent that hangs during recovery reports its progress, and is marked
//! unreachable like any absent agent.

use std::fs;
use std::process::Command;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;

use crate::field_reports::agents::{FLAGS, wait_until_active, wait_until_unreachable};
use crate::support::harness::{DEADLINE, DevCluster};
use crate::support::wait;

/// Waits until the agent's response for `path` contains `part`.
async fn wait_for_text(dev: &DevCluster, path: &str, part: &str) {
    let http = dev.cluster.layout().agents[0].http.clone();
    wait::until(path, DEADLINE, async || {
        let text = dev.client.text(&http, path).await?;
        if text.contains(part) { Ok(()) } else { Err(text) }
    })
    .await
    .unwrap();
}

/// Replaces `meta/checkpoint_id` with a FIFO, so that startup blocks when it opens the file.
#[tokio::test]
async fn a10_hung_recovery_is_visible_and_times_out() {
    let mut dev = DevCluster::start_with(1, 1, &FLAGS);
    let (id, member) = (dev.agent_id(0).await, Member::Agent(0));
    dev.cluster.stop_members(&[member]).await.unwrap();
    let file = dev.work_dir(0).join("meta/checkpoint_id");
    let backup = file.with_extension("kept");
    fs::rename(&file, &backup).unwrap();
    assert!(Command::new("mkfifo").arg(&file).status().unwrap().success());
    dev.cluster.start(member).unwrap();
    wait_for_text(&dev, "/health", "recovering 0/3").await;
    wait_for_text(&dev, "/metrics", "\nagent_recovering 1\n").await;
    wait_for_text(&dev, "/metrics", "\nagent_recovery_steps_done 0\n").await;
    wait_until_unreachable(&dev, &id).await;

    dev.cluster.signal(member, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[member], DEADLINE).await.unwrap();
    fs::remove_file(&file).unwrap();
    fs::rename(&backup, &file).unwrap();
    dev.cluster.start(member).unwrap();
    wait_until_active(&dev, &id).await;
    wait_for_text(&dev, "/metrics", "\nagent_recovering 0\n").await;
    wait_for_text(&dev, "/metrics", "\nagent_recovery_steps_done 3\n").await;
}
