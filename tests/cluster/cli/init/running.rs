//! Runs three masters and two agents on the unchanged output of `holdfast init`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::process::Child;

use chaos::cluster::process::{self, Signal};
use reqwest::{Certificate, Client};
use serde_json::{Value, json};
use tls::{ClientAuth, Files, Tls};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::Workspace;
use crate::support::harness::{DEADLINE, LONG_ELECTION_TIMEOUT, free_port};
use crate::support::wait;

const MASTERS: [&str; 3] = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
const AGENTS: [&str; 2] = ["127.0.0.3", "127.0.0.4"];
const NEW_HOST: &str = "127.0.0.5";

pub(super) struct Secured {
    pub(super) work: Workspace,
    pub(super) port: u16,
    /// By kind and host.
    processes: BTreeMap<(&'static str, &'static str), Child>,
}

impl Secured {
    /// Starts the masters, these agents and the service `counter`.
    pub(super) async fn deploy(agents: &[&'static str]) -> Self {
        let (work, port) = (Workspace::new(), free_port());
        let hosts = format!("--masters {} --agents {}", MASTERS.join(","), agents.join(","));
        work.run(&format!("init {hosts} --out out --in-place --port {port}"));
        work.run("context import out/clients/context.toml");
        work.run("context use out");
        fs::write(work.path("counter.yaml"), include_str!("../../../../examples/counter.yaml"))
            .unwrap();
        let mut cluster = Self { work, port, processes: BTreeMap::new() };
        for host in MASTERS {
            cluster.start("master", host);
        }
        for host in agents {
            cluster.start("agent", host);
        }
        cluster.wait_for("agent list", "\n", 1 + agents.len()).await;
        cluster.work.run("service apply -f out/counter.yaml --wait");
        cluster
    }

    pub(super) fn stop(&mut self, kind: &'static str, host: &'static str) {
        if let Some(mut old) = self.processes.remove(&(kind, host)) {
            old.kill().unwrap();
            old.wait().unwrap();
        }
    }

    /// Starts or restarts a process.
    pub(super) fn start(&mut self, kind: &'static str, host: &'static str) {
        let mut flags = format!("--config out/hosts/{host}/{kind}.toml");
        if kind == "master" {
            flags += &format!(" --{LONG_ELECTION_TIMEOUT}");
        }
        self.start_with(kind, host, &flags);
    }

    pub(super) fn start_with(&mut self, kind: &'static str, host: &'static str, flags: &str) {
        self.stop(kind, host);
        let log = File::create(self.work.path(&format!("{kind}-{host}.log"))).unwrap();
        let mut command = self.work.command(&format!("{kind} {flags}"));
        self.processes.insert((kind, host), command.stderr(log).spawn().unwrap());
    }

    fn log(&self, kind: &str, host: &str) -> String {
        self.work.read(&format!("{kind}-{host}.log"))
    }

    pub(super) async fn wait_for_log(&self, kind: &str, host: &str, text: &str) {
        let is_logged = async || self.log(kind, host).find(text).ok_or_else(|| host.to_owned());
        wait::until(text, DEADLINE, is_logged).await.unwrap();
    }

    /// Waits until the output of a command contains `text` this many times.
    pub(super) async fn wait_for(&self, line: &str, text: &str, count: usize) {
        let is_shown = async || {
            let output = self.work.try_run(line)?;
            if output.matches(text).count() == count { Ok(()) } else { Err(output) }
        };
        wait::until(line, DEADLINE, is_shown).await.unwrap();
    }

    async fn check_public_port(&self, host: &str, port: u16, post_paths: [&str; 2]) {
        let ca = Certificate::from_pem(self.work.read("clients/ca.pem").as_bytes()).unwrap();
        let http = Client::builder().no_proxy().add_root_certificate(ca).build().unwrap();
        let url = |path: &str| format!("https://{host}:{port}{path}");
        let monitor: Value = serde_json::from_str(&self.work.read("clients/monitor.json")).unwrap();
        let secret = monitor["secret"].as_str();
        let mut requests = vec![
            (http.get(url("/metrics")).basic_auth("monitor", secret), 200),
            (http.get(url("/flags")).basic_auth("monitor", secret), 403),
            (http.get(url("/flags")).basic_auth("operator", secret), 401),
        ];
        let get_paths = ["/state", "/flags", "/metrics", "/files/browse?path=/"];
        requests.extend(get_paths.map(|path| (http.get(url(path)), 401)));
        let call = json!({"type": "SUBSCRIBE"});
        requests.extend(post_paths.map(|path| (http.post(url(path)).json(&call), 401)));
        for (request, expected) in requests {
            let response = request.send().await.unwrap();
            assert_eq!(response.status().as_u16(), expected, "{}", response.url());
        }
    }

    /// Opens HTTP/2 on a Raft port with one of that host's certificates, and reads a byte.
    async fn call_peer_port(&self, host: &str, certificate: Option<&str>) -> std::io::Result<u8> {
        let file = |name: String| self.work.path(&format!("hosts/{host}/master/{name}.pem"));
        let files = Files {
            cert: certificate.map(|name| file(name.to_owned())),
            key: certificate.map(|name| file(format!("{name}-key"))),
            ca: Some(file("peer-ca".to_owned())),
        };
        let tls = Tls::load(files, ClientAuth::Optional).unwrap();
        let socket = TcpStream::connect((host, self.port + 1000)).await.unwrap();
        let mut stream = tls.connect(socket, host).await?;
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await?;
        stream.read_u8().await
    }

    async fn check_all_ports(&self) {
        for host in MASTERS {
            self.check_public_port(host, self.port, ["/api/v1", "/api/v1/scheduler"]).await;
            self.call_peer_port(host, Some("peer")).await.unwrap();
            self.call_peer_port(host, Some("host")).await.unwrap_err();
            self.call_peer_port(host, None).await.unwrap_err();
        }
        for host in AGENTS {
            self.check_public_port(host, self.port + 1, ["/api/v1", "/api/v1/executor"]).await;
        }
    }

    /// Starts the new agent without the settings that match `omitted`, and waits for its refusal.
    async fn check_agent_needs(&mut self, omitted: &[&str], refusal: &str) {
        let config = self.work.read(&format!("hosts/{NEW_HOST}/agent.toml"));
        let lines = config.lines().filter(|line| !omitted.iter().any(|key| line.starts_with(key)));
        fs::write(self.work.path("partial.toml"), lines.collect::<Vec<_>>().join("\n")).unwrap();
        self.start_with("agent", NEW_HOST, "--config out/partial.toml");
        self.wait_for_log("agent", NEW_HOST, refusal).await;
        assert!(!self.work.run("agent list").contains(NEW_HOST));
    }
}

impl Drop for Secured {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (kind, host) in self.processes.keys() {
                eprintln!("--- {kind} {host}\n{}", self.log(kind, host));
            }
        }
        // Agents sort first. SIGUSR1 makes them kill their tasks.
        for ((kind, _), child) in &mut self.processes {
            let signal = if *kind == "agent" { Signal::USR1 } else { Signal::KILL };
            process::signal(child.id(), signal).unwrap();
            child.wait().unwrap();
        }
    }
}

