//! Tests of stateless task validation.

use serde_json::{Value, json};

use super::*;
use crate::json;

fn ids() -> (FrameworkId, AgentId, Role) {
    let framework_id = FrameworkId::parse("c-0001").unwrap();
    (framework_id, AgentId::parse("c-S0").unwrap(), Role::parse("ads").unwrap())
}

fn scalar(name: &str, value: f64) -> Value {
    json!({"name": name, "type": "SCALAR", "scalar": {"value": value}})
}

/// Returns a valid task with the members of `more` overlaid. A null removes a member.
fn task(more: &Value) -> Value {
    let mut task = json!({
        "name": "n", "task_id": {"value": "t"}, "agent_id": {"value": "c-S0"},
        "resources": [scalar("cpus", 1.0)], "command": {"value": "true"},
    });
    for (key, value) in more.as_object().unwrap() {
        task[key] = value.clone();
    }
    task
}

fn executor(more: &Value) -> Value {
    let mut executor = json!({"executor_id": {"value": "e"}, "command": {"value": "run"}});
    for (key, value) in more.as_object().unwrap() {
        executor[key] = value.clone();
    }
    executor
}

fn requested(wire: &Value) -> Result<RequestedTask, InvalidWire> {
    let (framework_id, agent_id, role) = ids();
    let context = LaunchContext { framework_id: &framework_id, agent_id: &agent_id, role: &role };
    let message: v1::TaskInfo = json::decode(wire.to_string().as_bytes()).unwrap();
    RequestedTask::from_wire(message, &context)
}

fn validate(wire: &Value) -> Result<(), InvalidTask> {
    let (framework_id, agent_id, role) = ids();
    let context = LaunchContext { framework_id: &framework_id, agent_id: &agent_id, role: &role };
    requested(wire).unwrap().check(&context)
}

#[track_caller]
fn assert_valid(more: Value) {
    assert_eq!(validate(&task(&more)), Ok(()), "{more}");
}

#[track_caller]
fn assert_invalid(more: Value, text: &str) {
    let error = validate(&task(&more)).expect_err(&more.to_string()).to_string();
    assert!(error.contains(text), "{more}: {error}");
}

#[test]
fn single_task_rules() {
    assert_valid(json!({}));
    assert_invalid(json!({"agent_id": {"value": "c-S1"}}), "agent 'c-S1'");
    assert_invalid(json!({"kill_policy": {"grace_period": {"nanoseconds": -1}}}), "kill_policy");
    assert_invalid(json!({"max_completion_time": {"nanoseconds": -1}}), "max_completion_time");
    assert_invalid(json!({"resources": []}), "no resources");
    assert_invalid(json!({"resources": [scalar("gpus", 0.5)]}), "gpus");
    assert_invalid(json!({"command": null}), "CommandInfo or ExecutorInfo");
    assert_invalid(json!({"executor": executor(&json!({}))}), "CommandInfo or ExecutorInfo");
    let other = json!({"name": "cpus", "type": "SCALAR", "scalar": {"value": 1},
        "allocation_info": {"role": "web"}});
    assert_invalid(json!({"resources": [other]}), "allocated to 'web'");
    let data = "A".repeat(4 * ((64 << 10) / 3 + 1));
    assert_invalid(json!({ "data": data }), "'data'");
}

#[test]
fn checks_need_the_field_of_their_type() {
    assert_valid(json!({"check": {"type": "COMMAND", "command": {"command": {"value": "x"}}}}));
    assert_invalid(json!({"check": {}}), "check.type");
    assert_invalid(json!({"check": {"type": "UNKNOWN"}}), "check.type");
    assert_invalid(json!({"check": {"type": "COMMAND"}}), "check.command");
    assert_invalid(json!({"check": {"type": "COMMAND", "command": {"command": {}}}}), "value");
    assert_invalid(
        json!({"check": {"type": "HTTP", "http": {"port": 1, "path": "x"}}}),
        "check.http.path",
    );
    assert_invalid(json!({"check": {"type": "TCP"}}), "check.tcp");
    assert_invalid(
        json!({"check": {"type": "TCP", "tcp": {"port": 1}, "delay_seconds": -1}}),
        "delay",
    );
    assert_valid(json!({"health_check": {"type": "HTTP", "http": {"port": 1, "scheme": "https"}}}));
    assert_invalid(
        json!({"health_check": {"type": "HTTP", "http": {"port": 1, "scheme": "ftp"}}}),
        "scheme",
    );
    assert_invalid(json!({"health_check": {"http": {"port": 1}}}), "health_check.type");
    let negative = json!({"type": "TCP", "tcp": {"port": 1}, "grace_period_seconds": -0.5});
    assert_invalid(json!({ "health_check": negative }), "grace_period");
}

