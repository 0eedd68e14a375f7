//! Tests offers, ACCEPT, disconnection and restart of schedulers against a real Raft node.

use std::collections::{BTreeMap, BTreeSet};

use resources::task::framework::FrameworkInfo;
use resources::task::{StatusSource, StatusUpdate, TaskInfo, TaskState, TaskStatus};
use resources::types::id::{FrameworkId, StreamId, TaskId, UpdateId};
use resources::types::raw_message::RawMessage;

use super::*;
use crate::leader::types::scheduler::{
    Offer, SchedulerCall, SchedulerError, SchedulerEvent, SchedulerRequest, SubscribeRequest,
};
use crate::state::command::accept::{LaunchedTask, Step};
use crate::state::command::{Notice, Subscription};

struct Scheduler {
    id: FrameworkId,
    stream_id: StreamId,
    events: mpsc::Receiver<SchedulerEvent>,
}

fn subscribe_request(id: Option<&FrameworkId>, stream: &str) -> SubscribeRequest {
    let info = FrameworkInfo {
        name: "web".to_owned(),
        user: "root".to_owned(),
        principal: None,
        roles: BTreeSet::from([Role::parse("ads").unwrap()]),
        capabilities: BTreeSet::new(),
        failover_timeout: Duration::from_secs(60),
        checkpoint: true,
        hostname: String::new(),
        min_allocatable: BTreeMap::new(),
        wire: RawMessage::default(),
    };
    SubscribeRequest {
        framework_id: id.cloned(),
        subscription: Subscription {
            info,
            suppressed: BTreeSet::new(),
            constraints: RawMessage::default(),
        },
        principal: None,
        source: SourceAddr("test".into()),
        stream_id: StreamId::parse(stream).unwrap(),
    }
}

impl Scheduler {
    async fn subscribe(master: &Master, id: Option<&FrameworkId>, stream: &str) -> Self {
        let request = subscribe_request(id, stream);
        let stream_id = request.stream_id.clone();
        let mut events = within(master.handle.subscribe(request)).await.unwrap();
        let Some(SchedulerEvent::Subscribed(id, _)) = within(events.recv()).await else {
            panic!("not subscribed")
        };
        assert_eq!(within(events.recv()).await, Some(SchedulerEvent::Heartbeat));
        Self { id, stream_id, events }
    }

    async fn call(&self, master: &Master, request: SchedulerRequest) -> Result<(), SchedulerError> {
        let call = SchedulerCall {
            framework_id: self.id.clone(),
            stream_id: Some(self.stream_id.clone()),
            principal: None,
            source: SourceAddr("test".into()),
            request,
        };
        within(master.handle.scheduler_call(call)).await
    }

    async fn offers(&mut self) -> Vec<Offer> {
        match within(self.events.recv()).await {
            Some(SchedulerEvent::Offers(offers)) => offers,
            other => panic!("no offers: {other:?}"),
        }
    }

    async fn status(&mut self) -> TaskStatus {
        match within(self.events.recv()).await {
            Some(SchedulerEvent::Notice(notice)) => match *notice {
                Notice::Task(status) => status,
                other => panic!("no status: {other}"),
            },
            other => panic!("no status: {other:?}"),
        }
    }
}

fn launch(task: &str) -> Step {
    let task = TaskInfo {
        task_id: TaskId::parse(task).unwrap(),
        name: task.to_owned(),
        resources: vec![cpus(1, &[])],
        wire: RawMessage::default(),
    };
    Step::Launch { tasks: vec![LaunchedTask { task, executor: None, refused: None }] }
}

fn accept(offers: &[Offer], steps: Vec<Step>) -> SchedulerRequest {
    let offer_ids = offers.iter().map(|offer| offer.offer_id.clone()).collect();
    SchedulerRequest::Accept { offer_ids, steps, refuse: Duration::ZERO }
}

