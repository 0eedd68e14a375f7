//! Benchmarks one real agent process against a mock master, with real sockets and the disk of
//! `TMPDIR`. Prints orders per second by number of reservations, the longest wait for a report,
//! restart time, idle memory and the time to find a new leader. There are no thresholds.
//!
//! `cargo bench -p holdfast-agent --bench agent [-- throughput|restart|failover …]`
#![expect(clippy::unwrap_used, reason = "a measurement that cannot go on has failed")]
#![expect(clippy::print_stdout, reason = "the numbers are the output")]

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use clap::Parser;
use futures::StreamExt as _;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};

use agent_protocol::message::{AgentMessage, Fence, MasterMessage, Order};
use proto::convert::agent as convert;
use proto::holdfast::agent::agent_service_server::{AgentService, AgentServiceServer};
use proto::holdfast::agent::{AgentEnvelope, MasterEnvelope};
use resources::operation::Operation;
use resources::resource::value::{Scalar, Value};
use resources::resource::{
    Disk, Labels, Persistence, Reservation, ReservationKind, Resource, VolumeMode, VolumeMount,
};
use resources::types::id::{AgentId, ClusterId, Incarnation, OperationId, Seq, Term};
use resources::types::role::Role;

/// Orders per measurement.
const ORDERS: u64 = 800;
/// Orders per message while populating the agent.
const FILL_BATCH_SIZE: usize = 1_024;
const VOLUMES: u64 = 5_000;
const RESOURCES: &str = "cpus:1000000;mem:1000000;disk:1000000;ports:[1-9]";
const FAILOVERS: u64 = 40;

#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    flags: agent::Flags,
}

type Replies = mpsc::Sender<Result<MasterEnvelope, Status>>;

/// A mock master that leads in one term once elected, and forwards the messages it receives.
struct Master {
    term: u64,
    elected: watch::Receiver<bool>,
    /// Signals each session attempt made before the election.
    early_attempts: mpsc::UnboundedSender<()>,
    received: mpsc::UnboundedSender<(AgentMessage, Replies)>,
}

#[tonic::async_trait]
impl AgentService for Master {
    type SessionStream = ReceiverStream<Result<MasterEnvelope, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<AgentEnvelope>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        if !*self.elected.borrow() {
            self.early_attempts.send(()).unwrap();
            return Err(Status::unavailable("no leader elected"));
        }
        let (replies, outgoing) = mpsc::channel(4_096);
        let (received, term) = (self.received.clone(), self.term);
        let mut incoming = request.into_inner();
        tokio::spawn(async move {
            while let Some(Ok(envelope)) = incoming.next().await {
                let message = AgentMessage::try_from(envelope).unwrap();
                if matches!(message, AgentMessage::Register(_)) {
                    let welcome = MasterMessage::Welcome {
                        agent_id: AgentId::parse("S0").unwrap(),
                        ping_interval: Duration::from_secs(600),
                        pings_missed_max: 5,
                    };
                    replies.send(Ok(envelope_of(term, &welcome))).await.unwrap();
                }
                if received.send((message, replies.clone())).is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(outgoing)))
    }
}

fn envelope_of(term: u64, message: &MasterMessage) -> MasterEnvelope {
    let cluster_id = ClusterId::parse("c").unwrap();
    let fence = Fence { cluster_id, incarnation: Incarnation(0), term: Term(term) };
    convert::master_to_wire(&fence, message)
}

/// A listening mock master and the messages it has received.
struct MockMaster {
    address: SocketAddr,
    term: u64,
    elected: watch::Sender<bool>,
    early_attempts: mpsc::UnboundedReceiver<()>,
    received: mpsc::UnboundedReceiver<(AgentMessage, Replies)>,
    replies: Option<Replies>,
    /// Last order reported.
    upto: Seq,
    server: JoinHandle<()>,
}

impl MockMaster {
    async fn start(term: u64, address: SocketAddr) -> Self {
        let master = Self::follow(term, address).await;
        master.elected.send_replace(true);
        master
    }

    /// Starts a master that is not the leader yet.
    async fn follow(term: u64, address: SocketAddr) -> Self {
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap();
        let (received_tx, received) = mpsc::unbounded_channel();
        let (elected, elected_rx) = watch::channel(false);
        let (attempts_tx, early_attempts) = mpsc::unbounded_channel();
        let master = Master {
            term,
            elected: elected_rx,
            early_attempts: attempts_tx,
            received: received_tx,
        };
        let service = AgentServiceServer::new(master)
            .max_decoding_message_size(64 << 20)
            .max_encoding_message_size(64 << 20);
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
        let server = tokio::spawn(async move {
            Server::builder().add_service(service).serve_with_incoming(incoming).await.unwrap();
        });
        let (replies, upto) = (None, Seq(0));
        Self { address, term, elected, early_attempts, received, replies, upto, server }
    }

