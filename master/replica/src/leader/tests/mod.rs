//! Tests the event loop against a real Raft node with an on-disk log and a scripted agent.
//! `requests.rs` covers operator requests, and `schedulers.rs` covers schedulers.

mod requests;
mod schedulers;

use std::collections::BTreeMap;
use std::path::Path;

use agent_protocol::message::{AgentInfo, AgentMessage, MasterMessage, Order, Registration};
use futures::StreamExt as _;
use futures::channel::mpsc::Receiver;
use raft::{Node, NodeConfig};
use resources::operation::Operation;
use resources::resource::value::{Scalar, Value};
use resources::resource::{Labels, Reservation, ReservationKind, Resource};
use resources::set::Resources;
use resources::types::id::{AgentId, CheckpointId, MasterId, OperationId, Principal, Seq};
use resources::types::role::Role;
use resources::types::time::Timestamp;
use test_support::ports::free_address;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::runtime::agent_outbox::Fenced;
use super::runtime::event_loop::TICK;
use super::*;
use crate::machine::Replica;
use crate::state::command::rejection::Rejection;
use crate::state::command::{IdempotencyKey, Response, SourceAddr};
use crate::state::operations::OperationState;

const DEADLINE: Duration = Duration::from_secs(20);

struct Master {
    node: Node<Replica>,
    handle: Handle,
}

impl Master {
    async fn start(work_dir: &Path) -> Self {
        Self::start_on(work_dir, &free_address()).await
    }

    async fn start_on(work_dir: &Path, address: &str) -> Self {
        let peers = BTreeMap::from([(MasterId(1), address.to_owned())]);
        let master = Self::start_member(work_dir, MasterId(1), peers).await;
        let mut leadership = master.handle.leadership_changes();
        within(leadership.wait_for(is_leading)).await.unwrap();
        master
    }

    async fn start_member(
        work_dir: &Path,
        id: MasterId,
        peers: BTreeMap<MasterId, String>,
    ) -> Self {
        let advertise = format!("127.0.0.1:505{id}");
        let config = NodeConfig {
            id,
            listen: peers[&id].clone(),
            peers,
            addresses: raft::PeerAddresses::default(),
            work_dir: work_dir.join(id.to_string()),
            advertise: advertise.clone(),
            heartbeat: NodeConfig::HEARTBEAT,
            election_timeout: NodeConfig::ELECTION_TIMEOUT,
            limits: raft::Limits::default(),
        };
        let election_timeout_max = config.election_timeout_max();
        let node = Node::start(config).await.unwrap();
        let identity = MasterIdentity { id, advertise, started_at: Timestamp::default() };
        let config = Config {
            identity,
            wall: WallClock::default(),
            agent_ping_timeout: Duration::from_secs(15),
            agent_pings_missed_max: 5,
            election_timeout_max,
            // An offer must follow from an event, so a test fails if one waits for the timer.
            allocator: allocator::Settings {
                allocation_interval: Duration::from_secs(3_600),
                ..Default::default()
            },
            offer_timeout: None,
            agent_reregister_timeout: Duration::from_secs(600),
            weights: BTreeMap::new(),
            removal: RemovalPolicy::default(),
            agent_gc: AgentGcPolicy::default(),
            finishes_upgrades: false,
        };
        let handle = Handle::start(node.clone(), config);
        Self { node, handle }
    }

    async fn stop(self) {
        self.handle.shutdown().await;
        self.node.shutdown().await;
    }

    async fn call(
        &self,
        agent_id: &AgentId,
        operation: Operation,
    ) -> Result<Accepted, RequestError> {
        let request = Request::new(ops(None), Mutation::Operate(agent_id.clone(), operation));
        within(self.handle.execute(request)).await.map(Accepted::of)
    }
}

/// The fields of `Response::Accepted` that the tests read.
#[derive(Debug)]
struct Accepted {
    operation_id: OperationId,
    resource_version: u64,
}

impl Accepted {
    fn of(response: Response) -> Self {
        let Response::Accepted { operation_id, resource_version, .. } = response else {
            panic!("not accepted: {response}")
        };
        Self { operation_id, resource_version }
    }
}

