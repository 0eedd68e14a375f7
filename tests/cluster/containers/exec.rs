//! Tests `holdfast task exec` and the agent's calls for nested containers.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use chaos::cluster::process;
use proto::recordio::{self, Decoder};
use reqwest::Method;
use serde_json::{Value, json};

use super::registry::Registry;
use super::support::Isolated;
use crate::cli::tasks::{Background, assert_fails, cli, output, printed, restart_agent};
use crate::support::harness::{DEADLINE, DevCluster, stderr_of, without_holdfast_env};
use crate::support::request::{HttpResponse, send_once};
use crate::support::scheduler::{Framework, launch, unreserved};
use crate::support::wait;

/// Prints the pids of a command and of a daemon that it starts, and waits.
const WITH_DAEMON: &str = "(setsid sleep 999 >/dev/null 2>&1 & echo $!); echo $$; exec sleep 999";

/// Starts a task with `holdfast run` and returns it with its id.
fn start_task(dev: &DevCluster, flags: &str) -> (Background, String) {
    let script = "echo mine > file; echo $MESOS_TASK_ID; exec sleep 999";
    let run = Background::start(cli(dev, &format!("run -e COLOUR=red {flags}"), Some(script)));
    let id = run.line();
    // The output can arrive before the masters have recorded the state.
    let is_running = || printed(dev, &format!("task inspect {id}"), None).contains(" running\n");
    assert!((0..1000).any(|_| is_running()));
    (run, id)
}

async fn wait_until_gone(pids: &[String]) {
    let is_gone = |pid: &String| process::start_time(pid.parse().unwrap()).is_none();
    let check = async || pids.iter().all(is_gone).then_some(()).ok_or(format!("{pids:?} run"));
    wait::until("the end of the processes", DEADLINE, check).await.unwrap();
}

/// Sends a JSON call to the agent. `argument` goes under the call's name.
async fn call(dev: &DevCluster, kind: &str, argument: Value, token: &str) -> HttpResponse {
    let body = json!({"type": kind, kind.to_lowercase(): argument}).to_string();
    let headers = [("content-type", "application/json"), ("authorization", token)];
    let address = &dev.cluster.layout().agents[0].http;
    send_once(Method::POST, address, "/api/v1", &headers, &body).await.unwrap()
}

/// Sends ATTACH_CONTAINER_INPUT with these `ProcessIO` messages.
async fn send_input(dev: &DevCluster, id: &Value, messages: &[Value]) -> HttpResponse {
    let first = json!({"type": "CONTAINER_ID", "container_id": id});
    let rest = messages.iter().map(|message| json!({"type": "PROCESS_IO", "process_io": message}));
    let record = |input: Value| {
        let call = json!({"type": "ATTACH_CONTAINER_INPUT", "attach_container_input": input});
        String::from_utf8(recordio::frame(call.to_string().as_bytes()).to_vec()).unwrap()
    };
    let body: String = [first].into_iter().chain(rest).map(record).collect();
    let headers =
        [("content-type", "application/recordio"), ("message-content-type", "application/json")];
    let address = &dev.cluster.layout().agents[0].http;
    send_once(Method::POST, address, "/api/v1", &headers, &body).await.unwrap()
}

fn stdin(text: &str) -> Value {
    json!({"type": "DATA", "data": {"type": "STDIN", "data": BASE64.encode(text)}})
}

/// Returns the standard output in a complete stream of JSON records.
fn stdout_of(stream: &HttpResponse) -> String {
    let records = Decoder::new(1 << 20).push(stream.text.as_bytes()).unwrap();
    let messages = records.iter().map(|record| serde_json::from_slice::<Value>(record).unwrap());
    let chunks = messages.filter(|message| message["data"]["type"] == "STDOUT");
    let bytes = chunks.flat_map(|it| BASE64.decode(it["data"]["data"].as_str().unwrap()).unwrap());
    String::from_utf8(bytes.collect()).unwrap()
}

#[test]
fn exec_passes_streams_and_the_exit_code() {
    let dev = DevCluster::start(1, 1);
    let (_run, id) = start_task(&dev, "");
    let exec = format!("task exec {id}");
    let ran = output(&dev, &exec, Some("cat - file; echo $COLOUR >/dev/stderr; exit 9"));
    assert_eq!((ran.stdout.as_slice(), stderr_of(&ran).as_str()), (&b"mine\n"[..], "red\n"));
    assert_eq!(ran.status.code(), Some(9));
    assert_eq!(output(&dev, &exec, Some("kill -TERM $$")).status.code(), Some(143));
    assert_fails(&output(&dev, &format!("{exec} -- no-such-program"), None), 1, "no-such-program");
    assert_fails(
        &output(&dev, &format!("{exec} -u nobody"), Some("id")),
        1,
        "without a credential",
    );

    // More than all buffers hold, in both directions at once.
    let bytes: Vec<u8> = (0..8_000_000_u32).map(|n| n.to_le_bytes()[1]).collect();
    let file = dev.dir().join("input");
    fs::write(&file, &bytes).unwrap();
    for (script, expected) in [("cat", &bytes[..]), ("head -c 3", &bytes[..3])] {
        let mut command = cli(&dev, &format!("{exec} -i"), Some(script));
        let ran = command.stdin(fs::File::open(&file).unwrap()).output().unwrap();
        assert!(ran.status.success() && ran.stdout == expected, "{script}: {}", stderr_of(&ran));
    }
    dev.assert_no_errors();
}

