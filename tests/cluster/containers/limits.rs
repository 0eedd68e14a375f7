//! Memory, CPU and disk limits. These tests also run on cgroups v2, in `tests/qemu/`.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use super::support::{
    Isolated, MEMORY_HOG, assert_exceeded, default_executor, is_alive, pid_of, read_when_written,
    sandbox_volume, task, until_exists, with_image, with_resource, with_volumes,
};
use crate::support::harness::{free_port, holdfast, stderr_of};
use crate::support::scheduler::unreserved;

const FLAGS: [&str; 2] = ["--isolation=auto", "--container-disk-watch-interval=100ms"];

/// A shell command that writes 20 MB and stays.
fn disk_hog(file: &str) -> String {
    format!("dd if=/dev/zero of={file} bs=1M count=20; sleep 1000")
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn hogs_die_with_the_reason_while_a_neighbour_runs_on() {
    let mut agent = Isolated::start(&FLAGS).await;
    let (own, small) = (agent.volume("own", 64.0).await, agent.volume("small", 8.0).await);
    let line = format!("echo kept > data/file; {}; cat data/file", until_exists("go"));
    agent.run(with_resource(task("neighbour", &line, 32.0), &own)).await;
    agent.running("neighbour").await;

    agent.run(task("memory", &format!("exec {MEMORY_HOG}"), 48.0)).await;
    // The kernel kills only the child of these two.
    agent.run(task("exits-0", &format!("{MEMORY_HOG}; true"), 32.0)).await;
    agent.run(task("stays", &format!("{MEMORY_HOG}; sleep 1000"), 32.0)).await;
    agent.run(with_resource(task("sandbox", &disk_hog("f"), 64.0), &unreserved("disk", 8.0))).await;
    agent.run(with_resource(task("volume", &disk_hog("data/f"), 64.0), &small)).await;
    assert_exceeded(&agent.ended("memory").await, "mem", "of 48 MiB");
    assert_exceeded(&agent.ended("exits-0").await, "mem", "of 32 MiB");
    assert_exceeded(&agent.ended("stays").await, "mem", "of 32 MiB");
    assert_exceeded(&agent.ended("sandbox").await, "disk", "the sandbox holds");
    assert_exceeded(&agent.ended("volume").await, "disk", "of 8 MiB");
    assert!(agent.volume_path("small").join("f").exists(), "the kill keeps the data");

    fs::write(agent.sandbox("neighbour").join("go"), "").unwrap();
    assert_eq!(agent.ended("neighbour").await["state"], "TASK_FINISHED");
    assert_eq!(fs::read_to_string(agent.sandbox("neighbour").join("stdout")).unwrap(), "kept\n");
    agent.assert_nothing_is_left();
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn limits_replace_the_request_and_usage_is_reported() {
    let mut agent = Isolated::start(&FLAGS).await;
    for (id, limit) in [("higher", json!(256)), ("infinite", json!("Infinity"))] {
        let mut burst = task(id, MEMORY_HOG, 32.0);
        burst["limits"] = json!({"mem": {"value": limit}});
        agent.output_of(burst).await;
    }

    let line = "dd if=/dev/zero of=f bs=1M count=2; while :; do :; done";
    let mut spinner = task("spinner", line, 32.0);
    spinner["limits"] = json!({"cpus": {"value": 0.2}, "mem": {"value": 64}});
    agent.run(spinner).await;
    let is_measured = |it: &Value| {
        it["cpus_nr_throttled"].as_u64() > Some(0)
            && it["cpus_user_time_secs"].as_f64() > Some(0.0)
            && it["disk_used_bytes"].as_u64() >= Some(2 << 20)
            && it["processes"] == 1
    };
    let found = agent.statistics("spinner", is_measured).await;
    assert_eq!((&found["cpus_limit"], &found["cpus_soft_limit"]), (&json!(0.2), &json!(0.1)));
    assert_eq!(found["mem_limit_bytes"], 64 << 20, "{found}");
    assert!(found["mem_total_bytes"].as_u64() > Some(0), "{found}");
    let metrics = agent.dev.client.text(&agent.agent_address(), "/metrics").await.unwrap();
    let limit = metrics.lines().find(|it| it.starts_with("agent_container_memory_limit_bytes{"));
    assert!(limit.unwrap().ends_with("executor_id=\"spinner\"} 67108864"), "{metrics}");
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn cfs_caps_every_task_at_its_request() {
    let flags = ["--isolation=cgroups/cpu", "--cgroups-enable-cfs"];
    let mut agent = Isolated::start(&flags).await;
    agent.run(task("t", "while :; do :; done", 32.0)).await;
    let found = agent.statistics("t", |it| it["cpus_nr_throttled"].as_u64() > Some(0)).await;
    assert_eq!(found["cpus_limit"], 0.1, "{found}");
    let mut limited = task("limited", "true", 32.0);
    limited["limits"] = json!({"mem": {"value": 64}});
    agent.assert_launch_fails(limited, "'limits' on mem needs the isolator cgroups/mem").await;
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn a_group_shares_its_memory_unless_a_task_has_its_own_cgroup() {
    let mut agent = Isolated::start(&FLAGS).await;
    agent.run_group(default_executor("e"), vec![task("large", "sleep 1000", 256.0)]).await;
    agent.running("large").await;
    agent.run_group(default_executor("e"), vec![task("shares", MEMORY_HOG, 32.0)]).await;
    assert_eq!(agent.ended("shares").await["state"], "TASK_FINISHED");

    let mut alone = task("alone", MEMORY_HOG, 32.0);
    alone["container"] = json!({"type": "MESOS", "linux_info": {"share_cgroups": false}});
    agent.run_group(default_executor("e"), vec![alone, task("sibling", "sleep 1000", 32.0)]).await;
    assert_exceeded(&agent.ended("alone").await, "mem", "of 32 MiB");
    assert_eq!(agent.ended("sibling").await["state"], "TASK_KILLED");
    assert!(is_alive(pid_of(&agent.running("large").await)), "another group runs on");

    // The executor's 32 MB of disk are for all of its tasks together.
    let tasks = vec![task("a", &disk_hog("f"), 64.0), task("b", &disk_hog("f"), 64.0)];
    agent.run_group(default_executor("e"), tasks).await;
    assert_exceeded(&agent.ended("a").await, "disk", "of 32 MiB");
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn a_custom_executor_gets_the_limits_and_volumes_of_its_tasks() {
    let mut agent = Isolated::start(&FLAGS).await;
    let volume = agent.volume("v", 8.0).await;
    fs::write(agent.volume_path("v").join("file"), "").unwrap();
    let (seen, gone) = (until_exists("data/file"), "while [ -e data/file ]; do sleep 0.05; done");
    let line = format!("echo > up; {seen}; echo > seen; {gone}; echo > gone; exec {MEMORY_HOG}");
    let executor = json!({"executor_id": {"value": "e"}, "command": {"value": line},
        "resources": [unreserved("mem", 32.0)]});
    for mut task in [with_resource(task("first", "", 32.0), &volume), task("second", "", 32.0)] {
        (task["command"], task["executor"]) = (Value::Null, executor.clone());
        agent.run(task).await;
    }
    agent.statistics("e", |it| it["mem_soft_limit_bytes"] == f64::from(96 << 20)).await;
    // The test makes the calls of the executor, which it cannot do before that has started.
    read_when_written(&agent.sandbox("e").join("up")).await;
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let url = format!("http://{}/api/v1/executor", agent.agent_address());
    let call = |mut call: Value| {
        call["framework_id"] = json!({"value": agent.framework.id});
        call["executor_id"] = json!({"value": "e"});
        http.post(&url).json(&call).send()
    };
    let stream = call(json!({"type": "SUBSCRIBE", "subscribe": {}})).await.unwrap();
    assert_eq!(stream.status(), 200);
    read_when_written(&agent.sandbox("e").join("seen")).await;
    agent.statistics("e", |it| it["mem_limit_bytes"] == 96 << 20).await;
    let status = json!({"task_id": {"value": "first"}, "state": "TASK_FINISHED",
        "source": "SOURCE_EXECUTOR", "uuid": "AAAAAAAAAAAAAAAAAAAAAQ=="});
    let update = call(json!({"type": "UPDATE", "update": {"status": status}})).await.unwrap();
    assert_eq!(update.status(), 202);
    read_when_written(&agent.sandbox("e").join("gone")).await;
    assert_exceeded(&agent.ended("second").await, "mem", "of 96 MiB");
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn no_process_outlives_its_task_even_if_the_supervisor_is_killed() {
    let mut agent = Isolated::start(&FLAGS).await;
    // Neither its session, nor its environment, nor its parent ties this daemon to the task.
    let daemon = "(env -i setsid sh -c 'echo $$ > daemon; exec sleep 1000' &)";
    for (id, end) in [("exits", "true"), ("orphaned", "kill -9 $PPID; sleep 1000")] {
        agent.run(task(id, &format!("{daemon}; {}; {end}", until_exists("go")), 32.0)).await;
        let pid = read_when_written(&agent.sandbox(id).join("daemon")).await;
        assert!(is_alive(pid.trim()));
        fs::write(agent.sandbox(id).join("go"), "").unwrap();
        agent.ended(id).await;
        assert!(!is_alive(pid.trim()), "{id}");
        agent.assert_nothing_is_left();
    }
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn the_default_enforces_nothing_and_names_the_isolator_that_a_task_needs() {
    let mut agent = Isolated::start(&[]).await;
    agent.output_of(task("hog", MEMORY_HOG, 32.0)).await;
    let mut limited = task("limited", "true", 32.0);
    limited["limits"] = json!({"cpus": {"value": 1}});
    agent.assert_launch_fails(limited, "cgroups/cpu").await;
    let image = with_image(task("image", "true", 32.0), "127.0.0.1:1/none");
    agent.assert_launch_fails(image, "docker/runtime").await;
    let mounted = with_volumes(task("tmp", "true", 32.0), &[sandbox_volume("/tmp", "SELF", "tmp")]);
    agent.assert_launch_fails(mounted, "filesystem/linux").await;
    agent.assert_nothing_is_left();
}

#[test]
fn an_isolator_that_the_host_lacks_stops_the_start() {
    let folder = tempfile::tempdir().unwrap();
    let (empty, port) = (folder.path().to_str().unwrap(), free_port());
    let output = holdfast(&[
        "agent",
        &format!("--master=127.0.0.1:{port}"),
        &format!("--listen=127.0.0.1:{}", port + 1),
        &format!("--work-dir={empty}/agent"),
        &format!("--cgroups-hierarchy={empty}"),
        "--isolation=cgroups/mem",
    ]);
    let text = stderr_of(&output);
    assert!(!output.status.success() && text.contains("cgroups/mem is not available"), "{text}");
    let files = Command::new("find").args([empty, "-mindepth", "2"]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&files.stdout), "", "the work directory is unchanged");
}
