//! Consensus under damaged files, removed masters and peer authentication.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use chaos::client::Outcome;
use chaos::cluster::process::Signal;
use chaos::cluster::{MasterEntry, Member};
use serde_json::Value;
use test_support::authority::{Authority, CertPair, Validity};
use tls::{ClientAuth, Files, Tls};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use crate::support::harness::{
    DEADLINE, DevCluster, assert_success, holdfast, reserved, stderr_of,
};
use crate::support::wait;

const FIRST_MASTER: Member = Member::Master(0);

fn work_dir(dev: &DevCluster) -> PathBuf {
    PathBuf::from(&dev.cluster.layout().masters[0].work_dir)
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(dir).unwrap().map(|file| file.unwrap().path()).collect();
    files.sort();
    files
}

/// Waits until a master that this test has started exits. Returns its status and its last line.
async fn wait_for_exit(dev: &mut DevCluster, member: Member) -> (i32, String) {
    let exited = async || dev.cluster.exit_code(member).ok_or_else(|| "it runs".to_owned());
    let code = wait::until("the master's exit", DEADLINE, exited).await.unwrap();
    let log = fs::read_to_string(dev.cluster.log(member)).unwrap();
    (code, log.lines().last().unwrap().to_owned())
}

#[tokio::test]
async fn truncated_journal_stops_the_master_until_it_is_recovered() {
    let mut dev = DevCluster::start(1, 1);
    assert_eq!(
        dev.operate(0, "RESERVE_RESOURCES", &[reserved("cpus", 1.0)]).await,
        Outcome::Accepted
    );
    dev.cluster.terminate(&[FIRST_MASTER], &[Signal::KILL]).await.unwrap();
    let dir = work_dir(&dev);
    let journal = dir.join("raft-log-0.journal");
    let original = fs::read(&journal).unwrap();
    let truncated = &original[..original.iter().rposition(|byte| *byte != 0).unwrap() - 100];
    fs::write(&journal, truncated).unwrap();
    let before = files(&dir);

    dev.cluster.start(FIRST_MASTER).unwrap();
    let (code, printed) = wait_for_exit(&mut dev, FIRST_MASTER).await;
    assert_eq!(code, 1, "{printed}");
    for part in ["raft-log-0.journal is corrupt: it is truncated", "hosts.md", "--cut-journal"] {
        assert!(printed.contains(part), "{printed}");
    }
    assert_eq!((files(&dir), fs::read(&journal).unwrap()), (before, truncated.to_vec()));

    let dir = dir.to_str().unwrap();
    assert_success(&holdfast(&["recover", "--work-dir", dir, "--cut-journal", "--yes"]));
    dev.cluster.start(FIRST_MASTER).unwrap();
    assert_eq!(dev.leader().await, 0);
}

#[tokio::test]
async fn hangup_ends_no_master_or_agent() {
    let dev = DevCluster::start(1, 1);
    for member in [FIRST_MASTER, Member::Agent(0)] {
        dev.cluster.signal(member, Signal::HUP).unwrap();
        let is_logged = async || {
            let log = fs::read_to_string(dev.cluster.log(member)).unwrap();
            if log.contains("ignoring SIGHUP") { Ok(()) } else { Err(log) }
        };
        wait::until("the line about SIGHUP", DEADLINE, is_logged).await.unwrap();
        // Children inherit an ignored signal, but not a handler. SIGHUP has the lowest bit.
        let status = fs::read_to_string(format!("/proc/{}/status", dev.cluster.pid(member)));
        let status = status.unwrap();
        let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap();
        assert_eq!(u64::from_str_radix(ignored.trim(), 16).unwrap() & 1, 0);
    }
    let outcome = dev.operate(0, "RESERVE_RESOURCES", &[reserved("cpus", 1.0)]).await;
    assert_eq!(outcome, Outcome::Accepted);
}

#[tokio::test]
async fn removed_master_logs_its_removal_and_exits() {
    let mut dev = DevCluster::start(3, 0);
    let index = (dev.leader().await + 1) % 3;
    let (member, id) = (Member::Master(index), (index + 1).to_string());
    // Restart it as a child of this test, so that its exit status can be read.
    dev.cluster.stop_members(&[member]).await.unwrap();
    dev.cluster.start(member).unwrap();
    let masters = dev.cluster.masters().join(",");
    assert_success(&holdfast(&["--master", &masters, "server", "remove", &id, "--yes"]));
    let removed = format!("master {id} was removed from the cluster");
    let (code, printed) = wait_for_exit(&mut dev, member).await;
    assert!(code == 0 && printed.contains(&removed), "{code}: {printed}");

    dev.cluster.start(member).unwrap();
    let (code, printed) = wait_for_exit(&mut dev, member).await;
    assert!(code == 1 && printed.contains(&removed), "{code}: {printed}");
}