#[test]
#[ignore = "system: needs script"]
fn exec_on_a_terminal_follows_its_size_and_passes_ctrl_c() {
    let dev = DevCluster::start(1, 1);
    let (_run, id) = start_task(&dev, "");
    let inner = "trap 'stty size' WINCH; trap 'exit 42' INT; stty size </dev/tty
                 while true; do sleep 0.05; done";
    let (program, master) = (env!("CARGO_BIN_EXE_holdfast"), &dev.cluster.masters()[0]);
    let line = format!(
        "tty; stty rows 30 cols 100; {program} --master {master} task exec -it {id} -- \
         sh -c \"$INNER\"; echo code $?=$(stty -a | grep -o -- '-*icanon')"
    );
    test_support::require::programs(&["script"]);
    let mut script = Command::new("script");
    without_holdfast_env(&mut script).args(["-qfec", &line, "/dev/null"]);
    script.env("INNER", inner).env("SHELL", "/bin/sh");
    let mut terminal = Background::start(script);
    let device = terminal.line();
    assert_eq!(terminal.line().trim(), "30 100");
    assert!(
        Command::new("stty").args(["-F", device.trim(), "rows", "40"]).status().unwrap().success()
    );
    assert_eq!(terminal.line().trim(), "40 100");
    terminal.type_text("\x03");
    let last = terminal.line();
    assert!(last.trim().ends_with("code 42=icanon"), "{last}");
}

#[tokio::test]
async fn a_session_ends_with_its_connection_its_agent_and_its_task() {
    let mut dev = DevCluster::start(1, 1);
    let (_run, id) = start_task(&dev, "");
    let session = |dev: &DevCluster| {
        let exec = Background::start(cli(dev, &format!("task exec {id}"), Some(WITH_DAEMON)));
        let pids = [exec.line(), exec.line()];
        (exec, pids)
    };
    let (exec, pids) = session(&dev);
    drop(exec);
    wait_until_gone(&pids).await;

    let (mut exec, pids) = session(&dev);
    restart_agent(&mut dev).await;
    wait_until_gone(&pids).await;
    assert_eq!(exec.exit_code(), Some(4));
    assert!(exec.error_line().contains("the session broke off"));

    let (mut exec, pids) = session(&dev);
    printed(&dev, &format!("task kill {id} --wait"), None);
    assert_eq!(exec.exit_code(), Some(137));
    assert!(exec.error_line().contains("the task has ended"));
    wait_until_gone(&pids).await;
    assert_fails(&output(&dev, &format!("task exec {id}"), Some("true")), 5, "not running");
}

