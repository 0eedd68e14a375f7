//! Restores one master from its config file, and then on a new machine from the saved keys.
//! Rehearses restores, and restores with keys that are older or newer than the backup.

use std::fs;
use std::net::TcpListener;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::running::Secured;
use crate::support::harness::DEADLINE;
use crate::support::wait;

fn restore(host: &str) -> String {
    format!("snapshot restore out/backups --config out/hosts/{host}/master.toml")
}

#[tokio::test]
async fn one_master_is_restored_and_the_others_join() {
    let mut it = Secured::deploy(&["127.0.0.4"]).await;
    fs::create_dir(it.work.path("backups")).unwrap();
    it.work.run("snapshot save out/backups/z-older");
    it.work.run("weight set db=3");
    it.work.run("snapshot save out/backups/newer");
    fs::write(it.work.path("backups/torn"), "holdfast snapshot 1\n").unwrap();
    it.work.assert_fails("snapshot keys keys --credential out/clients/join.json", "403");
    it.work.run("snapshot keys keys");
    it.work.assert_fails("snapshot save keys", "is a keys file");
    let rehearsal = it.work.run("drill restore out/backups --keys keys");
    assert!(rehearsal.contains("backups/newer") && rehearsal.contains("1 service"), "{rehearsal}");
    it.work.assert_fails("drill restore out/backups/torn --keys keys", "backup: ");

    it.work.assert_fails(&restore("127.0.0.1"), "master 1 is running");
    it.stop("master", "127.0.0.1");
    it.work.assert_fails(&restore("127.0.0.1"), "a master answers at 127.0.0.2");
    it.stop("master", "127.0.0.2");
    it.stop("master", "127.0.0.3");
    it.work.assert_fails(&format!("{} --cluster x", restore("127.0.0.1")), "another cluster");
    for host in ["127.0.0.1", "127.0.0.2"] {
        let output = it.work.run(&restore(host));
        assert!(output.contains("backups/newer") && output.contains("set-aside-1"), "{output}");
    }
    it.start("master", "127.0.0.1");
    it.wait_for("status", "1 active", 1).await;
    it.start("master", "127.0.0.2");
    it.wait_for_log("master", "127.0.0.2", "restored as the only one").await;
    let token = it.work.run("token create --for master");
    it.work.run(&it.join_line("127.0.0.1", &token, "hosts/127.0.0.2"));
    it.start("master", "127.0.0.2");
    it.wait_for("server list", " voter ", 2).await;

    it.stop("master", "127.0.0.1");
    it.stop("master", "127.0.0.2");
    for _ in 0..2 {
        it.work.run(&format!("{} --keys keys --host 127.0.0.7", restore("127.0.0.7")));
    }
    it.start("master", "127.0.0.7");
    it.work.run(&format!("context update --master 127.0.0.7:{}", it.port));
    it.wait_for("status", "1 active", 1).await;
    it.work.run("restore finish --yes");
    it.wait_for("weight list", "db", 1).await;
    it.wait_for("task exec counter-0 -- cat data/history", "started at", 1).await;
}

const FIRST: &str = "127.0.0.1";

impl Secured {
    /// Saves an image of the first master's files, and keys and backups around a rotation.
    fn save_around_a_rotation(&self) {
        fs::write(self.work.path("value"), "s3cret").unwrap();
        self.work.run("secret set password --role db --from-file out/value");
        self.copy("hosts/127.0.0.1/master", "image");
        for line in [
            "snapshot keys out/old.keys",
            "ca rotate --prepare",
            "snapshot save out/middle.snap",
            "ca rotate --yes",
            "snapshot keys out/new.keys",
            "snapshot save out/new.snap",
        ] {
            self.work.run(line);
        }
    }

    fn copy(&self, from: &str, to: &str) {
        let paths = [from, to].map(|it| self.work.path(it));
        assert!(Command::new("cp").arg("-aT").args(paths).status().unwrap().success());
    }

