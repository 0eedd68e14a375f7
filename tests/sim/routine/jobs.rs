//! The operator's backups, restores, recoveries and deletions. They go to the leader without HTTP,
//! because the routes for secrets read the key file on a real thread.

use std::time::Duration;

use hyper::Method;
use master::leader::{Consistency, Request, View};
use master::state::CommandKind;
use master::state::command::backup::{BackupCommand, DataSource, JobAction, RestoreRequest};
use master::state::services::Lifecycle;
use master::state::services::holdings::owner;
use master::state::services::secrets::{Encrypted, SecretCommand, SecretId};
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;
use serde_json::json;
use tokio::time::Instant;

use super::SERVICE;
use super::operator::RoutineOperator;
use crate::checks::Violation;
use crate::checks::moves::machine_number;
use crate::nodes::master::RunningMaster;

fn role() -> Role {
    Role::parse("services").unwrap()
}

impl RoutineOperator {
    pub(super) async fn leader_view(&mut self) -> (RunningMaster, View) {
        loop {
            if let Some(running) = self.any_master() {
                let handle = running.master.handle().clone();
                let read = async move { handle.view(Consistency::Linearizable).await };
                if let Ok(Ok(view)) = running.runtime.spawn(read).await {
                    return (running, view);
                }
            }
            self.pause(10..50).await;
        }
    }

    /// Returns whether a command is known to have succeeded.
    pub(super) async fn propose(&self, leader: &RunningMaster, kind: CommandKind) -> bool {
        let (handle, call) = (leader.master.handle().clone(), kind.to_string());
        let request = async move { handle.execute(Request::internal(kind)).await };
        let outcome = leader.runtime.spawn(request).await.ok();
        let error = outcome.map_or(Some("lost".to_owned()), |it| it.err().map(|it| it.to_string()));
        self.trace(&format!("{call} {}", error.as_deref().unwrap_or_default()));
        error.is_none()
    }

    pub(super) async fn enable_backups(&mut self) {
        let (fingerprint, bytes) = (RawMessage::default(), RawMessage::default());
        let value = Encrypted { key_id: "none".to_owned(), fingerprint, bytes };
        let id = SecretId::new(&role(), "key");
        let set = SecretCommand::Set { id, value, fingerprints: Vec::new(), is_text: true };
        loop {
            let (leader, _) = self.leader_view().await;
            if self.propose(&leader, CommandKind::Secret(Box::new(set.clone()))).await {
                break;
            }
            self.pause(10..50).await;
        }
        let keep = json!({"last": self.random.random_range(1..=2)});
        self.definition["backup"] =
            json!({"to": "/backups", "password": {"secret": "key"}, "every": "3s", "keep": keep});
    }

    pub(super) async fn start_job(
        &self,
        (leader, view): &(RunningMaster, View),
        action: JobAction,
    ) -> bool {
        let request = Box::new(view.job_request(SERVICE.to_owned(), role(), action));
        self.propose(leader, CommandKind::Backup(BackupCommand::Start(request))).await
    }

    pub(super) async fn back_up(&mut self, index: u64) {
        let leader = self.leader_view().await;
        self.start_job(&leader, JobAction::Backup(u32::try_from(index).unwrap())).await;
    }

    /// Starts or cancels a random job, or deletes the service.
    pub(super) async fn operate_on_backups(&mut self, index: u64) -> Result<(), Violation> {
        let (leader, index) = (self.leader_view().await, u32::try_from(index).unwrap());
        let state = &leader.1.state;
        let backup = state.catalogs().flat_map(|it| it.backups()).choose(&mut self.random);
        let restore = backup.map(|it| {
            let (index, source) = (it.index, DataSource::Backup(it.id));
            RestoreRequest { index, source, target: None, overrides_budget: false }
        });
        let superseded = state.agents().flat_map(|it| it.superseded()).find_map(|it| owner(it.1));
        // `losses.rs` combines lost machines with a restore of the masters.
        let may_lose = !self.parameters.has_restore && !self.parameters.has_losses;
        let action = match (self.random.random_range(0..16), backup.zip(restore), superseded) {
            (0 | 9, _, Some(it)) => JobAction::KeepRecovered(it.index),
            (1 | 6 | 7 | 8, _, Some(it)) => {
                JobAction::KeepReturned { index: it.index, overrides_budget: false }
            }
            (0..4, Some((_, restore)), _) => JobAction::Restore(restore),
            (4..6, Some((_, restore)), _) => {
                let target = state.agents().choose(&mut self.random).map(|it| it.id.clone());
                JobAction::Restore(RestoreRequest { target, ..restore })
            }
            (6..11, Some((_, restore)), _) if may_lose => {
                self.lose_and_recover(restore).await;
                return Ok(());
            }
            (11, Some((backup, _)), _) => JobAction::Verify(backup.id),
            (12, Some(_), _) if may_lose => return self.delete_and_apply().await,
            (13, ..) => {
                if let Some(job) = state.running_jobs().last() {
                    self.propose(&leader.0, CommandKind::Backup(BackupCommand::Cancel(job.id)))
                        .await;
                }
                return Ok(());
            }
            _ => JobAction::Backup(index),
        };
        self.start_job(&leader, action).await;
        Ok(())
    }

    /// Cuts the power of an instance's machine, which returns during or after the recovery.
    async fn lose_and_recover(&mut self, restore: RestoreRequest) {
        let machine = self.machine_of(restore.index.into());
        self.observe(|it| it.machine_to_lose = machine);
        self.pause(100..300).await;
        let leader = self.leader_view().await;
        let state = &leader.1.state;
        let home = state.locate_instance(&format!("{SERVICE}-{}", restore.index));
        let Some(home) = home.and_then(|(_, id)| state.agent(&id)) else { return };
        // The confirmation must be true. A launch that is pending would run when the agent returns.
        let is_off =
            self.observe(|it| it.lost_machine) == Some(machine_number(&home.info.hostname));
        let is_confirmed = is_off && home.pending.is_empty();
        self.start_job(&leader, JobAction::Recover { restore, is_confirmed }).await;
    }

    /// Deletes the service but not its volumes, and applies it again.
    async fn delete_and_apply(&mut self) -> Result<(), Violation> {
        self.change(Method::DELETE, &format!("/services/{SERVICE}"), json!({})).await?;
        let deadline = Instant::now() + Duration::from_secs(3);
        while Instant::now() < deadline {
            self.pause(50..200).await;
            let (_, view) = self.leader_view().await;
            if view.state.service(SERVICE).is_none_or(|it| it.lifecycle == Lifecycle::Deleted) {
                break;
            }
        }
        self.apply().await.map(drop)
    }
}
