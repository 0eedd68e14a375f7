//! `holdfast task exec`: runs a command in a nested container session of the task's agent.

use std::io::{self, IsTerminal as _, Read as _};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use prost::Message as _;
use proto::mesos::v1::agent::call::{self, Type, attach_container_input};
use proto::mesos::v1::agent::process_io::{self, control, data};
use proto::mesos::v1::agent::{Call, ProcessIo, Response};
use proto::mesos::v1::{self, ContainerId, TtyInfo};
use proto::recordio;
use reqwest::header::{ACCEPT, CONNECTION, CONTENT_TYPE};
use reqwest::{Method, RequestBuilder};
use schema::mesos::{self, Raw, Task};
use schema::routes;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::explain_old_agent;
use super::find::{Locator, Selector};
use super::logs::Stream;
use crate::cli::client::Client;
use crate::cli::client::agent::{AgentClient, streamed_body};
use crate::cli::commands::service::{CRASH_LOOP_FAILURES, service_of};
use crate::cli::mutation::duration;
use crate::cli::output::{Pipe, Screen, human};
use crate::exit::{self, Failure};
use crate::progress::Progress;
use crate::signals::Interrupts;

pub(super) const PROTOBUF: &str = "application/x-protobuf";
const RECORDIO: &str = "application/recordio";
/// Maximum size of an output record.
const RECORD_BYTES_MAX: usize = 1 << 20;
/// Maximum size of the data in an input record.
const INPUT_BYTES_MAX: usize = 64 << 10;
/// Ctrl-D, which a terminal reads as the end of input.
const END_OF_TRANSMISSION: &[u8] = b"\x04";
/// Time between attempts while there is no leader to report a restart.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Flags of `task exec`.
#[derive(Debug, Args)]
pub(crate) struct Exec {
    #[command(flatten)]
    task: Locator,
    /// Pass standard input to the command
    #[arg(short, long)]
    interactive: bool,
    /// Run the command on a terminal
    #[arg(short, long)]
    tty: bool,
    /// Run the command as this user [default: the task's user]
    #[arg(short, long)]
    user: Option<String>,
    /// Maximum time to wait for an instance of a service that is restarting
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    timeout: Duration,
    /// The program and its arguments
    #[arg(trailing_var_arg = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Runs `task exec` and exits with the command's exit code.
pub(super) async fn run(client: &mut Client, exec: Exec) -> Result<(), Failure> {
    let begin = Instant::now();
    let (session, output) = loop {
        match start(client, &exec).await? {
            Start::Launched(launched) => break *launched,
            Start::NoTask(failure) => {
                wait_for_restart(client, &exec, begin).await.ok_or(failure)?
            }
        }
    };
    let mut interrupts = Interrupts::new().map_err(local_failure)?;
    let is_raw = exec.tty && exec.interactive && io::stdin().is_terminal();
    let raw_mode = is_raw.then(RawMode::enter).transpose()?;
    // Dropping `output` closes the session's connection, which kills the command.
    let pipe = tokio::select! {
        pipe = session.print(output) => pipe?,
        Err(failure) = session.send_input(&exec) => return Err(failure),
        () = interrupts.next() => return Err(Failure::Exit(exit::INTERRUPTED)),
    };
    drop(raw_mode);
    if pipe == Pipe::Closed {
        return Err(Failure::Exit(exit::BROKEN_PIPE));
    }
    exit::with_code(session.wait().await?)
}

enum Start {
    /// The session and its output.
    Launched(Box<(Session, reqwest::Response)>),
    /// The task does not run. The command has not started, so it is safe to try again.
    NoTask(Failure),
}

async fn start(client: &mut Client, exec: &Exec) -> Result<Start, Failure> {
    let (task, agent) = match exec.task.locate(client, false).await {
        (found, true) => return start_without_leader(found?, exec).await,
        (Err(unknown @ Failure::Refused(_)), false) => return Ok(Start::NoTask(unknown)),
        (found, false) => found?,
    };
    let (id, state) = (&task.id, human::state(&task.state));
    if !matches!(task.state.as_str(), "TASK_RUNNING" | "TASK_KILLING") {
        return Ok(Start::NoTask(Failure::Conflict(format!("task {id} is {state}, not running"))));
    }
    launch(agent, &task, exec).await
}

/// Only the agent knows whether the task runs, or is about to be restarted in place.
async fn start_without_leader(
    (task, agent): (Raw<Task>, AgentClient),
    exec: &Exec,
) -> Result<Start, Failure> {
    let begin = Instant::now();
    loop {
        match launch(agent.clone(), &task, exec).await? {
            Start::NoTask(failure)
                if super::has_ended(&task) || begin.elapsed() >= exec.timeout =>
            {
                return Err(failure);
            }
            Start::NoTask(_) => tokio::time::sleep(RETRY_DELAY).await,
            launched @ Start::Launched(_) => return Ok(launched),
        }
    }
}

async fn launch(agent: AgentClient, task: &Task, exec: &Exec) -> Result<Start, Failure> {
    let Some(parent) = container_of(&agent, task).await? else {
        return Ok(Start::NoTask(Failure::Refused(format!("task {} has no container", task.id))));
    };
    let value = format!("exec-{:016x}", rand::random::<u64>());
    let session = Session { agent, id: ContainerId { value, parent: Some(Box::new(parent)) } };
    let response = session.launch(exec).send().await.map_err(|it| session.agent.failure(&it))?;
    // The masters learn late that a task has ended, or that its agent is recovering.
    let is_absent = matches!(response.status().as_u16(), 404 | 503);
    match session.agent.check(response).await.map_err(explain_old_agent) {
        Err(failure) if is_absent => Ok(Start::NoTask(failure)),
        output => Ok(Start::Launched(Box::new((session, output?)))),
    }
}

/// Waits until the named instance is healthy, or the timeout ends. Returns `None` if another
/// attempt is useless: the name is no instance, it keeps crashing, or the timeout had ended before.
async fn wait_for_restart(client: &mut Client, exec: &Exec, begin: Instant) -> Option<()> {
    let Selector { task: name, framework: None } = &exec.task.selector else { return None };
    let deadline = begin.checked_add(exec.timeout).filter(|at| Instant::now() < *at)?;
    let _progress = Progress::start(format!("waiting for {name}"));
    loop {
        let service =
            client.poll(routes::get_service(service_of(name)?), deadline).await.ok()??;
        let instance = service.instances.iter().find(|it| it.name == *name)?;
        if instance.healthy || Instant::now() >= deadline {
            return Some(());
        }
        if instance.failures >= CRASH_LOOP_FAILURES {
            return None;
        }
    }
}

/// Returns a task's container. A custom executor need not report one; its own is used then.
async fn container_of(agent: &AgentClient, task: &Task) -> Result<Option<ContainerId>, Failure> {
    fn convert(id: &mesos::ContainerId) -> ContainerId {
        let parent = id.parent.as_deref().map(convert).map(Box::new);
        ContainerId { value: id.value.clone(), parent }
    }
    if let Some(id) = task.container_id() {
        return Ok(Some(convert(id)));
    }
    let all = ask(agent, &call_of(Type::GetContainers)).await?.get_containers.unwrap_or_default();
    let executor = all.containers.into_iter().find(|it| {
        it.framework_id.as_ref().is_some_and(|id| id.value == task.framework_id)
            && it.executor_id.as_ref().is_some_and(|id| id.value == task.executor_id)
    });
    Ok(executor.map(|it| it.container_id))
}

fn request(agent: &AgentClient, call: &Call) -> RequestBuilder {
    let request = agent.request(Method::POST, "/api/v1").header(ACCEPT, PROTOBUF);
    request.header(CONTENT_TYPE, PROTOBUF).body(call.encode_to_vec())
}

async fn ask(agent: &AgentClient, call: &Call) -> Result<Response, Failure> {
    let body = agent.send(request(agent, call)).await?.bytes().await;
    Response::decode(body.map_err(|error| agent.failure(&error))?).map_err(unreadable)
}

/// One command in a nested container.
struct Session {
    agent: AgentClient,
    id: ContainerId,
}

impl Session {
    fn launch(&self, exec: &Exec) -> RequestBuilder {
        let term = std::env::var("TERM").unwrap_or_else(|_| "xterm".to_owned());
        let term = v1::environment::Variable {
            name: "TERM".to_owned(),
            value: Some(term),
            ..Default::default()
        };
        let command = v1::CommandInfo {
            shell: Some(false),
            value: exec.command.first().cloned(),
            arguments: exec.command.clone(),
            user: exec.user.clone(),
            environment: exec.tty.then(|| v1::Environment { variables: vec![term] }),
            ..Default::default()
        };
        let container = exec.tty.then(|| v1::ContainerInfo {
            r#type: v1::container_info::Type::Mesos.into(),
            tty_info: Some(tty_info()),
            ..Default::default()
        });
        let launch = call::LaunchNestedContainer {
            container_id: self.id.clone(),
            command: Some(command),
            container,
        };
        let call = Call {
            launch_nested_container_session: Some(launch),
            ..call_of(Type::LaunchNestedContainerSession)
        };
        request(&self.agent, &call)
    }

