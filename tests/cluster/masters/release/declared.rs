//! Opens the secured cluster of release ff94c85b, which has declared volumes, a moved reservation,
//! a drill's result, idempotency keys and shared settings.

use serde_json::json;

use super::differences;
use super::secured::Pinned;

pub(super) const ARCHIVE: &[u8] = include_bytes!("../../../data/release-ff94c85b/cluster.tar.gz");
pub(super) const PORT: u16 = 25496;

/// The masters find declared items by their labels, so the same file changes nothing.
fn assert_declared_volumes(it: &Pinned) {
    let applied = it.json("apply -f desired.json --dry-run");
    for item in ["/volumes/0", "/volumes/1", "/reservations/0"] {
        assert_eq!(applied.pointer(item).unwrap()["change"], "unchanged", "{applied}");
    }
    for (id, host) in [("orders", "127.0.3.11"), ("invoices", "127.0.3.12")] {
        let labelled = it.json(&format!("volume list --label holdfast.volume_id={id}"));
        assert_eq!(labelled[0]["hostname"], host, "{labelled}");
        assert_eq!(it.read(&format!("data/{host}/volumes/roles/db/{id}/row")), format!("{id}\n"));
    }
}

/// The target has the whole reservation, and the source only the copy in its trash.
fn assert_moved_reservation(it: &Pinned) {
    let (job, held) = (&it.json("move list")[0], it.json("reservation list --label app=shop"));
    assert_eq!(job["state"], "FINISHED", "{job}");
    assert_eq!(held[0]["reservation_id"], job["reservation_id"]);
    assert_eq!(held[0]["quantities"], json!({"disk": 16.0}));
    assert_eq!(held[1]["agent_id"], job["to"]);
    let whole = json!({"cpus": 0.5, "disk": 16.0, "mem": 32.0, "ports": 2.0});
    assert_eq!(held[1]["quantities"], whole);
    assert_eq!(it.read("data/127.0.3.12/volumes/roles/web/cart/row"), "cart\n");
}

/// A lost key would make its command fail, or give it a new id.
fn assert_stored_keys(it: &Pinned) {
    let keyed = it.responses["keyed"].as_object().unwrap();
    assert_eq!(keyed.len(), 4);
    for (line, first) in keyed {
        assert_eq!(differences(line, first, &it.json(line)), [""; 0]);
    }
}

async fn assert_opens(it: &mut Pinned) {
    it.start_masters().await;
    it.start_agents(&it.stalled_restic());
    it.assert_recorded_responses().await;
    assert_declared_volumes(it);
    assert_moved_reservation(it);
    let drill = &it.json("drill results")[0];
    assert!(drill["outcome"] == "passed" && drill["elections"] == 2, "{drill}");
    assert_stored_keys(it);
    it.assert_recorded_responses().await;
}

#[tokio::test]
async fn opens_declared_volumes_and_a_moved_reservation_of_the_release() {
    let mut it = Pinned::unpack(ARCHIVE, PORT, "stopped").await;
    assert_opens(&mut it).await;

    // A line that the release has marked as shared still follows its setting.
    it.run("init set --agent-flag gc-delay=3days --out cluster");
    let agent = it.read("cluster/hosts/127.0.3.11/agent.toml");
    assert!(agent.contains("gc-delay = \"3days\" # shared"), "{agent}");
    let master = it.read("cluster/hosts/127.0.3.1/master.toml");
    assert!(master.contains("offer-timeout = \"7mins\" # shared"), "{master}");
}

/// The work directories have this state as log entries, and the backup has it as a snapshot.
#[tokio::test]
async fn restores_declared_volumes_and_a_moved_reservation_of_the_release() {
    let mut it = Pinned::unpack(ARCHIVE, PORT, "stopped").await;
    it.restore_masters();
    assert_opens(&mut it).await;
}
