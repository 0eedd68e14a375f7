//! The `holdfast` binary: dispatches to a subcommand and turns errors into exit codes.
//!
//! - `cli/`: operator commands
//! - `dev/`, `drill/`, `bench/`: local cluster, fault drills and benchmarks
//! - `flags/`: flags of processes, from argv, environment and config file
//! - `document.rs`: JSON, YAML and TOML files
//! - `exit.rs`, `progress.rs`, `telemetry.rs`, `log_queue.rs`: exit codes, progress and logging
//! - `fd_limit.rs`, `huge_pages.rs`, `signals.rs`: process setup
// The standard macros panic on a closed pipe, unlike those of `anstream`.
#![deny(clippy::print_stderr)]

use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::time::Duration;

use mimalloc::MiMalloc;
use tokio::runtime::{Builder, Runtime};

use crate::exit::Failure;
use crate::flags::shared_lines::Prepared;
use crate::flags::{Notes, Origins, Process};
use crate::huge_pages::PageSize;

mod bench;
mod cli;
mod dev;
mod document;
mod drill;
mod exit;
mod fd_limit;
mod flags;
mod huge_pages;
mod log_queue;
mod progress;
mod signals;
mod telemetry;

/// Most of a master's allocations are short-lived and freed on another thread, which mimalloc
/// handles well.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Threads of an agent: one for the network, one while the other is busy with the disk.
const AGENT_THREADS: usize = 2;

/// A master warns if its open file limit is below this, enough for a medium-sized cluster.
const MASTER_FILES_MIN: u64 = 4_096;

/// How long a server's exit waits for jobs in the blocking pool, such as a backup.
const BLOCKING_JOBS_WAIT: Duration = Duration::from_secs(3);

pub(crate) const MASTER: Process = Process {
    name: "master",
    about: "Runs one master of a cluster",
    example: "--config /etc/holdfast/master.toml",
};

pub(crate) const AGENT: Process = Process {
    name: "agent",
    about: "Runs the agent of one machine. To manage agents, use the subcommands list, inspect, \
            drain, deactivate, reactivate, gone, adopt, release-disk, reconcile and set-principal",
    example: "--config /etc/holdfast/agent.toml",
};

pub(crate) const STOP_TASKS: Process = Process {
    name: "stop-tasks",
    about: "Stops all tasks of this host's agent, each with its grace period. Takes the agent's \
            flags and uses only --work-dir",
    example: "--config /etc/holdfast/agent.toml",
};

/// The hidden subcommand with which an agent starts each executor's supervisor.
const SUPERVISE: &str = "supervise";
/// The hidden subcommand with which an agent starts the keeper of a nested container.
const NEST: &str = "nest";

fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|word| word == SUPERVISE) {
        // Tasks must not inherit the agent's huge page setting.
        PageSize::Huge.apply();
        return agent::supervise();
    }
    if std::env::args_os().nth(1).is_some_and(|word| word == NEST) {
        PageSize::Huge.apply();
        return agent::keep_nested();
    }
    telemetry::abort_on_panic();
    exit::code(run())
}

fn run() -> Result<(), Failure> {
    let argv = arguments()?;
    let argv = cli::expand_help(&argv).unwrap_or(argv);
    let rest = argv.get(1..).unwrap_or_default();
    match argv.first().map(String::as_str) {
        Some("master") => master(rest),
        Some("agent") if !cli::is_agent_command(rest) => agent(rest),
        Some("stop-tasks") => stop_tasks(rest),
        Some(cli::COMPLETE_COMMAND) => cli::complete(rest),
        Some("dev") => {
            telemetry::start("warn")?;
            runtime(Builder::new_current_thread().enable_all())?.block_on(dev::run(rest))
        }
        Some("bench") => {
            // Suppress the warning that every emulated agent logs on a failover.
            telemetry::start("error")?;
            runtime(&mut Builder::new_multi_thread())?.block_on(bench::run(rest))
        }
        Some("drill") if !drill::is_live(rest) => {
            telemetry::start("info")?;
            runtime(&mut Builder::new_multi_thread())?.block_on(drill::run(rest))
        }
        _ => {
            telemetry::start("warn")?;
            runtime(Builder::new_current_thread().enable_all())?.block_on(cli::run(&argv))
        }
    }
}

fn master(argv: &[String]) -> Result<(), Failure> {
    huge_pages::restart_with_small_pages(PageSize::Huge);
    telemetry::use_queue(&master::DROPPED_LOG_LINES);
    start(argv, || Prepared::master(argv, cli::superseded_lines), run_master)
}

fn run_master(argv: &[String], prepared: Prepared) -> Result<(), Failure> {
    let (flags, origins, mut notes) =
        MASTER.parse_text::<master::Flags>(argv, Some(&prepared.config))?;
    notes.warnings.extend(prepared.warnings);
    let has_ui = flags.web_ui;
    let mut config = flags.into_config().map_err(|error| usage("master", &origins, error))?;
    let filter = start_logging(&notes)?;
    config.flags.extend(notes.values);
    config.config_file = notes.config.map(Into::into);
    config.start = prepared.start.unwrap_or_default();
    config.flag_parser = Some(flags::overlay::FLAG_PARSER);
    for exposure in config.exposures() {
        tracing::warn!("{exposure}");
    }
    let open_files_max = fd_limit::raise_limit();
    if open_files_max < MASTER_FILES_MIN {
        tracing::warn!(
            open_files_max,
            "the open file limit is low; each agent and client needs a descriptor"
        );
    }
    let verbosity = config.verbosity.clone();
    let runtime = runtime(&mut Builder::new_multi_thread())?;
    runtime.spawn(verbosity.follow(move |level| filter.raise(level)));
    runtime.spawn(huge_pages::enable_when_grown());
    let shared = ui::Shared { translate: cli::translate };
    let ui = has_ui.then(|| ui::handler(config.identities.public.clone(), shared));
    serve(runtime, master::run(config, ui))
        .map_err(|error| Failure::Refused(format!("master: {}", exit::error_chain(error))))
}

