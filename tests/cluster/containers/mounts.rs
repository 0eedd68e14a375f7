//! Volumes as mounts, and what a task sees of the agent's files.

use std::fs;

use serde_json::{Value, json};

use super::support::{
    Isolated, default_executor, read_when_written, sandbox_volume, task, until_exists,
    with_resource, with_volumes,
};

const FLAGS: [&str; 1] = ["--isolation=filesystem/linux"];

fn host_volume(container_path: &str, path: &std::path::Path, mode: &str) -> Value {
    json!({"container_path": container_path, "mode": mode,
        "source": {"type": "HOST_PATH", "host_path": {"path": path}}})
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn a_task_sees_its_own_volume_and_nothing_else_of_the_agent() {
    let mut agent = Isolated::start(&FLAGS).await;
    let (mut own, _other) = (agent.volume("own", 8.0).await, agent.volume("other", 8.0).await);
    let (work_dir, above) = (agent.dev.work_dir(0).to_owned(), agent.dev.dir());
    let through_host = work_dir.strip_prefix(&above).unwrap().display();
    let line = format!(
        "echo here > data/file; mountpoint -q data && ls {0} host/{through_host} && ! touch {0}/x",
        work_dir.display()
    );
    let writer = with_resource(task("writer", &line, 32.0), &own);
    let listing = agent.output_of(with_volumes(writer, &[host_volume("host", &above, "RO")])).await;
    let names: Vec<&str> =
        listing.lines().filter(|it| !it.is_empty() && !it.ends_with(':')).collect();
    assert!(!names.is_empty() && names.iter().all(|name| *name == "slaves"), "{listing}");
    assert_eq!(fs::read_to_string(agent.volume_path("own").join("file")).unwrap(), "here\n");

    own["disk"]["volume"]["mode"] = json!("RO");
    let line = "cat data/file && ! touch data/new && ! touch alias/new && ls ../../..";
    let reader = with_resource(task("reader", line, 32.0), &own);
    let reader = with_volumes(reader, &[sandbox_volume("alias", "SELF", "data")]);
    assert_eq!(agent.output_of(reader).await, "here\nreader\n");

    let other = host_volume("x", &agent.volume_path("other"), "RW");
    let intruder = with_volumes(task("intruder", "true", 32.0), &[other]);
    agent.assert_launch_fails(intruder, "which the agent hides from tasks").await;
    agent.assert_nothing_is_left();
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn a_mounted_volume_can_be_browsed_through_the_sandbox() {
    let mut agent = Isolated::start(&FLAGS).await;
    let volume = agent.volume("v", 8.0).await;
    agent.run(with_resource(task("t", "echo here > data/file; sleep 1000", 32.0), &volume)).await;
    read_when_written(&agent.volume_path("v").join("file")).await;
    let path = format!("/framework/{}/executor/t/latest/data/file", agent.framework.id);
    let query = format!("/files/download?path={path}");
    assert_eq!(agent.dev.client.text(&agent.agent_address(), &query).await.unwrap(), "here\n");
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn host_paths_sandbox_paths_secrets_and_rlimits() {
    let mut agent = Isolated::start(&FLAGS).await;
    let host = tempfile::tempdir().unwrap();
    let file = host.path().join("file");
    fs::write(&file, "host\n").unwrap();
    let secret = json!({"type": "VALUE", "value": {"data": "dG9wIHNlY3JldAo="}});
    let secret = json!({"type": "SECRET", "secret": secret});
    let volumes = [
        sandbox_volume("/tmp", "SELF", "scratch"),
        host_volume("/tmp/nested/file", &file, "RO"),
        json!({"container_path": "conf/old", "host_path": file, "mode": "RO"}),
        json!({"container_path": "key", "mode": "RO", "source": secret}),
    ];
    let line = format!(
        "echo tmp > /tmp/own; cat /tmp/nested/file $MESOS_SANDBOX/conf/old key; ulimit -n; \
         echo > ready; {}",
        until_exists("go")
    );
    let mut all = with_volumes(task("t", &line, 32.0), &volumes);
    all["command"]["user"] = json!("nobody");
    all["container"]["rlimit_info"] =
        json!({"rlimits": [{"type": "RLMT_NOFILE", "soft": 77, "hard": 99}]});
    // A check runs in the task's namespace.
    all["health_check"] = json!({"type": "COMMAND", "command": {"value": "test -s /tmp/own"},
        "delay_seconds": 0, "interval_seconds": 0.05, "grace_period_seconds": 1000});
    agent.run(all).await;
    assert_eq!(agent.status("t", |status| status["healthy"] == true).await["healthy"], true);
    let sandbox = agent.sandbox("t");
    read_when_written(&sandbox.join("ready")).await;
    assert_eq!(fs::read_to_string(sandbox.join("key")).unwrap(), "", "the secret is on no disk");
    for address in [agent.agent_address(), agent.dev.leader_address().await] {
        let state = agent.dev.client.text(&address, "/state").await.unwrap();
        assert!(state.contains("SECRET") && !state.contains("dG9wIHNlY3JldAo"), "{state}");
    }
    fs::write(sandbox.join("go"), "").unwrap();
    assert_eq!(agent.ended("t").await["state"], "TASK_FINISHED");
    assert_eq!(fs::read_to_string(sandbox.join("stdout")).unwrap(), "host\nhost\ntop secret\n77\n");
    assert_eq!(fs::read_to_string(sandbox.join("scratch/own")).unwrap(), "tmp\n");

    for (id, volume, text) in [
        ("no-target", sandbox_volume("/no/such/path", "SELF", "a"), "must exist on the host"),
        ("no-source", host_volume("a", &host.path().join("none"), "RW"), "No such file"),
        ("no-parent", sandbox_volume("a", "PARENT", "a"), "only a task of a group"),
        ("escapes", sandbox_volume("../a", "SELF", "a"), "'..'"),
    ] {
        agent.assert_launch_fails(with_volumes(task(id, "true", 32.0), &[volume]), text).await;
    }
    assert!(!std::path::Path::new("/no").exists());
    agent.assert_nothing_is_left();
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn a_group_reaches_its_executors_volume_through_parent_paths() {
    for flags in [&FLAGS[..], &[]] {
        let mut agent = Isolated::start(flags).await;
        let volume = agent.volume("v", 8.0).await;
        let volumes =
            [sandbox_volume("db", "PARENT", "data/db"), sandbox_volume("box", "PARENT", "b")];
        let writer = task("writer", "echo row > db/table; echo > box/done", 32.0);
        let reader = task("reader", &format!("{}; cat db/table", until_exists("box/done")), 32.0);
        let tasks = [writer, reader].map(|task| with_volumes(task, &volumes)).into();
        agent.run_group(with_resource(default_executor("e"), &volume), tasks).await;
        let status = agent.ended("reader").await;
        assert_eq!(status["state"], "TASK_FINISHED", "{status}");
        let read = |path: std::path::PathBuf| fs::read_to_string(path).unwrap();
        assert_eq!(read(agent.sandbox("e").join("tasks/reader/stdout")), "row\n");
        assert_eq!(read(agent.volume_path("v").join("db/table")), "row\n");
    }
}
