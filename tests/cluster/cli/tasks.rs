//! Tests `holdfast run` and `holdfast task logs|inspect|kill`. `containers/exec.rs` tests `exec`.

use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use rustix::process::{Pid, kill_process};
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster, assert_success, command, stderr_of};
use crate::support::scheduler::{Framework, launch, unreserved};
use crate::support::wait;

/// A shell command that waits until the test creates `go` in the directory `$1`.
pub(crate) const AWAIT_GO: &str = "until [ -e $1/go ]; do sleep 0.02; done";

/// Builds a command for this cluster from words, and an optional shell script after `--`.
pub(crate) fn cli(dev: &DevCluster, words: &str, script: Option<&str>) -> Command {
    let mut cli = command(&["--master", &dev.cluster.masters().join(",")]);
    cli.args(words.split_whitespace());
    if let Some(script) = script {
        cli.args(["--", "sh", "-c", script, "sh"]).arg(dev.dir());
    }
    cli
}

pub(crate) fn output(dev: &DevCluster, words: &str, script: Option<&str>) -> Output {
    cli(dev, words, script).output().unwrap()
}

/// Returns the standard output of a command that must succeed.
pub(crate) fn printed(dev: &DevCluster, words: &str, script: Option<&str>) -> String {
    let output = output(dev, words, script);
    assert_success(&output);
    String::from_utf8(output.stdout).unwrap()
}

/// Asserts that a command fails with this code and message.
pub(crate) fn assert_fails(output: &Output, code: i32, part: &str) {
    let message = stderr_of(output);
    assert!(output.status.code() == Some(code) && message.contains(part), "{output:?}");
}

/// A running command whose output is read line by line. Dropping it kills it.
pub(crate) struct Background {
    pub(crate) child: Child,
    stdout: Receiver<String>,
    stderr: Receiver<String>,
}

fn lines_of(pipe: impl Read + Send + 'static) -> Receiver<String> {
    let (sender, lines) = mpsc::channel();
    let mut all = BufReader::new(pipe).lines().map_while(Result::ok);
    std::thread::spawn(move || all.try_for_each(|line| sender.send(line)));
    lines
}

impl Background {
    pub(crate) fn start(mut command: Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let stdout = lines_of(child.stdout.take().unwrap());
        Self { stderr: lines_of(child.stderr.take().unwrap()), stdout, child }
    }

    /// Returns the next line, or `None` at the end of the output.
    pub(crate) fn next_line(&self) -> Option<String> {
        match self.stdout.recv_timeout(DEADLINE) {
            Err(RecvTimeoutError::Timeout) => panic!("no output; {}", self.errors()),
            line => line.ok(),
        }
    }

    pub(crate) fn line(&self) -> String {
        self.next_line().unwrap_or_else(|| panic!("the output has ended; {}", self.error_line()))
    }

    pub(crate) fn error_line(&self) -> String {
        self.stderr.recv_timeout(DEADLINE).unwrap_or_default()
    }

    fn errors(&self) -> String {
        self.stderr.try_iter().collect::<Vec<_>>().join("\n")
    }

    pub(crate) fn type_text(&mut self, text: &str) {
        self.child.stdin.as_mut().unwrap().write_all(text.as_bytes()).unwrap();
    }

    pub(crate) fn signal(&self, signal: rustix::process::Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Waits for the end of the output, and returns the exit code.
    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        while self.next_line().is_some() {}
        self.child.wait().unwrap().code()
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _exited = self.child.kill();
        let _reaped = self.child.wait();
    }
}

pub(crate) async fn restart_agent(dev: &mut DevCluster) {
    dev.cluster.terminate(&[Member::Agent(0)], &[Signal::KILL]).await.unwrap();
    dev.cluster.start(Member::Agent(0)).unwrap();
    let address = dev.cluster.layout().agents[0].http.clone();
    let state = async || dev.client.get(&address, "/state").await;
    wait::until("the agent's recovery", DEADLINE, state).await.unwrap();
}

fn go(dev: &DevCluster) {
    std::fs::write(dev.dir().join("go"), "").unwrap();
}

fn data(dev: &DevCluster, words: &str) -> Value {
    serde_json::from_str(&printed(dev, &format!("{words} -o json"), None)).unwrap()
}

#[test]
fn run_streams_output_and_returns_the_exit_code() {
    let dev = DevCluster::start(1, 1);
    let ran =
        output(&dev, "run -e WHO=you", Some(r"printf 'hello %s\377' $WHO; echo oh >&2; exit 7"));
    assert_eq!(ran.stdout, b"hello you\xff");
    assert_eq!((ran.status.code(), stderr_of(&ran).as_str()), (Some(7), "oh\n"));
    assert_fails(&output(&dev, "run", Some("kill -SEGV $$")), 139, "Segmentation fault");
    assert_fails(&output(&dev, "run -- no-such-program", None), 1, "ended (failed)");
    let pending = output(&dev, "run --cpus 999 --pending-timeout 1s", Some("true"));
    assert_fails(&pending, 1, "the task needs cpus 999; agent S0 offers cpus");

    printed(&dev, "reservation create --agent S0 --role db --resources disk:64", None);
    printed(&dev, "volume create --agent S0 --role db --id v --size 64 --path data --wait", None);
    printed(&dev, "run --volume v", Some("echo kept > data/file"));
    assert_eq!(printed(&dev, "run --volume v", Some("cat data/file")), "kept\n");
    assert_fails(&output(&dev, "run --volume w", Some("true")), 1, "volume 'w'");

    let script = "trap 'echo bye; exit' TERM; echo up; while true; do sleep 1; done";
    let mut run = Background::start(cli(&dev, "run", Some(script)));
    assert_eq!(run.line(), "up");
    run.signal(rustix::process::Signal::INT);
    assert_eq!((run.line().as_str(), run.exit_code()), ("bye", Some(130)));
    assert_eq!(data(&dev, "framework list"), json!([]));
    assert_eq!(data(&dev, "task list"), json!([]));
    dev.assert_no_errors();
}