#[tokio::test]
async fn nested_containers_by_json_calls() {
    let dev = DevCluster::start(1, 1);
    let mut framework = Framework::subscribe(&dev, "db").await;
    let offer = framework.offers().await.remove(0);
    let resources = [unreserved("cpus", 0.1), unreserved("mem", 32.0)];
    framework.accept(&[&offer], &[launch("t", &offer, &resources, "exec sleep 999")]).await;
    let status = framework.wait_for_state("t", "TASK_RUNNING").await;
    let parent = &status["container_status"]["container_id"];
    let id = json!({"value": "one", "parent": parent});
    let named = json!({"container_id": id});
    let send = async |kind: &str, argument: &Value| call(&dev, kind, argument.clone(), "").await;

    let variables = json!({"variables": [{"name": "A", "value": "b"}]});
    let command = json!({"value": "tr a-z A-Z; exec sleep 999", "environment": variables});
    let start = json!({"container_id": id, "command": command});
    assert_eq!(send("LAUNCH_NESTED_CONTAINER", &start).await.status, 200);
    assert_eq!(send("LAUNCH_CONTAINER", &start).await.status, 202);
    assert_eq!(send_input(&dev, &id, &[stdin("hello\n"), stdin("")]).await.status, 200);
    let script = "until grep HELLO containers/one/stdout; do sleep 0.02; done; echo $A";
    let inner =
        json!({"container_id": {"value": "two", "parent": id}, "command": {"value": script}});
    assert_eq!(stdout_of(&send("LAUNCH_NESTED_CONTAINER_SESSION", &inner).await), "HELLO\nb\n");
    send("REMOVE_CONTAINER", &named).await.expect("running", 500, "it is running");
    let terminate = json!({"container_id": id, "signal": 15});
    assert_eq!(send("KILL_NESTED_CONTAINER", &terminate).await.status, 200);
    for kind in ["WAIT_NESTED_CONTAINER", "WAIT_CONTAINER"] {
        let expected = json!({"type": kind, kind.to_lowercase(): {"exit_status": 15}});
        assert_eq!(send(kind, &named).await.json(), expected);
    }
    assert_eq!(stdout_of(&send("ATTACH_CONTAINER_OUTPUT", &named).await), "HELLO\n");
    assert_eq!(send("REMOVE_NESTED_CONTAINER", &named).await.status, 200);
    assert_eq!(printed(&dev, "task exec t -- ls containers", None), "");

    let with = |key: &str, value: Value| {
        let mut changed = start.clone();
        changed[key] = value;
        changed
    };
    let below = |value: &str, parent: &Value| json!({"value": value, "parent": parent});
    let host = json!({"type": "MESOS", "hostname": "h"});
    let uris = json!({"value": "true", "uris": [{"value": "/etc/hosts"}]});
    for (argument, status, part) in [
        (with("container_id", json!({"value": "alone"})), 501, "Standalone containers"),
        (with("container_id", below("..", parent)), 400, "'container_id' is invalid"),
        (with("container_id", below("x", &json!({"value": "y"}))), 404, "y cannot be found"),
        (with("resources", json!(resources)), 400, "'resources' is not supported"),
        (with("container", host), 400, "'container.hostname' is not supported"),
        (with("command", uris), 400, "'command.uris' is not supported"),
    ] {
        send("LAUNCH_CONTAINER", &argument).await.expect(part, status, part);
    }
    send("WAIT_CONTAINER", &named).await.expect("removed", 404, "cannot be found");
    send("ATTACH_CONTAINER_INPUT", &json!({})).await.expect("plain", 415, "application/recordio");
    dev.assert_no_errors();
}

#[tokio::test]
async fn exec_and_logs_find_one_task_of_a_group() {
    let dev = DevCluster::start(1, 1);
    let mut framework = Framework::subscribe(&dev, "db").await;
    let offer = framework.offers().await.remove(0);
    let resources = ["cpus", "mem", "disk"]
        .map(|name| unreserved(name, if name == "cpus" { 0.1 } else { 32.0 }));
    let tasks = ["a", "b"].map(|id| {
        json!({"name": id, "task_id": {"value": id}, "agent_id": offer["agent_id"],
            "resources": resources, "command": {"value": format!("echo I am {id}; sleep 999")}})
    });
    let executor =
        json!({"type": "DEFAULT", "executor_id": {"value": "e"}, "resources": resources});
    let group = json!({"executor": executor, "task_group": {"tasks": tasks}});
    framework.accept(&[&offer], &[json!({"type": "LAUNCH_GROUP", "launch_group": group})]).await;
    framework.wait_for_state("b", "TASK_RUNNING").await;
    assert_eq!(Background::start(cli(&dev, "task logs -f b", None)).line(), "I am b");
    assert_eq!(
        printed(&dev, "task exec b", Some("echo $MESOS_TASK_ID; cat stdout")),
        "b\nI am b\n"
    );
}

fn write(folder: &Path, name: &str, content: &Value) -> String {
    fs::write(folder.join(name), content.to_string()).unwrap();
    folder.join(name).display().to_string()
}

#[test]
fn an_open_port_of_an_agent_with_a_credential_refuses_exec() {
    let folder = tempfile::tempdir().unwrap();
    let credential = write(folder.path(), "agent", &json!({"principal": "a", "secret": "s"}));
    let dev = DevCluster::start_with(1, 1, &[&format!("--agent-flag=credential={credential}")]);
    let (_run, id) = start_task(&dev, "");
    let refused = output(&dev, &format!("task exec {id}"), Some("true"));
    assert_fails(&refused, 1, "start it with --authenticate-http-readwrite");
}

