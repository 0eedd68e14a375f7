//! Tests the rotation of `stdout` and `stderr`.

use std::fs;
use std::path::Path;

use super::support::{Isolated, read_when_written, task, until_exists};
use crate::support::harness::assert_success;

/// Returns the files of a stream, oldest first.
fn files(sandbox: &Path, stream: &str) -> Vec<String> {
    let rotated = (1..1000).map(|number| format!("{stream}.{number}"));
    let names = rotated.chain([stream.to_owned()]);
    names.filter_map(|name| fs::read_to_string(sandbox.join(name)).ok()).collect()
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn logs_rotate_while_the_agent_is_down_and_keep_the_last_output() {
    let flags = ["--container-log-max-size=4KB", "--container-log-max-files=3"];
    let mut agent = Isolated::start(&flags).await;
    // More than a pipe holds, so the task would block if nothing read it.
    let line = format!(
        "{}; seq 50000; echo > written; {}; seq 50001 70000; echo last > /dev/stderr",
        until_exists("go"),
        until_exists("end")
    );
    let mut writer = task("t", &line, 32.0);
    writer["command"]["user"] = "nobody".into();
    agent.run(writer).await;
    agent.running("t").await;
    let sandbox = fs::canonicalize(agent.sandbox("t")).unwrap();
    agent.kill_agent().await;
    fs::write(sandbox.join("go"), "").unwrap();
    read_when_written(&sandbox.join("written")).await;
    assert!(!sandbox.join("stdout.1").exists(), "the oldest file is deleted");
    assert_success(&agent.dev.resume());
    fs::write(sandbox.join("end"), "").unwrap();
    assert_eq!(agent.ended("t").await["state"], "TASK_FINISHED");

    let stdout = files(&sandbox, "stdout");
    assert_eq!(stdout.len(), 3);
    assert!(stdout.iter().all(|file| file.len() <= 4096));
    let all: String = (1..=70_000).map(|number| format!("{number}\n")).collect();
    assert!(stdout.concat().len() > 8_000 && all.ends_with(&stdout.concat()));
    assert_eq!(files(&sandbox, "stderr"), ["last\n"]);

    let rotated = fs::read_dir(&sandbox).unwrap().map(|entry| entry.unwrap().path());
    let rotated = rotated.filter(|path| path.extension().is_some()).max().unwrap();
    let query = format!("/files/read?path={}&offset=0", rotated.display());
    let read = agent.dev.client.get(&agent.agent_address(), &query).await.unwrap();
    assert_eq!(read["data"], fs::read_to_string(rotated).unwrap());
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn logs_are_bounded_by_default() {
    let mut agent = Isolated::start(&[]).await;
    agent.output_of(task("t", "head -c 65M /dev/zero", 32.0)).await;
    let sizes = files(&agent.sandbox("t"), "stdout").into_iter().map(|file| file.len() >> 20);
    assert_eq!(sizes.collect::<Vec<_>>(), [10, 10, 10, 10, 5]);
}
