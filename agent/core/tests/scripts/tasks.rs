//! Parses the golden script commands for tasks, and models their checkpoint rows.

use std::time::Duration;

use agent_core::tasks::DurableTasks;
use agent_core::tasks::event::{
    ExecutorRecovery, LaunchFacts, SupervisorEvent, SupervisorEventKind, TaskEvent, TaskWrite,
};
use agent_core::tasks::row::{Crash, ExecutorKind, FrameworkTraits, StatusRow, TaskName};
use agent_protocol::message::Instruction;
use resources::format::parse;
use resources::operation::Operation;
use resources::task::{
    ExecutorInfo, ExecutorName, Launch, StatusSource, TaskInfo, TaskState, TaskStatus,
};
use resources::types::id::{ExecutorId, FrameworkId, TaskId, UpdateId};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;
use resources::types::time::Timestamp;

pub(crate) fn write(durable: &mut DurableTasks, row: TaskWrite) {
    match row {
        TaskWrite::Framework(id, Some(row)) => {
            durable.frameworks.insert(id, row);
        }
        TaskWrite::Framework(id, None) => {
            durable.frameworks.remove(&id);
        }
        TaskWrite::Executor(name, Some(row)) => {
            durable.executors.entry(name).or_insert((*row, 0));
        }
        TaskWrite::Executor(name, None) => {
            durable.executors.remove(&name);
        }
        TaskWrite::LastEvent(name, number) => {
            if let Some((_, last_event)) = durable.executors.get_mut(&name) {
                *last_event = number;
            }
        }
        TaskWrite::Task(name, Some(row)) => {
            durable.tasks.insert(name, (*row, StatusRow::default()));
        }
        TaskWrite::Task(name, None) => {
            durable.tasks.remove(&name);
        }
        TaskWrite::Status(name, row) => {
            durable.tasks.get_mut(&name).expect("a status belongs to a task").1 = *row;
        }
    }
}

pub(crate) fn framework(text: &str) -> FrameworkId {
    FrameworkId::parse(text).unwrap()
}

pub(crate) fn executor(text: &str) -> ExecutorName {
    let (framework_id, executor_id) = text.split_once('/').unwrap();
    let executor_id = ExecutorId::parse(executor_id).unwrap();
    ExecutorName { framework_id: framework(framework_id), executor_id }
}

pub(crate) fn task(text: &str) -> TaskName {
    let (framework_id, task_id) = text.split_once('/').unwrap();
    TaskName { framework_id: framework(framework_id), task_id: TaskId::parse(task_id).unwrap() }
}

fn list(text: &str) -> Vec<TaskId> {
    let ids = text.split(',').filter(|id| !id.is_empty());
    ids.map(|id| TaskId::parse(id).unwrap()).collect()
}

/// Parses a launch and its facts: `FRAMEWORK TASK[,TASK] RESOURCES [custom|default=EXECUTOR] [new]
/// [together] [aware] [kept] [volume=ID]`.
pub(crate) fn launch(words: &[&str]) -> (Operation, LaunchFacts) {
    let has = |word: &str| words.contains(&word);
    let named =
        |kind: &str| words.iter().find_map(|word| word.strip_prefix(kind)?.strip_prefix('='));
    let resources = parse::resources_text(words[2], &Role::star()).unwrap();
    let mut resources: Vec<_> = resources.iter().cloned().collect();
    resources.extend(named("volume").map(|id| crate::volume_of_ads(id, "64")));
    let tasks = list(words[1]).into_iter().map(|task_id| TaskInfo {
        name: task_id.to_string(),
        task_id,
        resources: resources.clone(),
        wire: RawMessage::default(),
    });
    let (kind, name) = match (named("custom"), named("default")) {
        (Some(name), _) => (ExecutorKind::Custom, Some(name)),
        (None, Some(name)) => (ExecutorKind::Default, Some(name)),
        (None, None) => (ExecutorKind::Command, None),
    };
    let launch = Launch {
        framework_id: framework(words[0]),
        framework: RawMessage::default(),
        role: Role::parse("ads").unwrap(),
        executor: name.map(|name| ExecutorInfo {
            executor_id: ExecutorId::parse(name).unwrap(),
            resources: Vec::new(),
            wire: RawMessage::default(),
        }),
        is_executor_new: has("new"),
        tasks: tasks.collect(),
        is_group: has("together"),
    };
    let traits =
        FrameworkTraits { is_partition_aware: has("aware"), is_checkpointing: has("kept") };
    (Operation::Launch(Box::new(launch)), LaunchFacts { traits, kind, shutdown_grace: None })
}