    /// Prints the command's output until it ends.
    async fn print(&self, mut output: reqwest::Response) -> Result<Pipe, Failure> {
        let mut decoder = recordio::Decoder::new(RECORD_BYTES_MAX);
        let lost = |error| {
            let cause = self.agent.failure(&error);
            Failure::Unknown(format!("the session broke off, which ends it: {}", cause.text()))
        };
        while let Some(chunk) = output.chunk().await.map_err(lost)? {
            for record in decoder.push(&chunk).map_err(unreadable)? {
                let Some(data) = ProcessIo::decode(record).map_err(unreadable)?.data else {
                    continue;
                };
                let is_stderr = data.r#type() == data::Type::Stderr;
                let stream = if is_stderr { Stream::Stderr } else { Stream::Stdout };
                if stream.write(data.data.unwrap_or_default()).await? == Pipe::Closed {
                    return Ok(Pipe::Closed);
                }
            }
        }
        Ok(Pipe::Open)
    }

    /// Streams standard input and window sizes. Without `--interactive` the input is empty.
    async fn send_input(&self, exec: &Exec) -> Result<(), Failure> {
        let (records, body) = streamed_body();
        let first = input_record(call::AttachContainerInput {
            r#type: Some(attach_container_input::Type::ContainerId.into()),
            container_id: Some(self.id.clone()),
            process_io: None,
        });
        // The receiver is in `body`, so these fail only after the request has.
        let _sent = records.send(Ok(first)).await;
        if exec.tty {
            let mut resizes = signal(SignalKind::window_change()).map_err(local_failure)?;
            let records = records.clone();
            tokio::spawn(async move {
                // The first record covers a resize since the launch.
                while records.send(Ok(resize_record())).await.is_ok() {
                    resizes.recv().await;
                }
            });
        }
        let end = data_record(if exec.tty { END_OF_TRANSMISSION } else { b"" });
        if exec.interactive {
            // Not a task of the runtime, which would wait for the blocked read at exit.
            std::thread::spawn(move || forward_stdin(&records, end));
        } else {
            let _sent = records.send(Ok(end)).await;
            drop(records);
        }
        let request = self.agent.request(Method::POST, "/api/v1").header(CONTENT_TYPE, RECORDIO);
        let request = request.header("message-content-type", PROTOBUF).body(body);
        // The agent may answer before the body ends, and then closes the connection. It must not be
        // reused for the next call meanwhile.
        match request.header(CONNECTION, "close").send().await {
            Ok(response) => self.agent.check(response).await.map(drop),
            // The agent closes the connection if the command ends with input unread.
            Err(error) if !error.is_connect() => Ok(()),
            Err(error) => Err(self.agent.failure(&error)),
        }
    }

