//! Opens the self-managed cluster of release 0bda1998, which has a joined master, rotated
//! authorities, shared settings, placed reservations, a moved volume and a power cycle.

use serde_json::{Value, json};

use super::secured::Pinned;

const ARCHIVE: &[u8] = include_bytes!("../../../data/release-0bda1998/cluster.tar.gz");
const PORT: u16 = 25499;
const LEVEL: u32 = 17;
/// The last one has joined with a token, in place of master 3.
const MASTERS: [(u64, &str); 3] = [(1, "127.0.3.1"), (2, "127.0.3.2"), (101, "127.0.3.4")];
const HEAL: &str = "heal --cycle /bin/false --dry-run";

async fn assert_verdict_and_pause(it: &Pinned) {
    it.until("doctor", |report| {
        let text = report.to_string();
        text.contains("127.0.3.12 stays away after its power cycle")
            && text.contains("healing is paused")
    })
    .await;
}

/// S1 was lost, and stayed away after its power cycle. Starts both agents.
async fn assert_power_cycle(it: &mut Pinned) {
    // This forgets any cycle that has not succeeded.
    it.run("heal --resume");
    it.start_agent(0);
    // Only a cycle that is on record for S1's current absence makes S0's restart a failure.
    it.until(HEAL, |run| {
        let text = run["steps"][0]["text"].as_str().unwrap_or_default();
        text.starts_with("the power cycle of 127.0.3.12 has failed: another agent")
    })
    .await;
    it.start_agent(1);
    it.until(HEAL, |run| run["steps"][0]["step"] == "idle").await;
}

/// All hosts have renewed their expired certificates, and only the new authority verifies them.
fn assert_rotated_authorities(it: &Pinned) {
    let status = it.json("ca status");
    assert!(status["generation"] == 1 && status["waiting_for"] == json!([]), "{status}");
    assert_eq!(status["authorities"], it.read("cluster/clients/ca.pem"));
    assert_eq!(status["retired"], it.read("retired-ca.pem"));
    it.fails("server list --tls-ca retired-ca.pem", "untrusted CA");
}

/// Repeating the settings asks for no restart, so each host has started with them.
async fn assert_settings_in_use(it: &Pinned) {
    let line = "settings set --master-flag offer-timeout=7mins --agent-flag gc-delay=2days";
    it.until(line, |stored| stored["next"] == json!([])).await;
}

/// A lost placement would be reported as a change, and would not keep a third broker out.
fn assert_placements(it: &Pinned) {
    let applied = it.json("apply -f desired.json --check");
    let exported = it.json("apply --export --role db");
    for (at, host) in ["127.0.3.11", "127.0.3.12"].into_iter().enumerate() {
        assert_eq!(applied["reservations"][at]["change"], "unchanged", "{applied}");
        let spread = &exported["reservations"][at]["spread"];
        assert_eq!(spread, &json!({"group": "brokers", "by": "rack"}), "{exported}");
        let row = it.read(&format!("data/{host}/volumes/roles/db/log-{at}/row"));
        assert_eq!(row, format!("log-{at}\n"));
    }
    assert_eq!(exported["reservations"][0]["attributes"], json!({"ssd": "yes"}), "{exported}");
    it.fails("apply -f third-broker.json --dry-run", "spread");
}

/// The target has the volume, and the source a copy in its trash.
fn assert_moved_volume(it: &Pinned) {
    let (job, copies) = (&it.json("move list")[0], it.json("volume list --field role=web"));
    assert_eq!(job["state"], "FINISHED", "{job}");
    for (at, end, is_in_trash) in [(0, "from", true), (1, "to", false)] {
        assert_eq!(copies[at]["agent_id"], job[end], "{copies}");
        assert_eq!(copies[at]["restorable_for"].is_number(), is_in_trash, "{copies}");
    }
    assert_eq!(it.read("data/127.0.3.12/volumes/roles/web/cart/row"), "cart\n");
}

async fn assert_opens(it: &Pinned) {
    it.assert_recorded_responses().await;
    assert_rotated_authorities(it);
    assert_settings_in_use(it).await;
    assert_placements(it);
    assert_moved_volume(it);
    it.assert_team_is_confined();
    it.run(&format!("{HEAL} --credential healer.json"));
    assert_eq!(it.json("upgrade status")["level"], LEVEL);
    it.fails("principal rotate operator", "upgrade finish");
    it.until("upgrade finish", |finished| finished["level"] == master::state::LEVEL).await;
    it.assert_recorded_responses().await;
    it.run("principal rotate monitor");
    it.fails("server list --credential cluster/clients/monitor.json", "401");
}

fn answering_voters(servers: &Value) -> Vec<u64> {
    let all = servers.as_array().into_iter().flatten();
    let voters = all.filter(|it| it["role"] == "voter" && it["answering"] == true);
    voters.filter_map(|it| it["id"].as_u64()).collect()
}

#[tokio::test]
async fn opens_the_self_managed_cluster_of_the_release() {
    let mut it = Pinned::unpack_with_masters(ARCHIVE, PORT, "stopped", MASTERS).await;
    it.start_at_the_old_level().await;
    it.until("server list", |all| answering_voters(all) == MASTERS.map(|(id, _)| id)).await;
    assert_verdict_and_pause(&it).await;
    assert_power_cycle(&mut it).await;
    assert_opens(&it).await;
    assert!(it.run("volume list --field role=db").contains("incoming"));
}

/// The work directories have this state as log entries, and the backup has it as a snapshot.
#[tokio::test]
async fn restores_a_master_from_the_keys_file_of_the_release() {
    let mut it = Pinned::unpack_with_masters(ARCHIVE, PORT, "stopped", MASTERS).await;
    it.restore_on_a_new_machine().await;
    // Ids are not used twice, and the backup has the token of master 101.
    it.until("server list", |all| answering_voters(all) == [102]).await;
    let key = |host| it.read(&format!("cluster/hosts/{host}/master/secrets.key"));
    assert_eq!(key("127.0.3.1"), key("127.0.3.2"));
    // A restore forgets the cycle itself, because the machine may have returned since.
    assert_verdict_and_pause(&it).await;
    it.start_agent(0);
    it.start_agent(1);
    it.until("restore status", |status| status["agents"] == json!([])).await;
    it.run("restore finish --yes");
    assert_opens(&it).await;
}
