//! Containers under runc, and the health checks of tasks.

use std::fs;
use std::net::TcpListener;

use chaos::cluster::Member;
use serde_json::{Value, json};
use test_support::authority::{Authority, Validity};

use super::registry::Registry;
use super::support::{
    Isolated, MEMORY_HOG, assert_exceeded, default_executor, is_alive, pid_of, read_when_written,
    sandbox_volume, task, with_image, with_resource, with_volumes,
};
use crate::support::harness::{DEADLINE, assert_success, free_port};
use crate::support::scheduler::unreserved;
use crate::support::wait;

const FLAGS: [&str; 2] = ["--isolation=auto", "--container-disk-watch-interval=100ms"];

fn health_check(fields: Value) -> Value {
    let mut check = json!({"delay_seconds": 0, "interval_seconds": 0.05, "grace_period_seconds": 0,
        "consecutive_failures": 1});
    check.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    check
}

async fn assert_becomes_healthy(agent: &mut Isolated, id: &str) {
    let status = agent.status(id, |status| status["healthy"].is_boolean()).await;
    assert_eq!(status["healthy"], true, "{status}");
}

#[tokio::test]
#[ignore = "system: needs root and a registry"]
async fn a_container_has_its_image_its_volumes_and_its_limits() {
    let registry = Registry::start();
    let image =
        registry.push_busybox("box:1", &["--config.env", "A=image", "--config.env", "B=image"]);
    let mut agent = Isolated::start(&FLAGS).await;
    let mut volume = agent.volume("v", 8.0).await;
    let line = format!(
        "echo $A $B $MESOS_SANDBOX $PWD $PPID; echo row > /var/db/table; touch /written; \
         ulimit -n; ! test -e {} && ! test -e /usr/bin/dpkg && ! mount -t tmpfs none /var",
        agent.dev.work_dir(0).display()
    );
    let mut first = with_resource(with_image(task("first", &line, 32.0), &image), &volume);
    first["command"]["environment"] = json!({"variables": [{"name": "B", "value": "task"}]});
    first["container"]["rlimit_info"] =
        json!({"rlimits": [{"type": "RLMT_NOFILE", "soft": 77, "hard": 99}]});
    let volumes = [sandbox_volume("/var/db", "SELF", "data")];
    let output = agent.output_of(with_volumes(first, &volumes)).await;
    assert_eq!(output, "image task /mnt/mesos/sandbox /mnt/mesos/sandbox 1\n77\n");

    volume["disk"]["volume"]["mode"] = json!("RO");
    let line = "cat data/table && ! touch data/x && ! touch /var/db/x && ! test -e /written";
    let second = with_resource(with_image(task("second", line, 32.0), &image), &volume);
    assert_eq!(agent.output_of(with_volumes(second, &volumes)).await, "row\n");

    let line = "hostname; cat /etc/hostname; grep -c '^nameserver 127' /etc/resolv.conf";
    let mut named = with_image(task("named", line, 32.0), &image);
    let variable = json!({"name": "HOLDFAST_HOSTNAME", "value": "db-0.db.holdfast"});
    named["command"]["environment"] = json!({"variables": [variable]});
    assert_eq!(agent.output_of(named).await, "db-0.db.holdfast\ndb-0.db.holdfast\n2\n");

    agent.run(with_image(task("code", "exit 7", 32.0), &image)).await;
    assert_eq!(agent.ended("code").await["message"], "Command exited with status 7");
    agent.run(with_image(task("memory", MEMORY_HOG, 48.0), &image)).await;
    assert_exceeded(&agent.ended("memory").await, "mem", "of 48 MiB");
    let hog = task("disk", "dd if=/dev/zero of=/f bs=1M count=20; sleep 1000", 64.0);
    agent.run(with_resource(with_image(hog, &image), &unreserved("disk", 8.0))).await;
    assert_exceeded(&agent.ended("disk").await, "disk", "of 8 MiB");
    agent.assert_nothing_is_left();
}

#[tokio::test]
#[ignore = "system: needs root and a registry"]
async fn the_command_and_the_user_combine_with_those_of_the_image() {
    let registry = Registry::start();
    let config = "--config.entrypoint echo --config.cmd default --config.user app \
                  --config.workingdir /etc";
    let image = registry.push_busybox("app:1", &config.split_whitespace().collect::<Vec<_>>());
    let mut agent = Isolated::start(&FLAGS).await;
    let docker = json!({"type": "DOCKER", "docker": {"image": image, "network": "HOST"}});
    let mesos = with_image(json!({}), &image)["container"].clone();
    let exec = json!({"shell": false, "value": "basename", "arguments": ["name", "/a/b"]});
    let ids = "id -u; pwd; touch $MESOS_SANDBOX/file; grep CapEff /proc/self/status";
    let cases = [
        (&mesos, json!({"shell": false}), "default\n"),
        (&mesos, json!({"shell": false, "arguments": ["own"]}), "own\n"),
        (&mesos, exec.clone(), "b\n"),
        (&docker, exec, "basename name /a/b\n"),
        (&docker, json!({"value": ids}), "41234\n/etc\nCapEff:\t0000000000000000\n"),
        (&mesos, json!({"value": "id -u", "user": "nobody"}), "65534\n"),
        (&mesos, json!({"value": "id -u", "user": "root"}), "0\n"),
    ];
    for (index, (container, command, expected)) in cases.into_iter().enumerate() {
        let mut task = task(&format!("t{index}"), "", 32.0);
        (task["container"], task["command"]) = (container.clone(), command);
        assert_eq!(agent.output_of(task).await, expected);
    }
}

