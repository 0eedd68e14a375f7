//! Volumes that a job has not filled, or that have lost their directory.

use std::fs;

use serde_json::json;

use super::Operator;

#[tokio::test]
#[ignore = "system: needs restic"]
async fn no_instance_starts_on_a_volume_that_was_not_filled() {
    let mut it = Operator::start(1, 1);
    it.run("secret set backup-key --role db --from-file backup-key.txt");
    it.run("service apply -f db.yaml --wait");
    it.write("saved");
    it.run("backup create db-0 --wait");
    it.run("snapshot save masters.snap");

    // The masters take the caller's word for an upload, but the agent does not.
    let upload = json!({"restore": {"instance": "db-0", "upload": ["wal"]}});
    it.dev.post("/api/v1/backup-jobs", &[], &upload).await.expect("the restore", 202, "");
    it.until("backup jobs -o json", |text| text.contains("UPLOADING")).await;
    it.dev.post("/api/v1/backup-jobs/2/uploaded", &[], &json!({})).await.expect("its end", 200, "");
    it.until("service inspect db -o json", |text| text.contains("db-0-wal.2 is incomplete")).await;
    it.run("service stop db --wait");

    it.restore_master().await;
    it.until("agent reconcile S0", |text| text.contains("db-0-wal.2")).await;
    let acls = json!({
        "manage_acls": [{"principals": {"type": "ANY"}, "acls": {"type": "ANY"}}],
        "manage_servers": [{"principals": {"type": "ANY"}, "servers": {"type": "NONE"}}],
    });
    fs::write(it.path("acls.json"), acls.to_string()).unwrap();
    it.run("auth acls --set acls.json");
    it.fails("agent reconcile S0 --accept --yes", "a restore of the masters");
    it.run("auth acls --reset");
    it.run("agent reconcile S0 --accept --yes");
    // The stamps tell the masters which copy is complete.
    it.run("service apply -f db.yaml --wait");
    assert_eq!(it.starts(), ["db-0", "db-0 saved saved"]);

    // Even the wrong choice starts nothing, and does not become the newest backup.
    it.run("restore keep db/db-0-wal.2 --agent S0 --yes");
    it.run("restore finish --yes");
    it.fails("backup create db-0", "out of reach");
    it.run("service recover db-0 --yes --wait");
    assert_eq!(it.starts(), ["db-0 saved saved"]);
}

#[tokio::test]
#[ignore = "system: needs restic"]
async fn no_instance_restarts_on_a_directory_that_has_just_replaced_its_volume() {
    let it = Operator::start(1, 1);
    it.run("secret set backup-key --role db --from-file backup-key.txt");
    it.run("service apply -f db.yaml --wait");
    it.write("saved");
    let (volume, away) = (it.dev.work_dir(0).join("volumes/roles/db/db-0-data"), it.path("away"));
    fs::rename(&volume, &away).unwrap();
    fs::create_dir(&volume).unwrap();
    it.run("service restart db-0 --force");
    it.until("doctor -o json", |text| text.contains("volume_unavailable")).await;
    assert_eq!(it.starts(), ["db-0"]);
}
