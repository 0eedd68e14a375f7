//! `holdfast run`: a framework with one task. It streams the task's output from its agent, exits
//! with the task's exit code, and removes itself.
//!
//! - `offer.rs`: picks resources from an offer
//!
//! If output is rotated away before it is read, the command kills the task and exits with 1. After
//! Ctrl-C it exits with 130.

mod offer;

use std::time::Duration;

use clap::Args;
use proto::convert::status::state_from_wire;
use proto::mesos::v1::framework_info::{Capability, capability};
use proto::mesos::v1::scheduler::{Call, Event};
use proto::mesos::v1::{self, FrameworkInfo, Offer, Resource, TaskInfo, TaskState, TaskStatus};
use resources::types::role::Role;
use scheduler::calls::{self, Type};
use scheduler::{Session, operations};
use schema::{Explain, mesos, routes};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use self::offer::Needs;
use super::task::logs::{LogQuery, Stream};
use crate::cli::client::Client;
use crate::cli::output::{Pipe, escape, human};
use crate::cli::{mutation, resolve};
use crate::exit::{self, Failure};
use crate::signals::Interrupts;

/// Time that the masters keep the task after this command has vanished.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);
/// Time between explanations of a pending task. Only a changed one is printed.
const EXPLAIN_INTERVAL: Duration = Duration::from_secs(2);
/// Time after which an unanswered reconciliation is repeated.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(2);
/// Time for which a declined offer is not repeated.
const REFUSE_SECONDS: f64 = 1.0;
/// Time to wait for a leader at the start and at the end.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The signals that the agent's status messages give by name.
const SIGNALS: [(&str, u8); 6] = [
    ("Hangup", 1),
    ("Interrupt", 2),
    ("Aborted", 6),
    ("Killed", 9),
    ("Segmentation fault", 11),
    ("Terminated", 15),
];

/// Flags of `run`.
#[derive(Debug, Args)]
pub(crate) struct Run {
    /// Run on this volume's agent and in its role, with the volume at its usual path
    #[arg(long, value_name = "ID")]
    volume: Option<String>,
    /// Run on this agent (id, id suffix or hostname)
    #[arg(long)]
    agent: Option<String>,
    /// Use the resources of this role [default: the volume's role, the team's, or *]
    #[arg(long, value_parser = |text: &str| Role::parse(text))]
    role: Option<Role>,
    /// Run in this container image
    #[arg(long, value_name = "NAME")]
    image: Option<String>,
    /// Number of CPUs
    #[arg(long, default_value = "0.1", value_parser = cpus)]
    cpus: f64,
    /// Memory, in MiB or with a unit
    #[arg(long, value_name = "SIZE", default_value = "128", value_parser = megabytes)]
    mem: f64,
    /// Run as this user [default: the local user's name]
    #[arg(long)]
    user: Option<String>,
    /// Set an environment variable; may be repeated
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = variable)]
    env: Vec<(String, String)>,
    /// Give up if no agent has room for the task within this time [default: wait]
    #[arg(long, value_name = "DURATION", value_parser = mutation::duration)]
    pending_timeout: Option<Duration>,
    /// The program and its arguments [default: the image's]
    #[arg(trailing_var_arg = true, required_unless_present = "image", value_name = "COMMAND")]
    command: Vec<String>,
}

fn cpus(text: &str) -> Result<f64, &'static str> {
    let is_valid = |amount: &f64| amount.is_finite() && *amount >= 0.001;
    text.parse().ok().filter(is_valid).ok_or("expected a number of at least 0.001")
}

fn megabytes(text: &str) -> Result<f64, &'static str> {
    let amount = edge::input::size::megabytes(text).filter(|amount| *amount >= 0.001);
    amount.ok_or("expected a size such as 512, 512MiB or 2GiB")
}

fn variable(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    pair.map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("expected NAME=VALUE")
}