#[tokio::test]
async fn run_survives_the_loss_of_its_leader_and_a_restart_of_its_agent() {
    let mut dev = DevCluster::start(3, 1);
    let script = format!("echo before; {AWAIT_GO}; echo after; exit 3");
    let mut run = Background::start(cli(&dev, "run", Some(&script)));
    assert_eq!(run.line(), "before");
    let leader = Member::Master(dev.leader().await);
    dev.cluster.terminate(&[leader], &[Signal::KILL]).await.unwrap();
    restart_agent(&mut dev).await;
    go(&dev);
    assert_eq!((run.line().as_str(), run.next_line(), run.exit_code()), ("after", None, Some(3)));
}

#[tokio::test]
async fn a_task_is_inspected_followed_and_killed_by_name() {
    let mut dev = DevCluster::start_with(1, 1, &["--master-flag=audit-trail-mb=8"]);
    let mut framework = Framework::subscribe(&dev, "db").await;
    for id in ["old", "new"] {
        let offer = framework.offers().await.remove(0);
        let resources = [unreserved("cpus", 0.1), unreserved("mem", 32.0)];
        let script = format!("echo one; echo {id}; echo bad >&2; [ {id} = new ] && exec sleep 999");
        let mut operation = launch(id, &offer, &resources, &script);
        operation["launch"]["task_infos"][0]["name"] = json!("db-0");
        // Until the REVIVE, because an offer would be lost among the statuses.
        framework.call("SUPPRESS", "suppress", json!({})).await;
        framework.accept(&[&offer], &[operation]).await;
        framework
            .wait_for_state(id, if id == "old" { "TASK_FAILED" } else { "TASK_RUNNING" })
            .await;
        framework.call("REVIVE", "revive", json!({})).await;
    }
    let mut follower = Background::start(cli(&dev, "task logs -f db-0", None));
    assert_eq!([follower.line(), follower.line()], ["one", "new"]);
    assert_eq!(printed(&dev, "task logs --previous -n 1 db-0", None), "old\n");
    assert_eq!(printed(&dev, "task logs --stderr old", None), "bad\n");
    assert_eq!(data(&dev, "task inspect db-0")["id"], "new");
    assert!(printed(&dev, "task inspect old", None).contains("Command exited with status 1"));
    assert_fails(&output(&dev, "task logs db-1", None), 1, "no task matches 'db-1'");

    assert_eq!(printed(&dev, "task kill --dry-run db-0", None), "task new would be killed\n");
    assert_eq!(printed(&dev, "task kill --wait db-0", None), "task new has ended\n");
    framework.wait_for_state("new", "TASK_KILLED").await;
    assert_eq!(follower.exit_code(), Some(0));
    assert_fails(&output(&dev, "task kill db-0", None), 5, "task new is already killed");
    let is_audited = async || {
        let audit = data(&dev, "audit list");
        let is_kill = |entry: &Value| entry["call"] == "KILL" && entry["outcome"] == "accepted";
        audit.as_array().unwrap().iter().any(is_kill).then_some(()).ok_or(audit.to_string())
    };
    wait::until("the audit entry", DEADLINE, is_audited).await.unwrap();

    restart_agent(&mut dev).await;
    assert_eq!(printed(&dev, "task logs -f db-0", None), "one\nnew\n");
}

#[test]
fn kill_needs_its_own_rule_where_teardown_is_restricted() {
    let dev = DevCluster::start(1, 1);
    let mut run = Background::start(cli(&dev, "run", Some("echo $MESOS_TASK_ID; exec sleep 999")));
    let kill = format!("task kill {}", run.line());
    let (any, none) = (json!({"type": "ANY"}), json!({"type": "NONE"}));
    let mut acls = json!({
        "manage_acls": [{"principals": any, "acls": any}],
        "teardown_frameworks": [{"principals": any, "framework_principals": none}],
    });
    let set = |acls: &Value| {
        let file = dev.dir().join("acls.json");
        std::fs::write(&file, acls.to_string()).unwrap();
        printed(&dev, &format!("auth acls --set {}", file.display()), None);
    };
    set(&acls);
    assert_fails(&output(&dev, &kill, None), 1, "it needs a rule in 'kill_tasks' (403)");
    acls["kill_tasks"] = json!([{"principals": any, "users": any}]);
    set(&acls);
    printed(&dev, &kill, None);
    assert_eq!(run.exit_code(), Some(143));
}

#[test]
fn logs_are_complete_across_rotations() {
    let flags =
        ["--agent-flag=container-log-max-size=1KB", "--agent-flag=container-log-max-files=99"];
    let dev = DevCluster::start_with(1, 1, &flags);
    let script = format!("echo $MESOS_TASK_ID; {AWAIT_GO}; seq 5000");
    let run = Background::start(cli(&dev, "run", Some(&script)));
    let id = run.line();
    go(&dev);
    let numbers: Vec<String> = (1..=5000).map(|number| number.to_string()).collect();
    assert_eq!(std::iter::from_fn(|| run.next_line()).collect::<Vec<_>>(), numbers);
    let tail = printed(&dev, &format!("task logs -n 4000 {id}"), None);
    assert_eq!(tail.lines().collect::<Vec<_>>(), numbers[1000..]);
}
