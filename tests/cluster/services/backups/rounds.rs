//! The backups of several instances, and a change of their password.

use std::fs;

use reqwest::Method;
use serde_json::json;

use super::Operator;

#[tokio::test]
#[ignore = "system: needs restic"]
async fn a_restore_warns_of_other_rounds_and_sizes_and_a_rekey_needs_no_client() {
    let it = Operator::start(1, 1);
    test_support::restic::seed(&it.path("backups/db/db-1"));
    it.run("secret set backup-key --role db --from-file backup-key.txt");
    it.run("service apply -f db.yaml --wait");
    it.run("service scale db 2 --wait");
    it.run("backup create db --wait");
    assert_eq!(it.json("backup list db-1")[0]["round"], 1);

    fs::write(it.path("next.txt"), "another password").unwrap();
    it.run("secret set next --role db --from-file next.txt");
    let body = json!({"rekey": {"service": "db", "new_password": "next"}}).to_string();
    let headers = [("content-type", "application/json"), ("idempotency-key", "k")];
    for _ in 0..2 {
        let answer = it.dev.request(Method::POST, "/api/v1/backup-jobs", &headers, &body).await;
        answer.expect("the rekey", 202, r#""job_id":3"#);
    }
    it.run("backup create db-0 --wait");
    let set = it.json("secret set backup-key --role db --from-file next.txt");
    assert_eq!(set["change"], "unchanged");

    it.fails("service restore db", "different rounds; --backup 1 selects the last whole one");
    let preview = it.json("service restore db --backup 2 --dry-run").to_string();
    assert!(!preview.contains("warnings"), "{preview}");
    it.run("service scale db 1 --wait");
    it.fails("service restore db", "`holdfast service scale db 2` before the restore");
}