impl Run {
    /// Resolves the volume and agent. Returns the task's needs and its role.
    async fn needs(
        &self,
        client: &mut Client,
        principal: Option<&str>,
    ) -> Result<(Needs, String), Failure> {
        let mut needs = Needs { cpus: self.cpus, mem: self.mem, agent_id: None, volume: None };
        let (agent, role) = (self.agent.as_deref(), self.role.as_ref().map(|role| role.as_str()));
        if let Some(name) = &self.volume {
            let volume = resolve::volume::find(client, name, agent, role).await?.value;
            needs.agent_id = Some(volume.agent_id);
            needs.volume = Some((volume.id, volume.role.clone()));
            return Ok((needs, volume.role));
        }
        if let Some(name) = agent {
            needs.agent_id = Some(resolve::agent::resolve(client, name).await?);
        }
        let role = match role {
            Some(role) => Some(role.to_owned()),
            None => super::team::own_role(client, principal).await,
        };
        Ok((needs, role.unwrap_or_else(|| "*".to_owned())))
    }

    fn framework_info(
        &self,
        role: &str,
        principal: Option<&str>,
    ) -> Result<FrameworkInfo, Failure> {
        use capability::Type::{MultiRole, RegionAware, ReservationRefinement, SharedResources};
        let local_user = || uzers::get_current_username()?.into_string().ok();
        let user = self.user.clone().or_else(local_user);
        let user =
            user.ok_or_else(|| Failure::Usage("the local user has no name; set --user".into()))?;
        let capabilities = [MultiRole, ReservationRefinement, SharedResources];
        // A task runs in another region only if the user names its place.
        let is_placed = self.agent.is_some() || self.volume.is_some();
        let capabilities = capabilities.into_iter().chain(is_placed.then_some(RegionAware));
        Ok(FrameworkInfo {
            name: "holdfast run".to_owned(),
            user,
            roles: vec![role.to_owned()],
            principal: principal.map(str::to_owned),
            checkpoint: Some(true),
            failover_timeout: Some(FAILOVER_TIMEOUT.as_secs_f64()),
            capabilities: capabilities.map(|it| Capability { r#type: Some(it.into()) }).collect(),
            ..FrameworkInfo::default()
        })
    }

    /// Returns the task without its id, agent and resources.
    fn task_info(&self) -> TaskInfo {
        let variables = self.env.iter().cloned().map(|(name, value)| v1::environment::Variable {
            name,
            value: Some(value),
            ..Default::default()
        });
        let command = v1::CommandInfo {
            shell: Some(false),
            value: self.command.first().cloned(),
            arguments: self.command.clone(),
            environment: Some(v1::Environment { variables: variables.collect() }),
            ..Default::default()
        };
        let container = self.image.clone().map(|name| {
            let docker = Some(v1::image::Docker { name, ..Default::default() });
            let image =
                v1::Image { r#type: v1::image::Type::Docker.into(), docker, ..Default::default() };
            v1::ContainerInfo {
                r#type: v1::container_info::Type::Mesos.into(),
                mesos: Some(v1::container_info::MesosInfo { image: Some(image.into()) }),
                ..Default::default()
            }
        });
        TaskInfo { command: Some(command), container, ..TaskInfo::default() }
    }
}

/// Runs the command.
pub(crate) async fn run(
    client: &mut Client,
    principal: Option<&str>,
    flags: Run,
) -> Result<(), Failure> {
    let (needs, role) = flags.needs(client, principal).await?;
    let mut info = flags.framework_info(&role, principal)?;
    // Only the other masters can take over from a failed leader.
    let server = client.get(routes::get_server()).await?;
    client.add_members(&server.members);
    client.set_quiet();
    let opened = Session::open(client.api(), &info, LEADER_TIMEOUT).await;
    let subscription = opened.map_err(|it| failure_of(client, it))?;
    let interrupts = Interrupts::new().map_err(|error| Failure::Refused(error.to_string()))?;
    info.id = Some(subscription.framework_id.clone());
    let mut framework = Framework {
        client,
        info,
        subscription,
        is_connected: true,
        interrupts,
        needs,
        task: flags.task_info(),
        launched: None,
        reconcile_at: None,
        shortage: None,
        explanation: String::new(),
        printers: None,
        stopped_with: None,
    };
    let result = Box::pin(framework.run(flags.pending_timeout)).await;
    if let Err(failure) = framework.tear_down().await {
        let (id, cause) = (&framework.subscription.framework_id.value, failure.text());
        note(&format!("cannot remove framework {id}; the masters will do so: {cause}"));
    }
    result
}

fn failure_of(client: &Client, error: scheduler::Error) -> Failure {
    match error {
        scheduler::Error::Request(error) => client.stream_failure(error),
        error => Failure::Refused(error.to_string()),
    }
}

fn note(text: &str) {
    anstream::eprintln!("holdfast: {}", escape::line(text));
}

type Printers = JoinSet<Result<Pipe, Failure>>;

struct Framework<'a> {
    client: &'a mut Client,
    info: FrameworkInfo,
    subscription: Session,
    is_connected: bool,
    interrupts: Interrupts,
    needs: Needs,
    task: TaskInfo,
    /// The task's id and agent, once it is launched.
    launched: Option<calls::Task>,
    /// When to ask for the task's status again, while the masters have not answered.
    reconcile_at: Option<Instant>,
    /// The resources that the latest offer lacked.
    shortage: Option<String>,
    /// The latest reason printed for the pending task.
    explanation: String,
    /// The tasks that print the two output streams, once the task runs.
    printers: Option<Printers>,
    /// The result of the command, if it has decided to kill the task.
    stopped_with: Option<Failure>,
}

impl Framework<'_> {
    async fn run(&mut self, pending_timeout: Option<Duration>) -> Result<(), Failure> {
        let give_up_at = pending_timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        let mut explain_at = Instant::now() + EXPLAIN_INTERVAL;
        let status = loop {
            if !self.is_connected {
                self.reconnect(FAILOVER_TIMEOUT).await?;
            }
            let wake_at = give_up_at.map_or(explain_at, |at| at.min(explain_at));
            tokio::select! {
                event = self.subscription.next() => match event {
                    Err(error) => return Err(failure_of(self.client, error)),
                    Ok(None) => self.is_connected = false,
                    Ok(Some(event)) => if let Some(status) = self.handle(event).await? {
                        break status;
                    },
                },
                () = self.interrupts.next() => {
                    if self.stopped_with.is_some() {
                        return Err(Failure::Exit(exit::INTERRUPTED));
                    }
                    self.stop(Failure::Exit(exit::INTERRUPTED)).await?;
                }
                Some(Err(failure)) = next_printed(&mut self.printers) => self.stop(failure).await?,
                () = sleep_until(self.reconcile_at.unwrap_or(wake_at)),
                    if self.reconcile_at.is_some() => self.reconcile().await?,
                () = sleep_until(wake_at), if self.launched.is_none() => {
                    let reason = self.explain().await?;
                    if give_up_at.is_some_and(|at| at <= Instant::now()) {
                        let message = format!("the task is still pending: {reason}");
                        return Err(Failure::Refused(message));
                    }
                    if reason != self.explanation {
                        note(&format!("the task is pending: {reason}"));
                    }
                    (self.explanation, explain_at) = (reason, Instant::now() + EXPLAIN_INTERVAL);
                }
            }
        };
        // The output of a lost task cannot be completed.
        if status.state() != TaskState::TaskLost {
            self.finish_output().await?;
        }
        self.stopped_with.take().map_or_else(|| outcome(&status), Err)
    }

    /// Waits until all output of the ended task is printed.
    async fn finish_output(&mut self) -> Result<(), Failure> {
        loop {
            tokio::select! {
                printed = next_printed(&mut self.printers) => match printed {
                    None => return Ok(()),
                    Some(printed) => self.stopped_with = self.stopped_with.take().or(printed.err()),
                },
                () = self.interrupts.next() => return Err(Failure::Exit(exit::INTERRUPTED)),
            }
        }
    }

    async fn call(&mut self, call: Call) -> Result<(), Failure> {
        let sent = self.subscription.call(call).await;
        self.is_connected &= sent.map_err(|it| failure_of(self.client, it))?;
        Ok(())
    }

    /// Resubscribes, and repeats what the old leader may not have received.
    async fn reconnect(&mut self, patience: Duration) -> Result<(), Failure> {
        let opened = tokio::select! {
            opened = Session::open(self.client.api(), &self.info, patience) => opened,
            () = self.interrupts.next() => return Err(Failure::Exit(exit::INTERRUPTED)),
        };
        self.subscription = opened.map_err(|it| failure_of(self.client, it))?;
        self.is_connected = true;
        let Some(task) = self.launched.clone() else {
            return self.call(calls::plain(Type::Revive)).await;
        };
        self.reconcile().await?;
        if self.stopped_with.is_some() { self.call(calls::kill(task)).await } else { Ok(()) }
    }

    /// Asks for the task's status. Restored masters do not answer until its agent has reported.
    async fn reconcile(&mut self) -> Result<(), Failure> {
        self.reconcile_at = Some(Instant::now() + RECONCILE_INTERVAL);
        self.call(calls::reconcile(Vec::from_iter(self.launched.clone()))).await
    }

    /// Kills the task, so that the command ends with `failure`.
    async fn stop(&mut self, failure: Failure) -> Result<(), Failure> {
        let Some(task) = self.launched.clone() else { return Err(failure) };
        self.stopped_with.get_or_insert(failure);
        self.call(calls::kill(task)).await
    }

    async fn tear_down(&mut self) -> Result<(), Failure> {
        if self.is_connected {
            self.call(calls::plain(Type::Teardown)).await?;
        }
        if !self.is_connected {
            self.reconnect(LEADER_TIMEOUT).await?;
            self.call(calls::plain(Type::Teardown)).await?;
        }
        Ok(())
    }

    /// Handles an event, and returns the task's final status if it is one.
    async fn handle(&mut self, event: Event) -> Result<Option<TaskStatus>, Failure> {
        if let Some(offers) = event.offers {
            self.answer(&offers.offers).await?;
        }
        let Some(status) = event.update.map(|update| update.status) else { return Ok(None) };
        if let Some(call) = calls::acknowledge(&status) {
            self.call(call).await?;
        }
        if self.launched.as_ref().is_none_or(|task| task.task_id != status.task_id) {
            return Ok(None);
        }
        self.reconcile_at = None;
        if status.reason() == v1::task_status::Reason::InvalidOffers && self.stopped_with.is_none()
        {
            // The offer was rescinded before the launch arrived.
            self.launched = None;
            return self.call(calls::plain(Type::Revive)).await.map(|()| None);
        }
        let has_run =
            status.state() == TaskState::TaskRunning || exit_code(status.message()).is_some();
        if has_run && self.printers.is_none() {
            self.printers = Some(self.start_printers(&status).await?);
        }
        let has_ended = state_from_wire("state", status.state).is_ok_and(|it| it.is_terminal());
        Ok(has_ended.then_some(status))
    }

    /// Launches the task on the first offer that is enough, and declines the others.
    async fn answer(&mut self, offers: &[Offer]) -> Result<(), Failure> {
        let mut declined = Vec::new();
        for offer in offers {
            let is_candidate = self.launched.is_none() && self.needs.allow(&offer.agent_id);
            match is_candidate.then(|| self.needs.pick(offer)) {
                Some(Ok(resources)) => {
                    self.launch(offer, resources).await?;
                    continue;
                }
                Some(Err(shortage)) if declined.is_empty() || self.shortage.is_none() => {
                    self.shortage = Some(shortage);
                }
                Some(Err(_)) | None => {}
            }
            declined.push(offer.id.clone());
        }
        if declined.is_empty() {
            return Ok(());
        }
        self.call(calls::decline(declined, REFUSE_SECONDS)).await
    }

    async fn launch(&mut self, offer: &Offer, resources: Vec<Resource>) -> Result<(), Failure> {
        let name = format!("run-{:08x}", rand::random::<u32>());
        let (task_id, agent_id) = (v1::TaskId { value: name.clone() }, offer.agent_id.clone());
        self.launched =
            Some(calls::Task { task_id: task_id.clone(), agent_id: Some(agent_id.clone()) });
        let task_infos = vec![TaskInfo { name, task_id, agent_id, resources, ..self.task.clone() }];
        let operations = vec![operations::launch(task_infos)];
        self.call(calls::accept(offer.id.clone(), operations, None)).await?;
        self.call(calls::plain(Type::Suppress)).await
    }

    async fn start_printers(&mut self, status: &TaskStatus) -> Result<Printers, Failure> {
        let agent = self.client.agent(&status.agent_id.clone().unwrap_or_default().value).await?;
        let task = mesos::Task {
            id: status.task_id.value.clone(),
            framework_id: self.subscription.framework_id.value.clone(),
            statuses: serde_json::from_slice(&proto::json::encode(status)).into_iter().collect(),
            ..mesos::Task::default()
        };
        let mut printers = JoinSet::new();
        for stream in [Stream::Stdout, Stream::Stderr] {
            let (agent, task) = (agent.clone(), task.clone());
            let query = LogQuery { sidecar: None, stream, follow: true, tail: None };
            printers.spawn(async move { query.print(&agent, &task, stream).await });
        }
        Ok(printers)
    }

    /// Returns why the task is pending: what offers lack, or else why there are none.
    async fn explain(&mut self) -> Result<String, Failure> {
        if let Some(shortage) = self.shortage.clone() {
            return Ok(shortage);
        }
        let framework_id = Some(self.subscription.framework_id.value.as_str().into());
        let agent_id = self.needs.agent_id.as_deref().map(Into::into);
        let request = Explain { framework_id, agent_id, ..Explain::default() };
        Ok(match super::explain::ask(self.client, request).await {
            Ok(response) => {
                let mut findings = response.explain.findings.iter();
                let reason = findings.find_map(|it| it.message.as_deref().map(human::translate));
                reason.unwrap_or_else(|| "no agent has been offered yet".to_owned())
            }
            Err(failure) => format!("no offers, and no explanation: {}", failure.text()),
        })
    }
}

/// Waits for a printer to end. A closed pipe is a failure, since it stops the task.
async fn next_printed(printers: &mut Option<Printers>) -> Option<Result<(), Failure>> {
    Some(match printers.as_mut()?.join_next().await? {
        Ok(Ok(Pipe::Open)) => Ok(()),
        Ok(Ok(Pipe::Closed)) => Err(Failure::Exit(exit::BROKEN_PIPE)),
        Ok(Err(failure)) => Err(failure),
        Err(error) => Err(Failure::Refused(error.to_string())),
    })
}

/// Returns the exit code, as a shell reports it, that a status gives in Mesos' wording.
fn exit_code(message: &str) -> Option<u8> {
    if let Some(code) = message.strip_prefix("Command exited with status ") {
        return code.parse().ok();
    }
    let signal = message.strip_prefix("Command terminated with signal ")?;
    let named = SIGNALS.iter().find(|(name, _)| *name == signal).map(|(_, number)| *number);
    named.or_else(|| signal.parse().ok())?.checked_add(128)
}

/// Turns the task's final status into the command's result.
fn outcome(status: &TaskStatus) -> Result<(), Failure> {
    let (state, message) = (status.state(), status.message());
    let (id, name) = (&status.task_id.value, human::state(state.as_str_name()));
    let report = format!("task {id} ended ({name}): {}", human::translate(message));
    match (state, exit_code(message)) {
        (TaskState::TaskFinished, _) => Ok(()),
        (TaskState::TaskFailed, Some(code @ 1..=128)) => Err(Failure::Exit(code)),
        (_, Some(code @ 1..)) => {
            note(&report);
            Err(Failure::Exit(code))
        }
        _ => Err(Failure::Refused(report)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_of_statuses() {
        for (message, expected) in [
            ("Command exited with status 3", Some(3)),
            ("Command terminated with signal Segmentation fault", Some(139)),
            ("Command terminated with signal 10", Some(138)),
            ("Failed to fetch", None),
        ] {
            assert_eq!(exit_code(message), expected, "{message}");
        }
    }

    #[test]
    fn sizes() {
        assert_eq!(["64", "64MiB", "0.5g"].map(megabytes), [Ok(64.0), Ok(64.0), Ok(512.0)]);
        assert!(["", "0", "-1", "1kb", "inf", "NaN"].iter().all(|text| megabytes(text).is_err()));
    }
}
