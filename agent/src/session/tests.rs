//! Tests sessions over real sockets against mock masters.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tonic::Response;
use tonic::metadata::MetadataMap;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use agent_protocol::message::{AgentMessage, Fence, Order, Registration};
use proto::holdfast::agent::agent_service_server::{AgentService, AgentServiceServer};
use resources::format::parse;
use resources::operation::Operation;
use resources::resource::{Labels, Reservation, ReservationKind};
use resources::types::id::{AgentId, ClusterId, Incarnation, OperationId, Seq};
use resources::types::role::Role;

use super::*;
use crate::driver::Driver;
use crate::emulated::{EmulatedAgent, emulate};
use crate::startup::progress::Progress;
use crate::startup::recovery::recover;
use crate::tests::harness;

type Replies = mpsc::Sender<Result<MasterEnvelope, Status>>;

/// A mock master's response to a new session.
#[derive(Clone)]
enum Behaviour {
    Follow(Option<Address>),
    Deny,
    Lead(u64),
    /// Receives the registration and drops the stream this many times, then leads.
    Drop(usize),
}

#[derive(Clone)]
struct Master {
    behaviour: Arc<Mutex<Behaviour>>,
    /// Each message from an agent, with the sender for replies.
    received: mpsc::UnboundedSender<(AgentMessage, Replies)>,
    /// The peer addresses of all sessions; one per connection.
    peers: Arc<Mutex<BTreeSet<SocketAddr>>>,
}

#[tonic::async_trait]
impl AgentService for Master {
    type SessionStream = ReceiverStream<Result<MasterEnvelope, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<AgentEnvelope>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        self.peers.lock().extend(request.remote_addr());
        let mut behaviour = self.behaviour.lock();
        let mut is_dropped = false;
        let term = match behaviour.clone() {
            Behaviour::Lead(term) => term,
            Behaviour::Drop(remaining) => {
                is_dropped = true;
                *behaviour =
                    if remaining > 1 { Behaviour::Drop(remaining - 1) } else { Behaviour::Lead(1) };
                1
            }
            Behaviour::Deny => return Err(Status::unauthenticated("unknown principal")),
            Behaviour::Follow(leader) => {
                let mut metadata = MetadataMap::new();
                if let Some(leader) = leader {
                    metadata.insert("holdfast-leader", leader.to_string().parse().unwrap());
                }
                let code = Code::Unavailable;
                return Err(Status::with_metadata(code, "not leading", metadata));
            }
        };
        drop(behaviour);
        let (replies, outgoing) = mpsc::channel(16);
        let received = self.received.clone();
        let mut incoming = request.into_inner();
        tokio::spawn(async move {
            while let Some(Ok(envelope)) = incoming.next().await {
                let message = AgentMessage::try_from(envelope).unwrap();
                if is_dropped {
                    // An error means that the test is over.
                    let _ignored = received.send((message, replies));
                    return;
                }
                if matches!(message, AgentMessage::Register(_)) {
                    let welcome = MasterMessage::Welcome {
                        agent_id: AgentId::parse("S0").unwrap(),
                        ping_interval: Duration::from_secs(15),
                        pings_missed_max: 5,
                    };
                    replies.send(Ok(envelope_of(term, &welcome))).await.unwrap();
                }
                if received.send((message, replies.clone())).is_err() {
                    return;
                }
            }
        });
        let mut response = Response::new(ReceiverStream::new(outgoing));
        response.metadata_mut().insert(convert::TERM, term.into());
        Ok(response)
    }
}

fn envelope_of(term: u64, message: &MasterMessage) -> MasterEnvelope {
    let cluster_id = ClusterId::parse("c").unwrap();
    let fence = Fence { cluster_id, incarnation: Incarnation(0), term: Term(term) };
    convert::master_to_wire(&fence, message)
}

struct MockMaster {
    address: Address,
    behaviour: Arc<Mutex<Behaviour>>,
    peers: Arc<Mutex<BTreeSet<SocketAddr>>>,
    received: mpsc::UnboundedReceiver<(AgentMessage, Replies)>,
    server: JoinHandle<()>,
}

impl MockMaster {
    async fn start(behaviour: Behaviour) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (received_tx, received) = mpsc::unbounded_channel();
        let behaviour = Arc::new(Mutex::new(behaviour));
        let peers = Arc::<Mutex<BTreeSet<SocketAddr>>>::default();
        let master =
            Master { behaviour: behaviour.clone(), received: received_tx, peers: peers.clone() };
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
        let server = tokio::spawn(async move {
            let server = Server::builder().add_service(AgentServiceServer::new(master));
            server.serve_with_incoming(incoming).await.unwrap();
        });
        let address = Address { host: "127.0.0.1".to_owned(), port };
        Self { address, behaviour, peers, received, server }
    }

    async fn next(&mut self) -> (AgentMessage, Replies) {
        timeout(Duration::from_secs(20), self.received.recv()).await.unwrap().unwrap()
    }

    async fn registration(&mut self) -> (Registration, Replies) {
        match self.next().await {
            (AgentMessage::Register(registration), replies) => (*registration, replies),
            (other, _) => panic!("{other:?}"),
        }
    }
}