    async fn check_rehearsals(&self) {
        let scratch = self.work.path("scratch");
        fs::create_dir(&scratch).unwrap();
        let drill = |files: &str| {
            let mut command = self.work.command(&format!("drill restore out/{files} -o json"));
            // This is the directory of a running master, which a rehearsal must never use.
            command.env("HOLDFAST_WORK_DIR", self.work.path("data/127.0.0.1/master"));
            command.env("TMPDIR", &scratch);
            command
        };
        let backup = fs::read(self.work.path("new.snap")).unwrap();
        fs::write(self.work.path("torn.snap"), &backup[..backup.len() - 1]).unwrap();
        fs::write(self.work.path("torn.keys"), &self.work.read("new.keys")[..900]).unwrap();
        fs::write(self.work.path("other.key"), master::keyring::generate()).unwrap();
        for (files, cause, opens_secrets) in [
            ("new.snap", None, None),
            ("new.snap --keys out/old.keys --keys out/new.keys", None, Some(true)),
            ("new.snap --keys out/image/secrets.key", None, Some(true)),
            ("new.snap --keys out/old.keys", Some("keys"), Some(true)),
            ("new.snap --keys out/other.key", Some("keys"), Some(false)),
            ("new.snap --keys out/torn.keys", Some("keys"), None),
            ("torn.snap --keys out/new.keys", Some("backup"), None),
        ] {
            let output = drill(files).output().unwrap();
            let it: Value = serde_json::from_slice(&output.stdout).unwrap();
            let found = json!([it["faults"][0]["cause"], it["keys_open_secrets"], it["started"]]);
            assert_eq!(found, json!([cause, opens_secrets, cause != Some("backup")]), "{it}");
            assert_eq!(output.status.code(), Some(cause.is_some().into()), "{files}");
            assert_eq!(it["backup"]["saved_at"].is_u64(), cause != Some("backup"), "{files}");
            assert_eq!(scratch.read_dir().unwrap().count(), 0, "{files}");
        }
        let is_empty = || scratch.read_dir().unwrap().next().is_none();
        let mut killed =
            drill("new.snap --keys out/new.keys").stdout(Stdio::null()).spawn().unwrap();
        while is_empty() && killed.try_wait().unwrap().is_none() {
            tokio::task::yield_now().await;
        }
        killed.kill().and_then(|()| killed.wait()).unwrap();
        let is_removed = async || is_empty().then_some(()).ok_or_else(String::new);
        wait::until("the removal of the directory", DEADLINE, is_removed).await.unwrap();
    }

    fn findings(&self) -> String {
        String::from_utf8(self.work.command("doctor").output().unwrap().stdout).unwrap()
    }

    /// The first master's host goes back to its image, with the wrong key for secrets.
    async fn restore_an_outdated_host(&mut self) {
        let line =
            format!("snapshot restore out/middle.snap --config out/hosts/{FIRST}/master.toml");
        fs::remove_dir_all(self.work.path("hosts/127.0.0.1/master")).unwrap();
        self.copy("image", "hosts/127.0.0.1/master");
        self.copy("other.key", "hosts/127.0.0.1/master/secrets.key");
        let mut saved: Value = serde_json::from_str(&self.work.read("new.keys")).unwrap();
        saved["files"].as_object_mut().unwrap().remove("secrets.key");
        fs::write(self.work.path("partial.keys"), saved.to_string()).unwrap();
        let output = self.work.run(&format!("{line} --keys out/partial.keys -o json"));
        assert!(output.contains("generation 1") && output.contains("need the key"), "{output}");
        self.start("master", FIRST);
        self.wait_for("restore status", "give the master the key", 1).await;
        self.work.assert_fails("snapshot keys out/none", "lacks the key");

        self.stop("master", FIRST);
        let line = format!("{line} --keys out/new.keys");
        self.work.assert_fails(&format!("{line} --host 127.0.0.7"), "leave out --host");
        assert!(self.work.run(&format!("{line} --host {FIRST}")).contains("took the secrets' key"));
        self.start("master", FIRST);
        self.wait_for("secret list", "password", 1).await;
        let doctor = self.findings();
        assert!(!doctor.contains("ca rotate") && !doctor.contains("lacks the key"), "{doctor}");

        // Only the master's data names this member.
        let token = self.work.run("token create --for master --host 127.0.0.6");
        self.work.run(&self.join_line(FIRST, &token, "hosts/127.0.0.6"));
        self.start("master", "127.0.0.6");
        self.wait_for("server list", " voter ", 2).await;
        self.stop("master", FIRST);
        self.work.assert_fails(&line, "a master answers at 127.0.0.6");
        self.stop("master", "127.0.0.6");
    }

    async fn restore_with_retired_authorities(&mut self) {
        let line = "snapshot restore out/new.snap --config out/hosts/127.0.0.7/master.toml \
                    --keys out/old.keys --host 127.0.0.7 -o json";
        // A firewall may hide the Raft port of a running master.
        let public_port = TcpListener::bind(("127.0.0.3", self.port)).unwrap();
        self.work.assert_fails(line, &format!("a master answers at 127.0.0.3:{}", self.port));
        assert!(!self.work.path("hosts/127.0.0.7").exists());
        drop(public_port);
        assert!(self.work.run(line).contains("older than the backup"));
        self.start("master", "127.0.0.7");
        let flags = format!("--master 127.0.0.7:{} --tls-ca out/image/ca.pem", self.port);
        self.work.run(&format!("context update {flags}"));
        self.wait_for("server list", " voter ", 1).await;
        let doctor = self.findings();
        assert!(doctor.contains("authorities of generation 0, although"), "{doctor}");
    }
}

#[tokio::test]
async fn a_backup_is_compared_with_the_keys() {
    let mut it = Secured::deploy(&["127.0.0.4"]).await;
    it.save_around_a_rotation();
    it.check_rehearsals().await;
    it.stop("agent", "127.0.0.4");
    for host in [FIRST, "127.0.0.2", "127.0.0.3"] {
        it.stop("master", host);
    }
    it.restore_an_outdated_host().await;
    it.restore_with_retired_authorities().await;
}
