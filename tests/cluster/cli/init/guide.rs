//! Replays the sections of `docs/operate/older-clusters.md` and `docs/operate/hosts.md` that change
//! a running cluster. Their hosts become loopback addresses, and child processes replace systemd.

use std::fs;
use std::time::Duration;

use serde_json::Value;

use super::running::Secured;
use crate::support::harness::DEADLINE;
use crate::support::wait;

const GUIDE: &str = concat!(
    include_str!("../../../../docs/operate/older-clusters.md"),
    include_str!("../../../../docs/operate/hosts.md")
);

/// Returns the lines of the code blocks below a heading, without comments.
fn commands(heading: &str) -> Vec<String> {
    let (_, section) = GUIDE.split_once(&format!("## {heading}\n")).expect(heading);
    let section = section.split("\n#").next().unwrap();
    let section = section.replace("10.0.0.", "127.0.0.").replace("production", "out");
    let lines = section.split("```").skip(1).step_by(2).flat_map(|block| block.lines().skip(1));
    let lines: Vec<_> =
        lines.map(|line| line.split('#').next().unwrap().trim().to_owned()).collect();
    assert!(!lines.is_empty(), "{heading} has no commands");
    lines
}

impl Secured {
    /// Runs a section in which `host` is the new host. Returns the token that it has created.
    fn replay(&mut self, heading: &str, host: &'static str, token_flags: &str) -> String {
        let mut token = String::new();
        for line in commands(heading) {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["holdfast", "token", "create"] => {
                    token = self.work.run(&format!("token create --host {host}{token_flags}"));
                }
                ["holdfast", "join", master, "--token", "TOKEN"] => {
                    self.work.run(&self.join_line(master, &token, "joined"));
                }
                ["systemctl", .., "holdfast-agent"] => self.start_joined(),
                ["systemctl", .., "holdfast-master"] => self.start("master", host),
                ["rsync", .., files, _] => assert_eq!(files, format!("out/hosts/{host}/master*")),
                ["holdfast", ref words @ ..] => drop(self.work.run(&words.join(" "))),
                _ => panic!("{heading}: cannot replay '{line}'"),
            }
        }
        token
    }

    pub(super) fn join_line(&self, master: &str, token: &str, out: &str) -> String {
        format!("join {master}:{} --token {} --out out/{out}", self.port, token.trim())
    }

    /// Stops a master and waits for a leader, for which a command would wait only ten seconds.
    pub(super) async fn lose_master(&mut self, host: &'static str) {
        self.stop("master", host);
        wait::until("a leader", DEADLINE, async || self.work.try_run("token list")).await.unwrap();
    }

    fn start_joined(&mut self) {
        self.start_with("agent", "joined", "--config out/joined/agent.toml");
    }

    fn agent_of_instance(&self) -> String {
        let text = self.work.run("service inspect counter -o json");
        let service: Value = serde_json::from_str(&text).unwrap();
        service["instances"][0]["agent_id"].as_str().unwrap().to_owned()
    }

    /// Gives the masters an issuer of another CA for one join.
    fn check_unfit_issuer(&self) {
        let token = self.work.run("token create --host 127.0.0.20");
        let (key, mut params) =
            (rcgen::KeyPair::generate().unwrap(), rcgen::CertificateParams::default());
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let (certificate, key) = (params.self_signed(&key).unwrap().pem(), key.serialize_pem());
        let mut originals = Vec::new();
        for host in 1..=3 {
            for (name, text) in [("issuer.pem", &certificate), ("issuer-key.pem", &key)] {
                let path = self.work.path(&format!("hosts/127.0.0.{host}/master/issuer/{name}"));
                originals.push((fs::read(&path).unwrap(), path.clone()));
                fs::write(path, text).unwrap();
            }
        }
        let line = self.join_line("127.0.0.1", &token, "retried");
        self.work.assert_fails(&line, "would not accept 127.0.0.20");
        for (text, path) in originals {
            fs::write(path, text).unwrap();
        }
        self.work.run(&line);
        self.check_repeated_joins(&line);
    }

    /// `line` has joined the host 127.0.0.20, whose agent has never run.
    fn check_repeated_joins(&self, line: &str) {
        let written = || {
            let result = self.work.run(&format!("{line} -o json"));
            serde_json::from_str::<Value>(&result).unwrap()["written"].clone()
        };
        assert_eq!(written(), serde_json::json!([]));
        // The command was killed before its last file.
        fs::remove_file(self.work.path("retried/agent/host.pem")).unwrap();
        assert_eq!(written(), serde_json::json!(["agent/host.pem"]));
        fs::remove_file(self.work.path("retried/agent/ca.pem")).unwrap();
        assert_eq!(written()[0], "agent/ca.pem");
        let token = self.work.run("token create --host 127.0.0.20");
        self.work.run(&self.join_line("127.0.0.1", &token, "reinstalled"));
        self.work.assert_fails(line, "was revoked");
    }

    /// Master 5 is configured but never starts, so master 6 finds master 3 at its address.
    async fn check_repeated_replacement(&mut self) {
        self.lose_master("127.0.0.3").await;
        fs::remove_dir_all(self.work.path("data/127.0.0.3/master")).unwrap();
        for _ in 0..2 {
            self.work.run("init replace 127.0.0.3 127.0.0.3 --out out");
        }
        self.start("master", "127.0.0.3");
        self.wait_for_log("master", "127.0.0.3", "has replaced another").await;
        self.wait_for("server list", " voter ", 3).await;
        self.work.run("init replace 127.0.0.3 127.0.0.3 --out out");
        assert_eq!(self.work.flag("hosts/127.0.0.3/master", "id"), "6");
    }

    /// One master has missed the copy of the agents' settings.
    fn check_outdated_agent_settings(&self) {
        let file = self.work.path("hosts/127.0.0.2/master/issuer/agent-settings.toml");
        let current = fs::read_to_string(&file).unwrap();
        let report = |text: &str| {
            fs::write(&file, text).unwrap();
            String::from_utf8(self.work.command("doctor -o json").output().unwrap().stdout).unwrap()
        };
        let outdated = report("");
        assert!(outdated.contains("differ: agent-settings (flags "), "{outdated}");
        assert!(outdated.contains("on masters 1, 3; unset on master 2)"), "{outdated}");
        assert!(!outdated.contains("/srv"), "{outdated}");
        assert!(!report(&format!("# A comment\n{current}")).contains("agent-settings"));
    }

    fn check_refusals(&self, used: &str, expired: &str) {
        let mut foreign: tls::join::JoinToken = used.parse().unwrap();
        foreign.pin = "0".repeat(64);
        let (foreign, taken) =
            (foreign.to_string(), self.work.run("token create --host 127.0.0.4"));
        // Only a host that presents that master's certificate may use this one.
        let of_master = self.work.run("token create --host 127.0.0.3");
        for (token, cause) in [
            (used, "already been used"),
            (expired, "has expired"),
            (&used[1..], "mistyped"),
            (&foreign, "another certificate authority"),
            (&taken, "is the host of agent"),
            (&of_master, "is the host of a master"),
        ] {
            self.work.assert_fails(&self.join_line("127.0.0.1", token, "refused"), cause);
            assert!(!self.work.path("refused").exists(), "{cause}");
        }
        self.work.assert_fails("token create --credential out/clients/join.json", "join tokens");
        self.work.assert_fails("server add 9 127.0.0.6:1", "a joined agent");
    }
}

