//! `holdfast dev`: runs a local cluster of real processes, described in `cluster.json`.
//!
//! - `layout.rs`: ports, directories and arguments of a new cluster
//! - `key.rs`: the key file for secrets
//! - `ready.rs`: waits until the cluster serves requests
//! - `leftovers.rs`: stops the tasks of dead agents

use std::fs::{self, File, TryLockError};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chaos::client::wait::until;
use chaos::cluster::process::Signal;
use chaos::cluster::{Cluster, Member};
use clap::{Args, Command};

use crate::cli;
use crate::exit::Failure;
use crate::flags::Process;
use crate::signals::Interrupts;

mod key;
mod layout;
mod leftovers;
mod ready;

const DIR_DEFAULT: &str = "./holdfast-dev";

/// Held while a cluster is being started, so that two starts on one directory do not mix.
const LOCK_FILE: &str = "dev.lock";

/// How long the ports of a stopped cluster may take to become free again.
const PORT_TIMEOUT: Duration = Duration::from_secs(5);

const DEV: Process = Process {
    name: "dev",
    about: "Runs a local cluster of separate processes; `holdfast dev stop` ends a detached one",
    example: "--detach --dir ./holdfast-dev",
};

const STOP: Process = Process {
    name: "dev stop",
    about: "Stops the cluster of a directory; its data stays",
    example: "--dir ./holdfast-dev",
};

/// Builds the definition of `holdfast dev` and its subcommand.
pub(crate) fn command() -> Command {
    DEV.command::<Flags>().subcommand(STOP.command::<StopFlags>())
}

/// Flags of `holdfast dev`.
#[derive(Debug, Args)]
struct Flags {
    /// Number of masters [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=9))]
    masters: Option<u16>,
    /// Number of agents [default: 2]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(0..=500))]
    agents: Option<u16>,
    /// Directory of the cluster: its data, its logs and cluster.json
    #[arg(long, value_name = "DIR", default_value = DIR_DEFAULT)]
    dir: PathBuf,
    /// First port [default: 5050]. Masters use PORT and up, peers PORT+1000, zk:// leader detection
    /// PORT+2000, agents PORT+11
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=63000))]
    port: Option<u16>,
    /// Resources of each agent [default: 4 CPUs, 4 GiB of memory, 20 GiB of disk and the ports
    /// 31000-32000; the first agent also offers the ports that a service can fix]
    #[arg(long, value_name = "TEXT")]
    agent_resources: Option<String>,
    /// Put the agents on 127.0.0.2, 127.0.0.3 and so on, so that each offers fixed ports
    #[arg(long)]
    separate_addresses: bool,
    /// Extra flag for each master; may be repeated
    #[arg(long, value_name = "NAME[=VALUE]")]
    master_flag: Vec<String>,
    /// Extra flag for each agent; may be repeated
    #[arg(long, value_name = "NAME[=VALUE]")]
    agent_flag: Vec<String>,
    /// Return once the cluster is ready; stop it with `holdfast dev stop`
    #[arg(long, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "false", default_missing_value = "true")]
    detach: bool,
}

/// Flags of `holdfast dev stop`.
#[derive(Debug, Args)]
struct StopFlags {
    /// Directory of the cluster
    #[arg(long, value_name = "DIR", default_value = DIR_DEFAULT)]
    dir: PathBuf,
    /// Leave the agents' tasks running
    #[arg(long, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "false", default_missing_value = "true")]
    keep_tasks: bool,
}

/// Runs `holdfast dev` or `holdfast dev stop`.
pub(crate) async fn run(argv: &[String]) -> Result<(), Failure> {
    if argv.first().is_some_and(|first| first == "stop") {
        let (flags, _) = STOP.parse::<StopFlags>(&argv[1..])?;
        return stop(&flags).await;
    }
    let (flags, _) = DEV.parse::<Flags>(argv)?;
    let dir = std::path::absolute(&flags.dir).map_err(|error| refused(&error))?;
    // Install handlers first, so that an early signal leaves no processes behind.
    let mut interrupts = Interrupts::new().map_err(|error| refused(&error))?;
    let start = start(&dir, &flags);
    let cluster = tokio::select! {
        cluster = start => cluster?,
        () = interrupts.next() => {
            stop_all(&dir, false).await?;
            return Err(Failure::Refused("dev: interrupted".to_owned()));
        }
    };
    if flags.detach {
        return Ok(());
    }
    cli::print("Ctrl-C stops the cluster.\n")?;
    interrupts.next().await;
    // A drill may have restarted processes, so reload their pids from the file.
    drop(cluster);
    stop_all(&dir, false).await
}

