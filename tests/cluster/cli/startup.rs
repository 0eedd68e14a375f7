//! Tests startup errors (invalid flags, used ports, foreign or corrupt work directories) and
//! `holdfast dev` on an existing directory.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use chaos::client::{Client, observe};
use chaos::cluster::process::Signal;
use chaos::cluster::{Cluster, Member, process};

use crate::support::harness::{
    DEADLINE, DevCluster, assert_success, free_port, holdfast, stderr_of,
};
use crate::support::wait;

fn assert_fails(output: &Output, code: i32, part: &str) {
    let text = stderr_of(output);
    assert_eq!(output.status.code(), Some(code), "{text}");
    assert!(text.contains(part), "'{text}' lacks '{part}'");
    assert_eq!(text.trim().lines().count(), 1, "one clear line: {text}");
}

#[test]
fn wrong_flags_are_one_line_and_exit_2() {
    let folder = tempfile::tempdir().unwrap();
    let dir = format!("--dir={}", folder.path().display());
    for (arguments, part) in [
        (vec!["master"], "--id"),
        (vec!["master", "--id", "x", "--work-dir", "d"], "'x'"),
        (vec!["master", "--id=1", "--work-dir=d", "--peers=1=a:1", "--wrong=1"], "--wrong"),
        (vec!["master", "--id=1", "--work_dir=d", "--peers=1=a:1", "--listen=nonsense"], "listen"),
        (vec!["master", "--id=1", "--work-dir=d", "--election-timeout=soon"], "election-timeout"),
        (vec!["master", "--config=/nonexistent/file"], "/nonexistent/file"),
        (vec!["agent"], "agent: --"),
        (vec!["agent", "--master=a:1", "--work-dir=d", "--resources=cpus"], "resources"),
        (vec!["dev", "--masters=0"], "--masters"),
        (vec!["dev", &dir, "--master-flag=nonsense=1"], "--nonsense"),
        (vec!["drill", "nonsense"], "drill list"),
        (vec!["nonsense"], "nonsense"),
        (vec!["help", "service", "nonsense"], "see: holdfast help service"),
        (vec!["help", "run", "true"], "'holdfast run' has no command 'true'"),
        (vec!["status", "--mastr=a:1"], "'--master'"),
        (vec!["status", "--secret=s"], "--principal"),
        (vec!["volume", "list", "-o", "xml"], "xml"),
    ] {
        assert_fails(&holdfast(&arguments), 2, part);
    }
}

#[test]
fn help_and_version_are_no_failures() {
    for arguments in [vec!["--help"], vec!["--version"], vec!["master", "--help"]] {
        let output = holdfast(&arguments);
        assert!(output.status.success(), "{}", stderr_of(&output));
        assert!(!output.stdout.is_empty());
    }
}