#[tokio::test]
async fn acls_govern_clients_and_a_token_opens_only_its_executor() {
    let folder = tempfile::tempdir().unwrap();
    let [ops, guest] = ["ops", "guest"].map(|name| json!({"principal": name, "secret": "s"}));
    let all = write(folder.path(), "all", &json!({"credentials": [ops, guest]}));
    let acls = json!({"access_sandboxes": [
        {"principals": {"values": ["guest"]}, "users": {"type": "NONE"}},
    ]});
    let flags = [
        format!("http-credentials={all}"),
        format!("acls={}", write(folder.path(), "acls", &acls)),
        "authenticate-http-readwrite=true".to_owned(),
        "authenticate-http-executors=true".to_owned(),
    ]
    .map(|flag| format!("--agent-flag={flag}"));
    let dev = DevCluster::start_with(1, 1, &flags.each_ref().map(String::as_str));
    let searchable = fs::Permissions::from_mode(0o711);
    fs::set_permissions(dev.dir().parent().unwrap(), searchable).unwrap();
    let (_run, id) = start_task(&dev, "--user nobody");
    let exec = |who: &Value, flags: &str| {
        let file = write(folder.path(), "own", who);
        output(&dev, &format!("task exec {id} --agent-credential {file} {flags} -- id -un"), None)
    };
    assert_fails(&output(&dev, &format!("task exec {id} -- id"), None), 1, "--agent-credential");
    assert_fails(&exec(&guest, ""), 1, "launch_nested_container_sessions_under_parent_with_user");
    assert!(exec(&ops, "").status.success());
    if rustix::process::geteuid().is_root() {
        assert_eq!(exec(&ops, "").stdout, b"nobody\n");
        assert_eq!(exec(&ops, "-u root").stdout, b"root\n");
    }

    let mut framework = Framework::subscribe(&dev, "db").await;
    let offer = framework.offers().await.remove(0);
    let resources = [unreserved("cpus", 0.1), unreserved("mem", 32.0)];
    let saved = folder.path().join("token");
    let script = format!(
        "echo $MESOS_CONTAINER_ID $MESOS_EXECUTOR_AUTHENTICATION_TOKEN > new; mv new {}; sleep 999",
        saved.display()
    );
    let task = json!({"name": "t", "task_id": {"value": "t"}, "agent_id": offer["agent_id"],
        "resources": resources,
        "executor": {"executor_id": {"value": "e"}, "command": {"value": script}}});
    let operation = json!({"type": "LAUNCH", "launch": {"task_infos": [task]}});
    framework.accept(&[&offer], &[operation]).await;
    let read = async || {
        fs::read_to_string(&saved).ok().filter(|it| it.ends_with('\n')).ok_or(String::new())
    };
    let saved = wait::until("the token", DEADLINE, read).await.unwrap();
    let (container, token) = saved.trim().split_once(' ').unwrap();
    let token = format!("Bearer {token}");
    let session = async |parent: &str, command: Value| {
        let id = json!({"value": "x", "parent": {"value": parent}});
        let argument = json!({"container_id": id, "command": command});
        call(&dev, "LAUNCH_NESTED_CONTAINER_SESSION", argument, &token).await
    };
    let command = json!({"value": "echo $MESOS_EXECUTOR_ID"});
    session("other", command.clone()).await.expect("other", 403, "another executor's container");
    // The executor may run before its supervisor has recorded it.
    let own = async || {
        Some(session(container, command.clone()).await)
            .filter(|it| it.status != 404)
            .ok_or(String::new())
    };
    assert_eq!(stdout_of(&wait::until("a session", DEADLINE, own).await.unwrap()), "e\n");
    let as_nobody = json!({"value": "true", "user": "nobody"});
    session(container, as_nobody).await.expect("user", 403, "another user");
    assert_eq!(call(&dev, "GET_STATE", Value::Null, &token).await.status, 401);
}

#[tokio::test]
#[ignore = "system: needs root and a registry"]
async fn exec_enters_the_cgroup_and_the_image_of_a_task() {
    let registry = Registry::start();
    let image = registry.push_busybox("box:1", &[]);
    let isolated = Isolated::start(&["--isolation=auto", &registry.flag()]).await;
    let dev = &isolated.dev;
    printed(dev, &format!("framework teardown --yes {}", isolated.framework.id), None);
    for flags in [String::new(), format!("--image {image}")] {
        let facts = "grep :memory: /proc/self/cgroup || cat /proc/self/cgroup
                     readlink /proc/self/ns/mnt; readlink /proc/self/ns/pid";
        let script = format!("({facts}) > facts; echo $MESOS_TASK_ID; exec sleep 999");
        let run = Background::start(cli(dev, &format!("run {flags}"), Some(&script)));
        let exec = format!("task exec {}", run.line());
        let compare = format!("({facts}) | cmp - facts && test -t 1 && echo same");
        let same = async || {
            let ran = output(dev, &format!("{exec} -t"), Some(&compare));
            (ran.stdout == b"same\r\n").then_some(()).ok_or(format!("{ran:?}"))
        };
        wait::until("a running task", DEADLINE, same).await.unwrap();
        let mut session = Background::start(cli(dev, &exec, Some("echo up; exec sleep 999")));
        assert_eq!(session.line(), "up");
        printed(dev, &exec.replace("exec", "kill --wait"), None);
        assert_eq!(session.exit_code(), Some(137));
    }
    assert_eq!(call(dev, "PRUNE_IMAGES", json!({}), "").await.status, 200);
}
