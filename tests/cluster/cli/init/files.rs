//! The files that `holdfast init` writes, keeps and refuses to write.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::Value;

use super::Workspace;

const INIT: &str = "init --masters M1.example. --agents fd00::1 --out out";
const MASTER: &str = "hosts/m1.example/master";
const FRAMEWORK: &str = "init framework web --roles shop --users www --hosts 192.0.2.9 --out out";
const DRIVER: &str = "hosts/192.0.2.9/framework-web";

/// Reads all files below a folder of the output, and checks that they are private.
pub(super) fn contents(work: &Workspace, folder: &str) -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(work.path(folder)).unwrap().map(Result::unwrap) {
        let name = format!("{folder}{}", entry.file_name().display());
        assert_eq!(entry.metadata().unwrap().permissions().mode() & 0o077, 0, "{name}");
        if entry.path().is_dir() {
            files.extend(contents(work, &format!("{name}/")));
        } else {
            files.insert(name.clone(), work.read(&name));
        }
    }
    files
}

/// Runs a command, and returns the existing files that it changed.
pub(super) fn changed_by(work: &Workspace, line: &str) -> Vec<String> {
    let mut before = contents(work, "");
    work.run(line);
    before.retain(|name, text| work.read(name) != *text);
    before.into_keys().collect()
}

pub(super) fn edit(work: &Workspace, file: &str, from: &str, to: &str) {
    fs::write(work.path(file), work.read(file).replace(from, to)).unwrap();
}

fn names_host(work: &Workspace, certificate: &str, host: &str) -> bool {
    let [cert, key] = ["", "-key"].map(|it| Some(work.path(&format!("{certificate}{it}.pem"))));
    let loaded = tls::Tls::load(tls::Files { cert, key, ca: None }, tls::ClientAuth::Optional);
    loaded.unwrap().names_host(host)
}

#[test]
fn masters_keep_their_shared_name_and_forward() {
    let work = Workspace::new();
    work.assert_fails(&format!("{INIT} --api-name api.example:443"), "without a scheme or port");
    work.run(&format!("{INIT} --api-name API.example"));
    for (line, host) in
        [("renew", "m1.example"), ("add --masters m2", "m2"), ("replace m2 m3", "m3")]
    {
        work.run(&format!("init {line} --out out"));
        let master = format!("hosts/{host}/master");
        assert!(names_host(&work, &format!("{master}/host"), "api.example"), "{line}");
        assert!(!names_host(&work, &format!("{master}/peer"), "api.example"), "{line}");
        assert!(work.read(&format!("{master}.toml")).contains("forward-to-leader = true"));
    }
    assert!(!names_host(&work, "hosts/fd00::1/agent/host", "api.example"));
    work.run("init renew --api-name 192.0.2.9 --out out");
    let names = |host| names_host(&work, &format!("{MASTER}/host"), host);
    assert_eq!(["m1.example", "192.0.2.9", "api.example"].map(names), [true, true, false]);
}

#[test]
fn a_cluster_of_an_earlier_release_keeps_redirecting() {
    let work = Workspace::new();
    work.run(INIT);
    for file in ["cluster.toml", &format!("{MASTER}.toml")] {
        edit(&work, file, "forward-to-leader = true\n", "");
    }
    work.run(INIT);
    for line in ["renew", "add --masters m2", "replace m2 m3"] {
        work.run(&format!("init {line} --out out"));
    }
    assert!(!contents(&work, "").values().any(|text| text.contains("forward-to-leader")));
}

