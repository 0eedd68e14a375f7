//! Opens the secured cluster of release 7a9f6a56, and finishes its restores.

use serde_json::Value;

use super::secured::{Pinned, TEAM};

const ARCHIVE: &[u8] = include_bytes!("../../../data/release-7a9f6a56/cluster.tar.gz");
const PORT: u16 = 25490;

/// Chooses the current copies and finishes the restore of the masters.
async fn assert_masters_restore_finishes(it: &Pinned) {
    it.fails(&format!("{TEAM} secret list"), "suspended");
    it.fails("restore finish --yes", "choose the current copy");
    // That release wrote no stamps, so every choice may give up data.
    let status = it.json("restore status");
    for at in 0..2 {
        let (volume, step) = (&status["volumes"][at], &status["steps"][at]);
        assert!(volume["doubt"].is_string(), "{status}");
        assert_eq!(step["action"]["agent"], volume["copies"][0]["agent_id"], "{status}");
        assert_eq!(step["gives_up_data"], true, "{status}");
    }
    it.run("restore keep db/db-0-data --agent S0 --yes");
    it.run("restore keep db/ledger-0-data --agent S1 --yes");
    it.run("restore finish --yes");
    it.assert_runs_on("db", "later").await;
    it.assert_runs_on("ledger", "recovered").await;
    it.assert_team_is_confined();
}

#[tokio::test]
async fn opens_a_secured_cluster_of_the_release() {
    let mut it = Pinned::unpack(ARCHIVE, PORT, "service-restore").await;
    it.start_masters().await;
    it.start_agents(&it.stalled_restic());
    it.assert_recorded_responses().await;
    it.assert_runs_on("db", "later").await;
    it.assert_runs_on("ledger", "recovered").await;

    let volumes = it.json("volume list");
    let superseded = volumes.as_array().unwrap().iter().filter(|it| it["superseded"] == true);
    assert_eq!(superseded.map(|it| &it["id"]).collect::<Vec<_>>(), ["ledger-0-data"]);
    // The job is still running after its agent has resumed it.
    it.assert_recorded_responses().await;
    it.assert_team_is_confined();
    it.run("service recover ledger-0 --keep returned --yes");
    it.assert_runs_on("ledger", "later").await;
}

#[tokio::test]
#[ignore = "system: needs restic"]
async fn finishes_a_service_restore_of_the_release() {
    let mut it = Pinned::unpack(ARCHIVE, PORT, "service-restore").await;
    it.start_masters().await;
    it.start_agents("restic");
    let has_ended = |job: &Value| !job["ended_at"].is_null();
    it.until("backup jobs", |all| all.as_array().is_some_and(|it| it.iter().all(has_ended))).await;
    for job in it.json("backup jobs").as_array().unwrap() {
        assert_eq!(job["state"], "FINISHED", "{job}");
    }
    it.assert_runs_on("db", "saved").await;
    assert_eq!(it.run("task exec db-0 -- ls data"), "row\n", "the partial file is gone");
    it.run("backup verify 2");
}

#[tokio::test]
async fn finishes_a_restore_of_the_masters_of_the_release() {
    let mut it = Pinned::unpack(ARCHIVE, PORT, "masters-restore").await;
    it.start_at_the_old_level().await;
    it.start_agents(&it.stalled_restic());
    it.assert_recorded_responses().await;
    // The old level has not stored the agents' stamps, so they must register again.
    it.finish_upgrade().await;
    it.until("restore status", |it| (0..2).all(|at| it["volumes"][at]["doubt"].is_string())).await;
    it.assert_recorded_responses().await;
    assert_masters_restore_finishes(&it).await;
}

#[tokio::test]
async fn restores_a_backup_with_secrets_of_the_release() {
    let mut it = Pinned::unpack(ARCHIVE, PORT, "service-restore").await;
    it.restore_masters();
    it.start_masters().await;
    it.start_agents(&it.stalled_restic());
    for line in ["agent reconcile S0", "agent reconcile S1"] {
        it.until(line, |found| found.to_string().contains("-0-data")).await;
        it.run(&format!("{line} --accept --yes"));
    }
    it.until("restore status", |it| it["agents"].as_array().is_some_and(Vec::is_empty)).await;
    assert_masters_restore_finishes(&it).await;
}
