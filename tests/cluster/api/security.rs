//! Tests a fully secured cluster, with TLS on every socket, authentication, ACLs and the audit log.
//! Covers rejected clients, certificate renewal and leader failover.

use std::fs;
use std::path::Path;

use chaos::client::Outcome;
use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::authority::{Authority, CertPair, Validity};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::support::harness::{
    DEADLINE, DevCluster, assert_success, holdfast, reserved, stderr_of, volume,
};
use crate::support::wait;

/// Only `ops` may change anything. `other` may only view roles.
const ACLS: &str = r#"{
    "permissive": false,
    "view_flags": [{"principals": {"values": ["ops"]}, "flags": {"type": "ANY"}}],
    "register_agents": [{"principals": {"values": ["agent"]}, "agents": {"type": "ANY"}}],
    "reserve_resources": [{"principals": {"values": ["ops"]}, "roles": {"values": ["ads"]}}],
    "unreserve_resources":
        [{"principals": {"values": ["ops"]}, "reserver_principals": {"values": ["ops"]}}],
    "create_volumes": [{"principals": {"values": ["ops"]}, "roles": {"values": ["ads"]}}],
    "destroy_volumes":
        [{"principals": {"values": ["ops"]}, "creator_principals": {"values": ["ops"]}}],
    "view_roles": [{"principals": {"type": "ANY"}, "roles": {"type": "ANY"}}],
    "access_mesos_logs": [{"principals": {"values": ["ops"]}, "logs": {"type": "ANY"}}],
    "manage_acls": [{"principals": {"values": ["ops"]}, "acls": {"type": "ANY"}}]}"#;

/// The certificates, credentials and ACL files of a secured cluster.
struct SecurityFiles {
    dir: TempDir,
    authority: Authority,
    server: CertPair,
    peer: CertPair,
    agent: CertPair,
}