fn stdout_of(line: &str) -> String {
    let output = holdfast(&line.split_whitespace().collect::<Vec<_>>());
    assert!(output.status.success(), "{line}: {}", stderr_of(&output));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn help_command_prints_the_same_as_the_flag() {
    for name in ["", "service", "service logs", "master", "agent list", "dev stop", "drill", "help"]
    {
        assert_eq!(stdout_of(&format!("help {name}")), stdout_of(&format!("{name} --help")));
    }
    assert_eq!(stdout_of("--context nowhere help bench"), stdout_of("bench --help"));
    let first = "<COMMAND>\n\nReserve resources and manage volumes:\n  apply ";
    assert!(stdout_of("help").contains(first));
    for verb in ["apply", "restore", "recover"] {
        assert!(stdout_of(&format!("help {verb}")).contains(&format!("help service {verb}")));
    }
}

#[test]
fn connection_flags_have_their_own_help() {
    let help = stdout_of("secret rekey --help");
    assert!(help.contains("holdfast help connection") && !help.contains("--tls-ca"), "{help}");
    assert!(help.lines().count() < 15, "{help}");
    assert!(stdout_of("help connection").contains("--tls-ca <FILE>"));
    assert!(stdout_of("__complete holdfast secret rekey --").contains("--tls-ca"));
}

fn master(port: u16, dir: &Path, id: &str) -> Output {
    let peer = port + 1000;
    holdfast(&[
        "master",
        "--id",
        id,
        "--listen",
        &format!("127.0.0.1:{port}"),
        "--peers",
        &format!("{id}=127.0.0.1:{peer}"),
        "--work-dir",
        dir.to_str().unwrap(),
    ])
}

/// Returns the last line of stderr, for a process that logs before it fails.
fn last_line(output: &Output) -> String {
    stderr_of(output).trim().lines().last().unwrap_or_default().to_owned()
}

#[test]
fn port_in_use_is_reported_before_startup() {
    let port = free_port();
    let _taken = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("cluster");
    let port_text = port.to_string();
    let output =
        holdfast(&["dev", "--detach", "--dir", dir.to_str().unwrap(), "--port", &port_text]);
    assert_fails(&output, 1, &port_text);
    assert!(!Cluster::exists(&dir), "nothing was started");

    let output = master(port, &folder.path().join("master"), "1");
    assert_eq!(output.status.code(), Some(1));
    assert!(last_line(&output).contains(&port_text), "{}", stderr_of(&output));
}

#[tokio::test]
async fn directory_of_another_master_and_a_corrupt_store_are_refused() {
    let dev = DevCluster::start(1, 1);
    let member = Member::Master(0);
    dev.cluster.signal(member, Signal::TERM).unwrap();
    dev.cluster.wait_for_exit(&[member], DEADLINE).await.unwrap();
    let work_dir = dev.cluster.layout().masters[0].work_dir.clone();
    let work_dir = Path::new(&work_dir);

    let output = master(dev.port, work_dir, "7");
    assert_eq!(output.status.code(), Some(1), "{}", stderr_of(&output));
    assert!(last_line(&output).contains('7'), "{}", stderr_of(&output));

    let stores: Vec<_> = fs::read_dir(work_dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "redb"))
        .collect();
    assert!(!stores.is_empty());
    for store in &stores {
        let original = fs::read(store).unwrap();
        fs::write(store, b"this is no database").unwrap();
        let output = master(dev.port, work_dir, "1");
        assert_eq!(output.status.code(), Some(1), "{}: {}", store.display(), stderr_of(&output));
        assert!(!stderr_of(&output).contains("panicked"), "{}", stderr_of(&output));
        fs::write(store, original).unwrap();
    }
}

#[tokio::test]
async fn dev_restarts_only_stopped_processes() {
    let mut dev = DevCluster::start(3, 1);
    let pids = |cluster: &Cluster| cluster.members().map(|m| cluster.pid(m)).collect::<Vec<_>>();
    let before = pids(&dev.cluster);
    assert_success(&dev.resume());
    assert_eq!(pids(&dev.cluster), before, "all run: nothing is started");

    let killed = Member::Master(1);
    dev.cluster.signal(killed, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[killed], DEADLINE).await.unwrap();
    let argv = dev.cluster.argv(killed).to_vec();
    assert_success(&dev.resume());
    let after = pids(&dev.cluster);
    assert_eq!((after[0], after[2], after[3]), (before[0], before[2], before[3]));
    assert_ne!(after[1], before[1]);
    assert_eq!(dev.cluster.argv(killed), argv);

    let output = holdfast(&["dev", "--dir", dir(&dev).as_str(), "--masters=5", "--detach"]);
    assert_fails(&output, 2, "holds a cluster of 3 masters");
}

#[tokio::test]
async fn interrupt_ends_a_cluster_in_the_foreground() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("cluster");
    let port = free_port().to_string();
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    command.args(["dev", "--masters=1", "--agents=1", "--port", &port]);
    command.arg("--dir").arg(&dir).stdout(Stdio::null());
    let mut dev = command.spawn().unwrap();
    let client = Client::new(None).unwrap();
    let cluster = wait::until("two processes", DEADLINE, async || {
        let cluster = Cluster::open(&dir).map_err(|error| error.to_string())?;
        if cluster.members().all(|member| cluster.is_alive(member)) {
            Ok(cluster)
        } else {
            Err("not yet".to_owned())
        }
    })
    .await
    .unwrap();
    observe::leader(&client, &cluster, DEADLINE).await.unwrap();

    process::signal(dev.id(), Signal::INT).unwrap();
    dev.wait().unwrap();
    for member in cluster.members() {
        assert!(!cluster.is_alive(member), "{} outlives dev", cluster.name(member));
    }
}

fn dir(dev: &DevCluster) -> String {
    dev.dir().to_str().unwrap().to_owned()
}
