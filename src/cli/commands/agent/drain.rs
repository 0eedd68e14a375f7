//! `holdfast agent drain`: starts, follows and cancels a drain, which the masters run.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::{ArgGroup, Args};
use proto::mesos::v1::master::call::drain_agent;
use schema::mesos::Raw;
use schema::{
    Agent, AgentActivation, DrainState, MoveState, StartDrain, StartMove, Volume, VolumeName,
    build, routes,
};

use super::lifecycle::{
    Change, Fate, describe_loss, is_current, show, warn_of_reservations, warn_of_unavailable,
};
use crate::cli::client::call::{agent_id, mesos_call};
use crate::cli::client::{Client, decode};
use crate::cli::commands::jobs::{check, follow};
use crate::cli::commands::volume::moves::{CopyFlags, route};
use crate::cli::mutation::{duration, millis};
use crate::cli::output::{Output, cell, human, print_line, print_warnings};
use crate::cli::resolve::agent;
use crate::exit::Failure;
use crate::progress::Progress;

/// Flags of `agent drain`.
#[derive(Debug, Args)]
#[command(mut_arg("wait", |wait| {
    wait.help("With a bare --wait, wait until the agent is drained")
        .hide_possible_values(true)
        .hide_default_value(true)
}))]
#[command(mut_arg("timeout", |timeout| {
    timeout
        .help("Maximum time to wait, 24h with moves; the drain continues afterwards")
        .default_value("10mins")
        .default_value_if("move_volumes", "true", "24h")
        .default_value_if("move_reservations", "true", "24h")
        .default_value_if("move_all", "true", "24h")
}))]
#[command(group(ArgGroup::new("moves").multiple(true)))]
pub(crate) struct Drain {
    #[command(flatten)]
    change: Change,
    /// Upper limit for each task's kill grace period [default: the task's kill policy]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    max_grace_period: Option<Duration>,
    /// First move the instances of services to other agents, one at a time, with their volumes
    #[arg(long, group = "moves")]
    move_volumes: bool,
    /// Like --move-volumes, and also move the labelled reservations of other frameworks, each whole
    #[arg(long, group = "moves")]
    move_reservations: bool,
    /// Like --move-reservations --wait, and then move each remaining volume; repeat the command
    /// if it is interrupted
    #[arg(long, group = "moves", conflicts_with_all = ["detach", "mark_gone"])]
    move_all: bool,
    /// Move everything to this agent (id, id suffix or hostname) [default: chosen for each move]
    #[arg(long, value_name = "AGENT", requires = "moves", conflicts_with = "cancel")]
    to: Option<String>,
    #[command(flatten)]
    copy: CopyFlags,
    /// Return without waiting for the moves
    #[arg(long, requires = "moves", conflicts_with = "wait")]
    detach: bool,
    /// Permanently remove the agent once it is drained
    #[arg(long)]
    mark_gone: bool,
    /// Stop instances although the disruption budgets of their services are used up
    #[arg(long)]
    force: bool,
    /// Cancel the running drain or dismiss a failed one; moved instances stay where they are
    #[arg(long, conflicts_with_all = ["moves", "mark_gone", "force", "max_grace_period"])]
    cancel: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl Drain {
    pub(super) async fn run(mut self, client: &mut Client, output: Output) -> Result<(), Failure> {
        self.move_reservations |= self.move_all;
        self.move_volumes |= self.move_reservations;
        if (self.copy.rate_limit.is_some() || self.copy.keep_source.is_some()) && !self.move_volumes
        {
            let text = "--rate-limit and --keep-source apply only with --move-volumes or \
                        --move-reservations";
            return Err(Failure::Usage(text.to_owned()));
        }
        let (agent, mutation) =
            (agent::entry(client, &self.change.agent).await?, &self.change.mutation);
        let (id, is_dry_run) = (agent.id.as_str(), mutation.is_dry_run());
        if self.cancel {
            return self.cancel(client, output, id).await;
        }
        if let Some(name) = &mut self.to {
            *name = agent::resolve(client, name).await?;
        }
        if self.mark_gone || self.move_volumes && !self.move_all {
            let fate = if self.mark_gone { Fate::Lost } else { Fate::Stays };
            warn_of_reservations(client, &agent, fate, self.move_reservations).await;
        }
        let mut only_copies = String::new();
        if self.mark_gone && !self.move_volumes {
            only_copies = super::lifecycle::warn_of_only_copies(client, &agent).await;
        }
        mutation.confirm(self.yes, &(only_copies + &self.question(&agent)))?;
        let deadline = Instant::now() + mutation.timeout();
        // Mesos' call has neither option, but it also works while the masters are being upgraded.
        let has_options = self.move_volumes || self.force;
        if has_options {
            self.start_job(client, output, id).await?;
        }
        if !has_options || is_dry_run {
            let max_grace_period = self.max_grace_period.map(|grace| drain_agent::Duration {
                seconds: Some(grace.as_secs().try_into().unwrap_or(i64::MAX)),
                nanos: grace.subsec_nanos().try_into().ok(),
            });
            let (agent_id, mark_gone) = (agent_id(id), Some(self.mark_gone));
            let call =
                mesos_call!(drain_agent, DrainAgent { agent_id, max_grace_period, mark_gone });
            if is_dry_run {
                return self.change.execute(client, output, call, id, ("draining", false)).await;
            }
            mutation.submit(client, call).await?;
        }
        if self.move_volumes && !self.detach {
            follow_moves(client, output, id, deadline).await?;
        }
        if self.move_volumes {
            warn_of_unavailable(client, id).await;
        }
        let waits = self.move_all || mutation.wait_timeout().is_some();
        let state =
            if waits { wait_until_drained(client, id, deadline).await? } else { "draining" };
        if self.move_all {
            Box::pin(self.move_rest(client, output, id, deadline)).await?;
        }
        let mut changed = agent.activation != AgentActivation::Drained || self.mark_gone;
        if !changed && self.move_volumes {
            let version = client.get(routes::get_agent(id)).await?.resource_version;
            changed = self.detach || version != agent.resource_version;
        }
        show(output, id, (state, changed))
    }

    fn question(&self, agent: &Agent) -> String {
        let id = &agent.id;
        if self.move_all {
            format!("Move all services and volumes off agent {id}, and kill its other tasks?")
        } else if self.move_reservations {
            let then = if self.mark_gone { "permanently remove" } else { "drain" };
            format!("Move the services and labelled reservations off agent {id}, then {then} it?")
        } else if self.mark_gone {
            format!("Drain agent {id} and permanently remove it, {}?", describe_loss(agent))
        } else if self.move_volumes {
            format!("Move the services off agent {id}, then drain it and kill its other tasks?")
        } else {
            format!("Drain agent {id} and kill its {}?", human::count(agent.tasks, "task"))
        }
    }

    /// Moves the volumes that no drain takes, such as those of unlabelled reservations. No task
    /// uses them any more, which a move of a single volume requires.
    async fn move_rest(
        &self,
        client: &mut Client,
        output: Output,
        id: &str,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let on_agent = routes::list_volumes().query([("agent_id", id)]);
        let is_movable = |it: &Volume| is_current(it) && !it.unavailable && !it.superseded;
        let mut volumes = client.list(on_agent).await?.value;
        volumes.retain(is_movable);
        // An interrupted run may have left a move running.
        volumes.sort_by_key(|it| it.move_id.is_none());
        for volume in volumes {
            let Volume { agent_id, role, id: name, move_id, .. } = volume;
            let job = if let Some(number) = move_id {
                client.get(routes::get_move(number)).await?
            } else {
                let body = build!(StartMove {
                    volume: Some(VolumeName { agent_id, role, id: name.clone() }),
                    to: self.to.clone(),
                    bytes_per_second: self.copy.rate_limit,
                    grace: self.copy.keep_source.map(millis),
                });
                // Without `--key`, because a repeat has other volumes left to move.
                decode(client.execute(routes::start_move(&body).into()).await?)?
            };
            print_warnings(&job.warnings);
            let mut job = Raw { json: job.json(), value: job.value };
            follow(client, &mut job, MoveState::Finished, deadline).await?;
            check(&job, MoveState::Finished)?;
            if !output.is_data() {
                print_line(&format!("moved {name} {}", route(&job.from, &job.to)))?;
            }
        }
        Ok(())
    }

    async fn start_job(
        &self,
        client: &mut Client,
        output: Output,
        id: &str,
    ) -> Result<(), Failure> {
        let body = build!(StartDrain {
            agent_id: id.to_owned(),
            move_volumes: Some(self.move_volumes),
            bytes_per_second: self.copy.rate_limit,
            grace: self.copy.keep_source.map(millis),
            max_grace_period: self.max_grace_period.map(millis),
            mark_gone: self.mark_gone,
            force: self.force,
            move_reservations: self.move_reservations,
            to: self.to.clone(),
        });
        let start = routes::start_drain(&body);
        if !self.change.mutation.is_dry_run() {
            return self.change.mutation.submit(client, start).await.map(drop);
        }
        let plan = client.preview(start).await?;
        print_warnings(&plan.warnings);
        let mut moves = plan.targets.iter().filter(|_| !output.is_data());
        moves.try_for_each(|(name, to)| print_line(&format!("would move {name} {}", route(id, to))))
    }

    async fn cancel(&self, client: &mut Client, output: Output, id: &str) -> Result<(), Failure> {
        let job = self.change.mutation.execute(client, routes::cancel_drain(id)).await?;
        if job.state == DrainState::Finished {
            let text =
                format!("agent {id} is drained already; use: holdfast agent reactivate {id}");
            return Err(Failure::Conflict(text));
        }
        let agent = client.get(routes::get_agent(id)).await?;
        show(output, id, (&agent.activation.as_str().to_lowercase(), true))
    }
}

/// Waits until a drain has moved everything, and prints each finished move.
async fn follow_moves(
    client: &mut Client,
    output: Output,
    id: &str,
    deadline: Instant,
) -> Result<(), Failure> {
    let progress = Progress::start(format!("agent {id} is draining"));
    let mut ended = BTreeSet::new();
    // A drain that has marked its agent gone has no record.
    while let Some(job) = client.poll(routes::get_drain(id), deadline).await? {
        for &number in &job.moves {
            if output.is_data() || ended.contains(&number) {
                continue;
            }
            let found = client.poll(routes::get_move(number), deadline).await?;
            if found.as_ref().is_none_or(|it| it.ended_at.is_some()) {
                ended.insert(number);
            }
            if let Some(it) = found.filter(|it| it.state == MoveState::Finished) {
                let name =
                    it.instance.as_ref().or(it.reservation_id.as_ref()).or(it.volumes.first());
                print_line(&format!("moved {} {}", cell(&name), route(&it.from, &it.to)))?;
            }
        }
        let reason = human::list(&job.reason);
        match job.state {
            DrainState::Moving => report(&progress, id, &reason, deadline)?,
            DrainState::Cancelled => return Err(cancelled(id)),
            DrainState::Failed => {
                return Err(Failure::Refused(format!("the drain of agent {id} failed: {reason}")));
            }
            DrainState::Stopping | DrainState::Finished => break,
        }
    }
    Ok(())
}

/// Waits until an agent is drained, and returns its final state.
async fn wait_until_drained(
    client: &mut Client,
    id: &str,
    deadline: Instant,
) -> Result<&'static str, Failure> {
    let progress = Progress::start(format!("agent {id} is draining"));
    while let Some(agent) = client.poll(routes::get_agent(id), deadline).await? {
        match agent.activation {
            AgentActivation::Draining => {}
            AgentActivation::Drained => return Ok("drained"),
            _ => return Err(cancelled(id)),
        }
        // Earlier masters keep no record of a drain.
        let reason = match client.find(routes::get_drain(id)).await {
            Ok(Some(job)) if job.reason.is_some() => human::list(&job.reason),
            _ => "waiting for its tasks and operations to end".to_owned(),
        };
        report(&progress, id, &reason, deadline)?;
    }
    Ok("gone")
}

/// Shows what a drain waits for. Fails with that once the deadline has passed.
fn report(progress: &Progress, id: &str, reason: &str, deadline: Instant) -> Result<(), Failure> {
    progress.set_text(|| format!("agent {id} is draining: {reason}"));
    if Instant::now() < deadline {
        return Ok(());
    }
    Err(Failure::Unknown(format!(
        "agent {id} is still draining after the timeout: {reason}; the drain continues, unless you \
         end it with --cancel"
    )))
}

fn cancelled(id: &str) -> Failure {
    Failure::Refused(format!("the drain of agent {id} was cancelled, or the agent was reactivated"))
}