#[tokio::test]
async fn cluster_runs_a_service_and_refuses_callers_without_credentials() {
    let mut cluster = Secured::deploy(&AGENTS).await;
    let history = cluster.work.run("task exec counter-0 -- cat data/history");
    assert_eq!(history, "counter-0 started at 0\n");
    cluster.check_all_ports().await;
    for file in ["clients/monitor", "clients/join", "hosts/127.0.0.4/agent/credential"] {
        for action in ["run_tasks", "reserve", "view_tasks", "manage_acls"] {
            let line = format!("auth can-i {action} --credential out/{file}.json");
            cluster.work.assert_fails(&line, "not allowed");
        }
    }

    cluster.work.run("init renew --out out");
    for (kind, host) in cluster.processes.keys() {
        cluster.wait_for_log(kind, host, "reloaded the TLS certificates").await;
    }
    cluster.check_all_ports().await;

    cluster.work.run(&format!("init add --masters {NEW_HOST} --agents {NEW_HOST} --out out"));
    for host in MASTERS.into_iter().chain([NEW_HOST]) {
        cluster.start("master", host);
    }
    cluster.wait_for("server list", " answering ", 3).await;
    cluster.work.run("server promote 4");
    cluster.check_agent_needs(&["credential"], "missing or wrong credential").await;
    cluster.check_agent_needs(&["tls-cert", "tls-key"], "must present a certificate").await;
    cluster.start("agent", NEW_HOST);
    cluster.wait_for("agent list", "\n", 2 + AGENTS.len()).await;
}