fn ops(key: Option<IdempotencyKey>) -> Caller {
    Caller {
        principal: Some(Principal::new("ops")),
        source: SourceAddr("test".into()),
        key,
        details: None,
    }
}

fn is_leading(leadership: &Leadership) -> bool {
    matches!(leadership, Leadership::Leading { .. })
}

/// Returns the index of the first master that becomes leader.
async fn leader(masters: &[Master]) -> usize {
    let waits = masters.iter().map(|master| {
        let mut changes = master.handle.leadership_changes();
        Box::pin(async move { changes.wait_for(is_leading).await.map(|_| ()) })
    });
    let (won, position, _) = within(futures::future::select_all(waits)).await;
    won.unwrap();
    position
}

async fn within<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(DEADLINE, future).await.expect("timed out")
}

/// The agent's end of a session, connected directly to the leader.
struct Agent {
    id: AgentId,
    sender: mpsc::UnboundedSender<AgentMessage>,
    receiver: Receiver<Fenced>,
}

impl Agent {
    async fn register(master: &Master, applied: &[Operation]) -> Self {
        let (sender, stream) = mpsc::unbounded_channel();
        let stream = UnboundedReceiverStream::new(stream).map(Box::new).boxed();
        let address = SourceAddr("127.0.0.1:1".into());
        let receiver = master.handle.open_session(None, address, stream).await.unwrap();
        sender.send(AgentMessage::Register(Box::new(registration(applied)))).unwrap();
        let mut agent = Self { id: AgentId::parse("unknown").unwrap(), sender, receiver };
        match agent.next().await {
            MasterMessage::Welcome { agent_id, .. } => agent.id = agent_id,
            other => panic!("no welcome: {other:?}"),
        }
        assert!(matches!(agent.next().await, MasterMessage::Acknowledge { .. }));
        agent
    }

    /// The next message, or none at the end of the stream. The list of masters can come at any
    /// tick and is skipped.
    async fn receive(&mut self) -> Option<MasterMessage> {
        loop {
            let message = *within(self.receiver.next()).await?.1;
            if !matches!(message, MasterMessage::Masters(_)) {
                return Some(message);
            }
        }
    }

    async fn next(&mut self) -> MasterMessage {
        self.receive().await.expect("the session is open")
    }

    async fn orders(&mut self) -> Vec<Order> {
        match self.next().await {
            MasterMessage::Orders(orders) => orders,
            other => panic!("no orders: {other:?}"),
        }
    }
}

fn registration(applied: &[Operation]) -> Registration {
    let declared = vec![cpus(1000, &[])];
    let mut total: Resources = declared.iter().cloned().collect();
    for operation in applied {
        total.apply(operation).unwrap();
    }
    Registration {
        copies: Vec::new(),
        checkpoint_id: CheckpointId::parse("w1").unwrap(),
        boot_counter: 1,
        process_nonce: None,
        seen_version: None,
        ahead_of: None,
        transfer_scheme: None,
        features: Default::default(),
        imported: None,
        agent_id: None,
        fence: None,
        info: AgentInfo {
            hostname: "h1".to_owned(),
            host: "h1".to_owned(),
            port: 5051,
            version: "0.1.0".to_owned(),
            attributes: Vec::new(),
            resources: declared.into(),
            shortfall: Vec::new(),
            domain: None,
        },
        applied_seq: Seq(applied.len() as u64),
        resources_digest: total.digest(),
        settled: Vec::new(),
        unavailable: Vec::new(),
        unavailable_bits: Vec::new(),
        failed_disks: Vec::new(),
        tasks: Vec::new(),
        executors: Vec::new(),
    }
}

fn cpus(amount: i64, roles: &[&str]) -> Resource {
    let level = |role: &&str| Reservation {
        kind: ReservationKind::Dynamic,
        role: Role::parse(*role).unwrap(),
        principal: Some(Principal::new("ops")),
        labels: Labels::default(),
    };
    Resource {
        name: "cpus".into(),
        value: Value::Scalar(Scalar::from_milli(amount * 1000)),
        reservations: roles.iter().map(level).collect(),
        disk: None,
        allocation_role: None,
        revocable: false,
        shared: false,
        provider_id: None,
    }
}

