//! Replays the README's example in a shell: a service's data survives `kill -9` of the leader, the
//! agents and the task.

use std::os::unix::fs::symlink;

use chaos::client::wait;
use regex::Regex;
use tempfile::TempDir;

use crate::cli::tour::{Shell, steps};
use crate::support::harness::{DEADLINE, free_port, holdfast};

/// The directory that stands for the clone. Dropping it stops a cluster that a failure has left.
struct Checkout(TempDir);

impl Drop for Checkout {
    fn drop(&mut self) {
        holdfast(&["dev", "stop", "--dir", self.0.path().join("holdfast-dev").to_str().unwrap()]);
    }
}

/// Hides the choice of agent, and any count other than zero.
fn normalize(text: &str) -> String {
    let text = Regex::new(r"\bS\d\b").unwrap().replace_all(text.trim(), "AGENT");
    Regex::new(r"at [1-9]\d*").unwrap().replace_all(&text, "at COUNT").into_owned()
}

#[tokio::test]
async fn example_survives_the_loss_of_leader_agent_and_task() {
    let page = include_str!("../../../README.md");
    let steps = steps(page.split("\n## ").find(|it| it.starts_with("Run a service")).unwrap());
    assert!(steps.iter().any(|step| step.command.starts_with("kill -9")), "{steps:#?}");
    let (checkout, port) = (Checkout(tempfile::tempdir().unwrap()), free_port());
    let folder = checkout.0.path();
    symlink(concat!(env!("CARGO_MANIFEST_DIR"), "/examples"), folder.join("examples")).unwrap();
    let mut shell = Shell::start(folder, port);
    for step in &steps {
        let command = step.command.replace("dev --detach", &format!("dev --detach --port {port}"));
        // Progress lines depend on timing, and a terminal does not keep them.
        let script = format!("{{ {command}; }} 2> stderr || {{ echo \"status $?\"; cat stderr; }}");
        let expected = normalize(&step.expected);
        let mut run = || normalize(&shell.run(&script));
        if command.ends_with("data/history") {
            // The page says "a moment after".
            let is_shown = async || Some(run()).filter(|it| *it != expected).map_or(Ok(()), Err);
            wait::until(&command, DEADLINE, is_shown).await.unwrap();
        } else {
            assert_eq!(run(), expected, "$ {command}");
        }
    }
    shell.end();
}
