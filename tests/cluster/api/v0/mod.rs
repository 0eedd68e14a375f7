//! Tests the v0 protocol on masters and agents. `driver.rs` imitates libmesos' transport; the real
//! library runs in `tests/clients/libmesos/`. `principals.rs` changes a driver's principal.

mod driver;
mod principals;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use hmac::{Hmac, KeyInit as _, Mac as _};
use proto::mesos::internal::*;
use proto::mesos::v1::{self, TaskState};
use proto::v0::Message;
use serde_json::{Value, json};
use test_support::authority::{Authority, Validity};
use tls::{ClientAuth, Files, Tls};

use self::driver::{Driver, wire};
use crate::support::harness::{DEADLINE, DevCluster};
use crate::support::wait;

const FAST_OFFERS: &str = "--master-flag=allocation-interval=50ms";

fn framework(id: Option<&v1::FrameworkId>) -> v1::FrameworkInfo {
    let info = json!({"user": "root", "name": "v0", "checkpoint": true, "failover_timeout": 600});
    v1::FrameworkInfo { id: id.cloned(), ..wire(&info) }
}

/// Returns a task whose executor only keeps a process alive. The test speaks for it.
fn task(offer: &v1::Offer, id: &str) -> Value {
    let resources = json!([
        {"name": "cpus", "type": "SCALAR", "scalar": {"value": 0.1}},
        {"name": "mem", "type": "SCALAR", "scalar": {"value": 32}}]);
    json!({
        "name": id, "task_id": {"value": id}, "agent_id": {"value": offer.agent_id.value},
        "resources": resources,
        "executor": {
            "executor_id": {"value": "e"}, "command": {"value": "touch started; sleep 600"},
            "resources": resources}})
}

impl Driver {
    async fn register(&mut self) -> v1::FrameworkId {
        self.subscribe(framework(None), false).await;
        self.expect::<FrameworkRegisteredMessage>().await.framework_id
    }

    async fn offer(&mut self) -> v1::Offer {
        let mut message = self.expect::<ResourceOffersMessage>().await;
        assert_eq!(message.offers.len(), message.pids.len());
        message.offers.remove(0)
    }

    async fn launch(&mut self, task_id: &str) -> v1::Offer {
        let offer = self.offer().await;
        let launch = json!({"type": "LAUNCH", "launch": {"task_infos": [task(&offer, task_id)]}});
        let accept = json!({
            "offer_ids": [{"value": offer.id.value}], "operations": [launch],
            "filters": {"refuse_seconds": 0}});
        let id = &offer.framework_id.value;
        self.call(&json!({"type": "ACCEPT", "framework_id": {"value": id}, "accept": accept}))
            .await;
        offer
    }

    /// Acknowledges updates up to the first with this state.
    async fn acknowledge_until(&mut self, state: TaskState) {
        loop {
            let StatusUpdateMessage { update, pid } = self.expect().await;
            assert!(pid.is_some(), "explicit acknowledgements need a pid: {update:?}");
            assert!(update.uuid()[6] >> 4 <= 5, "libmesos knows no later UUID version");
            let found = update.status.state();
            self.send(&StatusUpdateAcknowledgementMessage {
                agent_id: update.agent_id.unwrap(),
                framework_id: update.framework_id,
                task_id: update.status.task_id,
                uuid: update.uuid.unwrap(),
            })
            .await;
            if found == state {
                return;
            }
        }
    }

    async fn expect_error(&mut self, part: &str) {
        let FrameworkErrorMessage { message } = self.expect().await;
        assert!(message.contains(part), "{message}");
    }

    async fn authenticate(&mut self, principal: &str, secret: &str) {
        let authenticatee = self.pid.replace("driver(1)", "crammd5-authenticatee(1)");
        let pid = std::mem::replace(&mut self.pid, authenticatee);
        self.send(&AuthenticateMessage { pid: pid.clone() }).await;
        let mechanism = self.expect::<AuthenticationMechanismsMessage>().await.mechanisms.remove(0);
        self.send(&AuthenticationStartMessage { mechanism }).await;
        let challenge = self.expect::<AuthenticationStepMessage>().await.data;
        let hmac = Hmac::<md5::Md5>::new_from_slice(secret.as_bytes()).unwrap();
        let digest = hmac.chain_update(challenge).finalize().into_bytes();
        let data = format!("{principal} {}", hex::encode(digest)).into();
        self.send(&AuthenticationStepMessage { data }).await;
        self.pid = pid;
    }
}

