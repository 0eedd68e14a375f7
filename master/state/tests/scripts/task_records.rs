//! Checks that the compact task form is lossless and that typical tasks share their data.

use std::sync::Arc;

use master_state::command::records::{Task, TaskRow};
use proptest::option;
use proptest::prelude::*;
use prost::Message as _;
use proto::mesos::v1;
use resources::task::{StatusSource, TaskState, TaskStatus};
use resources::types::id::{AgentId, Seq, UpdateId};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;
use resources::types::time::Timestamp;

fn message(name: &str, task_id: &str, agent_id: &str) -> RawMessage {
    let command = v1::CommandInfo { value: Some("serve".into()), ..Default::default() };
    let info = v1::TaskInfo {
        name: name.into(),
        task_id: v1::TaskId { value: task_id.into() },
        agent_id: v1::AgentId { value: agent_id.into() },
        command: Some(command),
        ..Default::default()
    };
    info.encode_to_vec().into()
}

fn running(task_id: &str, agent_id: &str) -> TaskStatus {
    TaskStatus {
        task_id: task_id.parse().unwrap(),
        state: TaskState::Running,
        agent_id: Some(agent_id.parse().unwrap()),
        executor_id: Some(task_id.parse().unwrap()),
        source: StatusSource::Executor,
        reason: None,
        message: None,
        uuid: Some(UpdateId([7; 16])),
        at: Timestamp::from_nanos(9),
        unreachable_at: None,
        healthy: Some(true),
        data: RawMessage::default(),
        wire: RawMessage::default(),
    }
}

fn row(name: &str, task_id: &str, agent_id: &str) -> TaskRow {
    TaskRow {
        framework_id: "f".parse().unwrap(),
        task_id: task_id.parse().unwrap(),
        agent_id: agent_id.parse().unwrap(),
        executor_id: None,
        role: Role::parse("web").unwrap(),
        name: name.into(),
        resources: Arc::default(),
        state: TaskState::Running,
        status: Some(running(task_id, agent_id)),
        status_message: None,
        launch: Seq(1),
        kill: None,
        info: message(name, task_id, agent_id),
        launched_at: Timestamp::from_nanos(3),
    }
}

prop_compose! {
    /// Draws ids from a small set, so that they often match those of the task.
    fn status()(
        (task_id, agent_id, executor_id) in ("[tu]", option::of("[ab]"), option::of("[teu]")),
        (message, is_away) in (option::weighted(0.2, "m?"), prop::bool::weighted(0.2)),
        (data, wire) in ("(|||d)", "(|||w)"),
    ) -> TaskStatus {
        TaskStatus {
            agent_id: agent_id.map(|id| id.parse().unwrap()),
            executor_id: executor_id.map(|id| id.parse().unwrap()),
            message,
            unreachable_at: is_away.then(Timestamp::default),
            data: data.into_bytes().into(),
            wire: wire.into_bytes().into(),
            ..running(&task_id, "a")
        }
    }
}

proptest! {
    #[test]
    fn row_round_trips(
        status in option::of(status()),
        executor_id in option::of("e"),
        given in option::of(("[nm]", "[tu]", "[ab]")),
    ) {
        let info = given.map(|(name, task_id, agent_id)| message(&name, &task_id, &agent_id));
        let executor_id = executor_id.map(|id| id.parse().unwrap());
        let info = info.unwrap_or_default();
        let row = TaskRow { status, executor_id, info, ..row("n", "t", "a") };
        let mut task = Task::from(row.clone());
        prop_assert_eq!(&task.row(), &row);
        prop_assert_eq!(task.status(), row.status.as_ref().map(TaskStatus::view));

        let agent_id: AgentId = "b".parse().unwrap();
        task.move_to(agent_id.clone());
        prop_assert_eq!(task.row(), TaskRow { agent_id, ..row });
    }

    #[test]
    fn instances_of_a_service_share_their_definition(
        name in ".{0,200}",
        ids in prop::array::uniform2(("[a-z]{1,255}", "[a-z]{1,255}")),
    ) {
        let [first, mut second] = ids.map(|(own, agent)| Task::from(row(&name, &own, &agent)));
        second.share_with(&first);
        prop_assert!(std::ptr::eq(&*first, &*second));
        prop_assert!(second.has_compact_status());
    }
}
