//! Shared settings, the edits that new hosts inherit, and repeated commands.

use std::fs;

use super::Workspace;
use super::files::{changed_by, contents, edit};

const INIT: &str = "init --masters a,b,c --agents x --out out";

impl Workspace {
    /// Reads a flag from a configuration as plain TOML, like release 0.4.0. It is empty if unset.
    pub(super) fn flag(&self, config: &str, name: &str) -> String {
        let table: toml::Table = self.read(&format!("{config}.toml")).parse().unwrap();
        table.get(name).map(ToString::to_string).unwrap_or_default().replace('"', "")
    }

    fn append(&self, file: &str, text: &str) {
        fs::write(self.path(file), self.read(file) + text).unwrap();
    }
}

#[test]
fn settings_reach_every_host_that_has_no_value_of_its_own() {
    let work = Workspace::new();
    let line = format!(
        "{INIT} --master-flag no-root_submissions --master-flag offer-timeout=30s --agent-flag \
         isolation=disk/du --agent-flag docker-config=/only/on/the/hosts.json"
    );
    work.run(&line);
    assert_eq!(changed_by(&work, &line), [""; 0]);
    work.assert_fails(&line.replace("30s", "40s"), "holdfast init set");
    work.run("init add --masters d --agents y --out out");
    work.run("init replace a e --out out");
    for host in ["b", "d", "e"] {
        assert_eq!(work.flag(&format!("hosts/{host}/master"), "root-submissions"), "false");
    }
    for config in ["hosts/x/agent", "hosts/y/agent", "hosts/e/master/issuer/agent-settings"] {
        assert_eq!(work.flag(config, "isolation"), "disk/du");
    }

    work.append("hosts/b/master.toml", "offer-timeout = '9s'\n");
    let line = "init set --master-flag offer_timeout=1m --unset-agent-flag isolation --out out";
    assert!(work.run(line).contains("hosts/b/master.toml: offer-timeout"));
    assert_eq!(changed_by(&work, line), [""; 0]);
    assert_eq!(work.flag("hosts/b/master", "offer-timeout"), "9s");
    assert_eq!(work.flag("hosts/e/master", "offer-timeout"), "1m");
    assert_eq!(work.flag("hosts/y/agent", "isolation"), "auto");
    let notes =
        work.run("init set --master-flag offer-timeout=2m --agent-flag attributes=a:b --out out");
    assert!(notes.contains("offer-timeout is replaced") && notes.contains("may refuse"), "{notes}");

    fs::remove_file(work.path("settings.toml")).unwrap();
    work.assert_fails("init renew --out out", "settings.toml: is missing");
    let text = "\u{feff}[master]\r\nWeb_UI = 'no' # why\r\n".encode_utf16();
    fs::write(work.path("settings.toml"), Vec::from_iter(text.flat_map(u16::to_le_bytes))).unwrap();
    work.run("init set --master-flag web-ui=off --agent-flag gc-delay=1d --out out");
    assert!(work.read("settings.toml").contains("Web_UI = \"off\" # why"));
    assert_eq!(work.flag("hosts/e/master", "web-ui"), "off");
    assert_eq!(work.flag("hosts/e/master", "offer-timeout"), "");
}

