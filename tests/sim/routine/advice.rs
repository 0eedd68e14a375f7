//! Chooses among the steps of `doctor` and `restore status`, and takes them. Apart from the steps,
//! the operator knows only which machines are off, and which of those will be repaired.

use agent_protocol::transfer::MoveId;
use client::schema::{Action, Step, StepKind};
use hyper::Method;
use master::state::CommandKind;
use master::state::command::backup::{BackupCommand, DataSource, JobAction, RestoreRequest};
use serde_json::{Value, json};

use super::losses::Repair;
use super::operator::RoutineOperator;
use super::{SERVICE, index_of};
use crate::checks::Violation;

fn index(instance: &str) -> u32 {
    u32::try_from(index_of(instance)).unwrap()
}

fn from_newest(instance: &str) -> RestoreRequest {
    let (index, source) = (index(instance), DataSource::Newest);
    RestoreRequest { index, source, target: None, overrides_budget: false }
}

pub(super) fn recovery(instance: &str) -> JobAction {
    JobAction::Recover { restore: from_newest(instance), is_confirmed: true }
}

impl RoutineOperator {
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

    /// Takes a step, and returns whether it was accepted.
    pub(super) async fn take(&mut self, step: &Step) -> Result<bool, Violation> {
        if step.kind != StepKind::Change {
            return Ok(false);
        }
        self.trace(&format!("the operator follows: {step}"));
        let machine = match &step.action {
            Action::KeepCopy { agent, .. }
            | Action::MarkGone { agent }
            | Action::TrashVolume { agent, .. } => self.machine_with(agent),
            _ => 0,
        };
        self.observe(|it| it.check_step(step, machine))?;
        let is_accepted = Box::pin(self.execute(&step.action)).await?;
        if is_accepted {
            let action = json!(step.action);
            let force = if action["force"] == true { " by force" } else { "" };
            let name = format!("steps {}{force}", action["type"].as_str().unwrap());
            self.observe(|it| it.coverage.count(&name));
        }
        Ok(is_accepted)
    }

    /// Sends the request of an action's command.
    async fn execute(&mut self, action: &Action) -> Result<bool, Violation> {
        let (path, body) = match action {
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
                (String::new(), json!({"type": "MARK_AGENT_GONE", "mark_agent_gone": agent}))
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
            Action::ForgetVolume { agent, volume, .. } => {
                let call = self.volume_call(agent, volume).await?;
                (
                    "?force=true".to_owned(),
                    json!({"type": "DESTROY_VOLUMES", "destroy_volumes": call}),
                )
            }
            Action::Replace { instance, force } => return self.replace(instance, *force).await,
            _ => return self.execute_job(action).await,
        };
        self.post(&path, body).await
    }

    async fn execute_job(&mut self, action: &Action) -> Result<bool, Violation> {
        let leader = self.leader_view().await;
        let job = match action {
            Action::Recover { instance } => recovery(instance),
            Action::Restore { instance } => JobAction::Restore(from_newest(instance)),
            Action::KeepRecovered { instance } => JobAction::KeepRecovered(index(instance)),
            Action::KeepReturned { instance } => {
                JobAction::KeepReturned { index: index(instance), overrides_budget: false }
            }
            Action::CreateBackup { instance } => JobAction::Backup(index(instance)),
            Action::VerifyBackup { id } => JobAction::Verify(MoveId(*id)),
            Action::ScanBackups { service } => {
                let policy = leader.1.state.service(service).unwrap().definition.backup.as_ref();
                let repository = policy.unwrap().repository(service.clone());
                JobAction::Scan { repository, agent_id: None }
            }
            Action::CancelJob { id } => {
                let cancel = CommandKind::Backup(BackupCommand::Cancel(MoveId(*id)));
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

    pub(super) async fn replace(&mut self, instance: &str, force: bool) -> Result<bool, Violation> {
        let versions = self.observe(|it| it.replaceable(index_of(instance)));
        // The instance may start before the response arrives.
        self.observe(|it| it.copies.history(index_of(instance)).replacements += 1);
        let path = format!("/services/{SERVICE}/replace?force={force}");
        let is_accepted = self.post(&path, json!({"instance": instance})).await?;
        if is_accepted {
            self.observe(|it| it.copies.history(index_of(instance)).give_up(versions));
        } else {
            self.observe(|it| it.copies.history(index_of(instance)).replacements -= 1);
        }
        Ok(is_accepted)
    }
}