#[tokio::test]
#[ignore = "system: needs root and a registry"]
async fn a_container_survives_a_new_agent_with_other_flags() {
    let registry = Registry::start();
    let image = registry.push_busybox("box:1", &[]);
    let mut agent = Isolated::start(&FLAGS).await;
    let line = "trap 'echo stopped; exit' TERM; touch /up; echo > up; while :; do sleep 0.05; done";
    let mut container = with_image(task("t", line, 32.0), &image);
    // The check sees the container's files and processes, and has no more privileges.
    let inside = "test -e /up && grep -q /dev/init /proc/1/cmdline && ! mount -t tmpfs none /etc";
    let check =
        json!({"type": "COMMAND", "command": {"value": inside}, "grace_period_seconds": 1000});
    container["health_check"] = health_check(check);
    container["kill_policy"] = json!({"grace_period": {"nanoseconds": 1_000_000_000_000_u64}});
    agent.run_group(default_executor("e"), vec![container]).await;
    assert_becomes_healthy(&mut agent, "t").await;
    let (pid, sandbox) = (pid_of(&agent.running("t").await), agent.sandbox("e").join("tasks/t"));
    read_when_written(&sandbox.join("up")).await;

    agent.kill_agent().await;
    agent.dev.cluster.set_flag(Member::Agent(0), "isolation", "posix/cpu");
    agent.dev.cluster.save().unwrap();
    assert_success(&agent.dev.resume());
    assert!(is_alive(pid));
    agent.statistics("e", |it| it["mem_limit_bytes"] == 64 << 20).await;
    // The executor keeps the isolation that it was started with.
    agent.run_group(default_executor("e"), vec![with_image(task("u", "true", 32.0), &image)]).await;
    assert_eq!(agent.ended("u").await["state"], "TASK_FINISHED");
    agent.kill("t").await;
    assert_eq!(agent.ended("t").await["state"], "TASK_KILLED");
    assert_eq!(fs::read_to_string(sandbox.join("stdout")).unwrap(), "stopped\n");
    assert!(!is_alive(pid));
    agent.assert_nothing_is_left();
}

#[tokio::test]
#[ignore = "system: needs root and a registry"]
async fn a_kill_ends_a_pull_that_hangs() {
    let registry = Registry::start();
    let mut agent = Isolated::start(&FLAGS).await;
    let silent = TcpListener::bind(("127.0.0.1", free_port())).unwrap();
    silent.set_nonblocking(true).unwrap();
    let image = format!("{}/box:1", silent.local_addr().unwrap());
    let tasks = vec![with_image(task("t", "true", 32.0), &image), task("sibling", "true", 32.0)];
    agent.run_group(default_executor("e"), tasks).await;
    let accept = async || silent.accept().map_err(|error| error.to_string());
    let _connection = wait::until("the pull", DEADLINE, accept).await.unwrap();
    // Meanwhile the executor runs other groups, whose cleanup leaves the pull alone.
    agent.run_group(default_executor("e"), vec![task("other", "true", 32.0)]).await;
    assert_eq!(agent.ended("other").await["state"], "TASK_FINISHED");
    agent.kill("t").await;
    let status = agent.ended("t").await;
    assert_eq!(status["reason"], "REASON_TASK_KILLED_DURING_LAUNCH", "{status}");
    assert_eq!(agent.ended("sibling").await["state"], "TASK_KILLED");

    let missing =
        with_image(task("missing", "true", 32.0), &format!("{}/none:1", registry.address()));
    agent.assert_launch_fails(missing, "none:1").await;
    agent.assert_nothing_is_left();
}

#[tokio::test]
#[ignore = "system: needs root and a registry"]
async fn health_checks_work_by_https_and_without_a_timeout() {
    let folder = tempfile::tempdir().unwrap();
    let pair = Authority::new(folder.path(), "ca").issue(folder.path(), "host", Validity::Valid);
    // Any server will do whose certificate the agent does not trust.
    let server = Registry::start_with_tls(&pair);
    let port: u16 = server.address().rsplit(':').next().unwrap().parse().unwrap();
    let mut agent = Isolated::start(&[]).await;
    let https =
        |path| json!({"type": "HTTP", "http": {"port": port, "scheme": "https", "path": path}});
    let unlimited = |mut check: Value| {
        check["timeout_seconds"] = json!(0);
        check
    };
    for (id, check, is_healthy) in [
        ("https", https("/v2/"), true),
        ("not-found", https("/none"), false),
        ("slow", unlimited(json!({"type": "COMMAND", "command": {"value": "sleep 0.2"}})), true),
        ("tcp", unlimited(json!({"type": "TCP", "tcp": {"port": port}})), true),
        ("unlimited-https", unlimited(https("/v2/")), true),
    ] {
        let mut task = task(id, "sleep 1000", 32.0);
        task["health_check"] = health_check(check);
        agent.run(task).await;
        let status = agent.status(id, |status| status["healthy"].is_boolean()).await;
        assert_eq!(status["healthy"], is_healthy, "{status}");
    }
}