fn reserve(amount: i64) -> Operation {
    Operation::Reserve { resources: vec![cpus(amount, &["ads"])], source: Vec::new() }
}

#[tokio::test]
async fn operations_are_confirmed_and_survive_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let address = free_address();
    let master = Master::start_on(folder.path(), &address).await;
    let mut agent = Agent::register(&master, &[]).await;

    let accepted = master.call(&agent.id, reserve(2)).await.unwrap();
    let orders = agent.orders().await;
    assert_eq!(orders.len(), 1);
    assert_eq!((orders[0].seq, &orders[0].operation_id), (Seq(1), &accepted.operation_id));

    let settled = master.handle.wait_for_operation(&accepted.operation_id, DEADLINE);
    let report = AgentMessage::Report { upto: Seq(1), exceptions: BTreeMap::new() };
    agent.sender.send(report).unwrap();
    assert_eq!(within(settled).await.unwrap().state, OperationState::Finished);
    assert_eq!(agent.next().await, MasterMessage::Acknowledge { upto: Seq(1) });

    // The second operation is committed but not executed before the master stops.
    let second = master.call(&agent.id, reserve(3)).await.unwrap();
    let view = within(master.handle.view(Consistency::Linearizable)).await.unwrap();
    assert!(view.is_connected(&agent.id) && view.has_registered(&agent.id));
    let before = view.state.agent(&agent.id).unwrap().total.clone();
    let cluster_id = view.state.cluster_id().unwrap().clone();
    master.stop().await;
    assert_eq!(agent.orders().await[0].seq, Seq(2));
    assert!(agent.receive().await.is_none(), "the stream ends cleanly");

    let master = Master::start_on(folder.path(), &address).await;
    let view = within(master.handle.view(Consistency::Linearizable)).await.unwrap();
    assert_eq!(view.state.cluster_id(), Some(&cluster_id));
    assert_eq!(view.state.agent(&agent.id).unwrap().total, before);
    assert!(!view.has_registered(&agent.id));

    // Calls succeed before the agent re-registers, and it gets all orders when it does.
    master.call(&agent.id, reserve(1)).await.unwrap();
    let mut reconnected = Agent::register(&master, &[reserve(2)]).await;
    assert_eq!(reconnected.id, agent.id);
    let orders = reconnected.orders().await;
    let seqs: Vec<Seq> = orders.iter().map(|order| order.seq).collect();
    assert_eq!(seqs, [Seq(2), Seq(3)]);
    assert_eq!(orders[0].operation_id, second.operation_id);
    master.stop().await;
}

#[tokio::test]
async fn rejected_calls_write_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let master = Master::start(folder.path()).await;
    let agent = Agent::register(&master, &[]).await;
    let applied = master.node.status().applied;
    match master.call(&agent.id, reserve(1001)).await {
        Err(RequestError::Rejected(Rejection::Insufficient { .. })) => {}
        other => panic!("not rejected: {other:?}"),
    }
    let nobody = AgentId::parse("nobody").unwrap();
    match master.call(&nobody, reserve(1)).await {
        Err(RequestError::Rejected(Rejection::UnknownAgent { .. })) => {}
        other => panic!("not rejected: {other:?}"),
    }
    let unknown = OperationId::parse("9-9").unwrap();
    let result = within(master.handle.wait_for_operation(&unknown, DEADLINE)).await;
    assert_eq!(result, Err(WaitError::UnknownOperation));
    assert_eq!(master.node.status().applied, applied);
    master.stop().await;
}

#[tokio::test]
async fn concurrent_calls_share_entries() {
    const CALLS: usize = 256;
    let folder = tempfile::tempdir().unwrap();
    let master = Master::start(folder.path()).await;
    let mut agent = Agent::register(&master, &[]).await;
    let before = master.node.status().applied.unwrap().0;
    let calls = (0..CALLS).map(|_| master.call(&agent.id, reserve(1)));
    for answer in futures::future::join_all(calls).await {
        answer.unwrap();
    }
    let entries = master.node.status().applied.unwrap().0 - before;
    assert!(entries < CALLS as u64 / 4, "{CALLS} calls took {entries} entries");
    let mut seqs = Vec::new();
    while seqs.len() < CALLS {
        seqs.extend(agent.orders().await.into_iter().map(|order| order.seq.0));
    }
    assert!(seqs.into_iter().eq(1..=CALLS as u64), "orders leave once and in order");
    master.stop().await;
}

