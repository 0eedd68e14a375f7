//! Restarts and retires the hosts of a secured cluster as a script does, with each command twice.

use std::fs::{self, File};

use edge::version::HOLDFAST_VERSION;
use serde_json::{Value, json};

use super::running::Secured;

const AGENTS: [&str; 2] = ["127.0.0.4", "127.0.0.5"];
const MASTER: &str = "127.0.0.2";

impl Secured {
    fn data(&self, line: &str) -> Value {
        serde_json::from_str(&self.work.run(&format!("{line} -o json"))).unwrap()
    }

    #[track_caller]
    fn changes_once(&self, line: &str) {
        let changed = [(); 2].map(|()| self.data(line)["changed"].as_bool());
        assert_eq!(changed, [Some(true), Some(false)], "{line}");
    }

    fn restart_a_master(&mut self) {
        self.changes_once("settings set --master-flag offer-timeout=9secs");
        self.work.run("server wait --spare");
        self.changes_once("snapshot keys out/keys");
        self.work.run("server transfer-leader 2");
        self.changes_once(&format!("server transfer-leader --from {MASTER}"));
        assert_eq!(self.data("snapshot keys out/keys")["changed"], false);
        let masters = self.data("server wait")["masters"].take();
        assert!(masters[2]["leader"] == true && masters[0]["needs_restart"] == true, "{masters}");

        // The leader has not noticed yet.
        self.stop("master", MASTER);
        self.work.assert_fails("server wait --timeout 0s", "2 on 127.0.0.2 does not answer");
        self.work.run("server wait 127.0.0.1");
        self.work.assert_fails("doctor --wait 1s", "problem");
        self.work.run(&format!("server remove {MASTER} --dry-run"));
        self.work.run(&format!("token create --for master --replaces {MASTER}"));
        self.start("master", MASTER);
        let back = self.data(&format!("server wait {MASTER} --spare --release {HOLDFAST_VERSION}"));
        assert_eq!(back["masters"][0]["needs_restart"], false, "{back}");
        self.work.assert_fails("server wait --release 9.0.0 --timeout 0s", "instead of 9.0.0");
    }

    fn join_with_a_piped_token(&mut self) {
        let token = self.work.run(&format!("token create --host {}", AGENTS[1]));
        fs::write(self.work.path("token"), token).unwrap();
        let line = self.join_line("127.0.0.1", "-", &format!("hosts/{}", AGENTS[1])) + " -o json";
        for changed in [true, false] {
            let input = File::open(self.work.path("token")).unwrap();
            let output = self.work.command(&line).stdin(input).output().unwrap();
            let joined: Value = serde_json::from_slice(&output.stdout).unwrap();
            assert_eq!(joined["changed"], changed, "{joined}");
        }
        let wait = format!("agent wait {}", AGENTS[1]);
        self.work.assert_fails(&format!("{wait} --timeout 0s"), "no connected agent");
        self.start("agent", AGENTS[1]);
        assert_eq!(self.data(&wait)["version"], HOLDFAST_VERSION);

        self.work.run("settings set --agent-flag gc-delay=2days");
        self.work.run("server transfer-leader");
        assert_eq!(self.data(&wait)["needs_restart"], true);
    }
}

#[tokio::test]
async fn a_script_restarts_and_adds_hosts() {
    let mut cluster = Secured::deploy(&AGENTS[..1]).await;
    cluster.restart_a_master();
    cluster.work.run("init --masters a --out other");
    for (dir, is_same) in [("out/hosts/127.0.0.1", true), ("other/hosts/a", false)] {
        let found = cluster.data(&format!("ca check {dir}/master/ca.pem"));
        assert_eq!(found["same_cluster"], is_same, "{dir}");
    }
    cluster.join_with_a_piped_token();
    cluster.work.run(&format!("agent wait {} --ready", AGENTS[0]));
    let status = cluster.data("upgrade status");
    assert_eq!([&status["older"], &status["unknown"]], [&json!([]); 2], "{status}");
}

#[tokio::test]
async fn an_agent_is_retired_only_once_all_its_volumes_have_moved() {
    let cluster = Secured::deploy(&AGENTS).await;
    let volume = cluster.data("volume list")[0].take();
    let host = volume["hostname"].as_str().unwrap();
    let other = AGENTS.into_iter().find(|it| *it != host).unwrap();
    let file = |host| format!("data/{host}/agent/volumes/roles/ads/plain/row");
    let create = "volume create plain --role ads --size 8 --path data --reserve --wait";
    cluster.work.run(&format!("{create} --agent {host}"));
    fs::write(cluster.work.path(&file(host)), "row").unwrap();

    let gone = format!("agent gone {host} --if-empty --yes");
    cluster.work.run(&format!("agent drain {host} --move-reservations --wait --yes"));
    cluster.work.assert_fails(&gone, "the only copy of 1 volume (ads/plain)");

    cluster.changes_once(&format!("agent drain {host} --move-all --yes"));
    cluster.changes_once(&gone);
    assert_eq!(cluster.work.read(&file(other)), "row");
    cluster.work.run(&format!("agent wait {other} --ready"));
    assert!(cluster.work.run("task exec counter-0 -- cat data/history").contains("started at 0"));
}
