//! Opens the secured cluster of release aa4a335e, which has a team's record, stamped copies of a
//! volume, a waiting `leave` and a proven backup.

use serde_json::{Value, json};

use super::differences;
use super::secured::{Pinned, TEAM};

const ARCHIVE: &[u8] = include_bytes!("../../../data/release-aa4a335e/cluster.tar.gz");
const PORT: u16 = 25493;

/// Asserts that the masters have the team's record and the backup's proof.
async fn assert_team_and_proof(it: &Pinned) {
    it.assert_recorded_responses().await;
    let (teams, backups) = (it.json("team list"), it.json("backup list"));
    assert_eq!(teams[0]["users"], json!(["nobody"]), "{teams}");
    assert!(backups[0]["proven_at"].is_number(), "{backups}");
}

#[tokio::test]
async fn finishes_a_leave_of_the_release() {
    let mut it = Pinned::unpack(ARCHIVE, PORT, "stopped").await;
    it.start_masters().await;
    it.start_agents(&it.stalled_restic());
    assert_team_and_proof(&it).await;
    it.assert_runs_on("db", "moved").await;
    it.assert_team_is_confined();

    let inspect = "service inspect ring";
    it.until(inspect, |ring| ring["reason"].to_string().contains("members.leave")).await;
    // The command fails until this file exists.
    it.until_prints(&format!("{TEAM} task exec ring-0 -- touch allowed"), "").await;
    it.until(inspect, |ring| ring["state"] == "ready" && ring["running"] == 1).await;
    assert_eq!(it.run("task exec ring-0 -- cat left"), "ring-1\n");
}

/// Masters read the stamps only during a restore.
#[tokio::test]
async fn restored_masters_show_the_stamped_copies_of_the_release() {
    let mut it = Pinned::unpack(ARCHIVE, PORT, "stopped").await;
    it.restore_masters();
    it.start_masters().await;
    it.start_agents(&it.stalled_restic());
    let have_connected =
        |status: &Value| (0..2).all(|at: usize| status["agents"][at]["state"] == "unreconciled");
    it.until("restore status", have_connected).await;
    it.run("agent reconcile S0 --accept --yes");
    it.run("agent reconcile S1 --accept --yes");
    it.until("restore status", |status| {
        let (recorded, found) = (&it.responses["copies"], &status["volumes"][0]["copies"]);
        status["agents"] == json!([]) && differences("copies", recorded, found).is_empty()
    })
    .await;
    assert_team_and_proof(&it).await;

    // Unpacked directories have new inodes, so the masters leave the choice to the operator.
    it.run("restore keep db/db-0-data --agent S1 --yes");
    it.run("restore finish --yes");
    it.assert_runs_on("db", "moved").await;
}

#[tokio::test]
#[ignore = "system: needs restic"]
async fn restores_a_proven_backup_of_the_release() {
    let mut it = Pinned::unpack(ARCHIVE, PORT, "stopped").await;
    it.start_masters().await;
    it.start_agents("restic");
    assert_team_and_proof(&it).await;
    it.assert_runs_on("db", "moved").await;
    it.run(&format!("{TEAM} service restore db-0 --yes"));
    it.assert_runs_on("db", "saved").await;
}