#[tokio::test]
async fn shared_settings_apply_after_one_restart_or_are_reported() {
    let (work, port, host) = (Workspace::new(), free_port(), MASTERS[0]);
    let flags = "--master-flag offer-timeout=9secs --agent-flag gc-delay=1days";
    work.run(&format!(
        "init --masters {host} --agents {host} {flags} --out out --in-place --port {port}"
    ));
    work.run("context import out/clients/context.toml");
    work.run("context use out");
    let mut cluster = Secured { work, port, processes: BTreeMap::new() };
    let restart = async |cluster: &mut Secured| {
        cluster.start("master", host);
        cluster.wait_for("server list", " leader ", 1).await;
        cluster.start_with(
            "agent",
            host,
            &format!("--config out/hosts/{host}/agent.toml --gc-max-sandboxes 7"),
        );
        cluster.wait_for_log("agent", host, "registered").await;
    };
    let expect = async |cluster: &Secured, expected: &[&str]| {
        let probe = async || {
            let output = cluster.work.command("doctor -o json").output().unwrap();
            let text = String::from_utf8(output.stdout).unwrap();
            let has_all = expected.iter().all(|it| text.contains(it));
            (has_all && text.matches("new settings").count() == expected.len())
                .then_some(())
                .ok_or(text)
        };
        wait::until("the findings", DEADLINE, probe).await.unwrap();
    };
    restart(&mut cluster).await;
    cluster.wait_for("settings list", " init", 2).await;
    cluster.work.assert_fails("settings set --agent-flag gc-delay=soon", "gc-delay");
    cluster.work.run("settings set --agent-flag gc-delay=2days --agent-flag gc-max-sandboxes=8");
    cluster.work.run("settings unset --master-flag offer-timeout");
    expect(&cluster, &["(offer-timeout) await a restart of master 1", "(gc-delay) await"]).await;
    restart(&mut cluster).await;

    let flags = format!("--master-flag zk-listen={host}:{port} --agent-flag attributes=rack:1");
    cluster.work.run(&format!("settings set {flags}"));
    restart(&mut cluster).await;
    expect(
        &cluster,
        &["not use the new settings (zk-listen)", "not use the new settings (attributes)"],
    )
    .await;
    cluster.work.run("settings unset --master-flag zk-listen --agent-flag attributes");
    expect(&cluster, &[]).await;
}

#[tokio::test]
async fn the_only_master_is_replaced() {
    let (work, port, old) = (Workspace::new(), free_port(), MASTERS[0]);
    work.run(&format!("init --masters {old} --out out --in-place --port {port}"));
    work.run("context import out/clients/context.toml");
    work.run("context use out");
    let mut cluster = Secured { work, port, processes: BTreeMap::new() };
    cluster.start("master", old);
    cluster.wait_for("server list", " leader ", 1).await;
    let steps = cluster.work.run(&format!("init replace {old} {NEW_HOST} --out out"));
    assert!(steps.contains("holdfast server remove 1"), "{steps}");
    cluster.start("master", NEW_HOST);
    cluster.wait_for("server list", " voter ", 2).await;
    cluster.work.run("server remove 1 --yes");
    cluster.wait_for("server list", old, 0).await;
}

#[tokio::test]
async fn a_refusal_of_plain_http_names_the_unused_context() {
    let cluster = Secured::deploy(&[NEW_HOST]).await;
    let master = format!("{}:{}", MASTERS[0], cluster.port);
    let output = cluster.work.command("service list").env("HOLDFAST_MASTER", master).output();
    let text = String::from_utf8(output.unwrap().stderr).unwrap();
    assert!(text.contains("TLS") && text.contains("context 'out' is not in use"), "{text}");
}

#[tokio::test]
async fn a_master_admits_a_framework_and_explains_the_ciphers_of_libmesos() {
    let (work, port, host) = (Workspace::new(), free_port(), MASTERS[0]);
    work.run(&format!("init --masters {host} --out out --in-place --port {port}"));
    work.run(&format!("init framework web --roles shop --users www --hosts {host} --out out"));
    work.run("context import out/clients/context.toml");
    work.run("context use out");
    let mut cluster = Secured { work, port, processes: BTreeMap::new() };
    cluster.start("master", host);
    cluster.wait_for("server list", " leader ", 1).await;
    let ask = |it: &str| format!("auth can-i {it} --credential out/clients/framework-web.json");
    for (action, own, other) in [
        ("register_frameworks", "shop", "ads"),
        ("run_tasks", "www", "root"),
        ("reserve", "shop", "ads"),
        ("create", "shop", "ads"),
        ("resize", "shop", "ads"),
        ("view_roles", "shop", "ads"),
        ("unreserve", "web", "operator"),
        ("destroy", "web", "operator"),
    ] {
        cluster.work.run(&ask(&format!("{action} {own}")));
        cluster.work.assert_fails(&ask(&format!("{action} {other}")), "not allowed");
    }
    cluster.work.assert_fails(&ask("register_agents"), "not allowed");
    TcpStream::connect((host, port + 2000)).await.unwrap();

    // A ClientHello of TLS 1.2 with the cipher AES128-SHA and one signature algorithm.
    let header = [22_u8, 3, 1, 0, 55, 1, 0, 0, 51, 3, 3];
    let rest = [0, 0, 2, 0, 0x2f, 1, 0, 0, 8, 0, 13, 0, 4, 0, 2, 4, 3];
    let hello = [&header[..], &[0; 32], &rest].concat();
    let mut stream = TcpStream::connect((host, port)).await.unwrap();
    stream.write_all(&hello).await.unwrap();
    let environment = cluster.work.read(&format!("hosts/{host}/framework-web/driver.env"));
    let setting = environment.lines().find(|it| it.starts_with("LIBPROCESS_SSL_CIPHERS=ECDHE"));
    cluster.wait_for_log("master", host, setting.unwrap()).await;
}
