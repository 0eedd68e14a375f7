//! Checks that directly serialized tasks and agents equal prost's encoding.

use proptest::prelude::*;
use prost::Message as _;
use proto::convert::render::{ListFormat, RenderedAgent, RenderedAgentInfo, RenderedTask};
use proto::convert::{attribute, resource, status};
use proto::json;
use proto::mesos::v1;
use proto::mesos::v1::agent_info::{Capability, capability};
use proto::mesos::v1::master::response::{GetAgents, get_agents};
use resources::format::wire::Format;
use resources::resource::Resource;
use resources::set::Resources;
use resources::task::TaskState;
use resources::types::role::Role;
use resources::types::time::Timestamp;
use serde_json::{Value, json};

use crate::arbitrary;
use crate::samples::{refined, registration, samples};

/// Builds a task with these members in addition to the required ones.
fn task<M: prost::Name + Default>(members: &[&Value]) -> M {
    let mut task = json!({"name": "n", "task_id": {"value": "t"}, "agent_id": {"value": "a"},
        "framework_id": {"value": "f"}, "state": "TASK_KILLING"});
    for (name, value) in members.iter().flat_map(|members| members.as_object().unwrap()) {
        task[name] = value.clone();
    }
    json::decode(task.to_string().as_bytes()).unwrap()
}

fn assert_rendered_as(expected: &v1::Task, info: &[u8], resources: &[Resource]) {
    let status = expected.statuses.first().map(|it| status::from_wire(it.clone()).unwrap());
    let executor_id = expected.executor_id.as_ref().map(|id| id.value.parse().unwrap());
    let rendered = RenderedTask {
        name: "n",
        task_id: &"t".parse().unwrap(),
        framework_id: &"f".parse().unwrap(),
        executor_id: executor_id.as_ref(),
        agent_id: &"a".parse().unwrap(),
        state: TaskState::Killing,
        resources,
        role: &Role::parse("ads/web").unwrap(),
        status: status.as_ref().map(|status| status.view()),
        info,
    };
    assert_eq!(rendered.message(), *expected);
    let (mut protobuf, mut json_bytes) = (Vec::new(), Vec::new());
    let twice = || [rendered; 2].into_iter();
    RenderedTask::append_all(
        &mut twice(),
        ListFormat::Wire { within: &[], list: 2 },
        &mut protobuf,
    );
    RenderedTask::append_all(&mut twice(), ListFormat::Json, &mut json_bytes);
    let list =
        v1::master::response::GetTasks { tasks: vec![expected.clone(); 2], ..Default::default() };
    assert_eq!(protobuf, list.encode_to_vec());
    let twice = [json::encode(expected), json::encode(expected)].join(&b',');
    assert_eq!(String::from_utf8(json_bytes), String::from_utf8(twice));
}

#[test]
fn undecodable_fields_are_omitted() {
    assert_rendered_as(&task(&[]), b"\x52\x01\xff", &[]);
}

#[test]
fn every_task_field_is_rendered() {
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
    let status_fields = json!({"user": "eve", "executor_id": {"value": "e"}, "statuses": [status],
        "status_update_state": "TASK_RUNNING", "status_update_uuid": uuid});
    let mut resources = samples();
    resources.push(Resource { provider_id: Some(Box::new("p".parse().unwrap())), ..refined() });
    let allocated = resources.iter().cloned().map(|resource| {
        let allocation_role = Role::parse("ads/web").ok().map(Box::new);
        resource::to_wire(&Resource { allocation_role, ..resource }, Format::Post)
    });
    let expected = v1::Task { resources: allocated.collect(), ..task(&[&given, &status_fields]) };
    let executor = |user| json!({"executor_id": {"value": "e"}, "command": {"user": user}});
    for users in [
        json!({"command": {"user": "eve"}, "executor": executor("bob")}),
        json!({"executor": executor("eve")}),
    ] {
        let info: v1::TaskInfo = task(&[&given, &users]);
        assert_rendered_as(&expected, &info.encode_to_vec(), &resources);
    }
}

proptest! {
    #[test]
    fn arbitrary_tasks_are_rendered(given in arbitrary::message::<v1::TaskInfo>()) {
        let given = v1::TaskInfo { command: None, executor: None, ..given };
        let info = given.encode_to_vec();
        let v1::TaskInfo { labels, discovery, container, health_check, kill_policy, .. } = given;
        let container = container.map(v1::ContainerInfo::without_secrets);
        let expected = v1::Task {
            labels, discovery, container, health_check, kill_policy,
            limits: given.limits,
            ..task(&[])
        };
        assert_rendered_as(&expected, &info, &[]);
    }
}

#[test]
fn every_agent_field_is_rendered() {
    let (given, id, role) = (registration().info, "a".parse().unwrap(), "ads".parse().unwrap());
    let all: Resources = samples().into_iter().chain([refined()]).collect();
    let all = all.map(|it| Resource { allocation_role: None, ..it.clone() });
    let rendered = || RenderedAgent {
        info: RenderedAgentInfo { id: &id, declared: &given, resources: all.iter().collect() },
        active: true,
        pid: "p".to_owned(),
        registered_at: Timestamp::from_nanos(1),
        reregistered_at: Some(Timestamp::from_nanos(2)),
        total: all.iter().collect(),
        allocated: vec![(&role, all.clone())],
        offered: vec![(&role, all.clone()); 2],
        capabilities: &[capability::Type::MultiRole],
        deactivated: false,
        drain_info: Some(v1::DrainInfo::default()),
        draining_since: Some(Timestamp::from_nanos(3)),
    };
    let time = |nanoseconds| Some(v1::TimeInfo { nanoseconds });
    let allocated = || {
        let own = all.iter().map(|it| it.clone().allocated_to(&role));
        own.map(|resource| resource::to_wire(&resource, Format::Endpoint))
    };
    let expected = get_agents::Agent {
        agent_info: v1::AgentInfo {
            hostname: "host".to_owned(),
            resources: resource::list_to_wire(all.iter(), Format::Post),
            attributes: given.attributes.iter().map(attribute::to_wire).collect(),
            id: Some(v1::AgentId { value: "a".to_owned() }),
            port: Some(5051),
            domain: None,
        },
        active: true,
        version: given.version.clone(),
        pid: Some("p".to_owned()),
        registered_time: time(1),
        reregistered_time: time(2),
        total_resources: resource::list_to_wire(all.iter(), Format::Endpoint),
        allocated_resources: allocated().collect(),
        offered_resources: allocated().chain(allocated()).collect(),
        capabilities: vec![Capability { r#type: Some(capability::Type::MultiRole.into()) }],
        resource_providers: Vec::new(),
        deactivated: Some(false),
        drain_info: Some(v1::DrainInfo::default()),
        estimated_drain_start_time: time(3),
    };
    let (mut protobuf, mut json_bytes) = (Vec::new(), Vec::new());
    rendered().append(ListFormat::Wire { within: &[], list: 1 }, &mut protobuf);
    rendered().append(ListFormat::Json, &mut json_bytes);
    assert_eq!(String::from_utf8(json_bytes), String::from_utf8(json::encode(&expected)));
    assert_eq!(
        protobuf,
        GetAgents { agents: vec![expected], ..Default::default() }.encode_to_vec()
    );
}