#[tokio::test]
async fn hosts_and_teams_change_without_a_restart() {
    let mut cluster = Secured::deploy(&["127.0.0.4"]).await;
    let expired = cluster.work.run("token create --ttl 1s");
    cluster.work.run("init set --agent-flag allowed-host-paths=/srv --out out");
    let used = cluster.replay("Add an agent", "127.0.0.6", "");
    assert_eq!(cluster.work.flag("joined/agent", "allowed-host-paths"), "/srv");
    cluster.wait_for("agent list", "127.0.0.6", 1).await;
    cluster.work.run("service move counter-0 --to 127.0.0.6 --wait");
    let agent = cluster.agent_of_instance();
    let id = expired.parse::<tls::join::JoinToken>().unwrap().id();
    cluster.wait_for("token list", &format!("{id}  expired"), 1).await;
    cluster.check_refusals(&used, &expired);
    cluster.check_unfit_issuer();
    cluster.check_outdated_agent_settings();

    // A copy of the machine would send the same request.
    let line = cluster.join_line(
        "127.0.0.1",
        &cluster.work.run("token create --host 127.0.0.9"),
        "joined",
    );
    cluster.work.assert_fails(&line, "still runs on 127.0.0.6");
    cluster.stop("agent", "joined");
    cluster.replay("Change an agent's address", "127.0.0.8", " --certificate-ttl 5s");
    cluster.wait_for("agent list", "127.0.0.8", 1).await;
    // The agent stays off until its certificate has expired.
    cluster.stop("agent", "joined");
    cluster.work.run("principal create alice --role ads --user ads --file alice.toml");
    cluster.replay("Change settings", "", "");
    cluster.lose_master("127.0.0.2").await;
    cluster.replay("Replace a master with files", "127.0.0.7", "");
    cluster.wait_for("server list", "127.0.0.2", 0).await;
    cluster.wait_for("server list", " voter ", 3).await;
    cluster.check_repeated_replacement().await;
    let written =
        cluster.work.path("joined/agent/host.pem").metadata().unwrap().modified().unwrap();
    let has_expired = async || {
        let age = written.elapsed().ok().filter(|age| *age > Duration::from_secs(6));
        age.ok_or_else(String::new)
    };
    wait::until("the expiry", DEADLINE, has_expired).await.unwrap();
    cluster.start_joined();
    cluster.wait_for_log("agent", "joined", "registered").await;
    assert_eq!(cluster.work.flag("joined/agent", "gc-delay"), "2days");
    cluster.wait_for_log("agent", "joined", "gc-delay set").await;
    cluster.wait_for("task exec counter-0 -- head -n 2 data/history", "started at", 2).await;
    assert_eq!(cluster.agent_of_instance(), agent);

    cluster.work.run(&format!("agent gone {agent} --yes"));
    cluster.wait_for("token list", " revoked", 3).await;

    let token = cluster.work.run("token create --host 127.0.0.10");
    cluster.stop("agent", "127.0.0.4");
    cluster.work.run(&cluster.join_line("127.0.0.1", &token, "hosts/127.0.0.4"));
    let certificate = cluster.work.path("hosts/127.0.0.4/agent/host.pem");
    let joined = fs::read_to_string(&certificate).unwrap();
    cluster.replay("Renew certificates", "", "");
    assert_eq!(fs::read_to_string(certificate).unwrap(), joined);
}
