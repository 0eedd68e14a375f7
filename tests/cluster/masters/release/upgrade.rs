//! A cluster of release ff94c85b keeps its feature level until an operator finishes the upgrade.

use super::declared::{ARCHIVE, PORT};
use super::secured::{Pinned, TEAM};

const NEW_FEATURE: &str = "principal create spark --framework --role spark --user nobody";

#[tokio::test]
async fn an_operator_finishes_the_upgrade() {
    let mut it = Pinned::unpack(ARCHIVE, PORT, "stopped").await;
    it.start_at_the_old_level().await;
    it.until("upgrade finish --dry-run", |run| run["failing"] == serde_json::json!([])).await;
    assert!(it.run("status").contains("holdfast upgrade finish"));
    it.fails(NEW_FEATURE, "stays at level 16 until `holdfast upgrade finish`");
    let volume = it.json("volume list")[0].clone();
    assert_eq!(volume.get("uid"), None);
    let name = volume["volume"].as_str().unwrap();
    assert!(it.json(&format!("volume inspect {name}"))["copies"][0].is_object());
    let note = |uid: &str| format!("volume note-backup {name} --uid {uid}");
    for line in [&note("0123456789abcdef"), "volume forget db/orders --yes"] {
        it.fails(line, "needs feature level 18");
    }
    it.fails(&format!("{TEAM} upgrade finish"), "manage_servers");
    it.without_master(2, async |it| {
        it.until("server list", |all| all[2]["answering"] == false).await;
        it.fails("upgrade finish", "master 3 at 127.0.3.3");
    })
    .await;

    it.finish_upgrade().await;
    assert!(it.run("upgrade finish").contains("already finished"));
    assert!(!it.run("status").contains("upgrade"));
    it.run(NEW_FEATURE);
    it.run(&note(it.json("volume list")[0]["uid"].as_str().unwrap()));
    let audit = it.run("audit list --limit 10000 -o json");
    assert!(audit.contains("finish the upgrade from level 16"), "{audit}");
}