#[test]
fn a_bad_setting_is_refused_before_any_file_is_written() {
    let work = Workspace::new();
    work.assert_fails(&format!("{INIT} --agent-flag backup-dir=/b"), "did you mean 'backup-dirs'");
    assert!(!work.path("").exists());
    work.run(INIT);
    let before = contents(&work, "");
    for (flags, expected) in [
        ("--master-flag offer-timeout=soon", "--offer-timeout"),
        ("--master-flag election-timeout=1ms", "at least twice"),
        ("--master-flag snapshot-keep=3", "--snapshot-dir"),
        ("--master-flag snapshot-dir", "snapshot-dir=VALUE"),
        ("--master-flag snapshot-dir=here", "absolute"),
        ("--master-flag id=3", "'id' belongs to one host"),
        ("--master-flag zk-listen=192.0.2.1:2181", "0.0.0.0:PORT"),
        ("--agent-flag backup-dirs=relative", "absolute"),
        ("--agent-flag isolation=cgroup", "'cgroup'"),
        ("--agent-flag gc-delay=1d --unset-agent-flag gc_delay", "twice"),
        ("--unset-master-flag ofer-timeout", "'ofer-timeout'"),
    ] {
        work.assert_fails(&format!("init set {flags} --out out"), expected);
    }
    for (text, expected) in
        [("[masters]", "'masters'"), ("[agent]\nroles = 'a'", "'roles'"), ("\na =", "line 2")]
    {
        fs::write(work.path("settings.toml"), text).unwrap();
        work.assert_fails("init replace a d --out out", expected);
    }
    fs::write(work.path("settings.toml"), &before["settings.toml"]).unwrap();
    assert_eq!(contents(&work, ""), before);
}

#[test]
fn edits_in_a_released_directory_outlive_all_masters() {
    for masters in [&["a"][..], &["a", "b", "c"][..]] {
        let work = Workspace::new();
        work.run(&INIT.replace("a,b,c", &masters.join(",")));
        fs::remove_file(work.path("settings.toml")).unwrap();
        for host in masters {
            let lines = format!("root_submissions = false\nzk-listen = '{host}:2181'\n");
            work.append(&format!("hosts/{host}/master.toml"), &lines);
            for file in ["acls.json", "issuer/acls.json"] {
                edit(&work, &format!("hosts/{host}/master/{file}"), "monitor", "alice");
            }
        }
        let files = |host: &str| {
            ["acls.json", "secrets.key", "issuer/acls.json", "issuer/issuer-key.pem"]
                .map(|file| work.read(&format!("hosts/{host}/master/{file}")))
        };
        let before = files("a");
        for host in masters {
            let output = work.run(&format!("init replace {host} {host}2 --out out"));
            assert!(output.contains("lacks these edits: zk-listen"), "{output}");
            assert_eq!(work.flag(&format!("hosts/{host}2/master"), "root-submissions"), "false");
            assert_eq!(files(&format!("{host}2")), before);
        }
        assert!(!work.flag("hosts/a2/master", "join").contains("a2:"));

        work.append("hosts/x/agent.toml", "backup-dirs = '/b'\nattributes = 'rack:1'\n");
        let output = work.run("init add --agents y --out out");
        assert!(output.contains("attributes (on x)") && output.contains("will lack: backup-dirs"));
        assert_eq!(
            ["backup-dirs", "attributes"].map(|it| work.flag("hosts/y/agent", it)),
            ["/b", ""]
        );
    }
}

#[test]
fn a_repeated_command_changes_nothing() {
    let work = Workspace::new();
    work.run(INIT);
    edit(&work, "hosts/c/master.toml", "/var/lib/holdfast", "/ssd");
    for words in [
        "add --masters d --agents y",
        "replace a e",
        "replace c c --old-id 3",
        "remove --masters b --agents x",
    ] {
        let line = format!("init {words} --out out");
        work.run(&line);
        assert_eq!(changed_by(&work, &line), [""; 0], "{line}");
    }
    work.assert_fails("init replace a d --out out", "holdfast server remove 1");
    work.assert_fails("init replace c c --old-id 2 --out out", "has the id 6");
    work.run("init replace c c --old-id 6 --out out");
    let flags = ["id", "replaces", "work-dir"].map(|it| work.flag("hosts/c/master", it));
    assert_eq!(flags, ["7", "6", "/ssd/master"]);
    assert!(work.run("init replace e f --out out").contains("holdfast server remove 1"));
}

#[test]
fn a_broken_configuration_of_a_master_is_left_alone() {
    let work = Workspace::new();
    work.run(INIT);
    fs::write(work.path("hosts/a/master.toml"), "{{ template }}").unwrap();
    for words in ["renew", "add --masters d", "replace a e"] {
        work.run(&format!("init {words} --out out"));
    }
    assert_eq!(work.read("removed/a/1/master.toml"), "{{ template }}");
}
