//! Tests custom executors. Their processes are real, and the test makes their API calls.

use std::fs;

use agent_protocol::message::{AgentMessage, Instruction, MasterMessage};
use axum::body::Body;
use axum::http::Request;
use axum::http::header::CONTENT_TYPE;
use futures::StreamExt as _;
use proto::mesos::v1;
use proto::recordio::Decoder;
use resources::task::{StatusReason, TaskState};
use serde_json::{Value, json};

use super::harness::{DiskKind, Fixture};
use super::live_agent::{LiveAgent, Task, executor_name, launch, sandbox, wait_for};
use crate::http::testing;

/// A short grace period, because these executors ignore the shutdown event.
const GRACE: [&str; 2] = ["--executor-shutdown-grace-period", "100ms"];

fn executor(id: &str) -> v1::ExecutorInfo {
    let line = "env > env; mv env environment; while true; do sleep 0.01; done";
    v1::ExecutorInfo {
        executor_id: v1::ExecutorId { value: id.to_owned() },
        command: Some(v1::CommandInfo { value: Some(line.to_owned()), ..Default::default() }),
        ..Default::default()
    }
}

fn task(id: &str) -> Task {
    Task::shell(id, "").change(|info| {
        info.command = None;
        info.data = Some(b"opaque".to_vec().into());
    })
}

/// A client of the executor API.
struct Api<'a>(&'a LiveAgent);

impl Api<'_> {
    async fn call(&self, id: &str, call: Value) -> axum::response::Response {
        let mut body = json!({"executor_id": {"value": id}, "framework_id": {"value": "f"}});
        body.as_object_mut().unwrap().extend(call.as_object().unwrap().clone());
        let request = Request::post("/slave(1)/api/v1/executor");
        let request = request.header(CONTENT_TYPE, "application/json");
        let request = request.body(Body::from(body.to_string())).unwrap();
        testing::handle_request(&self.0.handle, request).await
    }

    async fn status(&self, id: &str, call: Value) -> u16 {
        self.call(id, call).await.status().as_u16()
    }

    async fn subscribe(&self, id: &str, known: &[&str]) -> Events {
        let known: Vec<Value> = known
            .iter()
            .map(|id| json!({"name": id, "task_id": {"value": id}, "agent_id": {"value": "S0"}}))
            .collect();
        let call = json!({"type": "SUBSCRIBE", "subscribe": {"unacknowledged_tasks": known}});
        let response = self.call(id, call).await;
        assert_eq!(response.status(), 200);
        assert_eq!(response.headers()[CONTENT_TYPE], "application/json");
        let stream = response.into_body().into_data_stream();
        Events { stream, decoder: Decoder::new(1 << 20) }
    }

    async fn update(&self, id: &str, task: &str, state: &str, uuid: &str) {
        let status = json!({"task_id": {"value": task}, "state": state, "uuid": uuid,
            "source": "SOURCE_EXECUTOR"});
        let update = json!({"type": "UPDATE", "update": {"status": status}});
        assert_eq!(self.status(id, update).await, 202);
    }
}

struct Events {
    stream: axum::body::BodyDataStream,
    decoder: Decoder,
}

impl Events {
    /// Returns the next event, which must have this type and fill exactly one chunk.
    async fn next(&mut self, kind: &str) -> Value {
        let chunk = self.stream.next().await.expect("the stream is open").unwrap();
        let records = self.decoder.push(&chunk).unwrap();
        assert_eq!(records.len(), 1);
        let event: Value = serde_json::from_slice(&records[0]).unwrap();
        assert_eq!(event["type"], kind, "{event}");
        event[kind.to_lowercase().as_str()].clone()
    }
}

const UUIDS: [&str; 3] =
    ["AAAAAAAAAAAAAAAAAAAAAQ==", "AAAAAAAAAAAAAAAAAAAAAg==", "AAAAAAAAAAAAAAAAAAAAAw=="];

