//! A task that is written directly is the one that prost writes.

use prost::Message as _;
use proto::convert::shown::ShownTask;
use proto::convert::{resource, status};
use proto::json;
use proto::mesos::v1;
use resources::form::Format;
use resources::resource::Resource;
use resources::role::Role;
use resources::task::TaskState;
use serde_json::{Value, json};

use crate::samples::{refined, samples};

/// A task with these members beside the required ones.
fn task<M: prost::Name + Default>(members: &[&Value]) -> M {
    let mut task = json!({"name": "n", "task_id": {"value": "t"}, "agent_id": {"value": "a"},
        "framework_id": {"value": "f"}, "state": "TASK_KILLING"});
    for (name, value) in members.iter().flat_map(|members| members.as_object().unwrap()) {
        task[name] = value.clone();
    }
    json::decode(task.to_string().as_bytes()).unwrap()
}

fn assert_shown_as(expected: &v1::Task, info: &[u8], resources: &[Resource]) {
    let status = expected.statuses.first().map(|it| status::from_wire(it.clone()).unwrap());
    let executor_id = expected.executor_id.as_ref().map(|id| id.value.parse().unwrap());
    let shown = ShownTask {
        name: "n",
        task_id: &"t".parse().unwrap(),
        framework_id: &"f".parse().unwrap(),
        executor_id: executor_id.as_ref(),
        agent_id: &"a".parse().unwrap(),
        state: TaskState::Killing,
        resources,
        role: &Role::parse("ads/web").unwrap(),
        status: status.as_ref(),
        info,
    };
    assert_eq!(shown.message(), *expected);
    let (mut written, mut printed) = (Vec::new(), Vec::new());
    shown.write_within(&[2], &mut written);
    shown.print(&mut printed);
    let list =
        v1::master::response::GetTasks { tasks: vec![expected.clone()], ..Default::default() };
    assert_eq!(written, list.encode_to_vec());
    assert_eq!(printed, json::encode(expected));
}

#[test]
fn what_cannot_be_read_is_left_out() {
    assert_shown_as(&task(&[]), b"\x52\x01\xff", &[]);
}

#[test]
fn every_field_is_shown() {
    let labels = json!({"labels": [{"key": "k", "value": "ä".repeat(10_000)}]});
    let uuid = "BwcHBwcHBwcHBwcHBwcHBw==";
    let given = json!({"labels": labels, "discovery": {"visibility": "CLUSTER"},
        "container": {"type": "MESOS"}, "health_check": {"type": "TCP", "tcp": {"port": 80}},
        "kill_policy": {"grace_period": {"nanoseconds": 5}},
        "limits": {"cpus": {"value": 2}, "mem": {"value": 0}}});
    let status = json!({"task_id": {"value": "t"}, "state": "TASK_RUNNING", "data": "AQ==",
        "message": "m", "agent_id": {"value": "a"}, "timestamp": 1.5, "executor_id": {"value": "e"},
        "healthy": false, "source": "SOURCE_AGENT", "reason": "REASON_GC_ERROR", "uuid": uuid,
        "labels": labels, "container_status": {"executor_pid": 7}, "limitation": {},
        "unreachable_time": {"nanoseconds": 9}, "check_status": {"type": "TCP"}});
    let known = json!({"user": "eve", "executor_id": {"value": "e"}, "statuses": [status],
        "status_update_state": "TASK_RUNNING", "status_update_uuid": uuid});
    let mut resources = samples();
    resources.push(Resource { provider_id: Some("p".parse().unwrap()), ..refined() });
    let allocated = resources.iter().cloned().map(|resource| {
        let allocation_role = Role::parse("ads/web").ok();
        resource::to_wire(&Resource { allocation_role, ..resource }, Format::Post)
    });
    let expected = v1::Task { resources: allocated.collect(), ..task(&[&given, &known]) };
    let executor = |user| json!({"executor_id": {"value": "e"}, "command": {"user": user}});
    for users in [
        json!({"command": {"user": "eve"}, "executor": executor("bob")}),
        json!({"executor": executor("eve")}),
    ] {
        let info: v1::TaskInfo = task(&[&given, &users]);
        assert_shown_as(&expected, &info.encode_to_vec(), &resources);
    }
}