fn status(task_id: &str, state: &str, uuid: Option<UpdateId>) -> TaskStatus {
    let name = format!("TASK_{state}");
    let state = TaskState::ALL.iter().find(|known| known.as_str() == name);
    TaskStatus {
        task_id: TaskId::parse(task_id).unwrap(),
        state: *state.unwrap_or_else(|| panic!("unknown state {name}")),
        agent_id: None,
        executor_id: None,
        source: StatusSource::Executor,
        reason: None,
        message: None,
        uuid,
        at: Timestamp::default(),
        unreachable_at: None,
        healthy: None,
        data: RawMessage::default(),
        wire: RawMessage::default(),
    }
}

pub(crate) fn seconds(text: &str) -> Duration {
    Duration::from_secs(text.strip_suffix('s').unwrap().parse().unwrap())
}

/// Parses an executor event: `heard NAME N EVENT | N EVENT …`, `found`, `failed`, `vanished`,
/// `subscribed NAME [TASKS]`, `updated NAME TASK STATE N`, `spoke NAME TEXT`, `overflowed NAME`,
/// `retire`.
pub(crate) fn event(word: &str, rest: &str) -> Option<TaskEvent> {
    let (name, rest) = rest.split_once(' ').unwrap_or((rest, ""));
    Some(match word {
        "heard" => TaskEvent::SupervisorEvents(
            executor(name),
            rest.split(" | ").map(supervisor_event).collect(),
        ),
        "found" => {
            let found = match rest {
                "alive" => ExecutorRecovery::Alive,
                "never-started" => ExecutorRecovery::NeverStarted,
                "vanished" => ExecutorRecovery::Vanished,
                other => panic!("unknown find {other}"),
            };
            TaskEvent::ExecutorRecovery(executor(name), found)
        }
        "failed" => TaskEvent::LaunchFailed(executor(name), rest.to_owned()),
        "vanished" => TaskEvent::SupervisorLost(executor(name)),
        "subscribed" => TaskEvent::Subscribed {
            executor: executor(name),
            tasks: list(rest),
            updates: Vec::new(),
        },
        "updated" => {
            let words: Vec<&str> = rest.split(' ').collect();
            let uuid = UpdateId([words[2].parse().unwrap(); 16]);
            TaskEvent::Updated(executor(name), Box::new(status(words[0], words[1], Some(uuid))))
        }
        "spoke" => TaskEvent::FrameworkMessage(executor(name), rest.as_bytes().to_vec().into()),
        "overflowed" => TaskEvent::StreamOverflowed(executor(name)),
        "retire" => TaskEvent::Retire,
        _ => return None,
    })
}

fn supervisor_event(text: &str) -> SupervisorEvent {
    let words: Vec<&str> = text.split(' ').collect();
    let kind = match words[1] {
        "accepted" => SupervisorEventKind::Accepted(list(words[2])),
        "ended" => SupervisorEventKind::Ended(words[2].parse().unwrap()),
        "crashed" => {
            let number = words[3].parse().unwrap();
            let crash = Crash { number, failures: number };
            SupervisorEventKind::Crashed(Box::new(status(words[2], "KILLING", None)), crash)
        }
        task_id => SupervisorEventKind::Status(Box::new(status(task_id, words[2], None))),
    };
    SupervisorEvent { number: words[0].parse().unwrap(), kind }
}

/// Parses an instruction: `kill TASK [TIME]`, `acked TASK` (for the last status sent), `shut-down
/// EXECUTOR`, `gone FRAMEWORK`, `message EXECUTOR TEXT`.
pub(crate) fn instruction(
    word: &str,
    rest: &str,
    sent: impl Fn(&TaskName) -> Option<UpdateId>,
) -> Option<Instruction> {
    let (name, rest) = rest.split_once(' ').unwrap_or((rest, ""));
    Some(match word {
        "kill" => {
            let TaskName { framework_id, task_id } = task(name);
            let grace = (!rest.is_empty()).then(|| seconds(rest));
            Instruction::Kill { framework_id, task_id, grace, stop: None }
        }
        "acked" => {
            let name = task(name);
            let uuid = sent(&name).expect("a status was sent for the task");
            let TaskName { framework_id, task_id } = name;
            Instruction::AcknowledgeStatus { framework_id, task_id, uuid }
        }
        "repeat" => {
            let TaskName { framework_id, task_id } = task(name);
            Instruction::RepeatStatus { framework_id, task_id }
        }
        "shut-down" => Instruction::ShutDownExecutor(executor(name)),
        "gone" => Instruction::ShutDownFramework(framework(name)),
        "message" => Instruction::ExecutorMessage {
            executor: executor(name),
            data: rest.as_bytes().to_vec().into(),
        },
        _ => return None,
    })
}