#[test]
fn commands_and_containers() {
    let command = |variable: Value| {
        let environment = json!({"variables": [variable]});
        json!({"command": {"value": "x", "environment": environment}})
    };
    assert_valid(command(json!({"name": "A", "value": ""})));
    assert_invalid(command(json!({"name": "A"})), "environment.variables.value");
    assert_invalid(command(json!({"name": "A=B", "value": "x"})), "environment.variables.name");
    assert_invalid(command(json!({"name": "A", "type": "SECRET"})), "environment.variables.secret");
    let container = |volume: Value| json!({"container": {"type": "MESOS", "volumes": [volume]}});
    assert_valid(container(json!({"container_path": "a", "mode": "RW", "host_path": "/x"})));
    assert_invalid(container(json!({"container_path": "a", "mode": "RW"})), "source");
    let path = |path: &str| {
        let sandbox_path = json!({"type": "SELF", "path": path});
        let source = json!({"type": "SANDBOX_PATH", "sandbox_path": sandbox_path});
        container(json!({"container_path": "a", "mode": "RW", "source": source}))
    };
    assert_valid(path("a/b"));
    assert_invalid(path("a/../b"), "sandbox_path.path");
}

#[test]
fn limits_must_cover_requests() {
    let limits = |name: &str, value: Value| json!({"limits": {name: {"value": value}}});
    assert_valid(limits("cpus", json!(1.0)));
    assert_valid(limits("mem", json!("Infinity")));
    assert_invalid(limits("disk", json!(5)), "'disk'");
    assert_invalid(limits("cpus", json!(0.5)), "limit");
    assert_invalid(limits("mem", json!(-1)), "limit");
    assert_invalid(limits("mem", json!("-Infinity")), "limit");
}

#[test]
fn executors_of_tasks() {
    let with = |more: Value| json!({"command": null, "executor": executor(&more)});
    assert_valid(with(json!({})));
    assert_valid(with(json!({"type": "CUSTOM", "framework_id": {"value": "c-0001"}})));
    assert_invalid(with(json!({"type": "DEFAULT"})), "DEFAULT");
    assert_invalid(with(json!({"command": null})), "executor.command");
    assert_invalid(with(json!({"executor_id": {"value": "a/b"}})), "invalid ID");
    assert_invalid(with(json!({"framework_id": {"value": "c-0002"}})), "c-0002");
    assert_invalid(
        with(json!({"shutdown_grace_period": {"nanoseconds": -1}})),
        "shutdown_grace_period",
    );
}

#[test]
fn task_groups_are_validated_as_a_whole() {
    let (framework_id, agent_id, role) = ids();
    let context = LaunchContext { framework_id: &framework_id, agent_id: &agent_id, role: &role };
    let sized = json!([scalar("cpus", 0.1), scalar("mem", 32.0), scalar("disk", 10.0)]);
    let group = |more: Value, tasks: &[Value]| {
        let mut wire =
            json!({"executor_id": {"value": "e"}, "type": "DEFAULT", "resources": sized});
        for (key, value) in more.as_object().unwrap() {
            wire[key] = value.clone();
        }
        let message: v1::ExecutorInfo = json::decode(wire.to_string().as_bytes()).unwrap();
        let executor = RequestedExecutor::from_wire(message, &context).unwrap();
        let tasks: Vec<RequestedTask> =
            tasks.iter().map(|wire| requested(&task(wire)).unwrap()).collect();
        executor.check_group(&tasks, &context)
    };
    let second = json!({"task_id": {"value": "t2"}});
    assert_eq!(group(json!({}), &[json!({}), second]), Ok(()));
    assert!(group(json!({}), &[json!({}), json!({})]).is_err(), "one name twice");
    assert!(group(json!({"type": null}), &[json!({})]).is_err());
    assert!(group(json!({"command": {"value": "x"}}), &[json!({})]).is_err());
    assert!(group(json!({"type": "CUSTOM"}), &[json!({})]).is_err());
    assert!(group(json!({"resources": []}), &[json!({})]).is_err());
    assert!(group(json!({}), &[json!({"executor": executor(&json!({}))})]).is_err());
    assert!(group(json!({}), &[json!({"container": {"type": "DOCKER"}})]).is_err());
    let container = json!({"container": {"type": "MESOS", "hostname": "h"}});
    for result in [group(container.clone(), &[json!({})]), group(json!({}), &[container])] {
        assert_eq!(unsupported_field(result), "container.hostname");
    }
}

