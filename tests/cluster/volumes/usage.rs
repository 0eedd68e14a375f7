//! Tests that the usage of a volume reaches the leader, and everything that shows it.

use std::fs;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::Value;

use super::naming::Cli;
use crate::support::harness::{DEADLINE, DevCluster};
use crate::support::wait;

/// Waits until the listed volume satisfies `condition`, and returns it.
pub(super) async fn listed(cli: &Cli, id: &str, condition: impl Fn(&Value) -> bool) -> Value {
    wait::until("the state of the volume", DEADLINE, async || {
        let output = cli.run(&format!("-o json volume inspect {id}"));
        let volume: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        if condition(&volume) { Ok(volume) } else { Err(volume.to_string()) }
    })
    .await
    .unwrap()
}

#[tokio::test]
async fn usage_is_shown_without_log_entries_and_survives_a_failover() {
    let dev = DevCluster::start(3, 1);
    let cli = Cli::new(&dev);
    let folder = dev.work_dir(0).join("volumes/roles/ads/v1");
    fs::create_dir_all(folder.join("sub")).unwrap();
    fs::write(folder.join("sub/file"), vec![1; 12 << 20]).unwrap();
    cli.text("volume create v1 --agent S0 --role ads --size 4 --path data --reserve --wait");
    let leader = dev.leader_address().await;
    let applied = async || dev.client.get(&leader, "/api/v1/overview").await.unwrap();
    let before = applied().await["applied"].clone();

    let volume = listed(&cli, "v1", |volume| volume["used_mb"].is_number()).await;
    assert!((12.0..12.1).contains(&volume["used_mb"].as_f64().unwrap()), "{volume}");
    assert_eq!((&volume["used_inodes"], &volume["used_percent"]), (&2.into(), &300.into()));
    assert_eq!(volume["enforcement"], "none");
    let overview = applied().await;
    assert_eq!(overview["applied"], before);
    assert_eq!(overview["volumes"][0]["used_percent"], 300);
    assert!(cli.text("volume list").contains(" 300% "));
    let metrics = dev.client.text(&leader, "/metrics").await.unwrap();
    let labels = format!("{{agent={},role=\"ads\",volume=\"v1\"}}", volume["agent_id"]);
    for line in ["used_ratio{} 3\n", "used_inodes{} 2\n", "size_bytes{} 4194304\n"] {
        let line = format!("master_volume_{}", line.replace("{}", &labels));
        assert!(metrics.contains(&line), "{line} is not in {metrics}");
    }
    let doctor = cli.run("doctor");
    let findings = String::from_utf8_lossy(&doctor.stdout);
    assert!(!doctor.status.success() && findings.contains("S0/ads/v1 (300%"), "{findings}");

    // The usage does not change, so only a new session makes the agent send it again.
    dev.cluster.signal(Member::Master(dev.leader().await), Signal::KILL).unwrap();
    listed(&cli, "v1", |volume| volume["used_percent"] == 300).await;
    cli.fails("volume shrink v1 --by 1", "and would have 3 MiB");
    cli.text("volume shrink v1 --by 1 --force --wait");
    assert_eq!(cli.json("volume inspect v1")["used_percent"], 400);
}
