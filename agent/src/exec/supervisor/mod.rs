//! The supervisor of one executor: a small process in its own session that outlives the agent. It
//! runs command tasks or a custom executor, and logs each event before notifying the agent.
//!
//! The agent starts it with a socket as standard input and sends the job there. A restarted agent
//! reconnects through the socket in the run directory. When the last process has exited, the
//! supervisor logs a final event and exits.
//!
//! - `tasks.rs`, `start.rs`, `enforce.rs`: the task state machine
//! - `phase.rs`: its states
//! - `stop.rs`: signals and grace periods
//! - `instance/`: the files, init steps, sidecars and stop command of a service's instance
//! - `event_log.rs`: the event log
//! - `prepare.rs`, `sandbox.rs`: images, URIs and sandbox setup
//! - `launch.rs`, `process.rs`, `subreaper.rs`: starting, reaping and killing processes
//! - `probe/`, `port_probe.rs`, `check_output.rs`: checks and health checks
//! - `exit_text.rs`: exit status messages
//!
//! The supervisor never contacts a master or a framework.

mod check_output;
mod enforce;
mod event_log;
mod exit_text;
mod instance;
mod launch;
mod phase;
mod port_probe;
mod prepare;
mod probe;
mod process;
mod sandbox;
mod start;
mod stop;
mod subreaper;
mod tasks;

use std::io::{self, BufReader};
use std::os::fd::AsFd as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use agent_protocol::heartbeat;
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator::Signals;

use self::event_log::EventLog;
use self::port_probe::Finding;
use self::prepare::{Prepared, Slot};
use self::process::Exit;
use self::tasks::ProcessSet;
use crate::exec::frame::read_frame;
use crate::exec::isolation::limits::Limitation;
use crate::exec::isolation::{dns, enter, rlimits};
use crate::exec::protocol::{EventKind, Job, JobOrder, SUPERVISOR_VERSION};
use crate::exec::run_dir::{Claim, SOCKET, SupervisorIdentity};
use crate::exec::system::process::set_name;

/// Time between looks at the cgroups. On v1 the kernel kills only one process of a task that is out
/// of memory, so the supervisor has to notice and kill the others.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time between attempts to reap orphaned processes.
const REAP_INTERVAL: Duration = Duration::from_secs(30);
/// How long a new supervisor waits for its job.
const JOB_TIMEOUT: Duration = Duration::from_secs(60);
/// These stop the tasks, not the supervisor, which holds their output pipes. Handling them also
/// keeps tasks from inheriting an ignored signal from the agent.
const STOP_SIGNALS: [i32; 3] = [SIGTERM, SIGINT, SIGQUIT];
/// These are meant for the agent or for a task. They get a handler that does nothing.
const STRAY_SIGNALS: [i32; 3] = [SIGHUP, SIGUSR1, SIGUSR2];

/// An input to the supervisor's loop.
enum Input {
    /// An order from the agent.
    Order(JobOrder),
    /// An agent connected.
    Connected(UnixStream),
    /// A process ended.
    Exited(Exit),
    /// A probe finished.
    Probed { task: usize, check: usize, result: Finding },
    /// The image and the files of a process are in place, or cannot be had.
    Prepared(Slot, Box<Result<Prepared, String>>),
    /// Disk usage was measured, with these breaches and the minimum time until the next round.
    Measured(Vec<(Slot, Limitation)>, Duration),
}

/// Runs a supervisor. This implements the hidden `supervise` subcommand.
pub fn supervise() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        // The supervisor's output is discarded; the agent detects the exit.
        Err(_) => ExitCode::FAILURE,
    }
}

fn run() -> io::Result<()> {
    for signal in STRAY_SIGNALS {
        signal_hook::flag::register(signal, Arc::default())?;
    }
    let mut agent = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    // This fails only for a process group leader, which a keeper is and a supervisor is not.
    let _session = rustix::process::setsid();
    agent.set_read_timeout(Some(JOB_TIMEOUT))?;
    // Without a buffer, because descriptors may follow.
    let first = read_frame(&mut agent)?;
    agent.set_read_timeout(None)?;
    set_name(match first {
        Some(JobOrder::Begin(_)) => c"hf-supervisor",
        Some(JobOrder::Keep) => c"hf-keeper",
        _ => c"hf-helper",
    });
    // A DEFAULT executor needs descriptors for any number of tasks, which its keepers start.
    if !matches!(&first, Some(JobOrder::Begin(job)) if job.group.is_some()) {
        rlimits::reset_open_files()?;
    }
    if matches!(first, Some(JobOrder::Help)) {
        return crate::exec::helper::run(agent);
    }
    if matches!(first, Some(JobOrder::Enter)) {
        return enter::run_helper(agent);
    }
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    let is_signalled = Arc::new(AtomicBool::new(false));
    for signal in STOP_SIGNALS {
        signal_hook::flag::register(signal, Arc::clone(&is_signalled))?;
    }
    let job = match first {
        Some(JobOrder::Begin(job)) => job,
        Some(JobOrder::Keep) => return subreaper::run_keeper(agent),
        _ => return Err(io::Error::other("no job came")),
    };
    let orders = BufReader::new(agent.try_clone()?);
    std::env::set_current_dir(&job.run)?;
    // Do this before spawning threads: only the calling thread enters the new namespace.
    let may_mount = sandbox::enter_mount_namespace(&job);
    let listener = UnixListener::bind(SOCKET)?;

    let (inputs, inbox) = mpsc::channel();
    let mut log = EventLog::open(Path::new("."))?;
    log.add_listener(agent.try_clone()?);
    spawn(read_orders(orders, inputs.clone()))?;
    let listener_inputs = inputs.clone();
    spawn(move || {
        for stream in listener.incoming().flatten() {
            if listener_inputs.send(Input::Connected(stream)).is_err() {
                return;
            }
        }
    })?;
    let (mut signals, signal_inputs) = (Signals::new(STOP_SIGNALS)?, inputs.clone());
    spawn(move || {
        for _ in &mut signals {
            // An error means that the supervisor is exiting.
            let _ended = signal_inputs.send(Input::Order(JobOrder::ShutDown));
        }
    })?;
    if let Some(resolver) = job.isolation.resolver.clone() {
        // After a failure the lock passes to the next supervisor.
        spawn(move || drop(dns::run_standby(&resolver)))?;
    }
    run_job(&job, may_mount, &mut log, &inputs, &inbox, &is_signalled)
}