#[track_caller]
fn unsupported_field(result: Result<(), InvalidTask>) -> &'static str {
    match result {
        Err(InvalidTask::Unsupported { field, .. }) => field,
        other => panic!("{other:?}"),
    }
}

#[test]
fn unsupported_container_fields_are_refused_by_name() {
    let image = json!({"type": "DOCKER", "docker": {"name": "redis"}});
    let source = |source: Value| {
        let volume = json!({"container_path": "a", "mode": "RW", "source": source});
        json!({"volumes": [volume]})
    };
    let docker = |key: &str, value: Value| {
        let docker = json!({"image": "redis", key: value});
        json!({"type": "DOCKER", "docker": docker})
    };
    let linux = |key: &str, value: Value| json!({"linux_info": {key: value}});
    let ports = json!([{"host_port": 1, "container_port": 2}]);
    let reference = json!({"type": "REFERENCE", "reference": {"name": "a"}});
    let both_ways = json!({"path": "/x", "mount_propagation": {"mode": "BIDIRECTIONAL"}});
    // The last column says whether the field is forwarded to a custom executor.
    for (mut container, field, is_forwarded) in [
        (json!({"docker": {"image": "redis"}}), "docker", true),
        (docker("network", json!("BRIDGE")), "docker.network", true),
        (docker("port_mappings", ports.clone()), "docker.port_mappings", true),
        (docker("privileged", json!(true)), "docker.privileged", true),
        (docker("parameters", json!([{"key": "pid", "value": "host"}])), "docker.parameters", true),
        (json!({"mesos": {"image": {"type": "APPC"}}}), "mesos.image.appc", false),
        (linux("effective_capabilities", json!({})), "linux_info.effective_capabilities", false),
        (linux("seccomp", json!({"profile_name": "a"})), "linux_info.seccomp.profile_name", true),
        (linux("ipc_mode", json!("PRIVATE")), "linux_info.ipc_mode", true),
        (linux("shm_size", json!(64)), "linux_info.shm_size", true),
        (json!({"tty_info": {}}), "tty_info", true),
        (source(json!({"type": "CSI_VOLUME"})), "volumes.source.csi_volume", false),
        (source(json!({"type": "DOCKER_VOLUME"})), "volumes.source.docker_volume", false),
        (
            source(json!({"type": "SECRET", "secret": reference})),
            "volumes.source.secret.reference",
            true,
        ),
        (
            source(json!({"type": "HOST_PATH", "host_path": both_ways})),
            "volumes.source.host_path.mount_propagation",
            true,
        ),
        (json!({"hostname": "db"}), "hostname", true),
        (json!({"network_infos": [{"name": "overlay"}]}), "network_infos", true),
        (json!({"network_infos": [{"port_mappings": ports}]}), "network_infos", true),
    ] {
        let field = format!("container.{field}");
        if container["type"].is_null() {
            container["type"] = json!("MESOS");
        }
        let more = json!({ "container": container });
        assert_eq!(unsupported_field(validate(&task(&more))), field);
        let on_executor = task(&json!({"command": null, "executor": executor(&more)}));
        assert_eq!(unsupported_field(validate(&on_executor)), field);
        let mut on_its_task = task(&json!({"command": null, "executor": executor(&json!({}))}));
        on_its_task["container"] = container;
        if is_forwarded {
            assert_eq!(validate(&on_its_task), Ok(()), "{field}")
        } else {
            assert_eq!(unsupported_field(validate(&on_its_task)), field)
        }
    }
    assert_valid(json!({"container": {"type": "MESOS", "mesos": {}, "network_infos": [{}]}}));
    assert_valid(json!({"container": {"type": "MESOS", "mesos": {"image": image}}}));
    let label = json!([{"key": "label", "value": "MESOS_TASK_ID=t"}]);
    assert_valid(json!({"container": docker("parameters", label)}));
}