#[tokio::test]
async fn one_executor_runs_many_tasks() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut agent = LiveAgent::start(&fixture, &GRACE).await;
    let first = launch(1, &[task("t1")], Some((executor("e"), true)), true);
    agent.send(MasterMessage::Orders(vec![first])).await;
    wait_for_executor(&fixture, "e").await;
    let sandbox = sandbox(&fixture, "e");
    let environment = fs::read_to_string(sandbox.join("environment")).unwrap();
    let sandbox = sandbox.display();
    for line in [
        "MESOS_FRAMEWORK_ID=f\n",
        "MESOS_EXECUTOR_ID=e\n",
        "MESOS_SLAVE_ID=S0\n",
        "MESOS_CHECKPOINT=1\n",
        "MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD=100ms\n",
        "MESOS_RECOVERY_TIMEOUT=15mins\n",
        "MESOS_SUBSCRIPTION_BACKOFF_MAX=2secs\n",
        "MESOS_AGENT_ENDPOINT=127.0.0.1:",
        "MESOS_SLAVE_PID=slave(1)@127.0.0.1:",
        &format!("MESOS_DIRECTORY={sandbox}\n"),
        &format!("MESOS_SANDBOX={sandbox}\n"),
        &format!("PATH={}\n", std::env::var("PATH").unwrap()),
    ] {
        assert!(environment.contains(line), "{line} {environment}");
    }
    let heartbeat = json!({"type": "HEARTBEAT"});
    assert_eq!(Api(&agent).status("e", heartbeat.clone()).await, 403);
    assert_eq!(Api(&agent).status("other", heartbeat).await, 400);
    let mut events = Api(&agent).subscribe("e", &[]).await;
    let subscribed = events.next("SUBSCRIBED").await;
    assert_eq!(subscribed["executor_info"]["executor_id"], json!({"value": "e"}));
    assert_eq!(subscribed["framework_info"]["id"], json!({"value": "f"}));
    assert_eq!(subscribed["agent_info"]["hostname"], json!("127.0.0.1"));
    let launched = events.next("LAUNCH").await;
    assert_eq!(launched["task"]["data"], json!("b3BhcXVl"));
    assert_eq!(launched["task"]["resources"][0]["name"], json!("cpus"));

    Api(&agent).update("e", "t1", "TASK_RUNNING", UUIDS[0]).await;
    assert_eq!(events.next("ACKNOWLEDGED").await["uuid"], json!(UUIDS[0]));
    agent.until_state("t1", TaskState::Running).await;
    // A duplicate is acknowledged again but not forwarded.
    Api(&agent).update("e", "t1", "TASK_RUNNING", UUIDS[0]).await;
    events.next("ACKNOWLEDGED").await;

    let second = launch(2, &[task("t2")], Some((executor("e"), false)), true);
    agent.send(MasterMessage::Orders(vec![second])).await;
    assert_eq!(events.next("LAUNCH").await["task"]["task_id"], json!({"value": "t2"}));
    agent.kill("t2", None).await;
    assert_eq!(events.next("KILL").await["task_id"], json!({"value": "t2"}));
    Api(&agent).update("e", "t2", "TASK_KILLED", UUIDS[1]).await;
    events.next("ACKNOWLEDGED").await;
    agent.until_state("t2", TaskState::Killed).await;

    let message = json!({"type": "MESSAGE", "message": {"data": "eA=="}});
    assert_eq!(Api(&agent).status("e", message).await, 202);
    let is_message = |m: &AgentMessage| matches!(m, AgentMessage::FrameworkMessage { .. });
    agent.wait_until(|agent| agent.messages.iter().any(is_message)).await;
    let data = b"y".to_vec().into();
    agent.instruct(Instruction::ExecutorMessage { executor: executor_name("e"), data }).await;
    assert_eq!(events.next("MESSAGE").await["data"], json!("eQ=="));

    let mut state = testing::get(&agent.handle, "/state").await;
    let rendered = state["frameworks"][0]["executors"][0].take();
    assert_eq!(rendered["id"], json!("e"));
    assert_eq!(rendered["tasks"][0]["id"], json!("t1"));
    assert_eq!(rendered["directory"], json!(sandbox.to_string()));
    agent.instruct(Instruction::ShutDownExecutor(executor_name("e"))).await;
    events.next("SHUTDOWN").await;
    Api(&agent).update("e", "t1", "TASK_FINISHED", UUIDS[2]).await;
    agent.until_state("t1", TaskState::Finished).await;
    assert_eq!(agent.states("t1"), [TaskState::Running, TaskState::Finished]);
    agent.stop().await;
}

async fn wait_for_executor(fixture: &Fixture, id: &str) {
    let runs = format!("slaves/S0/frameworks/f/executors/{id}/runs/latest/environment");
    wait_for(&fixture.work_dir().join(runs)).await;
}

#[tokio::test]
async fn executor_resubscribes_after_agent_restart() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut agent = LiveAgent::start(&fixture, &GRACE).await;
    let executors = [launch(1, &[task("t1")], Some((executor("e1"), true)), true), {
        launch(2, &[task("t2")], Some((executor("e2"), true)), true)
    }];
    agent.send(MasterMessage::Orders(executors.into())).await;
    wait_for_executor(&fixture, "e1").await;
    wait_for_executor(&fixture, "e2").await;
    for (id, uuid) in [("e1", UUIDS[0]), ("e2", UUIDS[1])] {
        let mut events = Api(&agent).subscribe(id, &[]).await;
        events.next("SUBSCRIBED").await;
        let task = events.next("LAUNCH").await["task"]["task_id"]["value"].clone();
        Api(&agent).update(id, task.as_str().unwrap(), "TASK_RUNNING", uuid).await;
    }
    agent.until_state("t1", TaskState::Running).await;
    agent.until_state("t2", TaskState::Running).await;
    agent.stop_keeping_tasks().await;
    let flags = ["--executor-reregistration-timeout", "300ms"];
    let flags = [&flags[..], &GRACE].concat();
    let mut agent = LiveAgent::start(&fixture, &flags).await;
    let mut events = Api(&agent).subscribe("e1", &["t1"]).await;
    events.next("SUBSCRIBED").await;
    agent.until_state("t2", TaskState::Failed).await;
    let reason = agent.statuses.last().unwrap().status.reason;
    assert_eq!(reason, Some(StatusReason::ExecutorReregistrationTimeout));
    Api(&agent).update("e1", "t1", "TASK_FINISHED", UUIDS[2]).await;
    agent.until_state("t1", TaskState::Finished).await;
    agent.instruct(Instruction::ShutDownFramework(super::live_agent::framework_id())).await;
    events.next("ACKNOWLEDGED").await;
    events.next("SHUTDOWN").await;
    agent.stop().await;
}