struct Agent {
    _folder: tempfile::TempDir,
    stop: watch::Sender<bool>,
    session: JoinHandle<Result<(), Stop>>,
    driver: Driver,
}

impl Agent {
    fn start(masters: Vec<Address>) -> Self {
        Self::start_with(masters, "cpus:4;mem:64;disk:64")
    }

    fn start_with(masters: Vec<Address>, resources: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut config = harness::config(folder.path(), &["--resources", resources]);
        config.masters = masters;
        let driver = Driver::start(
            recover(&config, &Progress::default()).unwrap(),
            harness::supervisor_command(),
        )
        .unwrap();
        let (stop, stopped) = watch::channel(false);
        let handle = driver.handle();
        let session = tokio::spawn(async move {
            run(&config, &ConnectionPool::default(), 7, handle, stopped).await
        });
        Self { _folder: folder, stop, session, driver }
    }

    async fn shut_down(self) -> Result<(), Stop> {
        self.stop.send_replace(true);
        let result = self.session.await.unwrap();
        self.driver.stop().await;
        result
    }
}

fn reserve(seq: u64) -> MasterMessage {
    let cpu = parse::resources_text("cpus:1", &Role::star()).unwrap();
    let reserved = cpu.iter().next().unwrap().clone().push_reservation(Reservation {
        kind: ReservationKind::Dynamic,
        role: Role::parse("ads").unwrap(),
        principal: None,
        labels: Labels::default(),
    });
    let operation = Operation::Reserve { resources: vec![reserved], source: Vec::new() };
    let operation_id = OperationId::parse(format!("o{seq}")).unwrap();
    MasterMessage::Orders(vec![Order::new(Seq(seq), operation_id, operation)])
}

#[tokio::test]
async fn follows_the_leader_through_a_change() {
    let mut second = MockMaster::start(Behaviour::Lead(1)).await;
    let mut first = MockMaster::start(Behaviour::Follow(Some(second.address.clone()))).await;
    // The agent knows only one master, which redirects to the other.
    let agent = Agent::start(vec![first.address.clone()]);
    let (registration, replies) = second.registration().await;
    assert_eq!(registration.agent_id, None);
    replies.send(Ok(envelope_of(1, &reserve(1)))).await.unwrap();
    let (report, _) = second.next().await;
    assert!(matches!(report, AgentMessage::Report { upto: Seq(1), .. }), "{report:?}");
    replies.send(Ok(envelope_of(1, &MasterMessage::Ping))).await.unwrap();
    assert_eq!(second.next().await.0, AgentMessage::Pong);

    // The leader crashes and the other master is elected.
    *first.behaviour.lock() = Behaviour::Lead(2);
    second.server.abort();
    replies.send(Err(Status::unavailable("gone"))).await.unwrap();
    let (registration, _replies) = first.registration().await;
    assert_eq!(registration.agent_id.map(|id| id.to_string()).as_deref(), Some("S0"));
    assert_eq!(registration.applied_seq, Seq(1));
    assert_eq!(registration.settled.len(), 1);
    assert_eq!(registration.fence.map(|fence| fence.term), Some(Term(1)));
    assert_eq!(agent.shut_down().await, Ok(()));
}

/// The first master keeps its session open, and only the hint leads to the second.
#[tokio::test]
async fn a_hint_moves_the_agent_to_a_newer_leader() {
    let mut old = MockMaster::start(Behaviour::Lead(2)).await;
    let deposed = MockMaster::start(Behaviour::Lead(1)).await;
    let mut new = MockMaster::start(Behaviour::Lead(3)).await;
    let agent = Agent::start(vec![old.address.clone()]);
    let (_, replies) = old.registration().await;
    replies.send(Ok(envelope_of(2, &MasterMessage::Ping))).await.unwrap();
    assert_eq!(old.next().await.0, AgentMessage::Pong);
    let masters = [deposed.address.to_string(), new.address.to_string()];
    let registration = loop {
        for master in &masters {
            agent.driver.handle().hints.add(master, &masters);
        }
        // Hints are repeated, as a leader does.
        if let Ok((registration, _)) = timeout(Duration::from_secs(2), new.registration()).await {
            break registration;
        }
        assert!(old.received.is_empty(), "the agent has returned to the old leader");
    };
    assert_eq!(registration.fence.map(|fence| fence.term), Some(Term(2)));
    assert!(deposed.received.is_empty());
    assert_eq!(agent.shut_down().await, Ok(()));
}

#[tokio::test]
async fn waits_for_a_leader() {
    let mut master = MockMaster::start(Behaviour::Follow(None)).await;
    let agent = Agent::start(vec![master.address.clone()]);
    *master.behaviour.lock() = Behaviour::Lead(1);
    master.registration().await;
    assert_eq!(agent.shut_down().await, Ok(()));
}

