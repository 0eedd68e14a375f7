//! Replaces a master by token, rotates the authorities and revokes an agent from `init`.

use std::fs;

use super::running::Secured;
use crate::support::harness::DEADLINE;
use crate::support::wait;

const AGENT: &str = "127.0.0.4";
const NEW: &str = "127.0.0.7";

impl Secured {
    fn check_master_token_refusals(&self) {
        for file in ["clients/join", "clients/monitor", "hosts/127.0.0.4/agent/credential"] {
            for line in ["token create --for master", "ca rotate --yes", "ca issue a --out a"] {
                self.work.assert_fails(&format!("{line} --credential out/{file}.json"), "403");
            }
        }
        self.work.assert_fails("token create --for master --ttl 2h", "expected 1 to 3600");
        self.work.assert_fails("token create --for master --replaces 9", "not a member");
        let token = self.work.run("token create --for master --host 127.0.0.3");
        self.work.assert_fails(&self.join_line("127.0.0.1", &token, "refused"), "3 has the host");
        let token = self.work.run(&format!("token create --for master,agent --host {AGENT}"));
        self.work.assert_fails(&self.join_line("127.0.0.1", &token, "refused"), "host of agent");
        assert!(!self.work.path("refused").exists());

        // The fault of the agent's half is found before the master's half uses the token.
        let token = self.work.run("token create --for master,agent --host 127.0.0.8");
        fs::create_dir(self.work.path("half")).unwrap();
        fs::write(self.work.path("half/agent.toml"), "=").unwrap();
        self.work.assert_fails(&self.join_line("127.0.0.1", &token, "half"), "agent.toml");
        assert_eq!(fs::read_dir(self.work.path("half")).unwrap().count(), 1);
        assert!(!self.work.run("token list").contains("joined"));
    }

    fn doctor(&self, flags: &str) -> String {
        let output = self.work.command(&format!("doctor -o json{flags}")).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    fn check_a_join_ends_an_earlier_one(&self) {
        for (id, out) in [(102, "first"), (103, "second")] {
            let token = self.work.run("token create --for master,agent --host 127.0.0.8");
            self.work.run(&self.join_line("127.0.0.1", &token, out));
            let report = self.doctor("");
            assert!(report.contains(&format!("master {id} has joined on 127.0.0.8")), "{report}");
            assert_eq!(report.matches("master_pending").count(), 1, "{report}");
        }
    }

    async fn replace_by_token(&mut self) {
        self.lose_master("127.0.0.2").await;
        let token =
            self.work.run(&format!("token create --for master,agent --replaces 2 --host {NEW}"));
        let line = self.join_line("127.0.0.1", &token, &format!("hosts/{NEW}"));
        // The join fails after it has used the token.
        let obstacle = self.work.path(&format!("hosts/{NEW}/master/peer.pem"));
        fs::create_dir_all(&obstacle).unwrap();
        self.work.assert_fails(&line, "peer.pem");
        fs::remove_dir(obstacle).unwrap();
        for _ in 0..2 {
            assert!(self.work.run(&line).contains("joined as master 101"));
        }
        self.work.assert_fails(&self.join_line("127.0.0.1", &token, "thief"), "already been used");
        self.start("master", NEW);
        self.start("agent", NEW);
        self.wait_for("server list", "127.0.0.2", 0).await;
        self.wait_for("server list", " voter ", 3).await;
        self.wait_for("agent list", NEW, 1).await;
        let key = |host| self.work.read(&format!("hosts/{host}/master/secrets.key"));
        assert_eq!(key(NEW), key("127.0.0.1"));
    }

    async fn rotate_with_an_agent_off(&mut self) {
        fs::copy(self.work.path("clients/ca.pem"), self.work.path("old-ca.pem")).unwrap();
        self.add_timer("early").await;
        self.add_timer("late").await;
        self.stop("agent", AGENT);
        self.work.assert_fails("ca rotate --yes --timeout 2s", "unfinished");
        self.wait_for("ca status", &format!("on {AGENT}: it is not connected"), 1).await;
        self.work.run("server list --tls-ca out/old-ca.pem");
        self.start("agent", AGENT);
        let steps = self.work.run("ca rotate --prepare");
        assert_eq!(steps.matches("has not learned the new authority").count(), 2, "{steps}");
        self.catch_up("early").await;
        self.wait_for("ca export", "BEGIN", 2).await;
        self.work.run("server transfer-leader 101");
        let steps = self.work.run("ca rotate --yes");
        assert!(steps.contains("principal rotate late") && !steps.contains("early"), "{steps}");
        self.wait_for("ca status", "generation 1: no rotation", 1).await;
        self.wait_for("ca export", "BEGIN", 1).await;
        self.work.assert_fails("server list --tls-ca out/old-ca.pem", "context update --tls-ca");
        let report = self.doctor(" --tls-ca out/old-ca.pem");
        assert!(report.contains("master_untrusted") && !report.contains("recover"), "{report}");
    }

    async fn check_timers_after_a_rotation(&self) {
        let is_dropped = async || {
            self.run_timer("early")?;
            let text = self.work.read("../holdfast/imported/early.pem");
            if text == self.work.run("ca export") { Ok(()) } else { Err(text) }
        };
        wait::until("only the new authority", DEADLINE, is_dropped).await.unwrap();
        assert!(self.run_timer("late").unwrap_err().contains("certificate"));
        self.work.run("principal rotate late --file late.toml");
        self.catch_up("late").await;
    }

    fn check_idempotency_keys(&self) {
        let set = "settings set --agent-flag gc-delay=2days";
        let lines = [set, "settings unset --agent-flag gc-delay", "upgrade finish --yes"];
        for key in [0, 1, 2, 2, 1, 0] {
            self.work.run(&format!("{} --key k{key}", lines[key]));
        }
        assert!(!self.work.run("settings list").contains("2days"));
        self.work.assert_fails(&format!("{set} --key k1"), "key");
    }

    fn check_no_key_is_replicated(&self) {
        self.work.run("snapshot save out/backup");
        let audit = self.work.run("audit list -o json");
        assert!(audit.contains("use-master-token") && audit.contains("rotate-ca 1 issuing"));
        let log = fs::read_dir(self.work.path("data/127.0.0.1/master")).unwrap();
        for path in log.map(|it| it.unwrap().path()).chain([self.work.path("backup")]) {
            let bytes = if path.is_file() { fs::read(&path).unwrap() } else { Vec::new() };
            assert!(!String::from_utf8_lossy(&bytes).contains("PRIVATE KEY"), "{path:?}");
        }
    }
}

#[tokio::test]
async fn masters_and_authorities_change_without_the_keys_of_init() {
    let mut cluster = Secured::deploy(&[AGENT]).await;
    fs::remove_dir_all(cluster.work.path("authorities")).unwrap();
    cluster.check_master_token_refusals();
    cluster.replace_by_token().await;
    cluster.rotate_with_an_agent_off().await;
    cluster.check_timers_after_a_rotation().await;
    cluster.check_no_key_is_replicated();
    cluster.check_idempotency_keys();
    cluster.check_a_join_ends_an_earlier_one();
    cluster.wait_for("task exec counter-0 -- cat data/history", "started at", 1).await;

    cluster.work.run("service delete counter --wait");
    cluster.work.run(&format!("agent gone {AGENT} --yes"));
    let flags = format!("--config out/hosts/{AGENT}/agent.toml --work-dir out/reinstalled");
    cluster.start_with("agent", AGENT, &flags);
    cluster.wait_for_log("agent", AGENT, "was revoked").await;
}