/// A pending call is answered when the master stops.
#[tokio::test]
async fn shutdown_answers_pending_calls() {
    let folder = tempfile::tempdir().unwrap();
    let master = Master::start(folder.path()).await;
    let agent = Agent::register(&master, &[]).await;
    let accepted = master.call(&agent.id, reserve(1)).await.unwrap();
    let handle = master.handle.clone();
    let waiting =
        tokio::spawn(
            async move { handle.wait_for_operation(&accepted.operation_id, DEADLINE).await },
        );
    // The wait is answered whether it reaches the inbox before or after the shutdown.
    tokio::task::yield_now().await;
    within(master.handle.shutdown()).await;
    assert_eq!(within(waiting).await.unwrap(), Err(WaitError::LeadershipLost));
    let error = master.call(&agent.id, reserve(1)).await.unwrap_err();
    assert_eq!(error, RequestError::Propose(ProposeFailure::NoLeader));
    master.node.shutdown().await;
}

#[tokio::test]
async fn new_leader_resumes_pending_orders() {
    let folder = tempfile::tempdir().unwrap();
    let peers: BTreeMap<MasterId, String> =
        (1..=3).map(|id| (MasterId(id), free_address())).collect();
    let starts = peers.keys().map(|id| Master::start_member(folder.path(), *id, peers.clone()));
    let mut masters = futures::future::join_all(starts).await;

    let first = masters.remove(leader(&masters).await);
    let Leadership::Leading { term } = first.handle.leadership() else { panic!("no leader") };
    let mut agent = Agent::register(&first, &[]).await;
    let accepted = first.call(&agent.id, reserve(2)).await.unwrap();
    assert_eq!(accepted.operation_id.as_str(), format!("{term}-1"));
    assert_eq!(agent.orders().await.len(), 1);
    let mut follower = masters[0].handle.leadership_changes();
    let follows = |now: &Leadership| matches!(now, Leadership::Following { .. });
    let following = within(follower.wait_for(follows)).await.unwrap().clone();
    let Leadership::Following { master_id, advertise, .. } = following else {
        panic!("no follower")
    };
    assert_eq!(
        (master_id, &advertise),
        (first.node.status().id, &format!("127.0.0.1:505{master_id}"))
    );
    first.stop().await;

    let second = &masters[leader(&masters).await];
    let Leadership::Leading { term: later } = second.handle.leadership() else { panic!("lost") };
    assert!(later > term);
    // Make a call before the agent re-registers. It then returns with no order applied.
    second.call(&agent.id, reserve(3)).await.unwrap();
    let mut reconnected = Agent::register(second, &[]).await;
    assert_eq!(reconnected.id, agent.id);
    let orders = reconnected.orders().await;
    assert_eq!(orders[0].operation_id, accepted.operation_id);
    assert_eq!(orders.len(), 2);
    let report = AgentMessage::Report { upto: Seq(2), exceptions: BTreeMap::new() };
    reconnected.sender.send(report).unwrap();
    let result =
        within(second.handle.wait_for_operation(&accepted.operation_id, DEADLINE)).await.unwrap();
    assert_eq!(result.state, OperationState::Finished);

    // Every master persists the cluster id for the peer handshake.
    let cluster_id = second.node.read(|replica| replica.state().cluster_id().cloned()).unwrap();
    for master in &masters {
        let mut applied = master.handle.leadership_changes();
        within(async {
            while master.node.cluster_id().as_deref() != Some(cluster_id.as_str()) {
                // The loop stores it on its next tick.
                drop(tokio::time::timeout(TICK, applied.changed()).await);
            }
        })
        .await;
    }
    for master in masters {
        master.stop().await;
    }
}