impl SecurityFiles {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::new(dir.path(), "ca");
        let issue = |name| authority.issue(dir.path(), name, Validity::Valid);
        let (server, peer, agent) = (issue("server"), issue("peer"), issue("agent"));
        let security_files = Self { dir, authority, server, peer, agent };
        // The same hash that `holdfast auth hash` produces for the secret "o".
        let hashed = master::auth::hash("o");
        let credentials = json!({"credentials": [
            {"principal": "ops", "secret": "s3cret"},
            {"principal": "other", "secret": hashed},
            {"principal": "agent", "secret": "a"}]});
        security_files.write("credentials.json", &credentials.to_string());
        security_files.write("agent.json", r#"{"principal": "agent", "secret": "a"}"#);
        security_files.write("acls.json", ACLS);
        security_files
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Returns the `holdfast dev` flags that require authentication everywhere.
    fn flags(&self) -> Vec<String> {
        let ca = &self.authority.ca;
        let file = |process: &str, name: &str, path: &Path| {
            format!("--{process}-flag={name}={}", path.display())
        };
        vec![
            file("master", "tls-cert", &self.server.cert),
            file("master", "tls-key", &self.server.key),
            file("master", "tls-ca", ca),
            file("master", "peer-tls-cert", &self.peer.cert),
            file("master", "peer-tls-key", &self.peer.key),
            file("master", "peer-tls-ca", ca),
            file("master", "credentials", Path::new(&self.path("credentials.json"))),
            file("master", "acls", Path::new(&self.path("acls.json"))),
            "--master-flag=zk-tls".to_owned(),
            "--master-flag=authenticate-http".to_owned(),
            "--master-flag=authenticate-agents".to_owned(),
            "--master-flag=audit-trail-mb=8".to_owned(),
            file("agent", "tls-cert", &self.agent.cert),
            file("agent", "tls-key", &self.agent.key),
            file("agent", "tls-ca", ca),
            file("agent", "credential", Path::new(&self.path("agent.json"))),
        ]
    }

    fn start(&self) -> DevCluster {
        let flags = self.flags();
        DevCluster::start_with(3, 2, &flags.iter().map(String::as_str).collect::<Vec<_>>())
    }
}

/// Runs a CLI command as `principal`, trusting `ca`. Returns the exit code and all output.
fn run_as(
    dev: &DevCluster,
    ca: &Path,
    principal: &str,
    secret: &str,
    args: &[&str],
) -> (i32, String) {
    let (masters, ca) = (dev.cluster.masters().join(","), ca.display().to_string());
    let caller =
        ["--master", &masters, "--tls-ca", &ca, "--principal", principal, "--secret", secret];
    let output = holdfast(&[&caller[..], args].concat());
    let text = String::from_utf8_lossy(&output.stdout).into_owned() + &stderr_of(&output);
    (output.status.code().unwrap(), text)
}

/// Sends `ruok` to the `zk://` listener over TLS and returns the reply.
async fn zk_health(dev: &DevCluster, ca: &Path) -> String {
    let argv = dev.cluster.argv(Member::Master(0));
    let address = argv.iter().find_map(|word| word.strip_prefix("--zk-listen=")).unwrap();
    let files = tls::Files { cert: None, key: None, ca: Some(ca.to_owned()) };
    let client_tls = tls::Tls::load(files, tls::ClientAuth::Optional).unwrap();
    let stream = tokio::net::TcpStream::connect(address).await.unwrap();
    let mut stream = client_tls.connect(stream, tls::host(address)).await.unwrap();
    stream.write_all(b"ruok").await.unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await.unwrap();
    reply
}

async fn wait_for_renewal(dev: &DevCluster) {
    for member in dev.cluster.members() {
        // A master has one certificate for clients and one for its peers.
        let expected = if matches!(member, Member::Master(_)) { 2 } else { 1 };
        let renewed = wait::until("renewed certificates", DEADLINE, async || {
            let log = fs::read_to_string(dev.cluster.log(member)).unwrap();
            let count = log.matches("reloaded the TLS certificates").count();
            (count >= expected).then_some(()).ok_or(log)
        });
        renewed.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_lifecycle_on_a_secured_cluster() {
    let security_files = SecurityFiles::new();
    let dev = security_files.start();
    let ca = &security_files.authority.ca;
    assert!(holdfast_json(&dev, ca, &["-o", "json", "auth", "acls"])["acls"].is_object());
    assert_eq!(zk_health(&dev, ca).await, "imok");
    let operate = async |agent, kind, resource: Value| dev.operate(agent, kind, &[resource]).await;
    assert_eq!(operate(0, "RESERVE_RESOURCES", reserved("disk", 64.0)).await, Outcome::Accepted);
    assert_eq!(operate(0, "CREATE_VOLUMES", volume("kept", 64.0)).await, Outcome::Accepted);

    let agent = dev.agent_id(0).await;
    let create =
        ["reservation", "create", "--agent", &agent, "--role", "ads", "--resources", "cpus:1"];
    for ((caller, secret), code, text) in [
        (("ops", "wrong"), 1, "(401)"),
        (("nobody", "o"), 1, "(401)"),
        (("other", "o"), 1, "may not reserve resources for role 'ads' (403)"),
        (("ops", "s3cret"), 0, ""),
    ] {
        let (found, cli_output) = run_as(&dev, ca, caller, secret, &create);
        assert!(found == code && cli_output.contains(text), "{caller}: {found} {cli_output}");
    }
    let foreign = Authority::new(security_files.dir.path(), "foreign");
    let (code, cli_output) = run_as(&dev, &foreign.ca, "ops", "s3cret", &["status"]);
    assert!(code == 1 && cli_output.contains("issued by an untrusted CA"), "{code} {cli_output}");
    let plain = holdfast(&["--master", &dev.cluster.masters()[0], "status"]);
    assert!(stderr_of(&plain).contains("This port speaks TLS"), "{}", stderr_of(&plain));

    // Renew all certificates while the cluster is running.
    for name in ["server", "peer", "agent"] {
        security_files.authority.issue(security_files.dir.path(), name, Validity::Valid);
    }
    wait_for_renewal(&dev).await;
    let leader = dev.leader().await;
    dev.cluster.signal(Member::Master(leader), Signal::KILL).unwrap();
    assert_eq!(operate(1, "RESERVE_RESOURCES", reserved("cpus", 1.0)).await, Outcome::Accepted);
    assert_eq!(operate(0, "DESTROY_VOLUMES", volume("kept", 64.0)).await, Outcome::Accepted);
    assert_eq!(operate(0, "UNRESERVE_RESOURCES", reserved("disk", 64.0)).await, Outcome::Accepted);
    let log = |master| fs::read_to_string(dev.cluster.log(Member::Master(master))).unwrap();
    let others: String = (0..3).filter(|master| *master != leader).map(log).collect();
    assert!(others.contains("a probe found it dead"), "no probe detected the crash: {others}");

    let listed = holdfast_json(&dev, ca, &["-o", "json", "audit", "list", "--limit", "500"]);
    let has_entry = |call: &str, outcome: &str| {
        let mut entries = listed.as_array().unwrap().iter();
        entries.any(|entry| entry["call"] == call && entry["outcome"] == outcome)
    };
    assert!(has_entry("DESTROY", "accepted") && has_entry("CREATE", "accepted"), "{listed}");
    dev.assert_no_errors();
}

fn holdfast_json(dev: &DevCluster, ca: &Path, args: &[&str]) -> Value {
    let (code, text) = run_as(dev, ca, "ops", "s3cret", args);
    assert_eq!(code, 0, "{text}");
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// ACLs that were set at runtime survive a restart of all masters.
#[tokio::test(flavor = "multi_thread")]
async fn replaced_acls_survive_a_restart_of_all_masters() {
    let security_files = SecurityFiles::new();
    let mut dev = security_files.start();
    let ca = &security_files.authority.ca;
    let may_reserve = |dev: &DevCluster| {
        run_as(dev, ca, "other", "o", &["auth", "can-i", "reserve", "ads"]).1.starts_with("yes")
    };
    assert!(!may_reserve(&dev));
    security_files.write("wider.json", &ACLS.replace("[\"ops\"]", "[\"ops\", \"other\"]"));
    let (code, cli_output) = run_as(
        &dev,
        ca,
        "ops",
        "s3cret",
        &["auth", "acls", "--set", &security_files.path("wider.json")],
    );
    assert_eq!(code, 0, "{cli_output}");
    assert!(may_reserve(&dev));
    for master in 0..3 {
        dev.cluster.signal(Member::Master(master), Signal::KILL).unwrap();
    }
    assert_success(&dev.resume());
    assert!(may_reserve(&dev));
    // Two masters are enough to serve, so the third may still be catching up.
    let verified = wait::until("all records", DEADLINE, async || {
        let (code, cli_output) = run_as(&dev, ca, "ops", "s3cret", &["audit", "verify"]);
        (code == 0 && cli_output.contains("all that answered agree"))
            .then_some(())
            .ok_or(cli_output)
    });
    verified.await.unwrap();
}