    async fn next(&mut self) -> AgentMessage {
        let (message, replies) = self.received.recv().await.unwrap();
        self.replies = Some(replies);
        message
    }
    async fn registered(&mut self) -> Seq {
        loop {
            if let AgentMessage::Register(registration) = self.next().await {
                return registration.applied_seq;
            }
        }
    }
    async fn send(&self, message: MasterMessage) {
        let replies = self.replies.as_ref().unwrap();
        replies.send(Ok(envelope_of(self.term, &message))).await.unwrap();
    }
    /// Waits until the order is reported, acknowledging as a master does.
    async fn reported(&mut self, seq: Seq) {
        while self.upto < seq {
            if let AgentMessage::Report { upto, exceptions } = self.next().await {
                assert!(exceptions.is_empty(), "{exceptions:?}");
                self.send(MasterMessage::Acknowledge { upto }).await;
                self.upto = self.upto.max(upto);
            }
        }
    }
}

/// The agent's process.
struct Process(Child);

impl Process {
    fn start(work_dir: &Path, masters: &[SocketAddr]) -> Self {
        let masters: Vec<String> = masters.iter().map(ToString::to_string).collect();
        let child = Command::new(std::env::current_exe().unwrap())
            .args(["--agent", "--master", &masters.join(","), "--listen", "127.0.0.1:0"])
            .args(["--hostname", "h", "--resources", RESOURCES, "--work-dir"])
            .arg(work_dir)
            .stderr(Stdio::inherit())
            .spawn();
        Self(child.unwrap())
    }
    fn rss_kib(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.0.id())).unwrap();
        let line = status.lines().find(|line| line.starts_with("VmRSS")).unwrap();
        line.split_whitespace().nth(1).unwrap().parse().unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

fn reserved(name: &str, role: &str, milli: i64) -> Resource {
    Resource::plain(name, Value::Scalar(Scalar::from_milli(milli))).push_reservation(Reservation {
        kind: ReservationKind::Dynamic,
        role: Role::parse(role).unwrap(),
        principal: None,
        labels: Labels::default(),
    })
}

fn order(seq: u64, operation: Operation) -> Order {
    Order::new(Seq(seq), OperationId::parse(format!("o{seq}")).unwrap(), operation)
}

/// A reservation that merges with no other.
fn reserve(seq: u64) -> Order {
    let resources = vec![reserved("cpus", &format!("role-{seq}"), 10)];
    order(seq, Operation::Reserve { resources, source: Vec::new() })
}

fn create(seq: u64) -> Order {
    let mut volume = reserved("disk", "ads", 1_000);
    let disk = Disk {
        source: None,
        persistence: Some(Persistence { id: format!("v{seq}").parse().unwrap(), principal: None }),
        volume: Some(VolumeMount { container_path: "data".to_owned(), mode: VolumeMode::Rw }),
    };
    volume.disk = Some(disk.into());
    order(seq, Operation::Create { volumes: vec![volume] })
}

struct Bench {
    master: MockMaster,
    agent: Process,
    work_dir: PathBuf,
    seq: u64,
}

impl Bench {
    async fn start(work_dir: PathBuf) -> Self {
        let mut master = MockMaster::start(1, "127.0.0.1:0".parse().unwrap()).await;
        let agent = Process::start(&work_dir, &[master.address]);
        let seq = master.registered().await.0;
        Self { master, agent, work_dir, seq }
    }

    fn orders(&mut self, count: u64, make: impl Fn(u64) -> Order) -> Vec<Order> {
        let first = self.seq + 1;
        self.seq += count;
        (first..=self.seq).map(make).collect()
    }

    async fn fill(&mut self, count: u64, make: impl Fn(u64) -> Order) {
        for orders in self.orders(count, make).chunks(FILL_BATCH_SIZE) {
            let last = orders.last().unwrap().seq;
            self.master.send(MasterMessage::Orders(orders.to_vec())).await;
            self.master.reported(last).await;
        }
    }

    /// Sends orders in messages of `size`, with at most `window` messages in flight.
    async fn measure(&mut self, name: &str, size: usize, window: usize) {
        let held = self.seq;
        let orders = self.orders(ORDERS, reserve);
        let started_at = Instant::now();
        let mut longest = Duration::ZERO;
        let messages: Vec<&[Order]> = orders.chunks(size).collect();
        let ends: Vec<Seq> = messages.iter().map(|orders| orders.last().unwrap().seq).collect();
        let mut reported = 0;
        for (n, orders) in messages.iter().enumerate() {
            self.master.send(MasterMessage::Orders(orders.to_vec())).await;
            if n + 1 - reported >= window {
                let wait_start = Instant::now();
                self.master.reported(ends[reported]).await;
                longest = longest.max(wait_start.elapsed());
                reported += 1;
            }
        }
        self.master.reported(*ends.last().unwrap()).await;
        let rate = ORDERS as f64 / started_at.elapsed().as_secs_f64();
        println!("{held:>8} held  {name:<34} {rate:>9.0} orders/s, longest wait {longest:?}");
    }

