//! Backs up the masters, and restores them by the steps of `docs/restoring.md`.

use client::schema::{CandidateCopy, HeldAgentState, RestoreStatus};
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;
use serde_json::json;

use super::operator::RoutineOperator;
use crate::checks::Violation;
use crate::nodes::master::RunningMaster;

impl RoutineOperator {
    pub(super) fn any_master(&mut self) -> Option<RunningMaster> {
        self.masters.lock().values().choose(&mut self.random).cloned()
    }

    /// Returns a backup file. The HTTP route is not used, because it streams from a real thread.
    pub(super) async fn save_backup(&mut self) -> Vec<u8> {
        loop {
            self.pause(0..300).await;
            let Some(RunningMaster { master, runtime }) = self.any_master() else { continue };
            let export = runtime.spawn(async move {
                master.node().export().await.ok()?.collect::<Result<Vec<_>, _>>().ok()
            });
            if let Ok(Some(parts)) = export.await {
                self.trace("the backup is saved");
                return parts.concat();
            }
        }
    }

    pub(super) async fn restore(&mut self, backup: Vec<u8>) -> Result<(), Violation> {
        self.pause(0..800).await;
        self.observe(|it| it.backup_to_restore = Some(backup));
        self.pause(100..800).await;
        self.apply().await?;
        loop {
            self.pause(0..200).await;
            // Other operators may go on working during a restore.
            if self.random.random_ratio(1, 8) {
                self.operate(1..2).await?;
            }
            let status: RestoreStatus =
                serde_json::from_value(self.get("/restore").await?).unwrap();
            let differing =
                status.agents.iter().filter(|it| it.state == HeldAgentState::Unreconciled);
            if let Some(agent) = differing.choose(&mut self.random) {
                let path = format!("/agents/{}/reconcile", agent.agent_id);
                if self.post(&path, json!({"accept": true})).await? {
                    self.observe(|it| it.coverage.count("reconciliations"));
                }
            } else if status.agents.is_empty() {
                if let Some(conflict) = status.conflicts.first() {
                    self.keep(&conflict.copies).await?;
                } else if self.post("/restore", json!({"finish": {}})).await? {
                    return Ok(());
                }
            }
        }
    }

    /// Keeps the copy whose agent alone has the instance's memory, and otherwise compares the data.
    async fn keep(&mut self, copies: &[CandidateCopy]) -> Result<(), Violation> {
        self.trace(&format!("the candidates are {copies:?}"));
        // Deadlines of the trash pass while the operator decides.
        self.pause(0..2_000).await;
        let is_newest = |copy: &&CandidateCopy| {
            let (machine, _) = self.agents.iter().find(|(_, id)| **id == copy.agent_id).unwrap();
            let directory = (*machine, format!("{}/{}", copy.role, copy.volume_id));
            self.observe(|it| it.copies.is_newest(&directory))
        };
        let marked: Vec<_> = copies.iter().filter(|it| it.has_instance).collect();
        let chosen = match marked[..] {
            [only] => Some(only),
            _ => marked.iter().copied().chain(copies).find(is_newest),
        };
        let CandidateCopy { agent_id, role, volume_id, .. } =
            chosen.ok_or_else(|| format!("the newest copy is not among {copies:?}"))?;
        let keep = json!({"agent_id": agent_id, "role": role, "volume_id": volume_id});
        if self.post("/restore", json!({"keep": keep})).await? {
            self.observe(|it| it.coverage.count("choices of a copy"));
        }
        Ok(())
    }
}
