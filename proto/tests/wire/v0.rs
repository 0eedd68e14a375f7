//! The decoders of the v0 protocol.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use proto::mesos::internal::*;
use proto::mesos::v1::scheduler::Call;
use proto::mesos::v1::scheduler::call::Type;
use proto::v0::scheduler::{CALL, Request};
use proto::v0::{Message, Pid, executor, scheduler};
use serde_json::json;
use test_support::damage::{bounded, config, damaged};

const PID: &str = "scheduler(1)@127.0.0.1:7";
/// SUBSCRIBE with the user `u`, the name `n`, `force` and the suppressed role `r`.
const SUBSCRIBE: &[u8] = b"\x10\x01\x1a\x0d\x0a\x06\x0a\x01u\x12\x01n\x10\x01\x1a\x01r";

/// Returns a valid message of any type. Its decoder skips the fields of the other types.
fn sample<M: prost::Name + Default>() -> Message {
    let id = json!({"value": "id"});
    let cpus = json!({"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}});
    let task = json!({"name": "t", "task_id": id, "agent_id": id, "resources": [cpus]});
    let status = json!({"task_id": id, "state": "TASK_RUNNING"});
    let update = json!({"framework_id": id, "status": status, "timestamp": 1, "uuid": "AAAA"});
    let fields = json!({
        "framework_id": id, "agent_id": id, "executor_id": id, "task_id": id, "offer_ids": [id],
        "framework": {"user": "u", "name": "n", "id": id}, "failover": true, "filters": {},
        "tasks": [task], "statuses": [status], "update": update, "updates": [update],
        "roles": ["r"], "uuid": "AAAA", "data": "AAAA", "pid": PID, "mechanism": "CRAM-MD5",
        "type": "ACCEPT", "accept": {"operations": [{"launch": {"task_infos": [task]}}]}});
    Message::new(&proto::json::decode::<M>(fields.to_string().as_bytes()).unwrap())
}

fn calls() -> Vec<(Message, Type)> {
    vec![
        (Message { name: CALL.to_owned(), body: SUBSCRIBE.into() }, Type::Subscribe),
        (Message { name: CALL.to_owned(), ..sample::<Call>() }, Type::Accept),
        (sample::<RegisterFrameworkMessage>(), Type::Subscribe),
        (sample::<ReregisterFrameworkMessage>(), Type::Subscribe),
        (sample::<UnregisterFrameworkMessage>(), Type::Teardown),
        (sample::<LaunchTasksMessage>(), Type::Accept),
        (Message::new(&LaunchTasksMessage::default()), Type::Decline),
        (sample::<ReviveOffersMessage>(), Type::Revive),
        (sample::<ReconcileTasksMessage>(), Type::Reconcile),
        (sample::<ResourceRequestMessage>(), Type::Request),
        (sample::<KillTaskMessage>(), Type::Kill),
        (sample::<StatusUpdateAcknowledgementMessage>(), Type::Acknowledge),
        (sample::<FrameworkToExecutorMessage>(), Type::Message),
    ]
}

fn damaged_message() -> impl Strategy<Value = Message> {
    let others = [
        sample::<DeactivateFrameworkMessage>(),
        sample::<AuthenticateMessage>(),
        sample::<AuthenticationStartMessage>(),
        sample::<AuthenticationStepMessage>(),
        sample::<RegisterExecutorMessage>(),
        sample::<ReregisterExecutorMessage>(),
        sample::<StatusUpdateMessage>(),
        sample::<ExecutorToFrameworkMessage>(),
    ];
    let all = calls().into_iter().map(|(message, _)| message).chain(others);
    proptest::strategy::Union::new(all.map(|Message { name, body }| {
        damaged(vec![body.to_vec()])
            .prop_map(move |body| Message { name: name.clone(), body: body.into() })
    }))
}

/// Uses a fixed seed, except in a fuzzing run.
fn seeded() -> ProptestConfig {
    match std::env::var_os("FUZZ_CASES") {
        Some(_) => config(),
        None => ProptestConfig { rng_seed: RngSeed::Fixed(1), ..config() },
    }
}

#[test]
fn messages_become_v1_calls() {
    for (message, kind) in calls() {
        let Ok(Request::Call(call) | Request::Subscribe { call, .. }) = scheduler::decode(&message)
        else {
            panic!("{message:?}");
        };
        assert_eq!(call.r#type(), kind, "{}", message.name);
    }
}

#[test]
fn subscribe_has_its_own_field_numbers() {
    let Ok(Request::Subscribe { call, force }) = scheduler::decode(&calls()[0].0) else { panic!() };
    assert!(force);
    assert_eq!(call.subscribe.unwrap().suppressed_roles, ["r"]);
}

#[test]
fn errors_name_the_problem() {
    for (name, body, expected) in [
        (CALL, &SUBSCRIBE[..2], "Missing required fields: subscribe"),
        (CALL, &SUBSCRIBE[..9], "Failed to parse"),
        ("mesos.internal.KillTaskMessage", &b""[..], "framework_id, task_id"),
        ("mesos.internal.AuthenticateMessage", &b"\x0a\x03a@b"[..], "name@ip:port, found 'a@b'"),
        ("KillTaskMessage", &b""[..], "Unsupported message 'KillTaskMessage'"),
    ] {
        let error = scheduler::decode(&Message { name: name.to_owned(), body: body.into() });
        let error = error.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn damaged_messages(message in damaged_message(), pid in damaged(vec![PID.into()])) {
        let (to_master, to_agent) =
            bounded(|| (scheduler::decode(&message), executor::decode(&message)));
        prop_assert!(to_master.is_err() || to_agent.is_err());
        if let Ok(Request::Call(call)) = to_master {
            prop_assert!(call.subscribe.is_none() && call.r#type() != Type::Subscribe);
        }
        if let Ok(pid) = String::from_utf8_lossy(&pid).parse::<Pid>() {
            // A pid goes into the request line of replies, so it must not alter the framing.
            let text = pid.to_string();
            prop_assert!(!text.contains([' ', '/', '?', '\r', '\n']));
            prop_assert_eq!(text.parse::<Pid>(), Ok(pid));
        }
    }
}