fn agent(argv: &[String]) -> Result<(), Failure> {
    huge_pages::restart_with_small_pages(PageSize::Small);
    telemetry::use_queue(&agent::DROPPED_LOG_LINES);
    // Tasks of all users pass through the agent's directories. Private files get explicit modes.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    let prepare = || {
        let runtime = runtime(&mut Builder::new_current_thread())?;
        let prepared = runtime.block_on(Prepared::agent(argv, cli::superseded_lines));
        // A lookup of a master's name may still be blocked.
        runtime.shutdown_background();
        prepared
    };
    start(argv, prepare, run_agent)
}

fn run_agent(argv: &[String], prepared: Prepared) -> Result<(), Failure> {
    let (flags, origins, mut notes) =
        AGENT.parse_text::<agent::Flags>(argv, Some(&prepared.config))?;
    notes.warnings.extend(prepared.warnings);
    let mut config = flags.into_config().map_err(|error| usage("agent", &origins, error))?;
    config.start = prepared.start;
    let filter = start_logging(&notes)?;
    config.flags.extend(notes.values);
    let verbosity = config.verbosity.clone();
    let runtime = runtime(Builder::new_multi_thread().worker_threads(AGENT_THREADS))?;
    runtime.spawn(verbosity.follow(move |level| filter.raise(level)));
    serve(runtime, agent::run(config)).map_err(|error| {
        // The service manager does not restart after a usage error.
        let is_permanent = matches!(error, agent::RunError::Duplicate { .. });
        let text = format!("agent: {}", exit::error_chain(error));
        if is_permanent { Failure::Usage(text) } else { Failure::Refused(text) }
    })
}

/// Runs a server to its end. Dropping the runtime would wait for every call on a hung mount.
fn serve<T>(runtime: Runtime, server: impl Future<Output = T>) -> T {
    runtime.spawn(signals::log_hangups());
    let result = runtime.block_on(server);
    runtime.shutdown_timeout(BLOCKING_JOBS_WAIT);
    result
}

/// Runs a master or an agent. If it cannot start with new shared settings, the program executes
/// itself again, which releases its ports, locks and threads, and then takes the previous ones.
fn start(
    argv: &[String],
    prepare: impl FnOnce() -> Result<Prepared, Failure>,
    run: fn(&[String], Prepared) -> Result<(), Failure>,
) -> Result<(), Failure> {
    signals::survive_hangups().map_err(|error| Failure::Refused(format!("signals: {error}")))?;
    let only_prints = argv.iter().any(|it| ["--help", "-h", "--version"].contains(&it.as_str()));
    let prepared = if only_prints { Prepared::default() } else { prepare()? };
    let attempt = prepared.start.clone().unwrap_or_default();
    let result = run(argv, prepared);
    let mut words = std::env::args_os();
    // The origin would name the config file, which does not have the cluster's settings.
    let error = result.as_ref().err().and_then(|it| it.text().split(" (from ").next());
    if attempt.end(error.map(|it| it.trim_start_matches("master: ").trim_start_matches("agent: ")))
        && let (Ok(program), Some(name)) = (std::env::current_exe(), words.next())
    {
        telemetry::finish("");
        let error = Command::new(program).arg0(name).args(words).exec();
        return Err(Failure::Refused(format!(
            "cannot restart with the previous settings: {error}"
        )));
    }
    result
}

/// Stops the tasks of the agent with these flags. The unit `holdfast-tasks` runs it at shutdown.
fn stop_tasks(argv: &[String]) -> Result<(), Failure> {
    let (flags, notes) = STOP_TASKS.parse_at_least::<agent::config::Flags>(argv, "work-dir")?;
    start_logging(&notes)?;
    let work_dir = flags.work_dir.filter(|it| std::path::Path::new(it).is_dir());
    let work_dir = work_dir.ok_or_else(|| {
        Failure::Usage("stop-tasks: --work-dir must name the agent's directory".to_owned())
    })?;
    agent::stop_tasks(work_dir.as_ref())
        .map_err(|error| Failure::Refused(format!("stop-tasks: {work_dir}: {error}")))
}

fn start_logging(notes: &Notes) -> Result<telemetry::Filter, Failure> {
    let filter = telemetry::start(&telemetry::server_default(notes.log_filter))?;
    for warning in &notes.warnings {
        tracing::warn!("{warning}");
    }
    Ok(filter)
}

fn usage(process: &str, origins: &Origins, error: impl std::error::Error) -> Failure {
    Failure::Usage(origins.explain(&format!("{process}: {}", exit::error_chain(error))))
}

fn runtime(builder: &mut Builder) -> Result<Runtime, Failure> {
    builder.enable_all().build().map_err(|error| Failure::Refused(format!("runtime: {error}")))
}

fn arguments() -> Result<Vec<String>, Failure> {
    std::env::args_os()
        .skip(1)
        .map(|argument| {
            argument.into_string().map_err(|bytes| {
                Failure::Usage(format!("argument {} is not UTF-8", bytes.display()))
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_ends_beside_a_hung_job() {
        let (_release, released) = std::sync::mpsc::channel::<()>();
        let (started, has_started) = tokio::sync::oneshot::channel();
        let runtime = runtime(&mut Builder::new_current_thread()).unwrap();
        runtime.spawn_blocking(move || (started.send(()), released.recv()));
        serve(runtime, has_started).unwrap();
    }
}