#[tokio::test]
async fn doctor_learns_the_round_trips_between_masters() {
    let dev = DevCluster::start(3, 0);
    let leader = dev.leader_address().await;
    wait::until("two measured links", DEADLINE, async || {
        let output = holdfast(&["--master", &leader, "-o", "json", "doctor"]);
        let printed: Value = serde_json::from_slice(&output.stdout).map_err(|it| it.to_string())?;
        let is_measuring = |master: &Value| {
            let members = master["server"]["members"].as_array().into_iter().flatten();
            members.filter(|member| member["round_trip_seconds"].is_f64()).count() == 2
                && master["server"]["election_timeout_seconds"].is_f64()
        };
        let is_measured = printed["masters"].as_array().unwrap().iter().any(is_measuring);
        is_measured.then_some(()).ok_or_else(|| printed.to_string())
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn stores_are_private_to_their_owner() {
    let mut dev = DevCluster::start_with(1, 1, &["--master-flag=audit-trail-mb=8"]);
    assert_eq!(
        dev.operate(0, "RESERVE_RESOURCES", &[reserved("cpus", 1.0)]).await,
        Outcome::Accepted
    );
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let chmod =
        |path: &Path, mode| fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    let (backup, left_over) = (dev.dir().join("a.snap"), dev.dir().join("a.snap.part"));
    fs::write(&left_over, "").unwrap();
    chmod(&left_over, 0o644);
    let master = dev.leader_address().await;
    assert_success(&holdfast(&["--master", &master, "snapshot", "save", backup.to_str().unwrap()]));
    assert_eq!(mode(&backup), 0o600);

    let dir = work_dir(&dev);
    let assert_private = || {
        let files = files(&dir);
        assert!(files.contains(&dir.join("trail-0")), "{files:?}");
        assert_eq!(mode(&dir), 0o700);
        files.iter().for_each(|file| assert_eq!(mode(file), 0o600, "{}", file.display()));
    };
    // The audit log is written in the background.
    let has_audit_log = async || fs::metadata(dir.join("trail-0")).map_err(|it| it.to_string());
    wait::until("the audit log's first file", DEADLINE, has_audit_log).await.unwrap();
    dev.cluster.stop_members(&[FIRST_MASTER]).await.unwrap();
    assert_private();
    // Older versions left these permissions.
    chmod(&dir, 0o755);
    files(&dir).iter().for_each(|file| chmod(file, 0o644));
    dev.cluster.start(FIRST_MASTER).unwrap();
    dev.leader().await;
    assert_private();
}

/// Returns whether the Raft port starts HTTP/2 with a client that presents this certificate.
async fn is_admitted(address: &str, authority: &Authority, pair: Option<&CertPair>) -> bool {
    let (cert, key) = pair.map(|pair| (pair.cert.clone(), pair.key.clone())).unzip();
    let client =
        Tls::load(Files { cert, key, ca: Some(authority.ca.clone()) }, ClientAuth::Optional);
    let socket = TcpStream::connect(address).await.unwrap();
    // In TLS 1.3, a client only sees that its certificate was rejected when it reads.
    let mut stream = client.unwrap().connect(socket, tls::host(address)).await.unwrap();
    stream.read_u8().await.is_ok()
}

#[tokio::test]
async fn raft_port_admits_only_masters_and_one_that_joins() {
    let cert_dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(cert_dir.path(), "ca");
    let issue = |host| authority.issue_for(host, cert_dir.path(), host, Validity::Valid);
    let (first, second, agent) = (issue("127.0.0.1"), issue("127.0.0.2"), issue("agent.example"));
    let flags = |pair: &CertPair, prefix: &str| {
        let files = [("cert", &pair.cert), ("key", &pair.key), ("ca", &authority.ca)];
        files.map(|(name, path)| format!("{prefix}peer-tls-{name}={}", path.display()))
    };
    let mut dev =
        DevCluster::start_with(1, 0, &flags(&first, "--master-flag=").each_ref().map(|it| &**it));
    let port = dev.cluster.layout().masters[0].peer.clone();
    assert!(is_admitted(&port, &authority, Some(&first)).await);
    for non_member in [None, Some(&agent), Some(&second)] {
        assert!(!is_admitted(&port, &authority, non_member).await, "{non_member:?}");
    }

    // Join through a name that is not in the leader's certificate. The new master must discover the
    // right one.
    let join = format!("--join=localhost:{}", dev.port);
    let member = add_master(&mut dev, 2, [&flags(&second, "--")[..], &[join]].concat());
    dev.cluster.start(member).unwrap();
    let peer = dev.cluster.layout().masters[1].peer.clone();
    let leader = dev.cluster.masters()[0].clone();
    wait::until("a learner that has caught up", DEADLINE, async || {
        let members = dev.client.get(&leader, "/api/v1/servers").await?;
        (members[1]["lag"] == 0).then_some(()).ok_or_else(|| members.to_string())
    })
    .await
    .unwrap();
    assert!(is_admitted(&port, &authority, Some(&second)).await);
    assert!(!is_admitted(&peer, &authority, Some(&agent)).await);
}

/// Adds master `id` at `127.0.0.<id>` to the cluster layout without starting it.
fn add_master(dev: &mut DevCluster, id: u16, flags: Vec<String>) -> Member {
    let [http, peer] = [id, id + 1000].map(|offset| format!("127.0.0.{id}:{}", dev.port + offset));
    let path = |name: String| dev.dir().join(name).display().to_string();
    let (work_dir, log) = (path(format!("master{id}")), path(format!("master{id}.log")));
    let mut argv = dev.cluster.argv(FIRST_MASTER)[..2].to_vec();
    argv.extend([
        format!("--id={id}"),
        format!("--listen={http}"),
        format!("--work-dir={work_dir}"),
    ]);
    argv.extend(flags);
    let entry = MasterEntry { id: id.into(), http, peer, pid: 0, work_dir, log, argv };
    Member::Master(dev.cluster.add_master(entry).unwrap())
}

#[tokio::test]
async fn wiped_and_removed_masters_exit_although_their_peers_do_not_know_their_names() {
    let cert_dir = tempfile::tempdir().unwrap();
    let [peers, public] = ["peers", "public"].map(|name| Authority::new(cert_dir.path(), name));
    let flags = |id: u16, prefix: &str| {
        let host = format!("127.0.0.{id}");
        let both = [("peer-tls", &peers), ("tls", &public)].map(|(flag, authority)| {
            let pair = authority.issue_for(
                &host,
                cert_dir.path(),
                &format!("{flag}{id}"),
                Validity::Valid,
            );
            [("cert", &pair.cert), ("key", &pair.key), ("ca", &authority.ca)]
                .map(|(name, path)| format!("{prefix}{flag}-{name}={}", path.display()))
        });
        both.concat()
    };
    let first = flags(1, "--master-flag=");
    let mut dev =
        DevCluster::start_with(1, 0, &first.iter().map(String::as_str).collect::<Vec<_>>());
    let join = format!("--join={}", dev.cluster.masters()[0]);
    let [second, third, fourth] = [2, 3, 4].map(|id| {
        let member = add_master(&mut dev, id, [flags(id, "--"), vec![join.clone()]].concat());
        dev.cluster.start(member).unwrap();
        member
    });
    let (masters, ca) = (dev.cluster.masters().join(","), public.ca.display().to_string());
    let server = async |args: &[&str]| {
        let attempt = async || {
            let output =
                holdfast(&[&["--master", &masters, "--tls-ca", &ca, "server"], args].concat());
            output.status.success().then_some(()).ok_or_else(|| stderr_of(&output))
        };
        wait::until("a change of the members", DEADLINE, attempt).await.unwrap();
    };
    for id in ["2", "3", "4"] {
        server(&["promote", id]).await;
    }

    dev.cluster.stop_members(&[fourth]).await.unwrap();
    server(&["remove", "4", "--yes"]).await;
    dev.cluster.stop_members(&[FIRST_MASTER, second, third]).await.unwrap();
    fs::remove_dir_all(work_dir(&dev)).unwrap();
    for member in [second, third, fourth, FIRST_MASTER] {
        dev.cluster.start(member).unwrap();
    }
    let (code, printed) = wait_for_exit(&mut dev, FIRST_MASTER).await;
    assert!(code == 1 && printed.contains("with another data directory"), "{code}: {printed}");
    let (code, printed) = wait_for_exit(&mut dev, fourth).await;
    assert!(code == 0 && printed.contains("master 4 was removed"), "{code}: {printed}");
}
