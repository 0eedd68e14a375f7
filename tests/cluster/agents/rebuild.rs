//! An agent rebuilds its lost checkpoint from the masters' state.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::identity::{AGENT, Process, agent_entry, cli, kill, volume_with_data};
use crate::support::harness::{DEADLINE, DevCluster, assert_success};
use crate::support::scheduler::{
    Framework, create, launch, reserve, reserved_for, unreserved, volume_for,
};
use crate::support::wait;

const FLAG: &str = "--rebuild-checkpoint";
/// Logs its start, and whether another process still has the volume.
const WRITER: &str = "exec 9>>data/log; flock -n 9 && echo alone >&9 || echo twice >&9; sleep 600";

async fn lose_checkpoint(dev: &DevCluster) {
    kill(dev, AGENT).await;
    agent_entry(dev, "the end of the session", |it| it["connected"] == false).await;
    fs::write(dev.work_dir(0).join("meta/agent.redb"), [0; 4_096]).unwrap();
}

async fn wait_for_starts(dev: &DevCluster, count: usize) {
    for volume in ["a/v1", "db/db-0-data"] {
        let path = dev.work_dir(0).join("volumes/roles").join(volume).join("log");
        let log = wait::until(volume, DEADLINE, async || {
            let log = fs::read_to_string(&path).unwrap_or_default();
            if log.lines().count() >= count { Ok(log) } else { Err(log) }
        });
        assert_eq!(log.await.unwrap(), "alone\n".repeat(count));
    }
}

#[tokio::test]
async fn a_service_and_a_framework_continue_on_their_volumes() {
    let dev = DevCluster::start(3, 1);
    let service = json!({"name": "db", "role": "db", "command": WRITER,
        "resources": {"cpus": 0.1, "mem": 32}, "volumes": [{"name": "data", "size": 16}]});
    let file = dev.dir().join("db.json");
    fs::write(&file, service.to_string()).unwrap();
    assert_success(&cli(&dev, &["service", "apply", "-f", file.to_str().unwrap(), "--wait"]));
    let mut framework = Framework::subscribe(&dev, "a").await;
    let (offer, volume) = (framework.offers().await.remove(0), volume_for("a", "v1", 64.0));
    let resources = [unreserved("cpus", 0.1), unreserved("mem", 32.0), volume.clone()];
    let disk = reserve("r", &[reserved_for("a", "disk", 64.0)]);
    let task = launch("t1", &offer, &resources, WRITER);
    framework.accept(&[&offer], &[disk, create("c", &[volume]), task]).await;
    framework.wait_for_state("t1", "TASK_RUNNING").await;
    wait_for_starts(&dev, 1).await;
    let held = async |dev: &DevCluster| {
        let agent = &dev.read("/slaves").await["slaves"][0];
        (agent["id"].as_str().unwrap().to_owned(), agent["reserved_resources_full"].clone())
    };
    let before = held(&dev).await;

    lose_checkpoint(&dev).await;
    let _rebuilt = Process::agent_on(&dev, dev.work_dir(0), &[FLAG]);
    agent_entry(&dev, "the return", |it| it["connected"] == true).await;
    assert_eq!(held(&dev).await, before);
    framework.resubscribe().await;
    let offer = framework.offers().await.remove(0);
    framework.accept(&[&offer], &[launch("t2", &offer, &resources, WRITER)]).await;
    wait_for_starts(&dev, 2).await;
}

async fn expect_refusal(dev: &DevCluster, work_dir: &Path, flags: &[&str], reason: &str) {
    let files = || fs::read_dir(work_dir.join("meta")).unwrap().count();
    let (before, mut agent) =
        (files(), Process::agent_on(dev, work_dir, &[&[FLAG], flags].concat()));
    assert_eq!(agent.exit_code().await, Some(1));
    let log = fs::read_to_string(&agent.log).unwrap();
    assert!(log.contains(reason) && files() == before, "{log}");
}

#[tokio::test]
async fn a_rebuild_is_refused_by_name() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, value: Value| {
        fs::write(folder.path().join(name), value.to_string()).unwrap();
        folder.path().join(name).display().to_string()
    };
    let [own, other] = ["own", "other"].map(|it| json!({"principal": it, "secret": it}));
    let flags = [
        format!("--master-flag=credentials={}", write("all", json!({"credentials": [own, other]}))),
        format!("--agent-flag=credential={}", write("own", own)),
    ];
    let dev = DevCluster::start_with(1, 1, &flags.each_ref().map(String::as_str));
    agent_entry(&dev, "the binding", |entry| entry["principal"] == "own").await;
    let rows = volume_with_data(&dev, "v1").await;

    let (copy, id_file) = (folder.path().join("copy"), "meta/checkpoint_id");
    fs::create_dir_all(copy.join("meta")).unwrap();
    fs::write(copy.join(id_file), "0123abcd").unwrap();
    expect_refusal(&dev, &copy, &[], "belongs to another cluster").await;
    fs::copy(dev.work_dir(0).join(id_file), copy.join(id_file)).unwrap();
    expect_refusal(&dev, &copy, &[], "-S0 is connected").await;

    lose_checkpoint(&dev).await;
    for credential in [write("other", other), String::new()] {
        let flag = format!("--credential={credential}");
        expect_refusal(&dev, dev.work_dir(0), &[&flag], "belongs to another principal").await;
    }
    assert_success(&cli(&dev, &["agent", "gone", "S0", "--yes"]));
    expect_refusal(&dev, dev.work_dir(0), &[], "-S0 was marked gone").await;
    let findings = String::from_utf8(cli(&dev, &["doctor"]).stdout).unwrap();
    assert!(findings.contains("/v1") && findings.contains("gone agent S0"), "{findings}");
    assert_success(&cli(&dev, &["agent", "adopt", "S0", "--yes"]));
    let _adopted = Process::agent_on(&dev, dev.work_dir(0), &[FLAG]);
    agent_entry(&dev, "the return with its volume", |it| {
        it["connected"] == true && it["total"].to_string().contains("v1")
    })
    .await;
    assert_eq!(fs::read_to_string(rows).unwrap(), "committed");
}