#[test]
fn later_commands_keep_keys_and_edits() {
    let work = Workspace::new();
    work.run(INIT);
    assert!(work.read(&format!("{MASTER}.toml")).contains(r#"advertise = "m1.example:5050""#));
    let operator: Value = serde_json::from_str(&work.read("clients/operator.json")).unwrap();
    let secret = operator["secret"].as_str().unwrap();
    assert!(!contents(&work, "hosts/").values().any(|text| text.contains(secret)));

    let (credentials, agent) = (format!("{MASTER}/credentials.json"), "hosts/fd00::1/agent.toml");
    edit(&work, &credentials, "monitor", "alice");
    edit(&work, &format!("{MASTER}/acls.json"), "monitor", "alice");
    edit(&work, agent, "auto", "disk/du");
    assert_eq!(changed_by(&work, INIT), [""; 0]);
    assert_eq!(
        changed_by(&work, "init renew --out out"),
        ["fd00::1/agent/host", "m1.example/master/host", "m1.example/master/peer"]
            .map(|name| format!("hosts/{name}.pem"))
    );
    assert_eq!(
        changed_by(&work, "init add --masters m2 --agents m2 --out out"),
        ["clients/context.toml", "cluster.toml", agent, &credentials, "prometheus/prometheus.yml"]
    );
    for expected in ["m1.example:5050,m2:5050", "[fd00::1]:5051", "disk/du"] {
        assert!(work.read(agent).contains(expected), "{expected}");
    }
    assert!(work.read("hosts/m2/master/acls.json").contains("alice"));
    assert_eq!(
        work.read("hosts/m2/master/secrets.key"),
        work.read(&format!("{MASTER}/secrets.key"))
    );
    assert!(work.read("hosts/m2/master.toml").contains("/etc/holdfast/master/secrets.key"));
    assert_eq!(work.read("hosts/m2/master/credentials.json"), work.read(&credentials));
    assert!(["alice", "agent@m2"].iter().all(|name| work.read(&credentials).contains(name)));

    // A host that returns gets a new id and key.
    let key = work.read("hosts/m2/master/peer-key.pem");
    let steps = work.run("init remove --masters m2 --agents m2 --out out");
    assert!(steps.contains("Unless a recovery") && steps.contains("server remove 2"), "{steps}");
    assert!(!work.read(&credentials).contains("agent@m2"));
    work.run("init add --masters m2 --out out");
    assert!(work.read("hosts/m2/master.toml").contains("id = 3\njoin = "));
    assert_eq!(work.read("removed/m2/1/master/peer-key.pem"), key);
    assert_ne!(work.read("hosts/m2/master/peer-key.pem"), key);

    // The certificate of a deleted key is replaced with it.
    fs::remove_file(work.path("hosts/m2/master/peer-key.pem")).unwrap();
    assert_eq!(changed_by(&work, "init add --masters m2 --out out"), ["hosts/m2/master/peer.pem"]);
}

#[test]
fn a_renewal_adds_the_issuer_below_a_root_that_forbade_it() {
    const TITLE: &str = "Holdfast client CA";
    let work = Workspace::new();
    work.run(INIT);
    let key = work.read("authorities/ca-key.pem");
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name.push(rcgen::DnType::CommonName, TITLE);
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Constrained(0));
    let old = params.self_signed(&rcgen::KeyPair::from_pem(&key).unwrap()).unwrap().pem();
    for name in contents(&work, "").keys() {
        if name.contains("issuer") {
            fs::remove_file(work.path(name)).unwrap();
        } else if name.ends_with("/ca.pem") {
            fs::write(work.path(name), &old).unwrap();
        }
    }
    work.run("init renew --out out");
    let new = work.read("clients/ca.pem");
    let roots = [&old, &new].map(|pem| tls::join::Authorities::parse(pem).unwrap());
    assert_eq!(roots[0].pin(), roots[1].pin());
    assert_eq!(roots.map(|it| it.forbids_intermediates(TITLE)), [true, false]);
    let hosts = contents(&work, "hosts/");
    assert!(!hosts.values().any(|text| [&key, &old].contains(&text)));
    let holders: Vec<_> = hosts.keys().filter(|name| name.ends_with("issuer-key.pem")).collect();
    assert_eq!(holders, [&format!("{MASTER}/issuer/issuer-key.pem")]);
}

#[test]
fn bad_input_changes_nothing() {
    let work = Workspace::new();
    for (flags, expected) in [
        ("--agents a", "--masters"),
        ("--masters a,b,A", "--masters lists a twice"),
        ("--masters a:5050", "--port"),
        ("--masters a,,b", "expected a host name"),
        ("--masters ../a", "expected a host name"),
        ("--masters 10.0.0.256", "expected a host name"),
        ("--masters 0.0.0.0", "can reach"),
        ("--masters a --port 65000", "--port"),
        ("--masters a --days 0", "--days"),
    ] {
        work.assert_fails(&format!("init {flags} --out out"), expected);
    }
    assert!(!work.path("").exists());

    work.run(INIT);
    let before = contents(&work, "");
    for (line, expected) in [
        ("init --masters a --out out", "other hosts"),
        ("init --masters a --out .", "not empty"),
        ("init renew --out .", "cluster.toml"),
        ("init add --agents a --master b:1 --out out", "--masters"),
        ("init remove --agents fd00::1,a --out out", "a is not an agent"),
        ("init remove --masters m1.example --out out", "last master"),
        ("init framework m --users u --out out", "--roles"),
        ("init framework ../m --roles r --users u --out out", "letters"),
        ("init framework operator --remove --out out", "another name"),
        ("init framework m --roles r,/ --users u --out out", "--roles"),
        ("init framework m --roles r --users u: --out out", "USER:GROUP"),
        ("init framework m --roles r --users u --hosts m.example --out out", "IPv4"),
        ("context import out/cluster.toml", "[context.NAME]"),
    ] {
        work.assert_fails(line, expected);
    }
    // An authority whose key is missing or wrong is neither replaced nor used.
    let key = "authorities/ca-key.pem";
    fs::remove_file(work.path(key)).unwrap();
    work.assert_fails("init add --agents a --out out", key);
    fs::copy(work.path("authorities/peer-ca-key.pem"), work.path(key)).unwrap();
    work.assert_fails("init renew --out out", key);
    fs::write(work.path(key), &before[key]).unwrap();
    assert_eq!(contents(&work, ""), before);
}

#[test]
fn a_new_master_joins_through_all_others() {
    let work = Workspace::new();
    work.run("init --masters a,b,c --out out");
    work.run("init replace a d --out out");
    assert!(work.read("hosts/d/master.toml").contains("@b:5050,c:5050\""));
}

#[test]
fn a_framework_is_repeated_changed_and_removed_without_touching_other_entries() {
    let work = Workspace::new();
    work.run(INIT);
    let [acls, credentials] = ["acls", "credentials"].map(|it| format!("{MASTER}/{it}.json"));
    edit(&work, &credentials, "monitor", "alice");
    let before = contents(&work, "");
    work.assert_fails(&FRAMEWORK.replace("web", "alice"), "'alice' is not from");
    assert_eq!(contents(&work, ""), before);

    work.run(FRAMEWORK);
    assert!(names_host(&work, &format!("{DRIVER}/host"), "192.0.2.9"));
    for line in [FRAMEWORK, INIT] {
        assert_eq!(changed_by(&work, line), [""; 0]);
    }
    // As after an interruption between the rules and the credential.
    fs::write(work.path(&credentials), &before[&credentials]).unwrap();
    assert_eq!(changed_by(&work, FRAMEWORK), [credentials.as_str()]);
    fs::remove_file(work.path("clients/framework-web.json")).unwrap();
    assert_eq!(changed_by(&work, FRAMEWORK), [format!("{DRIVER}/secret"), credentials.clone()]);
    assert_eq!(changed_by(&work, &FRAMEWORK.replace("shop", "ads")), ["cluster.toml", &acls]);
    assert!(!work.read(&acls).contains("shop"));

    for _ in 0..2 {
        work.run("init framework web --remove --out out");
    }
    for file in ["cluster.toml", &acls, &credentials] {
        assert_eq!(work.read(file), before[file]);
    }
    assert!(!work.path("hosts/192.0.2.9").exists());
}

#[test]
fn a_framework_follows_renewals_and_new_masters() {
    let work = Workspace::new();
    work.run(INIT);
    edit(&work, &format!("{MASTER}.toml"), "id = 1\n", "id = 1\nzk-listen = \"m1.example:2181\"\n");
    work.run(FRAMEWORK);
    let environment = || work.read(&format!("{DRIVER}/driver.env"));
    assert!(environment().contains("=zk://m1.example:2181/mesos\n"));
    let acls = format!("{MASTER}/acls.json");
    edit(&work, &acls, "www", "edited");
    let renewed = changed_by(&work, "init renew --out out");
    assert!(renewed.contains(&format!("{DRIVER}/host.pem")) && !renewed.contains(&acls));

    work.run("init add --masters m3 --out out");
    assert!(work.run("init replace m1.example m2 --out out").contains("restart web"));
    assert!(environment().contains("=zk://m2:7050,m3:7050/mesos\n"));
    assert!(work.read("hosts/m2/master.toml").contains("zk-listen = \"0.0.0.0:7050\""));
    assert!(work.read("hosts/m2/master/acls.json").contains("edited"));
    let secret = format!("\"{}\"", work.read(&format!("{DRIVER}/secret")));
    assert!(work.read("hosts/m2/master/credentials.json").contains(&secret));
}

#[test]
fn the_compatibility_page_lists_each_setting_that_changes_an_agent() {
    const PAGE: &str = include_str!("../../../../docs/mesos/compatibility.md");
    let work = Workspace::new();
    work.run(INIT);
    let (_, section) = PAGE.split_once("### Agents from init\n").unwrap();
    let section = section.split("\n#").next().unwrap();
    let config = work.read("hosts/fd00::1/agent.toml");
    for (key, value) in config.lines().filter_map(|line| line.split_once(" = ")) {
        let is_location =
            value.starts_with("\"/") || ["master", "hostname", "listen"].contains(&key);
        assert!(is_location || section.contains(&format!("`--{key}")), "{key}");
    }
}
