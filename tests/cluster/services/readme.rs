//! Replays the README's example in a shell: a service's data survives `kill -9` of the leader, the
//! agents and the task.

use tempfile::TempDir;

use crate::cli::tour::{Shell, normalize};
use crate::support::harness::{free_port, holdfast};

/// The directory that stands for the clone. Dropping it stops a cluster that a failure has left.
struct Checkout(TempDir);

impl Drop for Checkout {
    fn drop(&mut self) {
        holdfast(&["dev", "stop", "--dir", self.0.path().join("holdfast-dev").to_str().unwrap()]);
    }
}

#[test]
fn example_survives_the_loss_of_leader_agent_and_task() {
    let page = include_str!("../../../README.md");
    let (_, section) = page.split_once("\n## Run a service\n").unwrap();
    let block = |fence| section.split(fence).nth(1).unwrap().split("```").next().unwrap();
    let (commands, expected) = (block("```sh\n"), block("```text\n"));
    assert!(commands.contains("\nkill -9"), "{commands}");
    let (checkout, port) = (Checkout(tempfile::tempdir().unwrap()), free_port());
    let mut shell = Shell::start(checkout.0.path(), port);
    let commands = commands.replace("dev --detach", &format!("dev --detach --port {port}"));
    assert_eq!(normalize(&shell.run(commands.trim_end())), normalize(expected));
}
