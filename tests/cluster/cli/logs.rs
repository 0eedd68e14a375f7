//! Tests the format and content of process logs.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::process::Child;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::{Value, json};
use test_support::ports::free_address;

use crate::support::harness::{
    DEADLINE, DevCluster, assert_success, command, holdfast, reserved, stderr_of, volume,
};
use crate::support::wait;

#[tokio::test]
async fn lines_are_json_on_request_and_name_their_term() {
    let mut dev = DevCluster::start(1, 1);
    let dir = format!("--dir={}", dev.dir().display());
    assert_success(&holdfast(&["dev", "stop", &dir]));
    dev.cluster.members().for_each(|member| fs::remove_file(dev.cluster.log(member)).unwrap());
    let start = |log_format| {
        command(&["dev", "--detach", &dir]).env("HOLDFAST_LOG_FORMAT", log_format).output()
    };
    let refused = start("xml").unwrap();
    assert_eq!(refused.status.code(), Some(2), "{}", stderr_of(&refused));
    assert_success(&start("json").unwrap());

    assert_success(&dev.resume());
    dev.call(0, "RESERVE_RESOURCES", &[reserved("disk", 64.0)]).await.expect("disk", 202, "");
    dev.call(0, "CREATE_VOLUMES", &[volume("v1", 64.0)]).await.expect("v1", 202, "");
    wait_for_log(&dev, Member::Master(0), "is back").await;
    wait_for_log(&dev, Member::Agent(0), "volume created").await;
    let line = |member, text: &str| {
        let log = fs::read_to_string(dev.cluster.log(member)).unwrap();
        let mut lines = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        lines.find(|line| line["message"].as_str().unwrap().contains(text)).expect(text)
    };
    let term = &dev.read("/api/v1/server").await["term"];
    assert_eq!(&line(Member::Master(0), "is back")["term"], term);
    let created = line(Member::Agent(0), "volume created");
    assert_eq!(&created["span"]["term"], term);
    assert_eq!(created["span"]["agent_id"], dev.agent_id(0).await);
}

#[test]
fn only_the_journal_gets_priorities_in_place_of_times() {
    for (is_journal, expected) in
        [(true, ["<4> WARN ", "<3>holdfast: "]), (false, ["2", "holdfast: "])]
    {
        let log = tempfile::NamedTempFile::new().unwrap();
        let file = log.as_file().metadata().unwrap();
        let stream = format!("{}:{}", file.dev(), file.ino() + u64::from(!is_journal));
        // The variable gives a warning, and the missing --work-dir an error.
        let mut process = command(&["stop-tasks"]);
        process.env("MESOS_UNKNOWN", "1").env("JOURNAL_STREAM", stream);
        assert_eq!(process.stderr(log.reopen().unwrap()).status().unwrap().code(), Some(2));
        let text = fs::read_to_string(&log).unwrap();
        assert_eq!(text.lines().count(), 2, "{text}");
        assert!(text.lines().zip(expected).all(|(line, start)| line.starts_with(start)), "{text}");
    }
}

#[tokio::test]
async fn graceful_agent_shutdown_logs_no_warning() {
    let dev = DevCluster::start(1, 3);
    assert_success(&holdfast(&["dev", "stop", &format!("--dir={}", dev.dir().display())]));
    for agent in 0..3 {
        let log = fs::read_to_string(dev.cluster.log(Member::Agent(agent))).unwrap();
        let (_, last) = log.split_once("the agent stops").unwrap();
        assert!(!last.contains("WARN"), "{last}");
    }
}

/// Waits until a process's log contains `text`, and returns the log.
async fn wait_for_log(dev: &DevCluster, member: Member, text: &str) -> String {
    let probe = async || {
        let log = fs::read_to_string(dev.cluster.log(member)).unwrap();
        if log.contains(text) { Ok(log) } else { Err("not yet".to_owned()) }
    };
    wait::until(text, DEADLINE, probe).await.unwrap()
}

#[tokio::test]
async fn leader_logs_the_loss_of_its_quorum() {
    let dev = DevCluster::start(3, 0);
    let leader = Member::Master(dev.leader().await);
    for other in dev.cluster.members().filter(|member| *member != leader) {
        dev.cluster.signal(other, Signal::KILL).unwrap();
    }
    wait_for_log(&dev, leader, "lost contact with a quorum").await;
}

#[tokio::test]
async fn newline_in_a_label_is_escaped_in_the_log() {
    let dev = DevCluster::start(1, 1);
    for (kind, mut resource) in
        [("RESERVE_RESOURCES", reserved("disk", 64.0)), ("CREATE_VOLUMES", volume("v1", 64.0))]
    {
        resource["reservations"][0]["labels"] = json!({"labels": [{"key": "a\nforged"}]});
        dev.call(0, kind, &[resource]).await.expect(kind, 202, "");
    }
    let log = wait_for_log(&dev, Member::Master(0), "forged").await;
    assert!(log.contains(r"a\nforged") && !log.contains("\nforged"), "{log}");
}

/// A process whose standard output and standard error are full.
struct Blocked {
    process: Child,
    reader: UnixStream,
}

impl Blocked {
    fn start(arguments: &[&str]) -> Self {
        let (mut writer, reader) = UnixStream::pair().unwrap();
        writer.set_nonblocking(true).unwrap();
        while writer.write(b"\n").is_ok() {}
        writer.set_nonblocking(false).unwrap();
        reader.set_read_timeout(Some(DEADLINE)).unwrap();
        let output = || OwnedFd::from(writer.try_clone().unwrap());
        let process = command(arguments).stdout(output()).stderr(output()).spawn().unwrap();
        Self { process, reader }
    }
}

impl Drop for Blocked {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

#[tokio::test]
async fn a_blocked_log_stops_neither_a_server_nor_its_exit() {
    let client = reqwest::Client::builder().no_proxy().timeout(DEADLINE).build().unwrap();
    for (kind, flag) in [("master", "--peer-listen"), ("agent", "--master")] {
        let (dir, address, other) = (tempfile::tempdir().unwrap(), free_address(), free_address());
        let work_dir = dir.path().to_str().unwrap();
        let mut arguments = vec![kind, "--listen", &address, "--work-dir", work_dir, flag, &other];
        let peers = format!("--peers=1={other}");
        if kind == "master" {
            arguments.extend(["--id=1", &peers]);
        }
        let server = Blocked::start(&arguments);
        let get = async |path: &str| {
            let text =
                async { client.get(format!("http://{address}{path}")).send().await?.text().await };
            text.await.map_err(|error| error.to_string())
        };
        wait::until("the start", DEADLINE, async || get("/health").await).await.unwrap();
        // Each call logs a line.
        for _ in 0..8_200 {
            get("/logging/toggle?level=0&duration=1secs").await.unwrap();
        }
        let metrics = get("/metrics").await.unwrap();
        let name = format!("\n{kind}_log_lines_dropped_total ");
        assert!(!metrics.split_once(&name).unwrap().1.starts_with('0'), "{metrics}");
        let mut lines = BufReader::new(&server.reader).lines();
        assert!(lines.any(|line| line.unwrap().contains("dropped log lines")));

        // Its port is taken.
        let mut second = Blocked::start(&arguments);
        let exit = async || second.process.try_wait().unwrap().ok_or_else(String::new);
        assert_eq!(wait::until("the exit", DEADLINE, exit).await.unwrap().code(), Some(1));
    }
}
