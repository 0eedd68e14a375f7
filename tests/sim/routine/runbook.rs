//! Backs up the masters, and restores them by the steps that `restore status` gives.

use client::schema::{Action, RestoreReport, Step};
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;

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

    pub(super) async fn restore_masters(&mut self, backup: Vec<u8>) -> Result<(), Violation> {
        self.pause(0..800).await;
        self.observe(|it| it.backup_to_restore = Some(backup));
        self.pause(100..800).await;
        self.apply().await.map(drop)
    }

    pub(super) async fn restore(&mut self, backup: Vec<u8>) -> Result<(), Violation> {
        self.restore_masters(backup).await?;
        loop {
            self.pause(0..200).await;
            // Other operators may go on working during a restore.
            if self.random.random_ratio(1, 8) {
                self.operate(1..2).await?;
            }
            // The route would only ask for the secrets' key, which no simulated master has.
            let status = master_advice::restore::report(&self.leader_view().await.1);
            let report: RestoreReport = serde_json::from_value(serde_json::json!(status)).unwrap();
            if !report.status.open {
                return Ok(());
            }
            // Agents may be reconciled in any order.
            let reconciles = |it: &&Step| matches!(it.action, Action::Reconcile { .. });
            let step = report.steps.iter().filter(reconciles).choose(&mut self.random);
            let Some(step) = step.or_else(|| self.choose(&report.steps)) else { continue };
            if !report.volumes.is_empty() && report.status.agents.is_empty() {
                self.trace(&format!("the copies are {:?}", report.volumes));
                // Deadlines of the trash pass while the operator decides.
                self.pause(0..2_000).await;
            }
            self.take(step).await?;
        }
    }
}
