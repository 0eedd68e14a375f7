//! Stops the tasks of dead agents. Supervisors outlive their agent and only an agent can stop them
//! cleanly, so it is restarted once with `--recover=cleanup`.

use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use chaos::cluster::{Cluster, Member};
use tokio::process::Command;
use tokio::time::timeout;

use crate::exit::Failure;

/// Makes an agent kill its tasks and exit.
const CLEANUP: &str = "--recover=cleanup";
/// Timeout of the cleanup, including the tasks' grace periods.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Kills the tasks of all agents that are not running, even if that fails for some.
pub(super) async fn kill_tasks(cluster: &Cluster) -> Result<(), Failure> {
    let mut failures = Vec::new();
    for (number, agent) in cluster.layout().agents.iter().enumerate() {
        let member = Member::Agent(number);
        if cluster.is_alive(member) || !has_supervisor(Path::new(&agent.work_dir)) {
            continue;
        }
        if let Err(reason) = clean_up(&agent.argv, Path::new(&agent.log)).await {
            let name = cluster.name(member);
            failures.push(format!("tasks of {name} are left: {reason}; see {}", agent.log));
        }
    }
    if failures.is_empty() { Ok(()) } else { Err(super::refused(&failures.join("; "))) }
}

/// Returns whether a supervisor of this agent is running, judging by working directories.
fn has_supervisor(work_dir: &Path) -> bool {
    let Ok(runs) = work_dir.join("meta/runs").canonicalize() else { return false };
    let processes = procfs::process::all_processes().into_iter().flatten().flatten();
    processes.filter_map(|process| process.cwd().ok()).any(|cwd| cwd.starts_with(&runs))
}

async fn clean_up(argv: &[String], log: &Path) -> Result<(), String> {
    let [program, arguments @ ..] = argv else { return Err("it has no program".to_owned()) };
    let open = || File::options().append(true).create(true).open(log).map(Stdio::from);
    let (out, err) = (open().map_err(text)?, open().map_err(text)?);
    let arguments = arguments.iter().filter(|argument| !argument.starts_with("--recover"));
    let mut command = Command::new(program);
    command.args(arguments).arg(CLEANUP).stdin(Stdio::null()).stdout(out).stderr(err);
    let mut child = command.kill_on_drop(true).spawn().map_err(text)?;
    match timeout(CLEANUP_TIMEOUT, child.wait()).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(format!("the cleanup agent exited with {status}")),
        Ok(Err(error)) => Err(text(error)),
        Err(_) => Err(format!("cleanup did not finish within {CLEANUP_TIMEOUT:?}")),
    }
}

fn text(error: std::io::Error) -> String {
    error.to_string()
}