async fn wait_for_framework(dev: &DevCluster, pointer: &str, expected: Value) {
    let probe = async || {
        let all = dev.client.get(&dev.leader_address().await, "/frameworks").await?;
        if all.pointer(pointer) == Some(&expected) { Ok(()) } else { Err(all.to_string()) }
    };
    wait::until(pointer, DEADLINE, probe).await.unwrap();
}

async fn wait_for_executor(dev: &DevCluster) {
    let is_started = async || {
        let state = dev.client.get(&dev.cluster.layout().agents[0].http, "/state").await?;
        let sandbox = state["frameworks"][0]["executors"][0]["directory"].as_str();
        let marker = format!("{}/started", sandbox.ok_or_else(|| state.to_string())?);
        std::fs::metadata(marker).map_err(|error| error.to_string())
    };
    wait::until("the executor", DEADLINE, is_started).await.unwrap();
}

#[tokio::test]
async fn a_v0_executor_runs_a_task_across_an_agent_restart() {
    let timeout = "--agent-flag=executor-reregistration-timeout=15secs";
    let mut dev = DevCluster::start_with(1, 1, &[FAST_OFFERS, timeout]);
    let agent = format!("slave(1)@{}", dev.cluster.layout().agents[0].http);
    let mut scheduler = Driver::new(&format!("master@{}", dev.leader_address().await), None).await;
    let framework_id = scheduler.register().await;
    let agent_id = scheduler.launch("t").await.agent_id;
    wait_for_executor(&dev).await;

    let executor_id = v1::ExecutorId { value: "e".to_owned() };
    let register = RegisterExecutorMessage {
        framework_id: framework_id.clone(),
        executor_id: executor_id.clone(),
    };
    let mut executor = Driver::new(&agent, None).await;
    executor.send(&register).await;
    assert_eq!(executor.expect::<ExecutorRegisteredMessage>().await.agent_id, agent_id);
    let task_id = executor.expect::<RunTaskMessage>().await.task.task_id;
    let update = |state: TaskState, uuid: u8| StatusUpdate {
        framework_id: framework_id.clone(),
        status: v1::TaskStatus {
            task_id: task_id.clone(),
            state: state.into(),
            ..Default::default()
        },
        uuid: Some(vec![uuid; 16].into()),
        ..Default::default()
    };
    executor
        .send(&StatusUpdateMessage { update: update(TaskState::TaskStarting, 1), pid: None })
        .await;
    assert_eq!(executor.expect::<StatusUpdateAcknowledgementMessage>().await.uuid, vec![1u8; 16]);
    scheduler.acknowledge_until(TaskState::TaskStarting).await;

    let mut second = Driver::new(&agent, None).await;
    let killed = StatusUpdateMessage { update: update(TaskState::TaskKilled, 3), pid: None };
    assert_eq!(second.post(&Message::new(&register)).await, 403);
    second.expect::<ShutdownExecutorMessage>().await;
    assert_eq!(second.post(&Message::new(&killed)).await, 403);

    let reregister = ReregisterExecutorMessage {
        executor_id: executor_id.clone(),
        framework_id: framework_id.clone(),
        tasks: Vec::new(),
        updates: vec![update(TaskState::TaskRunning, 2)],
    };
    dev.cluster.terminate(&[Member::Agent(0)], &[Signal::KILL]).await.unwrap();
    dev.cluster.start(Member::Agent(0)).unwrap();
    assert_eq!(executor.expect::<ReconnectExecutorMessage>().await.agent_id, agent_id);
    executor.send(&reregister).await;
    executor.expect::<ExecutorReregisteredMessage>().await;
    scheduler.acknowledge_until(TaskState::TaskRunning).await;

    // A broken link is repaired in the same way.
    executor.close_links();
    executor.expect::<ReconnectExecutorMessage>().await;
    executor.send(&reregister).await;
    executor.expect::<ExecutorReregisteredMessage>().await;

    let data = "ping".into();
    scheduler.send(&FrameworkToExecutorMessage { agent_id, framework_id, executor_id, data }).await;
    let FrameworkToExecutorMessage { agent_id, framework_id, executor_id, data } =
        executor.expect().await;
    executor.send(&ExecutorToFrameworkMessage { agent_id, framework_id, executor_id, data }).await;
    let ExecutorToFrameworkMessage { framework_id, data, .. } = scheduler.expect().await;
    assert_eq!(data, "ping");

    scheduler.send(&KillTaskMessage { framework_id, task_id, kill_policy: None }).await;
    let KillTaskMessage { framework_id, .. } = executor.expect().await;
    executor.send(&killed).await;
    scheduler.acknowledge_until(TaskState::TaskKilled).await;
    assert!(!executor.has::<RunTaskMessage>(), "the task is delivered once");
    scheduler.send(&UnregisterFrameworkMessage { framework_id }).await;
    executor.expect::<ShutdownExecutorMessage>().await;
    dev.assert_no_errors();
}