    /// Returns the command's exit code as a shell reports it.
    async fn wait(&self) -> Result<u8, Failure> {
        let container = Some(call::NestedContainer { container_id: self.id.clone() });
        let call = Call { wait_container: container, ..call_of(Type::WaitContainer) };
        let exit = ask(&self.agent, &call).await?.wait_container.unwrap_or_default();
        if let Some(message) = &exit.message {
            anstream::eprintln!("holdfast: {}", crate::cli::output::escape::line(message));
        }
        let status = exit.exit_status.ok_or_else(|| unreadable("no exit status"))?;
        let [low, code, ..] = status.to_le_bytes();
        Ok(match low & 0x7f {
            0 => code,
            signal => 128 + signal,
        })
    }
}

fn forward_stdin(records: &mpsc::Sender<io::Result<Bytes>>, end: Bytes) {
    let mut buffer = vec![0; INPUT_BYTES_MAX];
    loop {
        let record = match io::stdin().read(&mut buffer) {
            Ok(0) => break,
            Ok(length) => data_record(&buffer[..length]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => {
                // Exiting kills the command, which must not take partial input for all of it.
                anstream::eprintln!("holdfast: cannot read standard input: {error}");
                let _restored = crossterm::terminal::disable_raw_mode();
                std::process::exit(1);
            }
        };
        if records.blocking_send(Ok(record)).is_err() {
            return;
        }
    }
    let _sent = records.blocking_send(Ok(end));
}

fn call_of(kind: Type) -> Call {
    Call { r#type: Some(kind.into()), ..Call::default() }
}

fn input_record(input: call::AttachContainerInput) -> Bytes {
    let call = Call { attach_container_input: Some(input), ..call_of(Type::AttachContainerInput) };
    recordio::frame(&call.encode_to_vec())
}

fn process_io_record(message: ProcessIo) -> Bytes {
    input_record(call::AttachContainerInput {
        r#type: Some(attach_container_input::Type::ProcessIo.into()),
        container_id: None,
        process_io: Some(message),
    })
}

fn data_record(bytes: &[u8]) -> Bytes {
    let data = process_io::Data {
        r#type: Some(data::Type::Stdin.into()),
        data: Some(Bytes::copy_from_slice(bytes)),
    };
    let kind = Some(process_io::Type::Data.into());
    process_io_record(ProcessIo { r#type: kind, data: Some(data), control: None })
}

fn resize_record() -> Bytes {
    let control = process_io::Control {
        r#type: Some(control::Type::TtyInfo.into()),
        tty_info: Some(tty_info()),
        heartbeat: None,
    };
    let kind = Some(process_io::Type::Control.into());
    process_io_record(ProcessIo { r#type: kind, data: None, control: Some(control) })
}

fn tty_info() -> TtyInfo {
    let Screen { columns, lines } = Screen::of_output().unwrap_or(Screen::SMALLEST);
    let [columns, rows] = [columns, lines].map(|size| u32::try_from(size).unwrap_or_default());
    TtyInfo { window_size: Some(v1::tty_info::WindowSize { rows, columns }) }
}

fn unreadable(error: impl std::fmt::Display) -> Failure {
    Failure::Refused(format!("the agent sends an unreadable response: {error}"))
}

fn local_failure(error: io::Error) -> Failure {
    Failure::Refused(format!("cannot set up the terminal: {error}"))
}

/// Keeps the local terminal raw, so that keys such as Ctrl-C reach the command.
struct RawMode;

impl RawMode {
    fn enter() -> Result<Self, Failure> {
        crossterm::terminal::enable_raw_mode().map(|()| Self).map_err(local_failure)
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _restored = crossterm::terminal::disable_raw_mode();
    }
}
