//! Rotates the secrets of `holdfast init`, and keeps a team away from a master's files.

use std::fs;

use edge::auth::secret_digest;
use reqwest::{Certificate, Client};
use serde_json::{Value, json};

use super::running::Secured;
use crate::support::harness::DEADLINE;
use crate::support::wait;

const MASTERS: [&str; 3] = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
const AGENT: &str = "127.0.0.4";
const JOINED: &str = "127.0.0.7";
/// The context's own copy of the credential, as seen from the output directory.
const OWN: &str = "../holdfast/imported/out.json";

impl Secured {
    fn credential(&self, file: &str) -> Value {
        serde_json::from_str(&self.work.read(file)).unwrap()
    }

    /// Returns whether a process accepts a credential, once it answers.
    async fn accepts(&self, host: &str, credential: &Value) -> bool {
        let ca = Certificate::from_pem(self.work.read("clients/ca.pem").as_bytes()).unwrap();
        let http = Client::builder().no_proxy().add_root_certificate(ca).build().unwrap();
        let port = self.port + u16::from(!MASTERS.contains(&host));
        let ask = async || {
            let request = http.get(format!("https://{host}:{port}/flags")).basic_auth(
                credential["principal"].as_str().unwrap(),
                credential["secret"].as_str(),
            );
            request.send().await.map_err(|error| error.to_string())
        };
        wait::until(host, DEADLINE, ask).await.unwrap().status() != 401
    }

    async fn wait_for_switch(&self, host: &str, old: &Value, new: &Value) {
        let has_new = async || self.accepts(host, new).await.then_some(()).ok_or(host.to_owned());
        wait::until("the new secret", DEADLINE, has_new).await.unwrap();
        assert!(!self.accepts(host, old).await, "{host}");
    }

    /// Waits until `doctor` has a finding with `text`, or has none.
    async fn wait_for_finding(&self, text: &str, is_expected: bool) {
        let check = async || {
            let output = self.work.command("doctor -o json").output().unwrap().stdout;
            let output = String::from_utf8(output).unwrap();
            if output.contains(text) == is_expected { Ok(()) } else { Err(output) }
        };
        wait::until(text, DEADLINE, check).await.unwrap();
    }

    /// Puts the context's files back to their state during a rotation whose answer is lost.
    fn check_lost_answer(&self, old: &Value, new: &Value) {
        let mut next = new.clone();
        next["replaces"] = secret_digest(old["secret"].as_str().unwrap()).into();
        fs::write(self.work.path(OWN), old.to_string()).unwrap();
        fs::write(self.work.path(&format!("{OWN}.next")), next.to_string()).unwrap();
        self.work.run("principal list");
        assert_eq!(self.credential(OWN), *new);
    }
}

#[tokio::test]
async fn a_rotated_secret_reaches_every_host_and_outlasts_a_restore() {
    let mut it = Secured::deploy(&[AGENT]).await;
    let old = it.credential(OWN);
    it.work.run("snapshot save out/backup");
    it.wait_for_finding("secrets_differ", false).await;
    it.stop("agent", AGENT);
    it.work.run("principal rotate operator");
    let new = it.credential(OWN);
    for host in MASTERS {
        it.wait_for_switch(host, &old, &new).await;
    }
    it.check_lost_answer(&old, &new);
    it.wait_for_finding(&format!("'operator' may still open agent {AGENT}"), true).await;
    it.start("agent", AGENT);
    it.wait_for_switch(AGENT, &old, &new).await;
    it.wait_for_finding("retired_secret", false).await;

    it.work.assert_fails(&format!("principal rotate agent@{AGENT}"), "--hosts");
    it.work.run("principal rotate --hosts");
    for file in ["clients/join.json", &format!("hosts/{AGENT}/agent/credential.json")] {
        it.work.assert_fails(&format!("server list --credential out/{file}"), "401");
    }
    let token = it.work.run(&format!("token create --host {JOINED}"));
    it.work.run(&it.join_line(MASTERS[0], &token, &format!("hosts/{JOINED}")));

    // Without a leader, each process has only its own files.
    for host in MASTERS {
        it.stop("master", host);
    }
    it.start("agent", AGENT);
    it.start("agent", JOINED);
    it.start("master", MASTERS[0]);
    for host in [MASTERS[0], AGENT] {
        assert!(!it.accepts(host, &old).await && it.accepts(host, &new).await, "{host}");
    }
    assert!(!it.accepts(JOINED, &old).await);

    it.stop("master", MASTERS[0]);
    it.work.run("snapshot restore out/backup --config out/hosts/127.0.0.1/master.toml");
    it.start("master", MASTERS[0]);
    assert!(!it.accepts(MASTERS[0], &old).await);
    it.wait_for_switch(JOINED, &old, &new).await;
    // The agent from `init` registers without its secret.
    it.wait_for("status", "2 active", 1).await;
    it.wait_for_finding("retired_secret", false).await;
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn a_team_gets_no_id_that_owns_the_files_of_a_master() {
    test_support::require::root();
    let it = Secured::deploy(&[MASTERS[2]]).await;
    let log = it.work.path(&format!("data/{}/master", MASTERS[2]));
    std::os::unix::fs::chown(log, Some(41_000), None).unwrap();
    it.work.run("principal create ads --role ads --file ads.toml");
    it.work.run("context import ads.toml");
    it.work.assert_fails("team set ads --user holdfast", "the masters' keys");
    let apply = |user: &str| {
        let resources = json!({"cpus": 0.1, "mem": 32});
        let job = json!({"name": "job", "user": user, "command": "true", "resources": resources});
        fs::write(it.work.path("job.json"), job.to_string()).unwrap();
        it.work.try_run("--context ads service apply -f out/job.json")
    };
    assert!(apply("holdfast").unwrap_err().contains("403"));
    apply("41000").unwrap();
    it.wait_for_finding("could read a master's keys", true).await;
}
