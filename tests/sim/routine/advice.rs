//! Chooses among the steps of `doctor` and `restore status`, and takes them. Apart from the steps,
//! the operator knows only which machines are off, and which of those will be repaired.

use std::time::Duration;

use agent_protocol::transfer::JobId;
use client::schema::{Action, Step, StepKind};
use doctor::{Finding, Kind, Subject};
use hyper::Method;
use master::state::CommandKind;
use master::state::command::backup::{BackupCommand, DataSource, JobAction, RestoreRequest};
use serde_json::{Value, json};

use super::losses::Repair;
use super::operator::RoutineOperator;
use super::{SERVICE, index_of, survey};
use crate::checks::Violation;
use crate::clients::http::{self, HttpRequest, SendResult};
use crate::nodes::master::public_address;

const TIMEOUT: Duration = Duration::from_millis(700);

/// Returns whether a finding repeats the agents' random reports of their disks. No step ends it.
fn is_about_disks(finding: &Finding) -> bool {
    match finding.kind {
        Kind::AgentDiskFull | Kind::AgentDiskFailed | Kind::AgentDiskReadOnly => true,
        Kind::Unchecked => matches!(finding.subject, Subject::Agents),
        _ => false,
    }
}

fn index(instance: &str) -> u32 {
    u32::try_from(index_of(instance)).unwrap()
}

fn from_backup(instance: &str, backup: Option<JobId>) -> RestoreRequest {
    let (index, source) = (index(instance), backup.map_or(DataSource::Newest, DataSource::Backup));
    RestoreRequest { index, source, target: None, overrides_budget: false }
}

pub(super) fn recovery(instance: &str, backup: Option<JobId>) -> JobAction {
    JobAction::Recover { restore: from_backup(instance, backup), is_confirmed: true }
}

/// Returns the query for the flag `--lost` or `--force` of a step's command.
fn query(step: &Step) -> String {
    let has = |flag: &str| step.argv.iter().any(|it| it == flag);
    if has("--lost") {
        format!("lost={}", step.agent.as_deref().unwrap_or_default())
    } else {
        format!("force={}", has("--force"))
    }
}

/// Returns the request for the job of a step that decides about data.
fn job_body(step: &Step) -> Option<Value> {
    let backup = step.backup;
    Some(match &step.action {
        Action::Recover { instance } | Action::Restore { instance } if instance == SERVICE => {
            let is_off = matches!(step.action, Action::Recover { .. });
            let job = json!({"service": SERVICE, "backup_id": backup, "machine_is_off": is_off});
            json!({"restore_service": job})
        }
        Action::Recover { instance } => {
            json!({"recover": {"instance": instance, "backup_id": backup, "machine_is_off": true}})
        }
        Action::Restore { instance } => {
            json!({"restore": {"instance": instance, "backup_id": backup}})
        }
        Action::KeepRecovered { instance } => {
            json!({"keep": {"instance": instance, "copy": "recovered"}})
        }
        Action::KeepReturned { instance } => {
            json!({"keep": {"instance": instance, "copy": "returned"}})
        }
        _ => return None,
    })
}

impl RoutineOperator {
    pub(super) async fn run_doctor(&mut self) -> Vec<Finding> {
        let leader = self.leader_view().await.0.master;
        let mut findings = Box::pin(survey::examine(leader)).await;
        findings.retain(|it| !is_about_disks(it));
        let lines = findings.iter().map(|it| format!("doctor: {} => {}", it.message, it.steps));
        let last = std::mem::replace(&mut self.report, lines.collect());
        self.report.iter().filter(|it| !last.contains(it)).for_each(|it| self.trace(it));
        findings
    }

    /// Returns the machine that a step gives up, or whose copy it names.
    pub(super) fn machine_in(&self, step: &Step) -> Option<u64> {
        match &step.action {
            Action::KeepCopy { agent, .. }
            | Action::MarkGone { agent }
            | Action::TrashVolume { agent, .. } => Some(self.machine_with(agent)),
            _ => step.agent.as_deref().map(|it| self.machine_with(it)),
        }
    }

    fn machine_with(&self, agent: &str) -> u64 {
        *self.agents.iter().find(|(_, id)| *id == agent).unwrap().0
    }