/// The field numbers are Mesos': `type`, then one field with some content.
#[test]
fn unsupported_container_fields_are_found_in_protobuf() {
    for (bytes, field) in [
        (&b"\x08\x01\x1a\x05\x0a\x01x\x20\x01"[..], "container.docker.privileged"),
        (b"\x08\x02\x2a\x04\x0a\x02\x08\x01", "container.mesos.image.appc"),
        (b"\x08\x02\x42\x02\x1a\x00", "container.linux_info.effective_capabilities"),
        (b"\x08\x02\x52\x00", "container.tty_info"),
    ] {
        let container = v1::ContainerInfo::decode(bytes).unwrap();
        let info = v1::ExecutorInfo { container: Some(container), ..Default::default() };
        assert_eq!(unsupported_field(unsupported::executor(&info)), field);
    }
}

#[test]
fn unsupported_check_fields_are_refused_by_name() {
    let as_user = json!({"value": "x", "user": "u"});
    let fetching = json!({"value": "x", "uris": [{"value": "/x"}]});
    let health = |command: &Value| json!({"health_check": {"type": "COMMAND", "command": command}});
    let check =
        |command: &Value| json!({"check": {"type": "COMMAND", "command": {"command": command}}});
    let ipv6 = json!({"port": 1, "protocol": "IPv6"});
    for (more, field) in [
        (health(&as_user), "health_check.command.user"),
        (health(&fetching), "health_check.command.uris"),
        (check(&as_user), "check.command.command.user"),
        (check(&fetching), "check.command.command.uris"),
        (json!({"health_check": {"type": "TCP", "tcp": ipv6}}), "health_check.tcp.protocol"),
        (json!({"health_check": {"type": "HTTP", "http": ipv6}}), "health_check.http.protocol"),
    ] {
        assert_eq!(unsupported_field(validate(&task(&more))), field);
    }
    let mut same_user = health(&as_user);
    same_user["command"] = as_user;
    assert_valid(same_user);
}

#[test]
fn stored_message_has_no_resources() {
    let executor = executor(&json!({"resources": [scalar("mem", 32.0)], "data": "AAE="}));
    let labels = json!({"labels": [{"key": "k"}]});
    let wire = task(&json!({"command": null, "executor": executor, "labels": labels}));
    let request = requested(&wire).unwrap();
    let ads = Role::parse("ads").unwrap();
    assert_eq!(request.resources[0].allocation_role.as_deref(), Some(&ads));
    let (task, executor) = request.into_domain();
    assert_eq!(task.resources[0].allocation_role, None);
    let stored = message(task.wire.as_bytes());
    assert!(stored.resources.is_empty());
    assert_eq!(stored.labels.unwrap().labels[0].key, "k");
    assert!(stored.executor.unwrap().resources.is_empty());
    let executor = executor.unwrap();
    assert_eq!(executor.resources.len(), 1);
    let stored = executor_message(executor.wire.as_bytes());
    assert_eq!(stored.framework_id.unwrap().value, "c-0001");
    assert_eq!(stored.data.as_deref(), Some(&[0, 1][..]));
    assert!(stored.resources.is_empty());
}

#[test]
fn users_of_tasks() {
    let user = |more: Value| requested(&task(&more)).unwrap().user().map(str::to_owned);
    assert_eq!(user(json!({})), None);
    assert_eq!(user(json!({"command": {"value": "x", "user": "u"}})).as_deref(), Some("u"));
    let executor = executor(&json!({"command": {"value": "x", "user": "e"}}));
    assert_eq!(user(json!({"command": null, "executor": executor})).as_deref(), Some("e"));
}
