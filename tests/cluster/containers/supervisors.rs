//! Supervisors are out of reach of what systemd does to the agent's unit.

use std::fs;
use std::path::Path;

use rustix::process::{Pid, Signal, kill_process};

use super::support::{CgroupRoot, Isolated, read_when_written, task};

const SCRIPT: &str = "trap 'echo clean > stopped; exit' TERM; echo $PPID $$ > pids; \
                      while :; do sleep 0.02; done";

/// Starts a task, and returns the pids of its supervisor and its shell.
async fn start(agent: &mut Isolated) -> Vec<i32> {
    agent.run(task("t", SCRIPT, 32.0)).await;
    let pids = read_when_written(&agent.sandbox("t").join("pids")).await;
    pids.split_whitespace().map(|it| it.parse().unwrap()).collect()
}

/// Returns the hierarchies in which systemd tracks a process, each with its cgroup there.
fn tracked(pid: impl std::fmt::Display) -> Vec<(&'static str, String)> {
    let is_unified = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    let text = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap();
    let all = text.lines().filter_map(|line| {
        let hierarchy = match line.split(':').nth(1)? {
            "" if is_unified => "/sys/fs/cgroup",
            "" => "/sys/fs/cgroup/unified",
            "name=systemd" => "/sys/fs/cgroup/systemd",
            _ => return None,
        };
        let path = line.splitn(3, ':').nth(2)?.to_owned();
        Path::new(hierarchy).exists().then_some((hierarchy, path))
    });
    all.collect()
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn new_and_adopted_tasks_leave_the_cgroup_of_the_agent() {
    for isolation in [None, Some("--isolation=auto")] {
        let cgroup = CgroupRoot::new();
        let flag = format!("--supervisor-cgroup={}", cgroup.0);
        let mut agent =
            Isolated::start(&Vec::from_iter(isolation.into_iter().chain([&*flag]))).await;
        let pids = start(&mut agent).await;
        let (own, launched) = (tracked("self"), Vec::from_iter(pids.iter().map(tracked)));
        assert!(launched.iter().flatten().all(|it| !own.contains(it)), "{launched:?}");

        // An agent without the flag leaves them in its own cgroup, which is this test's.
        for (pid, cgroups) in pids.iter().zip(&launched) {
            for ((hierarchy, agents), (_, path)) in own.iter().zip(cgroups) {
                if path.ends_with(&cgroup.0) {
                    fs::write(format!("{hierarchy}{agents}/cgroup.procs"), pid.to_string())
                        .unwrap();
                }
            }
        }
        assert_eq!(tracked(pids[0]), own);
        agent.restart_agent().await;
        agent.wait_for_offers(&serde_json::Value::Null).await;
        assert_eq!(Vec::from_iter(pids.iter().map(tracked)), launched);
    }
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn signals_for_the_agent_do_not_kill_a_supervisor() {
    let mut agent = Isolated::start(&[]).await;
    let supervisor = start(&mut agent).await[0];
    assert_eq!(fs::read_to_string(format!("/proc/{supervisor}/comm")).unwrap(), "hf-supervisor\n");
    // The kernel ends a process at once for a signal without a handler.
    for signal in [Signal::HUP, Signal::USR1, Signal::USR2, Signal::TERM] {
        kill_process(Pid::from_raw(supervisor).unwrap(), signal).unwrap();
    }
    assert_eq!(agent.ended("t").await["state"], "TASK_KILLED");
    assert_eq!(fs::read_to_string(agent.sandbox("t").join("stopped")).unwrap(), "clean\n");
}