/// Starts the processes that are not running, waits until they are ready, and lists them.
async fn start(dir: &Path, flags: &Flags) -> Result<Cluster, Failure> {
    fs::create_dir_all(dir.join("backups"))
        .map_err(|error| Failure::Refused(format!("dev: {}: {error}", dir.display())))?;
    let _lock = lock(dir)?;
    let is_resumed = Cluster::exists(dir);
    let mut cluster = if is_resumed {
        resume(dir, flags)?
    } else {
        Cluster::new(dir.to_owned(), layout::layout(dir, flags)?)
    };
    // Wait for recently killed processes to exit, or they would count as running.
    let ended = async || match cluster.members().find(|member| cluster.is_exiting(*member)) {
        Some(member) => Err(format!("{} is still ending", cluster.name(member))),
        None => Ok(()),
    };
    until("killed processes are gone", PORT_TIMEOUT, ended).await.map_err(|e| refused(&e))?;
    let dead: Vec<Member> = cluster.members().filter(|member| !cluster.is_alive(*member)).collect();
    // A recently killed process may not have released its ports yet.
    let timeout = if is_resumed { PORT_TIMEOUT } else { Duration::ZERO };
    for member in &dead {
        for address in cluster.listen_addresses(*member) {
            let bind = async || TcpListener::bind(address).map(drop).map_err(|e| e.to_string());
            let is_free = until(address, timeout, bind).await.is_ok();
            if !is_free {
                let name = cluster.name(*member);
                let text = format!("dev: {address}, needed by {name}, is already in use");
                return Err(Failure::Refused(text));
            }
        }
    }
    let started = async {
        for member in &dead {
            key::provide(&mut cluster, *member)
                .map_err(|error| refused(&format!("cannot write secrets.key: {error}")))?;
            use_newest_level(&mut cluster, *member);
            cluster.start(*member).map_err(|error| refused(&error))?;
        }
        ready::wait(&cluster, &dead).await
    };
    match started.await {
        Ok(ready) => {
            cli::print(&ready::describe(&cluster, &ready))?;
            Ok(cluster)
        }
        Err(failure) => {
            // Stop only the processes that this call started.
            cluster.stop_members(&dead).await.map_err(|error| refused(&error))?;
            Err(failure)
        }
    }
}

/// Gives a cluster of an earlier release the new features, unless `--master-flag` says otherwise.
fn use_newest_level(cluster: &mut Cluster, member: Member) {
    let is_set = cluster.argv(member).iter().any(|it| it.contains("-auto-finish-upgrades"));
    if matches!(member, Member::Master(_)) && !is_set {
        cluster.set_flag(member, "auto-finish-upgrades", "true");
    }
}

/// Opens the existing cluster in `dir`; fails if the flags contradict its layout.
fn resume(dir: &Path, flags: &Flags) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::open(dir).map_err(|error| refused(&error))?;
    let layout = cluster.layout();
    let first = layout.masters.first().map(|master| master.http.clone()).unwrap_or_default();
    let differs = flags.masters.is_some_and(|n| usize::from(n) != layout.masters.len())
        || flags.agents.is_some_and(|n| usize::from(n) != layout.agents.len())
        || flags.port.is_some_and(|port| !first.ends_with(&format!(":{port}")));
    if differs {
        return Err(Failure::Usage(format!(
            "dev: {} holds a cluster of {} masters and {} agents with its first master on \
             {first}; resume it with these numbers (or none), or choose another --dir",
            dir.display(),
            layout.masters.len(),
            layout.agents.len()
        )));
    }
    let program = layout::program()?;
    for member in cluster.members() {
        if !cluster.is_alive(member) {
            cluster.set_program(member, &program);
        }
    }
    Ok(cluster)
}

async fn stop(flags: &StopFlags) -> Result<(), Failure> {
    let dir = std::path::absolute(&flags.dir).map_err(|error| refused(&error))?;
    stop_all(&dir, flags.keep_tasks).await
}

/// Stops the cluster. An agent kills its tasks on SIGUSR1 and leaves them running on SIGTERM.
async fn stop_all(dir: &Path, keep_tasks: bool) -> Result<(), Failure> {
    let cluster = Cluster::open(dir).map_err(|error| refused(&error))?;
    let (agents, masters): (Vec<Member>, Vec<Member>) =
        cluster.members().partition(|member| matches!(member, Member::Agent(_)));
    let first = if keep_tasks { Signal::TERM } else { Signal::USR1 };
    let stopped = cluster.terminate(&agents, &[first, Signal::TERM, Signal::KILL]).await;
    let cleaned = if keep_tasks { Ok(()) } else { leftovers::kill_tasks(&cluster).await };
    // The masters stop last, so that they learn of the ended tasks, and also if an agent failed.
    let stopped = stopped.and(cluster.terminate(&masters, &[Signal::TERM, Signal::KILL]).await);
    stopped.map_err(|error| refused(&error)).and(cleaned)
}

fn lock(dir: &Path) -> Result<File, Failure> {
    let path = dir.join(LOCK_FILE);
    let file = File::create(&path)
        .map_err(|error| Failure::Refused(format!("dev: {}: {error}", path.display())))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(Failure::Refused(format!(
            "dev: another `holdfast dev` is starting the cluster of {}",
            dir.display()
        ))),
        Err(TryLockError::Error(error)) => {
            Err(Failure::Refused(format!("dev: {}: {error}", path.display())))
        }
    }
}

fn refused(error: &dyn std::fmt::Display) -> Failure {
    Failure::Refused(format!("dev: {error:#}"))
}