#[tokio::test]
async fn a_v0_scheduler_subscribes_once_and_fails_over() {
    let dev = DevCluster::start_with(1, 1, &[FAST_OFFERS]);
    let master = format!("master@{}", dev.leader_address().await);
    let mut first = Driver::new(&master, None).await;
    let id = first.register().await;
    assert_eq!(first.register().await, id);
    let offer = first.offer().await;
    first.subscribe(framework(Some(&id)), false).await;
    first.expect::<FrameworkReregisteredMessage>().await;
    assert_eq!(first.expect::<RescindResourceOfferMessage>().await.offer_id, offer.id);

    // Bad input costs a subscribed driver neither its subscription nor its offer.
    let garbage = |name: &str| Message { name: name.to_owned(), body: vec![0xff_u8; 9].into() };
    assert_eq!(first.post(&garbage("mesos.scheduler.Call")).await, 400);
    assert_eq!(first.post(&garbage("mesos.internal.RegisterSlaveMessage")).await, 400);
    first.launch("not/an/id").await;
    let StatusUpdateMessage { update, pid } = first.expect().await;
    assert_eq!((update.status.state(), update.uuid, pid), (TaskState::TaskError, None, None));
    first.offer().await;

    let mut other = Driver::new(&master, None).await;
    assert_eq!(other.post(&garbage("mesos.scheduler.Call")).await, 400);
    other.expect_error("Failed to parse").await;
    other.subscribe(framework(Some(&id)), false).await;
    other.expect_error("Framework failed over").await;
    let mut misaddressed = Driver::new(&master, None).await;
    misaddressed.pid = misaddressed.pid.replace("127.0.0.1", "127.0.0.2");
    assert_eq!(misaddressed.subscribe(framework(None), false).await, 403);
    misaddressed.expect_error("LIBPROCESS_IP=127.0.0.1").await;

    let mut second = Driver::new(&master, None).await;
    second.subscribe(framework(Some(&id)), true).await;
    assert_eq!(second.expect::<FrameworkRegisteredMessage>().await.framework_id, id);
    first.expect_error("Framework failed over").await;
    let deactivate = DeactivateFrameworkMessage { framework_id: id.clone() };
    first.send(&deactivate).await;
    let teardown = UnregisterFrameworkMessage { framework_id: id.clone() };
    assert_eq!(first.post(&Message::new(&teardown)).await, 403);
    let offer = second.offer().await;
    second.send(&deactivate).await;
    assert_eq!(second.expect::<RescindResourceOfferMessage>().await.offer_id, offer.id);
    second.close_links();
    second.expect_error("Framework disconnected").await;
    wait_for_framework(&dev, "/frameworks/0/connected", json!(false)).await;

    let mut third = Driver::new(&master, None).await;
    third.subscribe(framework(Some(&id)), true).await;
    let task_id = v1::TaskId { value: "t".to_owned() };
    third.launch(&task_id.value).await;
    third.send(&KillTaskMessage { framework_id: id.clone(), task_id, kill_policy: None }).await;
    third.acknowledge_until(TaskState::TaskKilled).await;
    third.expect::<ExitedExecutorMessage>().await;
    let call = json!({"type": "TEARDOWN", "teardown": {"framework_id": {"value": id.value}}});
    dev.client.call(&dev.leader_address().await, &call).await;
    third.expect_error("Framework has been removed").await;
    wait_for_framework(&dev, "/frameworks", json!([])).await;
    dev.assert_no_errors();
}