#[tokio::test]
async fn wrong_secret_ends_the_agent() {
    let master = MockMaster::start(Behaviour::Deny).await;
    let agent = Agent::start(vec![master.address.clone()]);
    let reason = agent.session.await.unwrap().unwrap_err().to_string();
    assert!(reason.contains("unknown principal"), "{reason}");
    agent.driver.stop().await;
}

/// The replies to the first ten registrations are lost. The agent repeats an identical
/// registration, so it is not admitted twice.
#[tokio::test]
async fn a10_lost_registrations_are_repeated() {
    let mut master = MockMaster::start(Behaviour::Drop(10)).await;
    let agent = Agent::start(vec![master.address.clone()]);
    let first = master.registration().await.0;
    assert_eq!(first.agent_id, None);
    for _ in 1..10 {
        assert_eq!(master.registration().await.0, first);
    }
    let (last, replies) = master.registration().await;
    assert_eq!(last, first);
    replies.send(Ok(envelope_of(1, &reserve(1)))).await.unwrap();
    assert!(matches!(master.next().await.0, AgentMessage::Report { upto: Seq(1), .. }));
    assert_eq!(agent.shut_down().await, Ok(()));
}

/// Followers keep redirecting to a dead leader. That costs one refused connection each time, and
/// the new leader is still found.
#[tokio::test]
async fn hint_to_a_dead_leader_does_not_hold_up_the_search() {
    let dead: Address = test_support::ports::free_address().parse().unwrap();
    let mut first = MockMaster::start(Behaviour::Follow(Some(dead.clone()))).await;
    let second = MockMaster::start(Behaviour::Follow(Some(dead.clone()))).await;
    let masters = vec![dead, first.address.clone(), second.address.clone()];
    let agent = Agent::start(masters);
    *first.behaviour.lock() = Behaviour::Lead(2);
    first.registration().await;
    assert_eq!(agent.shut_down().await, Ok(()));
}

/// Many small messages become few checkpoints, and every order is reported.
#[tokio::test]
async fn orders_that_come_together_are_checkpointed_together() {
    const ORDERS: u64 = 400;
    let mut master = MockMaster::start(Behaviour::Lead(1)).await;
    let agent = Agent::start_with(vec![master.address.clone()], "cpus:1000;mem:64;disk:64");
    let (_, replies) = master.registration().await;
    for seq in 1..=ORDERS {
        replies.send(Ok(envelope_of(1, &reserve(seq)))).await.unwrap();
    }
    loop {
        let AgentMessage::Report { upto, exceptions } = master.next().await.0 else { panic!() };
        assert!(exceptions.is_empty());
        if upto == Seq(ORDERS) {
            break;
        }
    }
    let view = agent.driver.handle().view().await.unwrap();
    assert_eq!(view.counters.orders_finished, ORDERS);
    assert!(view.counters.checkpoints <= ORDERS + 2, "{:?}", view.counters);
    assert!(view.is_registered);
    assert_eq!(agent.shut_down().await, Ok(()));
}

/// Emulated agents share one connection to save sockets, and all reconnect to the next leader.
#[tokio::test]
async fn emulated_agents_share_a_connection() {
    let mut first = MockMaster::start(Behaviour::Lead(1)).await;
    let mut second = MockMaster::start(Behaviour::Lead(2)).await;
    let folder = tempfile::tempdir().unwrap();
    let mut config = harness::config(folder.path(), &["--resources", "cpus:4;mem:64;disk:64"]);
    config.masters = vec![first.address.clone()];
    let (stop, stopped) = watch::channel(false);
    let (config, pool) = (Arc::new(config), Arc::<ConnectionPool>::default());
    let agents: Vec<JoinHandle<Result<(), String>>> = (0..3)
        .map(|number| {
            let advertise = Address { host: format!("h{number}"), port: 5051 };
            let pool = Arc::clone(&pool);
            let place =
                EmulatedAgent { hostname: format!("h{number}"), advertise, pool, machine: None };
            tokio::spawn(emulate(Arc::clone(&config), place, |_| {}, stopped.clone()))
        })
        .collect();
    let mut replies = Vec::new();
    for _ in 0..3 {
        replies.push(first.registration().await.1);
    }
    assert_eq!(first.peers.lock().len(), 1);

    *first.behaviour.lock() = Behaviour::Follow(Some(second.address.clone()));
    for replies in replies {
        replies.send(Err(Status::unavailable("gone"))).await.unwrap();
    }
    let mut names = BTreeSet::new();
    for _ in 0..3 {
        names.insert(second.registration().await.0.info.hostname);
    }
    assert_eq!(names.len(), 3, "each of them is back");
    stop.send_replace(true);
    for agent in agents {
        assert_eq!(agent.await.unwrap(), Ok(()));
    }
}