#[tokio::test]
async fn an_executor_that_never_subscribes_is_killed() {
    let fixture = Fixture::new(DiskKind::Root);
    let mut agent = LiveAgent::start(&fixture, &["--executor-registration-timeout", "200ms"]).await;
    let order = launch(1, &[task("t1")], Some((executor("e"), true)), true);
    agent.send(MasterMessage::Orders(vec![order])).await;
    agent.until_state("t1", TaskState::Failed).await;
    let reason = agent.statuses.last().unwrap().status.reason;
    assert_eq!(reason, Some(StatusReason::ExecutorRegistrationTimeout));
    agent.wait_until(|agent| agent.exits.len() == 1).await;
    // A task killed before its executor subscribes never starts.
    let order = launch(2, &[task("t2")], Some((executor("late"), true)), true);
    agent.send(MasterMessage::Orders(vec![order])).await;
    agent.kill("t2", None).await;
    agent.until_state("t2", TaskState::Killed).await;
    let reason = agent.statuses.last().unwrap().status.reason;
    assert_eq!(reason, Some(StatusReason::TaskKilledDuringLaunch));
    agent.wait_until(|agent| agent.exits.len() == 2).await;
    agent.stop().await;
}

#[tokio::test]
async fn volume_is_linked_before_the_task_is_delivered() {
    let mut fixture = Fixture::new(DiskKind::Root);
    let mut agent = LiveAgent::start(&fixture, &GRACE).await;
    let first = task("t1").with(fixture.volume("v1", 64));
    let mut orders = vec![fixture.reserve(128), fixture.create(&[("v1", 64), ("v2", 64)])];
    orders.push(launch(3, &[first], Some((executor("e"), true)), true));
    agent.send(MasterMessage::Orders(orders)).await;
    wait_for_executor(&fixture, "e").await;
    let mut events = Api(&agent).subscribe("e", &[]).await;
    events.next("SUBSCRIBED").await;
    events.next("LAUNCH").await;
    let link = sandbox(&fixture, "e").join("data");
    assert_eq!(fs::read_link(&link).unwrap(), fixture.directory("v1"));

    let second = task("t2").with(fixture.volume("v2", 64));
    let order = launch(4, &[second], Some((executor("e"), false)), true);
    agent.send(MasterMessage::Orders(vec![order])).await;
    assert_eq!(agent.terminal_state("t2").await, TaskState::Failed);
    assert!(agent.message_of("t2").contains("'data' exists"), "{}", agent.message_of("t2"));
    assert_eq!(fs::read_link(&link).unwrap(), fixture.directory("v1"));
    Api(&agent).update("e", "t1", "TASK_FINISHED", UUIDS[0]).await;
    assert!(!link.exists());
    agent.stop().await;
}

#[tokio::test]
async fn an_executor_that_does_not_read_is_disconnected_and_loses_no_task() {
    let fixture = Fixture::new(DiskKind::Root);
    let agent = LiveAgent::start(&fixture, &GRACE).await;
    let first = launch(1, &[task("t1")], Some((executor("e"), true)), true);
    agent.send(MasterMessage::Orders(vec![first])).await;
    wait_for_executor(&fixture, "e").await;
    let mut events = Api(&agent).subscribe("e", &[]).await;
    events.next("SUBSCRIBED").await;
    events.next("LAUNCH").await;
    // Each update is acknowledged on the stream, and these fill its queue.
    for _ in 0..1_024 {
        Api(&agent).update("e", "t1", "TASK_RUNNING", UUIDS[0]).await;
    }
    let second = launch(2, &[task("t2")], Some((executor("e"), false)), true);
    agent.send(MasterMessage::Orders(vec![second])).await;
    while Api(&agent).status("e", json!({"type": "HEARTBEAT"})).await != 403 {
        tokio::task::yield_now().await;
    }
    assert!(events.stream.count().await >= 1_024);
    let mut events = Api(&agent).subscribe("e", &[]).await;
    events.next("SUBSCRIBED").await;
    assert_eq!(events.next("LAUNCH").await["task"]["task_id"]["value"], "t2");
    agent.stop().await;
}
