//! `holdfast agent drain`: starts, follows and cancels a drain, which the masters run.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::id;
use super::lifecycle::{Change, agent_id_body, describe_loss, find_agent, show};
use crate::cli::client::Client;
use crate::cli::client::call::MutatingCall;
use crate::cli::commands::volume::moves::{CopyFlags, poll, route};
use crate::cli::mutation::{confirm, duration};
use crate::cli::output::{Output, human, print_line, text};
use crate::exit::Failure;
use crate::progress::Progress;

const PATH: &str = "/api/v1/drains";

/// Flags of `agent drain`.
#[derive(Debug, Args)]
#[command(mut_arg("wait", |wait| {
    wait.help("With a bare --wait, wait until the agent is drained")
        .hide_possible_values(true)
        .hide_default_value(true)
}))]
#[command(mut_arg("timeout", |timeout| {
    timeout
        .help("Maximum time to wait, 24h with --move-volumes; the drain continues afterwards")
        .default_value("10mins")
        .default_value_if("move_volumes", "true", "24h")
}))]
pub(crate) struct Drain {
    #[command(flatten)]
    change: Change,
    /// Upper limit for each task's kill grace period [default: the task's kill policy]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    max_grace_period: Option<Duration>,
    /// First move the instances of services to other agents, one at a time, with their volumes
    #[arg(long)]
    move_volumes: bool,
    #[command(flatten)]
    copy: CopyFlags,
    /// Return without waiting for the moves
    #[arg(long, requires = "move_volumes", conflicts_with = "wait")]
    detach: bool,
    /// Permanently remove the agent once it is drained
    #[arg(long)]
    mark_gone: bool,
    /// Stop instances although the disruption budgets of their services are used up
    #[arg(long)]
    force: bool,
    /// Cancel the running drain; instances that have moved stay where they are
    #[arg(long, conflicts_with_all = ["move_volumes", "mark_gone", "force", "max_grace_period"])]
    cancel: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl Drain {
    pub(super) async fn run(self, client: &mut Client, output: Output) -> Result<(), Failure> {
        if self.copy.is_given() && !self.move_volumes {
            let text = "--rate-limit and --keep-source apply only with --move-volumes";
            return Err(Failure::Usage(text.to_owned()));
        }
        let (agent, mutation) =
            (find_agent(client, &self.change.agent).await?, &self.change.mutation);
        let (id, is_dry_run) = (id(&agent)?, mutation.is_dry_run());
        if self.cancel {
            return self.cancel(client, output, id).await;
        }
        if !(self.yes || is_dry_run) {
            confirm(&if self.mark_gone {
                format!("Drain agent {id} and permanently remove it, {}?", describe_loss(&agent)?)
            } else if self.move_volumes {
                format!("Move the services off agent {id}, then drain it and kill its other tasks?")
            } else {
                format!("Drain agent {id} and kill its {} tasks?", agent["tasks"])
            })?;
        }
        let deadline = Instant::now() + mutation.timeout();
        // Mesos' call has neither option, but it also works while the masters are being upgraded.
        let has_options = self.move_volumes || self.force;
        if has_options {
            self.start_job(client, output, id).await?;
        }
        if !has_options || is_dry_run {
            let mut body = agent_id_body(&agent);
            body["mark_gone"] = json!(self.mark_gone);
            if let Some(grace) = self.max_grace_period {
                let (seconds, nanos) = (grace.as_secs(), grace.subsec_nanos());
                body["max_grace_period"] = json!({"seconds": seconds, "nanos": nanos});
            }
            let shown = is_dry_run.then_some(output);
            self.change.execute(client, shown, &agent, "DRAIN_AGENT", body, "draining").await?;
        }
        if is_dry_run {
            return Ok(());
        }
        if self.move_volumes && !self.detach {
            follow_moves(client, output, id, deadline).await?;
        }
        match mutation.wait_timeout() {
            Some(_) => show(output, id, wait_until_drained(client, id, deadline).await?),
            None => show(output, id, "draining"),
        }
    }

    async fn start_job(
        &self,
        client: &mut Client,
        output: Output,
        id: &str,
    ) -> Result<(), Failure> {
        let body = self.copy.add_to(json!({
            "agent_id": id,
            "move_volumes": self.move_volumes,
            "max_grace_period": self.max_grace_period.map(|it| format!("{}ms", it.as_millis())),
            "mark_gone": self.mark_gone,
            "force": self.force,
        }));
        let call = MutatingCall { wait: Duration::ZERO, ..self.change.mutation.call(PATH, &body) };
        let answer = client.execute(&call).await?.body.unwrap_or_default();
        let targets = answer["targets"].as_object().filter(|_| !output.is_data());
        targets.into_iter().flatten().try_for_each(|(name, to)| {
            print_line(&format!("would move {name} {}", route(&json!({"from": id, "to": to}))))
        })
    }

    async fn cancel(&self, client: &mut Client, output: Output, id: &str) -> Result<(), Failure> {
        let (mutation, body) = (&self.change.mutation, json!({}));
        let call =
            MutatingCall { wait: Duration::ZERO, ..mutation.call(&format!("{PATH}/{id}"), &body) };
        let job = client.execute_as(Method::DELETE, &call).await?.body.unwrap_or_default();
        if job["state"] == "FINISHED" {
            let text =
                format!("agent {id} is drained already; use: holdfast agent reactivate {id}");
            return Err(Failure::Conflict(text));
        }
        let agent = client.get(&format!("{}/{id}", super::PATH)).await?;
        show(output, id, &text(&agent["activation"]).to_lowercase())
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
    while let Some(job) = poll(client, &format!("{PATH}/{id}"), deadline).await? {
        for number in job["moves"].as_array().into_iter().flatten().filter_map(Value::as_u64) {
            if output.is_data() || ended.contains(&number) {
                continue;
            }
            let found = poll(client, &format!("/api/v1/moves/{number}"), deadline).await?;
            if found.as_ref().is_none_or(|it| !it["ended_at"].is_null()) {
                ended.insert(number);
            }
            if let Some(it) = found.filter(|it| it["state"] == "FINISHED") {
                let name = it["instance"].as_str().or(it["volumes"][0].as_str());
                print_line(&format!("moved {} {}", name.unwrap_or_default(), route(&it)))?;
            }
        }
        let reason = human::translate(&text(&job["reason"]));
        match job["state"].as_str() {
            Some("MOVING") => report(&progress, id, &reason, deadline)?,
            Some("CANCELLED") => return Err(cancelled(id)),
            Some("FAILED") => {
                return Err(Failure::Refused(format!("the drain of agent {id} failed: {reason}")));
            }
            _ => break,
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
    while let Some(agent) = poll(client, &format!("{}/{id}", super::PATH), deadline).await? {
        match agent["activation"].as_str() {
            Some("DRAINING") => {}
            Some("DRAINED") => return Ok("drained"),
            _ => return Err(cancelled(id)),
        }
        // Earlier masters keep no record of a drain.
        let job = client.find(&format!("{PATH}/{id}")).await.ok().flatten().unwrap_or_default();
        let reason = if job["blocked"] == true {
            text(&job["reason"])
        } else {
            let (tasks, pending) = (&agent["tasks"], &agent["pending"]);
            format!(
                "{tasks} tasks and {pending} operations are left, and it is {}",
                text(&agent["presence"])
            )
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
