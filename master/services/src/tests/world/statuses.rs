//! The statuses that tasks report, and the record of their starts and stops.

use agent_protocol::message::Instruction;
use master_leader::state::Task;
use prost::Message as _;
use proto::mesos::v1;
use resources::task::labels::StatusLabels;
use resources::task::membership::{CommandResult, Membership};

use super::*;

/// The results that the instances report.
#[derive(Default)]
pub(crate) struct Database {
    pub(crate) primaries: Vec<&'static str>,
    /// The error of every `members` command.
    pub(crate) error: Option<&'static str>,
    /// Whether those commands never end.
    pub(crate) hangs: bool,
}

impl World {
    /// Records the starts of a pass, and the kills that the connected agents have to execute.
    pub(crate) fn record_events(&mut self, accepts: &[Acceptance]) {
        let launches = accepts.iter().flat_map(|call| &call.launches);
        let mut events: Vec<String> = launches
            .map(|it| format!("+{} {}", it.index, it.environment["HOLDFAST_START"]))
            .collect();
        let agents = self.state.agents().filter(|it| !self.disconnected.contains(&it.id));
        for instruction in agents.flat_map(|agent| self.state.instructions(&agent.id)) {
            let index = |id: &str| id.split(['-', '.']).nth(1).unwrap().to_owned();
            events.extend(match instruction {
                Instruction::Kill { task_id, stop: Some(stop), .. } => Some(format!(
                    "-{} {}/{}",
                    index(task_id.as_str()),
                    stop.reason.as_str(),
                    stop.instances
                )),
                Instruction::RunMemberCommand { task_id, command, .. } => {
                    let subject = index(&command.environment["HOLDFAST_MEMBER"]);
                    Some(format!("{} {subject} on {}", command.script, index(task_id.as_str())))
                }
                _ => None,
            });
        }
        events.sort();
        self.events.extend((!events.is_empty()).then(|| events.join(" ")));
    }

    /// Adds the result of the readiness check and a sidecar's fault to a status, if there are any.
    pub(crate) fn with_readiness(&self, task: &Task, status: TaskStatus) -> TaskStatus {
        if self.state.service_of(&task.framework_id).is_none_or(|it| it.definition.ready.is_none())
            && self.failing_sidecar.is_none()
        {
            return status;
        }
        let is_unready = self.unready.contains(&task.name.as_str())
            || self.unready_tasks.contains(task.task_id.as_str());
        let succeeded = Some(!is_unready);
        let revision = self.state.service("db").and_then(|it| it.parse_task_id(&task.task_id));
        let mut labels = StatusLabels::default();
        let failing = self.failing_sidecar.filter(|it| Some(it.0) == revision.map(|it| it.1));
        failing.into_iter().for_each(|(_, fault)| fault.add_to(&mut labels));
        self.membership(task).add_to(&mut labels);
        let tcp = Some(v1::check_status_info::Tcp { succeeded });
        let check_status = Some(v1::CheckStatusInfo { tcp, ..Default::default() });
        let wire = v1::TaskStatus { check_status, ..Default::default() };
        TaskStatus { wire: [labels.into_field(), wire.encode_to_vec()].concat().into(), ..status }
    }

    pub(crate) fn membership(&self, task: &Task) -> Membership {
        let number = self.state.instructions(&task.agent_id).find_map(|it| match it {
            Instruction::RunMemberCommand { task_id, command, .. } if task_id == task.task_id => {
                Some(command.number)
            }
            _ => None,
        });
        let error = self.database.error.map(str::to_owned);
        let command =
            number.filter(|_| !self.database.hangs).map(|number| CommandResult { number, error });
        Membership {
            is_primary: self.database.primaries.contains(&task.name.as_str()),
            command: command.or_else(|| Membership::of(task.status()?.wire).command),
            stop_error: None,
        }
    }
}
