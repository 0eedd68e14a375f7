//! The parts of a [`View`] that concern services and backup jobs. Only the crates above read them.

use std::collections::BTreeMap;

use agent_protocol::backup::BackupReport;
use agent_protocol::usage::bytes_of;
use resources::cluster::capability::Features;
use resources::task::TaskState;
use resources::types::id::AgentId;
use resources::types::role::Role;

use crate::leader::types::confirmation::Confirmation;
use crate::leader::types::view::View;
use crate::state::Task;
use crate::state::codec::encoded_bytes;
use crate::state::command::backup::{JobAction, JobRequest, Unusable};
use crate::state::command::level;
use crate::state::jobs::backups::Job;
use crate::state::placement::disks::Disks;
use crate::state::services::Service;
use crate::state::services::budget::Budget;
use crate::state::services::holdings::Holdings;
use crate::state::services::roster::Roster;

/// Maximum number of agents that a request lists as unusable. A job on a further one fails later.
const UNUSABLE_MAX: usize = 4_096;
/// Maximum size of the reports of disks in a request. Further agents count as having enough space.
const DISKS_BYTES_MAX: u64 = 128 << 10;

impl View {
    /// Returns the request for a job, with what only the leader knows about the agents.
    #[must_use]
    pub fn job_request(&self, service: String, role: Role, action: JobAction) -> JobRequest {
        let bytes = self.bytes_to_place(&service, &action);
        let bytes = bytes.filter(|_| self.state.level() >= level::REAL_DISKS);
        let disks = bytes.map(|it| self.disks_at_risk(it)).unwrap_or_default();
        JobRequest { service, role, action, unusable: self.unusable_agents(), disks }
    }

    /// Returns the total size of the volumes that a job creates, if it creates any.
    fn bytes_to_place(&self, service: &str, action: &JobAction) -> Option<u64> {
        let own = || self.state.service(service).map(|it| &*it.definition);
        let (definition, instances) = match action {
            JobAction::Restore(_) | JobAction::Recover { .. } => (own()?, 1),
            JobAction::RestoreService { .. } => own().map(|it| (it, it.instances))?,
            JobAction::Clone { definition, .. } => (&**definition, definition.instances),
            JobAction::Backup(_)
            | JobAction::Verify(_)
            | JobAction::Scan { .. }
            | JobAction::KeepRecovered(_)
            | JobAction::KeepReturned { .. }
            | JobAction::Delete { .. }
            | JobAction::Rekey(_)
            | JobAction::ChangePassword(..) => return None,
        };
        let each =
            definition.volumes.iter().map(|it| bytes_of(it.size)).fold(0, u64::saturating_add);
        Some(each.saturating_mul(instances.into()))
    }

    fn disks_at_risk(&self, bytes: u64) -> BTreeMap<AgentId, Disks> {
        let all = self.state.agents().map(|it| (it.id.clone(), self.disks(it).at_risk(bytes)));
        let mut size = 0;
        let listed = all.filter(|(_, disks)| !disks.is_empty()).take_while(|entry| {
            size += encoded_bytes(entry);
            size <= DISKS_BYTES_MAX
        });
        listed.collect()
    }

    /// Returns the agents that the log has as present, but that cannot work on a backup job.
    #[must_use]
    pub fn unusable_agents(&self) -> BTreeMap<AgentId, Unusable> {
        let present = self.state.agents().filter(|agent| agent.presence.is_present());
        let unusable = present.filter_map(|agent| {
            // An agent without running instances sends no heartbeats.
            let owes_heartbeats = || {
                let own = agent
                    .tasks
                    .keys()
                    .filter(|it| self.state.service_of(&it.framework_id).is_some());
                let mut tasks = own.filter_map(|it| self.state.task(&it.framework_id, &it.task_id));
                tasks.any(|it| it.state == TaskState::Running)
            };
            let reason = match (self.features(&agent.id), self.registered.get(&agent.id)) {
                (None, _) => Unusable::Disconnected,
                // The session of a host without power stays open for a while.
                (_, Some(Confirmation::Lapsed(_))) if owes_heartbeats() => Unusable::Disconnected,
                (Some(it), _) if !it.has(Features::BACKUPS) => Unusable::Outdated,
                (_, Some(Confirmation::Current(it) | Confirmation::Lapsed(it)))
                    if it.is_stalled || !it.hung_disks.is_empty() =>
                {
                    (self.state.level() >= level::ONE_VIEW).then_some(Unusable::Stalled)?
                }
                (Some(_), _) => return None,
            };
            Some((agent.id.clone(), reason))
        });
        unusable.take(UNUSABLE_MAX).collect()
    }

    /// Returns the agent's latest report of a job's current work.
    #[must_use]
    pub fn job_progress(&self, job: &Job) -> Option<&BackupReport> {
        let (work, agent) = (job.current_work()?, self.state.agent_by_checkpoint(&job.agent)?);
        let mut reports = self.sessions.get(&agent.id)?.backups.iter();
        reports.find(|report| (report.job, report.pass) == (work.job, work.pass))
    }

    /// Returns a service's disruption budget, against which unconfirmed instances count too.
    #[must_use]
    pub fn budget<'a>(&self, service: &'a Service) -> Budget<'a> {
        let holdings = Holdings::of(&self.state, service.name());
        let is_confirmed =
            |task: &Task| self.is_connected(&task.agent_id) && self.lapse(task).is_none();
        let roster = Roster::new(&self.state, service, &holdings, self.now, &is_confirmed);
        Budget::new(&self.state, service, &roster)
    }
}