    /// Returns the first of some alternatives that is possible. It may be to wait.
    pub(super) fn choose<'a>(&self, steps: &'a [Step]) -> Option<&'a Step> {
        let repair = |agent: &str| self.broken.get(&self.machine_with(agent));
        steps.iter().find(|step| match &step.action {
            Action::StartAgent { agent } => repair(agent).is_none(),
            Action::MarkGone { agent } => repair(agent) == Some(&Repair::Never),
            _ => matches!(step.kind, StepKind::Change | StepKind::Wait),
        })
    }

    /// Gives up on a machine that would return last, if an instance cannot start otherwise.
    pub(super) fn write_off_blockers(&mut self, findings: &[Finding]) {
        let of_services = findings.iter().filter(|it| matches!(it.subject, Subject::Service(_)));
        for step in of_services.flat_map(|it| it.steps.iter()) {
            if let Action::MarkGone { agent } = &step.action
                && let Some(repair @ Repair::Last) = self.broken.get_mut(&self.machine_with(agent))
            {
                *repair = Repair::Never;
            }
        }
    }

    /// Gives up a last copy that no instance needs. `doctor` leaves that decision to a person, so
    /// the step is only a text.
    pub(super) async fn discard_leftover(&mut self, finding: &Finding) -> Result<(), Violation> {
        let lost = finding.steps.iter().find_map(|step| match &step.action {
            Action::StartAgent { agent } => Some(agent),
            _ => None,
        });
        let lost =
            lost.filter(|it| self.broken.get(&self.machine_with(it)) == Some(&Repair::Never));
        for Step { text, .. } in finding.steps.iter().filter(|it| it.action == Action::Manual) {
            if let Some(agent) = lost.filter(|_| text.starts_with("keep the agent while")) {
                let step = Action::MarkGone { agent: agent.clone() }.step("remove the agent");
                return self.take(&step.giving_up_data(true)).await.map(drop);
            }
            let Some((_, rest)) = text.split_once("`holdfast volume destroy ") else { continue };
            let words = Vec::from_iter(rest.split(['/', ' ', '`']).map(str::to_owned));
            let [agent, role, volume, flag, ..] = &words[..] else { continue };
            let call = self.volume_call(agent, volume).await?;
            let (agent, role, volume) = (agent.clone(), role.clone(), volume.clone());
            let consent =
                Action::TrashVolume { agent, role, volume }.step(text).giving_up_data(true);
            self.trace(&format!("the operator follows: {text}"));
            self.observe(|it| it.check_step(&consent, self.machine_in(&consent).unwrap()))?;
            let call = json!({"type": "DESTROY_VOLUMES", "destroy_volumes": call});
            return self.post(&format!("?force={}", flag == "--lost"), call).await.map(drop);
        }
        Ok(())
    }

    /// Checks and takes a step, and returns whether it was accepted.
    pub(super) async fn take(&mut self, step: &Step) -> Result<bool, Violation> {
        if step.kind != StepKind::Change {
            return Ok(false);
        }
        self.observe(|it| it.check_step(step, self.machine_in(step).unwrap_or(0)))?;
        self.follow(step).await
    }

    pub(super) async fn follow(&mut self, step: &Step) -> Result<bool, Violation> {
        self.trace(&format!("the operator follows: {step}"));
        let is_accepted = Box::pin(self.execute(step)).await?;
        if is_accepted {
            let action = json!(step.action);
            let force = if action["force"] == true { " by force" } else { "" };
            let name = format!("steps {}{force}", action["type"].as_str().unwrap());
            self.observe(|it| it.coverage.count(&name));
        }
        Ok(is_accepted)
    }

    /// Sends the request of a step's command.
    async fn execute(&mut self, step: &Step) -> Result<bool, Violation> {
        let (path, body) = match &step.action {
            Action::Reconcile { agent, accept } => {
                (format!("/agents/{agent}/reconcile"), json!({"accept": accept, "keep": !accept}))
            }
            Action::KeepCopy { agent, role, volume } => {
                let keep = json!({"agent_id": agent, "role": role, "volume_id": volume});
                ("/restore".to_owned(), json!({"keep": keep}))
            }
            Action::FinishRestore { force } => {
                ("/restore".to_owned(), json!({"finish": {"force": force}}))
            }
            Action::MarkGone { agent } => {
                let agent = json!({"agent_id": {"value": agent}});
                let call = json!({"type": "MARK_AGENT_GONE", "mark_agent_gone": agent});
                (format!("?{}", query(step)), call)
            }
            Action::ReactivateAgent { agent } => {
                let agent = json!({"agent_id": {"value": agent}});
                (String::new(), json!({"type": "REACTIVATE_AGENT", "reactivate_agent": agent}))
            }
            Action::Move { instance } => ("/moves".to_owned(), json!({"instance": instance})),
            Action::CancelMove { id } => (format!("/moves/{id}/cancel"), json!({})),
            Action::CancelDrain { agent } => {
                return self.change(Method::DELETE, &format!("/drains/{agent}"), json!({})).await;
            }
            Action::TrashVolume { agent, volume, .. } => {
                let mut call = self.volume_call(agent, volume).await?;
                call["change"] = json!("TRASH");
                call["grace_period"] = json!({"nanoseconds": 86_400_000_000_000_u64});
                (String::new(), json!({"type": "SAFEGUARD_VOLUMES", "safeguard_volumes": call}))
            }
            Action::RestoreVolume { agent, volume, .. } => {
                let mut call = self.volume_call(agent, volume).await?;
                call["change"] = json!("RESTORE");
                (String::new(), json!({"type": "SAFEGUARD_VOLUMES", "safeguard_volumes": call}))
            }
            Action::ForgetVolume { agent, volume, .. } => {
                let call = self.volume_call(agent, volume).await?;
                (
                    "?force=true".to_owned(),
                    json!({"type": "DESTROY_VOLUMES", "destroy_volumes": call}),
                )
            }
            Action::Replace { instance, .. } => return self.replace(instance, &query(step)).await,
            _ => return self.execute_job(step).await,
        };
        self.post(&path, body).await
    }

    /// Returns whether advice is withheld until the timeout of an agent or a disk has passed.
    pub(super) async fn is_timeout_running(&mut self) -> bool {
        let view = self.leader_view().await.1;
        view.state.agents().any(|it| view.awaits(it) && it.activation.drain().is_none())
    }

    /// The route for jobs waits for agents that a new leader has not seen, by the real clock.
    pub(super) async fn have_all_registered(&mut self) -> bool {
        let view = self.leader_view().await.1;
        view.state.agents().all(|it| view.has_registered(&it.id))
    }

    async fn execute_job(&mut self, step: &Step) -> Result<bool, Violation> {
        let (leader, action) = (self.leader_view().await, &step.action);
        if let Some(body) = job_body(step)
            && self.have_all_registered().await
        {
            let request = HttpRequest::post(&format!("/api/v1/backup-jobs?{}", query(step)), &body);
            let address = public_address(leader.0.master.node().status().id.0);
            let SendResult::Response(it) = http::send(&address, &request, TIMEOUT).await else {
                return Ok(false);
            };
            self.trace(&if it.status.is_success() { it.status.to_string() } else { it.text() });
            return Ok(it.status.is_success());
        }
        let backup = step.backup.map(JobId);
        let job = match action {
            Action::Recover { instance } | Action::Restore { instance } if instance == SERVICE => {
                let recovers = matches!(action, Action::Recover { .. });
                JobAction::RestoreService { backup, recovers }
            }
            Action::Recover { instance } => recovery(instance, backup),
            Action::Restore { instance } => JobAction::Restore(from_backup(instance, backup)),
            Action::KeepRecovered { instance } => JobAction::KeepRecovered(index(instance)),
            Action::KeepReturned { instance } => {
                JobAction::KeepReturned { index: index(instance), overrides_budget: false }
            }
            Action::CreateBackup { instance } => JobAction::Backup(index(instance)),
            Action::VerifyBackup { id } => JobAction::Verify(JobId(*id)),
            Action::ScanBackups { service } => {
                let policy = leader.1.state.service(service).unwrap().definition.backup.as_ref();
                let repository = policy.unwrap().repository(service.clone());
                JobAction::Scan { repository, agent_id: None }
            }
            Action::CancelJob { id } => {
                let cancel = CommandKind::Backup(BackupCommand::Cancel(JobId(*id)));
                return Ok(self.propose(&leader.0, cancel).await);
            }
            _ => return Err(format!("nothing in this scenario calls for {action:?}")),
        };
        Ok(self.start_job(&leader, job).await)
    }

    async fn volume_call(&mut self, agent: &str, id: &str) -> Result<Value, Violation> {
        let found = self.get(&format!("/agents/{agent}")).await?;
        let total = found["total"].as_array().into_iter().flatten();
        let volumes: Vec<_> = total.filter(|it| it["disk"]["persistence"]["id"] == id).collect();
        Ok(json!({"agent_id": {"value": agent}, "volumes": volumes}))
    }

    pub(super) async fn replace(&mut self, instance: &str, query: &str) -> Result<bool, Violation> {
        let versions = self.observe(|it| it.replaceable(index_of(instance)));
        // The instance may start before the response arrives.
        self.observe(|it| it.copies.history(index_of(instance)).replacements += 1);
        let path = format!("/services/{SERVICE}/replace?{query}");
        let is_accepted = self.post(&path, json!({"instance": instance})).await?;
        if is_accepted {
            self.observe(|it| it.copies.history(index_of(instance)).give_up(versions));
        } else {
            self.observe(|it| it.copies.history(index_of(instance)).replacements -= 1);
        }
        Ok(is_accepted)
    }
}