fn spawn(run: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().spawn(run).map(|_| ())
}

fn read_orders(mut orders: BufReader<UnixStream>, inputs: Sender<Input>) -> impl FnOnce() + Send {
    move || {
        while let Ok(Some(order)) = read_frame(&mut orders) {
            if inputs.send(Input::Order(order)).is_err() {
                return;
            }
        }
    }
}

/// Claims the run, starts the job and supervises it until it ends.
fn run_job(
    job: &Job,
    may_mount: bool,
    log: &mut EventLog,
    inputs: &Sender<Input>,
    inbox: &Receiver<Input>,
    is_signalled: &AtomicBool,
) -> io::Result<()> {
    let pid = std::process::id();
    let identity = SupervisorIdentity {
        version: SUPERVISOR_VERSION,
        pid,
        started: crate::exec::system::process::start_time(pid).unwrap_or_default(),
        boot_id: job.boot_id.clone(),
    };
    let run = std::env::current_dir()?;
    let mut processes = ProcessSet::new(job, may_mount, inputs.clone());
    log.append(processes.accept(&job.tasks));
    // If a restarted agent voided the run first, it has reported the tasks as never started.
    if !Claim::acquire(&run, &identity)? {
        return Ok(());
    }
    let events = processes.begin(job);
    processes.log_events(log, events);
    let mut reap_at = Instant::now() + REAP_INTERVAL;
    let mut confirm_at = job.tasks.iter().any(|it| it.is_service).then(Instant::now);
    while !processes.has_ended() {
        if confirm_at.is_some_and(|at| at <= Instant::now()) {
            log.confirm_alive();
            confirm_at = Some(Instant::now() + heartbeat::INTERVAL);
        }
        let deadline = [processes.deadline(), log.retry_at(), confirm_at, Some(reap_at)];
        let deadline = deadline.into_iter().flatten();
        let wait =
            deadline.min().map_or(REAP_INTERVAL, |at| at.saturating_duration_since(Instant::now()));
        let input = inbox.recv_timeout(wait);
        // A host's shutdown signals all processes at once. The exit of a task's shell may then be
        // ahead of the order in the queue, and would cost its children their grace period.
        if is_signalled.swap(false, Ordering::SeqCst) {
            handle(Input::Order(JobOrder::ShutDown), &mut processes, log, inputs)?;
        }
        match input {
            _ if processes.has_ended() => {}
            Ok(input) => handle(input, &mut processes, log, inputs)?,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
        if processes.has_ended() {
            break;
        }
        let events = processes.tick(Instant::now());
        processes.log_events(log, events);
        log.retry();
        if Instant::now() >= reap_at {
            processes.reap_orphans();
            reap_at = Instant::now() + REAP_INTERVAL;
        }
    }
    log.finish();
    processes.finish();
    Ok(())
}

fn handle(
    input: Input,
    processes: &mut ProcessSet,
    log: &mut EventLog,
    inputs: &Sender<Input>,
) -> io::Result<()> {
    let events = match input {
        Input::Order(order) => {
            // An agent that restarts before the tasks have started reports them as dropped unless
            // they are recorded as accepted.
            if let JobOrder::Add(plans) = &order {
                log.append(processes.accept(plans));
            }
            processes.execute(order)
        }
        Input::Connected(stream) => {
            let orders = BufReader::new(stream.try_clone()?);
            log.add_listener(stream);
            return spawn(read_orders(orders, inputs.clone()));
        }
        Input::Exited(exit) => processes.exited(&exit),
        Input::Probed { task, check, result } => processes.on_probe_end(task, check, result),
        Input::Prepared(slot, result) => processes.on_prepared(slot, *result),
        Input::Measured(breaches, cooldown) => processes.on_measured(breaches, cooldown),
    };
    processes.log_events(log, events);
    Ok(())
}

/// Returns whether an event is terminal, and so must be synced before the agent is notified.
fn is_final(event: &EventKind) -> bool {
    match event {
        EventKind::Status { state, .. } => state.is_terminal(),
        EventKind::Failed(_) | EventKind::Ended(_) => true,
        EventKind::Accepted(_) | EventKind::Exceeded(_) => false,
    }
}
