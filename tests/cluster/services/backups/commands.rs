//! Restores, clones, permissions and failures on one agent.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use reqwest::Method;
use serde_json::json;

use super::Operator;

#[tokio::test]
#[ignore = "system: needs restic"]
async fn only_a_complete_and_permitted_restore_changes_an_instance() {
    let it = Operator::start(1, 1);
    it.run("secret set backup-key --role db --from-file backup-key.txt");
    it.run("service apply -f db.yaml --wait");
    it.fails("service restore db-0 --yes", "db-0 has no backup");
    it.write("first");
    let id = it.json("backup create db-0 --wait --key k")["backup_id"].take();
    assert_eq!(it.json("backup create db-0 --key k")["job_id"], id);
    it.run(&format!("backup verify {id}"));
    assert!(it.json("backup list db-0")[0]["verified_at"].is_number());
    it.write("second");

    it.fails("service restore db-0", "old, and lacks all writes after");
    it.fails("service restore db-0 --backup 99 --yes", "no backup 99");
    it.fails("service recover db-0 --yes", "has lost no agent or disk");
    it.fails("service restore db-0 --from-file wal=db.yaml --yes", "keeps its volumes");
    assert_eq!(it.starts(), ["db-0"]);
    it.run(&format!("service restore db-0 --backup {id} --yes --wait"));
    // The old volume is in the trash now.
    it.run("volume export db-0-wal -f wal.tar");
    it.run("service restore db-0 --from-file wal=wal.tar --yes --wait");
    it.until("doctor -o json", |text| text.contains("back up its current data")).await;
    it.run("service clone db copy --wait");
    assert_eq!(it.starts(), ["db-0 first first", "db-0 first second", "copy-0 first first"]);

    it.run("secret set backup-key --role db --from-file db.yaml");
    it.fails("backup create db --wait", "password");
    it.until("doctor -o json", |text| text.contains("backup_failed")).await;
    let metrics = it.dev.request(Method::GET, "/metrics", &[], "").await;
    metrics.expect("metrics", 200, "master_backups_failed 1\n");
    let page = it.dev.request(Method::GET, "/ui/services/db", &[], "").await;
    page.expect("the service's page", 200, "The last backup of db-0 failed");
    assert!(it.run("audit list -o json").contains("restore-instance db-0"));

    check_permissions(&it, &id.to_string());
    assert_eq!(it.starts(), [""; 0]);
}

fn check_permissions(it: &Operator, id: &str) {
    let (verify, cancel) = (format!("backup verify {id}"), format!("backup cancel {id}"));
    let (restore, clone, scan) = ("service restore db-0", "service clone db new", "backup scan db");
    let cases: [(&str, &str, &[&str], &str); 7] = [
        ("backup_services", "roles", &["backup create db-0", &verify, &cancel], "403"),
        ("backup_services", "roles", &["service apply -f db.yaml"], "403"),
        ("restore_services", "roles", &[restore, clone, scan, "service recover db-0"], "403"),
        ("destroy_volumes", "creator_principals", &[restore], "403"),
        ("import_volumes", "roles", &["service restore db-0 --from-file wal=wal.tar"], "403"),
        ("run_tasks", "users", &[clone], "403"),
        ("view_roles", "roles", &[restore, clone, &verify, &cancel], "404"),
    ];
    for (action, object, lines, status) in cases {
        let any = json!({"type": "ANY"});
        let acls = json!({action: [{"principals": any, object: {"type": "NONE"}}],
            "manage_acls": [{"principals": any, "acls": any}]});
        fs::write(it.path("acls.json"), acls.to_string()).unwrap();
        it.run("auth acls --set acls.json");
        for line in lines {
            it.fails(&format!("{line} --dry-run"), status);
        }
    }
    assert_eq!([it.json("backup list"), it.json("backup jobs")], [json!([]), json!([])]);
}

#[tokio::test]
#[ignore = "system: needs restic"]
async fn a_backup_that_is_cancelled_during_its_proof_is_reported_as_unproven() {
    let tools = tempfile::tempdir().unwrap();
    let (restic, hold) = (tools.path().join("restic"), tools.path().join("hold"));
    let (path, file) = (std::env::var("PATH").unwrap(), hold.display());
    let script = format!(
        "#!/bin/sh\nPATH='{path}'
        case \" $* \" in *' check '*) while [ -e {file} ]; do sleep 0.1; done; esac
        exec restic \"$@\""
    );
    fs::write(&restic, script).unwrap();
    fs::set_permissions(&restic, fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(&hold, "").unwrap();
    let it = Operator::start_with(1, 2, &[&format!("--agent-flag=restic={}", restic.display())]);
    it.run("secret set backup-key --role db --from-file backup-key.txt");
    it.run("service apply -f db.yaml --wait");
    it.run("backup create db-0");
    it.until("backup list db -o json", |text| text.contains("backup_id")).await;

    it.fails("backup cancel 1", "backup 1 is stored, but unproven; run `holdfast backup verify 1`");
    fs::remove_file(hold).unwrap();
    it.run("backup verify 1");
    assert!(it.json("backup list db")[0]["proven_at"].is_number());
    assert!(!it.run("backup jobs -o json").contains("unproven"));
}