fn running(framework_id: &FrameworkId, task: &str) -> AgentMessage {
    let status = TaskStatus {
        task_id: TaskId::parse(task).unwrap(),
        state: TaskState::Running,
        agent_id: None,
        executor_id: None,
        source: StatusSource::Executor,
        reason: None,
        message: None,
        uuid: Some(UpdateId([1; 16])),
        at: Timestamp::default(),
        unreachable_at: None,
        healthy: None,
        data: RawMessage::default(),
        wire: RawMessage::default(),
    };
    let framework_id = framework_id.clone();
    AgentMessage::Statuses(vec![StatusUpdate { framework_id, status, latest: TaskState::Running }])
}

#[tokio::test]
async fn launched_task_survives_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let address = free_address();
    let master = Master::start_on(folder.path(), &address).await;
    let mut scheduler = Scheduler::subscribe(&master, None, "x1").await;
    let mut agent = Agent::register(&master, &[]).await;
    let offers = scheduler.offers().await;
    let ids: Vec<_> = offers.iter().map(|offer| offer.offer_id.clone()).collect();
    let found = within(master.handle.offers(ids)).await;
    assert_eq!(found, offers.iter().cloned().map(Some).collect::<Vec<_>>());
    assert_eq!(within(master.handle.outstanding_offers()).await, offers);

    scheduler.call(&master, accept(&offers, vec![launch("t1")])).await.unwrap();
    assert_eq!(agent.orders().await.len(), 1);
    agent.sender.send(running(&scheduler.id, "t1")).unwrap();
    // The remaining resources may be offered before or after the status arrives.
    let status = loop {
        match within(scheduler.events.recv()).await {
            Some(SchedulerEvent::Offers(_)) => {}
            Some(SchedulerEvent::Notice(notice)) => break *notice,
            other => panic!("no status: {other:?}"),
        }
    };
    assert!(matches!(&status, Notice::Task(status) if status.state == TaskState::Running));
    within(until(&master, || master.handle.counts().offers.accepted == 1)).await;

    // The stream closes cleanly at shutdown. The restarted master knows the framework and the task
    // at once.
    master.stop().await;
    while within(scheduler.events.recv()).await.is_some() {}
    let master = Master::start_on(folder.path(), &address).await;
    let error = scheduler.call(&master, SchedulerRequest::Reconcile(Vec::new())).await.unwrap_err();
    assert_eq!(error, SchedulerError::NotSubscribed);
    let mut resubscribed = Scheduler::subscribe(&master, Some(&scheduler.id), "x2").await;
    assert_eq!(resubscribed.id, scheduler.id);
    resubscribed.call(&master, SchedulerRequest::Reconcile(Vec::new())).await.unwrap();
    assert_eq!(resubscribed.status().await.state, TaskState::Running);

    // The old offer is invalid, but the retry still reports the running task by its id.
    resubscribed.call(&master, accept(&offers, vec![launch("t1"), launch("t2")])).await.unwrap();
    assert_eq!(resubscribed.status().await.state, TaskState::Running);
    assert_eq!(resubscribed.status().await.state, TaskState::Lost);
    master.stop().await;
}

/// A dropped stream disconnects the framework in the state and frees its offers.
#[tokio::test]
async fn dropped_stream_disconnects_the_framework() {
    let folder = tempfile::tempdir().unwrap();
    let master = Master::start(folder.path()).await;
    let _agent = Agent::register(&master, &[]).await;
    let mut scheduler = Scheduler::subscribe(&master, None, "x1").await;
    assert_eq!(scheduler.offers().await.len(), 1);
    let mut second = Scheduler::subscribe(&master, None, "x2").await;
    let Scheduler { id, events, .. } = scheduler;
    drop(events);
    assert_eq!(second.offers().await.len(), 1);
    let is_absent = || {
        let subscribed = |replica: &Replica| {
            let framework = replica.state().framework(&id).map(|f| f.is_subscribed());
            framework == Some(false)
        };
        master.node.read(subscribed)
    };
    within(until(&master, is_absent)).await;
    master.stop().await;
}

/// Polls a condition after each tick.
async fn until(master: &Master, condition: impl Fn() -> bool) {
    let mut leadership = master.handle.leadership_changes();
    while !condition() {
        drop(tokio::time::timeout(TICK, leadership.changed()).await);
    }
}
