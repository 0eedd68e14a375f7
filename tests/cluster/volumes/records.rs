//! Tests how the commands, the web UI and a client's cache show a volume's record.

use chaos::cluster::Member;
use client::Client;
use reqwest::Method;
use serde_json::json;

use super::naming::Cli;
use crate::support::harness::{DEADLINE, DevCluster, stderr_of};
use crate::support::wait;

const CREATE: &str =
    "volume create v1 --agent S0 --role ads --size 16 --path data --reserve --wait";

#[tokio::test]
async fn a_volume_is_followed_through_a_move_and_a_loss() {
    let dev = DevCluster::start(1, 2);
    let cli = Cli::new(&dev);
    cli.text(CREATE);
    let uid = cli.json("volume list")[0]["uid"].as_str().unwrap().to_owned();
    let api = Client::new(dev.cluster.masters(), None, None).unwrap();
    let mut events = api.watch(None).await.unwrap();
    let mut cache = api.cache_volumes_with_uid(&[]).await.unwrap();
    let job = cli.json("volume move v1 --to S1 --wait");
    let (from, to) = (job["from"].as_str().unwrap(), job["to"].as_str().unwrap());
    let follow = async {
        let mut ends = vec![(from, "trashed"), (to, "current")];
        while !ends.is_empty() {
            let event = events.next().await.unwrap();
            let told = event.agent_id.as_deref().zip(event.state.as_deref());
            ends.retain(|it| told != Some(*it) || event.uid.as_ref() != Some(&uid));
        }
        while !cache.items().any(|it| it.restorable_for.is_some()) || cache.items().count() < 2 {
            cache.changed().await.unwrap();
        }
    };
    tokio::time::timeout(DEADLINE, follow).await.unwrap();
    assert!(cache.items().all(|it| it.uid.as_ref() == Some(&uid)));

    cli.fails("volume note-backup S1/ads/v1 --uid 0123456789abcdef", "uid");
    cli.text(&format!("volume note-backup S1/ads/v1 --uid {uid}"));
    for name in ["v1", "ads/v1", "S1/ads/v1", &uid] {
        let shown = cli.json(&format!("volume inspect {name}"));
        let (new, old) = (&shown["copies"][0], &shown["copies"][1]);
        assert_eq!(
            json!([shown["agent_id"], new["state"], old["state"]]),
            json!([to, "current", "trashed"])
        );
        assert!(old["replaced_at"].is_number() && shown["saved_at"].is_number(), "{shown}");
    }
    let page = async |agent: &str| {
        dev.request(Method::GET, &format!("/ui/volumes/{agent}/ads/v1"), &[], "").await
    };
    for text in [cli.text("volume inspect v1"), page(to).await.text] {
        assert!([&uid, from, "trashed"].iter().all(|it| text.contains(it)), "{text}");
    }

    cli.text("agent gone S1 --yes");
    let lost = cli.json("volume inspect ads/v1");
    assert_eq!(json!([lost["loss"]["agent_id"], lost["copies"][0]["agent_id"]]), json!([to, from]));
    page(to).await.expect("the page of a lost volume", 200, "has lost its current copy");
    cli.fails("volume destroy v1 --lost --yes", "is not lost");
    cli.fails("volume destroy v1 --force --yes", "the last usable copy of a lost volume");
    cli.text("volume destroy S0/ads/v1 --yes --wait");
    cli.fails("volume inspect v1", &format!("holdfast volume inspect {uid}"));
    assert!(cli.text(&format!("volume inspect {uid}")).contains("agent_gone"));
    cli.fails("volume forget v1 --yes", "expected ROLE/ID");
    cli.fails("volume forget ads/v1", "Confirm with --yes");
    assert!(cli.text("volume forget ads/v1 --yes").contains("forgotten"));
    assert!(cli.text("volume forget ads/v1 --yes").contains("nothing was changed"));
    assert!(cli.text(&format!("volume forget {uid} --yes")).contains("no loss"));
    cli.fails(&format!("volume inspect {uid}"), "no such volume");
}

#[tokio::test]
async fn programs_are_told_of_an_open_restore_and_an_absent_agent() {
    let mut dev = DevCluster::start(1, 1);
    let cli = Cli::new(&dev);
    cli.text(CREATE);
    let (agent, backup) = (dev.agent_id(0).await, dev.dir().join("masters.snap"));
    cli.text(&format!("snapshot save {}", backup.display()));
    dev.cluster.stop_members(&[Member::Master(0)]).await.unwrap();
    let master = &dev.cluster.layout().masters[0];
    std::fs::remove_dir_all(&master.work_dir).unwrap();
    let place = format!("--id 1 --work-dir {} --peers 1={}", master.work_dir, master.peer);
    cli.text(&format!("snapshot restore {} {place}", backup.display()));
    dev.cluster.start(Member::Master(0)).unwrap();
    wait::until("the agent is back", DEADLINE, async || {
        let status = cli.json("restore status");
        if status["agents"] == json!([]) { Ok(()) } else { Err(status.to_string()) }
    })
    .await
    .unwrap();

    let of_agent = format!("volumes?agent_id={agent}");
    for path in ["volumes", &of_agent, "reservations", "apply", "volumes/record?id=v1"] {
        let response = dev.request(Method::GET, &format!("/api/v1/{path}"), &[], "").await;
        assert_eq!(response.header("holdfast-restore"), "open", "{path}");
    }
    let body = json!({"volumes": [{"id": "new", "role": "ads", "size": 16}]});
    let refused = dev.post("/api/v1/apply", &[("holdfast-errors", "json")], &body).await;
    assert_eq!(refused.json()["reason"], "RESTORE_OPEN");
    assert!(stderr_of(&cli.run("apply --export")).contains("the masters were restored"));
    cli.text("restore finish --yes");
    assert_eq!(stderr_of(&cli.run("apply --export")), "");

    dev.cluster.stop_members(&[Member::Agent(0)]).await.unwrap();
    let larger = json!({"volumes": [{"id": "v1", "role": "ads", "size": 32}]});
    let refused = wait::until("the agent is absent", DEADLINE, async || {
        let headers = [("holdfast-errors", "json")];
        let response = dev.post("/api/v1/apply?dry_run=true", &headers, &larger).await.json();
        if response["reason"] == "AGENT_UNREACHABLE" {
            Ok(response)
        } else {
            Err(response.to_string())
        }
    });
    assert_eq!(refused.await.unwrap()["agent_id"], agent);
}
