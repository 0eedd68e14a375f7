//! Stores the stamps that agents report. Stamps change with every launch, so the masters keep them
//! only during a restore. If it skipped an agent, the others' stay until they register again.

use agent_protocol::copy::{Contents, Generation};
use agent_protocol::message::Registration;
use resources::operation::Operation;
use resources::types::time::Timestamp;

use crate::addons::services::holdings::owner;
use crate::command::level;
use crate::operations::OperationRecord;
use crate::reservations::ownership::holds::Stage;
use crate::reservations::safeguards::{VolumeName, volume_name};
use crate::{Agent, AgentStatus, State};

impl State {
    /// Stores the stamps of a registration in the agent's new record, if a restore needs them.
    pub(crate) fn store_reports(&self, agent: &mut Agent, registration: &Registration) {
        let is_needed = self.is_restore_unfinished()
            || agent.restore_stage() != Stage::Current
            || self.needs_reports(agent);
        // A disk that was rolled back has forgotten uses of its copies.
        let is_trusted = !matches!(agent.status, AgentStatus::Regressed(_));
        let stores = self.level >= level::COPY_STATES && is_needed && is_trusted;
        let reports = registration.copies.iter().filter(|_| stores);
        let reports = reports.cloned().map(|mut it| {
            let name = (it.role.clone(), it.volume_id.clone());
            // The agent learns of a choice for this copy only with the next launch.
            let stored = agent.ownership.reports.get(&name);
            it.stamp.is_moved_away &= stored.is_none_or(|it| it.stamp.is_moved_away);
            (name, it)
        });
        let reports = reports.collect();
        if agent.ownership.reports != reports {
            agent.ownership.reports = reports;
        }
        // These orders will be executed, unlike those from before the restore.
        if stores && agent.restore_stage() == Stage::Current {
            for record in agent.pending.clone().values() {
                agent.drop_reports(&record.operation);
                self.note_launch(agent, record);
            }
        }
        // A volume may have been created, replaced or given its uid after the backup. The stamps
        // that remain describe the volumes that the agent has now.
        if self.level >= level::VOLUME_RECORDS {
            for (name, report) in &agent.ownership.reports.clone() {
                if let Some(uid) = report.stamp.uid {
                    agent.adopt_uid(name, uid);
                }
            }
        }
    }

    /// Returns whether an agent's stamps matter after the restore: the trash has an incomplete
    /// copy to destroy, or an instance's copy must be weighed against a backup.
    pub fn needs_reports(&self, agent: &Agent) -> bool {
        agent.ownership.reports.keys().any(|name| {
            let own = agent.total.find_volume(&name.0, &name.1).and_then(owner);
            let instance = own.and_then(|it| Some((self.service(it.service)?, it.index)));
            agent.is_left_unfilled(name)
                || instance.is_some_and(|(service, index)| service.unfilled.contains(&index))
        })
    }

    /// Updates the stored stamps as the agent will, so that a copy which is in use again no longer
    /// counts as superseded.
    pub(crate) fn note_launch(&self, agent: &mut Agent, record: &OperationRecord) {
        let Operation::Launch(launch) = &record.operation else { return };
        if agent.ownership.reports.is_empty() {
            return;
        }
        let generation = Generation { incarnation: self.incarnation(), index: record.index };
        for name in launch.needed().volumes().filter_map(volume_name) {
            let Some(report) = agent.ownership.reports.get_mut(&name) else { continue };
            report.stamp.generation = Some(generation);
            report.stamp.used_seq = record.seq;
            report.stamp.used_at = Some(record.submitted_at);
            report.stamp.is_moved_away = false;
        }
    }
}

impl Agent {
    /// Returns whether a restore of the masters has ended the job that was filling a copy.
    pub(crate) fn is_left_unfilled(&self, name: &VolumeName) -> bool {
        self.ownership.reports.get(name).is_some_and(|it| it.stamp.contents == Contents::Abandoned)
    }

    /// Returns the wall time at which a task last ran on a copy, if its stamp is stored.
    #[must_use]
    pub fn last_use(&self, name: &VolumeName) -> Option<Timestamp> {
        self.ownership.reports.get(name)?.stamp.used_at
    }

    /// Keeps a stamp from passing to a later volume with the same id.
    pub(crate) fn drop_reports(&mut self, order: &Operation) {
        if let Operation::Create { volumes } | Operation::Destroy { volumes } = order
            && !self.ownership.reports.is_empty()
        {
            for name in volumes.iter().filter_map(volume_name) {
                self.ownership.reports.remove_mut(&name);
            }
        }
    }
}