#[tokio::test]
async fn v0_does_not_bypass_tls_or_authentication() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let pair = authority.issue(dir.path(), "host", Validity::Valid);
    let credentials = dir.path().join("credentials.json");
    std::fs::write(&credentials, r#"{"credentials":[{"principal":"p","secret":"s"}]}"#).unwrap();
    let mut flags = vec![
        format!("--master-flag=credentials={}", credentials.display()),
        "--master-flag=authenticate-http-frameworks".to_owned(),
        "--agent-flag=authenticate-http-executors".to_owned(),
    ];
    for (name, path) in [("cert", &pair.cert), ("key", &pair.key), ("ca", &authority.ca)] {
        let path = path.display();
        flags.extend(["master", "agent"].map(|role| format!("--{role}-flag=tls-{name}={path}")));
    }
    let dev = DevCluster::start_with(1, 1, &flags.iter().map(String::as_str).collect::<Vec<_>>());
    let [cert, key, ca] = [&pair.cert, &pair.key, &authority.ca].map(|path| Some(path.clone()));
    let tls = Tls::load(Files { cert, key, ca }, ClientAuth::Optional).unwrap();
    let master = format!("master@{}", dev.leader_address().await);

    let mut plain = Driver::new(&master, None).await;
    assert_eq!(plain.subscribe(framework(None), false).await, 403);
    plain.expect_error("requires TLS").await;
    let mut anonymous = Driver::new(&master, Some(&tls)).await;
    anonymous.subscribe(framework(None), false).await;
    anonymous.expect_error("not authenticated").await;
    let mut wrong = Driver::new(&master, Some(&tls)).await;
    wrong.authenticate("p", "wrong").await;
    wrong.expect::<AuthenticationFailedMessage>().await;

    let mut driver = Driver::new(&master, Some(&tls)).await;
    driver.authenticate("p", "s").await;
    driver.expect::<AuthenticationCompletedMessage>().await;
    let other = v1::FrameworkInfo { principal: Some("other".to_owned()), ..framework(None) };
    driver.subscribe(other, false).await;
    driver.expect_error("does not match principal 'other'").await;
    driver.authenticate("p", "s").await;
    let framework_id = driver.register().await;
    wait_for_framework(&dev, "/frameworks/0/principal", json!("p")).await;

    let agent = format!("slave(1)@{}", dev.cluster.layout().agents[0].http);
    let register = RegisterExecutorMessage { framework_id, ..Default::default() };
    for (tls, reason) in [(None, "requires TLS"), (Some(&tls), "cannot send a token")] {
        let mut executor = Driver::new(&agent, tls).await;
        assert_eq!(executor.post(&Message::new(&register)).await, 403);
        executor.expect::<ShutdownExecutorMessage>().await;
        let is_logged = async || {
            let log = std::fs::read_to_string(dev.cluster.log(Member::Agent(0))).unwrap();
            log.contains(reason).then_some(()).ok_or(log)
        };
        wait::until(reason, DEADLINE, is_logged).await.unwrap();
    }
}

#[tokio::test]
async fn a_v0_subscription_resumes_when_the_quorum_returns() {
    let mut dev = DevCluster::start_with(2, 1, &[FAST_OFFERS]);
    let leader = dev.leader().await;
    let mut driver = Driver::new(&format!("master@{}", dev.cluster.masters()[leader]), None).await;
    let id = driver.register().await;
    let offer = driver.offer().await;
    let follower = Member::Master(1 - leader);
    dev.cluster.terminate(&[follower], &[Signal::KILL]).await.unwrap();
    assert_eq!(driver.expect::<RescindResourceOfferMessage>().await.offer_id, offer.id);
    // The follower must not start an election.
    dev.cluster.set_flag(follower, "election-timeout", "60secs");
    dev.cluster.start(follower).unwrap();
    assert_eq!(driver.expect::<FrameworkReregisteredMessage>().await.framework_id, id);
    assert_ne!(driver.offer().await.id, offer.id);
}