    /// Kills the process and waits until it is registered again.
    async fn restart(&mut self) -> Duration {
        let address = self.master.address;
        let started_at = Instant::now();
        self.agent = Process::start_after(&mut self.agent, &self.work_dir, address);
        let applied = self.master.registered().await;
        assert_eq!(applied, Seq(self.seq));
        started_at.elapsed()
    }
}

impl Process {
    /// Kills the old process first: it holds the work directory.
    fn start_after(old: &mut Self, work_dir: &Path, master: SocketAddr) -> Self {
        old.0.kill().unwrap();
        old.0.wait().unwrap();
        Self::start(work_dir, &[master])
    }
}

async fn throughput(folder: &Path) {
    let mut bench = Bench::start(folder.join("throughput")).await;
    println!("{:>8} KiB at rest without orders", bench.agent.rss_kib());
    for held in [0, 5_000, 50_000] {
        bench.fill(held - bench.seq.min(held), reserve).await;
        bench.measure("one by one", 1, 1).await;
        bench.measure("one a message, 64 on their way", 1, 64).await;
        bench.measure("8 a message, 8 messages", 8, 8).await;
        bench.measure("all in one message", 800, 1).await;
    }
    for _ in 0..8 {
        bench.measure("8 a message, 8 messages", 8, 8).await;
    }
    let took = bench.restart().await;
    println!("{:>8} held  killed and registered again in {took:?}", bench.seq);
}

async fn restart(folder: &Path) {
    let mut bench = Bench::start(folder.join("restart")).await;
    bench.fill(VOLUMES, reserve).await;
    let disk = |seq| {
        let resources = vec![reserved("disk", "ads", 1_000 * 5_000)];
        order(seq, Operation::Reserve { resources, source: Vec::new() })
    };
    bench.fill(1, disk).await;
    let started_at = Instant::now();
    bench.fill(VOLUMES, create).await;
    println!("{VOLUMES:>8} volumes made in {:?}", started_at.elapsed());
    for _ in 0..3 {
        let took = bench.restart().await;
        println!("{VOLUMES:>8} volumes and reservations: killed and registered again in {took:?}");
    }
    println!("{:>8} KiB at rest with them", bench.agent.rss_kib());
}

/// Repeatedly kills the leader and elects another master after that one has rejected the agent.
async fn failover(folder: &Path) {
    let addresses: [SocketAddr; 3] =
        std::array::from_fn(|_| test_support::ports::free_address().parse().unwrap());
    let mut master = MockMaster::start(1, addresses[0]).await;
    let _agent = Process::start(&folder.join("failover"), &addresses);
    master.registered().await;
    let mut durations = Vec::new();
    for n in 1..=FAILOVERS {
        master.server.abort();
        let sent = master.replies.take().unwrap().send(Err(Status::unavailable("gone"))).await;
        assert!(sent.is_ok(), "the session was open");
        drop(master);
        let index = usize::try_from(n).unwrap() % addresses.len();
        master = MockMaster::follow(n + 1, addresses[index]).await;
        master.early_attempts.recv().await.unwrap();
        master.elected.send_replace(true);
        let started_at = Instant::now();
        master.registered().await;
        durations.push(started_at.elapsed());
    }
    durations.sort();
    let median = durations[durations.len() / 2];
    let slowest = &durations[durations.len() - 4..];
    println!(
        "{FAILOVERS:>8} failovers: new leader found in {median:?} (median), {slowest:?} (most)"
    );
}

#[tokio::main]
async fn main() {
    let mut arguments: Vec<String> = std::env::args().collect();
    if arguments.get(1).is_some_and(|first| first == "--agent") {
        arguments.remove(1);
        let config = Cli::parse_from(arguments).flags.into_config().unwrap();
        agent::run(config).await.unwrap();
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let filters: Vec<&String> =
        arguments[1..].iter().filter(|name| !name.starts_with('-')).collect();
    let is_wanted = |part: &str| filters.is_empty() || filters.iter().any(|name| *name == part);
    if is_wanted("throughput") {
        throughput(folder.path()).await;
    }
    if is_wanted("restart") {
        restart(folder.path()).await;
    }
    if is_wanted("failover") {
        failover(folder.path()).await;
    }
}
