//! The leader: one event loop around a pure core.
//!
//! Each iteration drains pending input, turns it into events, runs the core on them under the apply
//! lock, and executes the resulting actions. The loop makes no decisions itself and never blocks
//! while it executes actions. All leader state is soft and is discarded when the term ends;
//! anything that must survive a failover is proposed to the Raft log.
//!
//! - `types/`: events, actions, requests and replies (pure)
//! - `core/`: the decisions, as a function from state, event and time to actions (pure)
//! - `runtime/`: the rest of the event loop: batching, clocks, queues and leadership changes
//! - `handle/`: the interface that the API layer uses to reach the loop and to read the state

pub mod core;
mod handle;
mod runtime;
#[cfg(test)]
mod tests;
pub mod types;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use raft::{AppliedBatch, ClusterIdError, Leadership as NodeLeadership, Node, ProposeError};
use resources::cluster::weight::Weight;
use resources::types::id::{ClusterId, StreamId, Term};
use resources::types::role::Role;
use resources::types::time::Timestamp;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Interval, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

pub use self::core::counters::{AgentCounts, Counts, OfferCounts, OperationCounts};
use self::core::{Core, Pings, Settings};
pub use self::core::{Forgetting, Rate, Removal, Share};
pub use self::handle::Handle;
pub(crate) use self::handle::events::{Happening, Piece};
pub use self::handle::view::{
    AgentView, Consistency, Leadership, MasterIdentity, ReadFailure, View,
};
pub(crate) use self::runtime::agent_outbox::Fenced;
use self::runtime::clock::Clock;
pub use self::runtime::clock::WallClock;
pub use self::types::constraints::offer_constraints;
pub use self::types::event::{SessionView, SessionViews};
pub use self::types::request::{
    Accepted, Administration, Call, Granted, NotSettled, ProposeFailure, Refusal, Request, Ruling,
    Transaction, TransactionAccepted,
};

use self::handle::{INBOX_MESSAGES_MAX, Inbox, Shared};
use self::runtime::agent_outbox::Outboxes;
use self::runtime::agent_reader::Hearing;
use self::runtime::inbox::noted;
use self::runtime::proposer::{Landed, Proposer};
use self::runtime::scheduler_streams::Streams;
use self::runtime::term::Following;
use self::runtime::waiters::Waiting;
use self::types::event::Event;
use crate::allocator;
use crate::machine::Replica;

/// Interval between ticks, which drive all timers.
const TICK: Duration = Duration::from_millis(100);
/// Maximum number of events that one iteration collects, to keep the apply lock short.
const DRAINED_MESSAGES_MAX: usize = 1_024;
/// Maximum number of agent messages per iteration. A call takes several iterations and must not
/// wait behind a thundering herd of agents.
const DRAINED_OF_AGENTS_MAX: usize = 128;

/// Number of yields to other tasks before a batch is closed. Larger batches need fewer fsyncs.
const GATHERING_TURNS: usize = 2;

/// Configuration of the leader.
#[derive(Debug, Clone)]
pub struct Config {
    /// This master's identity.
    pub identity: MasterIdentity,
    /// Source of wall time, used for display.
    pub wall: WallClock,
    /// `--agent-ping-timeout`: interval of the pings.
    pub agent_ping_timeout: Duration,
    /// `--max-agent-ping-timeouts`: unanswered pings until a session is closed.
    pub agent_pings_missed_max: u32,
    /// The longest election timeout. Streams are closed after this long without a quorum.
    pub election_timeout_max: Duration,
    /// Allocator settings: `--allocation-interval`, `--min-allocatable-resources`,
    /// `--filter-gpu-resources`, `--whitelist` and others.
    pub allocator: allocator::Settings,
    /// `--offer-timeout`: age at which an unused offer is rescinded.
    pub offer_timeout: Option<Duration>,
    /// `--agent-reregister-timeout`: time for agents to re-register with a new leader, and the
    /// minimum time for frameworks to resubscribe.
    pub agent_reregister_timeout: Duration,
    /// Initial role weights, used only if the cluster has none.
    pub weights: BTreeMap<Role, Weight>,
    /// `--recovery-agent-removal-limit`, `--agent-removal-rate-limit`.
    pub removal: Removal,
    /// `--registry-gc-interval`, `--registry-max-agent-age`, `--registry-max-agent-count`.
    pub forgetting: Forgetting,
}

/// The event loop.
pub struct Leader {
    node: Node<Replica>,
    config: Config,
    core: Core,
    proposer: Proposer,
    outboxes: Outboxes,
    streams: Streams,
    waiting: Waiting,
    raft: watch::Receiver<NodeLeadership>,
    sink: Option<mpsc::UnboundedReceiver<AppliedBatch<Replica>>>,
    /// The term for which this master is becoming leader.
    assuming: Option<Term>,
    has_quorum: bool,
    following: Following,
    is_cluster_id_stored: bool,
    sessions_revision: u64,
    inbox: mpsc::Receiver<Inbox>,
    /// A separate queue, because agents wait for capacity while calls are rejected when there is
    /// none. In a shared queue, agents would starve calls.
    agents_inbox: mpsc::Receiver<Inbox>,
    jobs: JoinSet<Job>,
    hearing: Hearing,
    /// The task behind `agent_reader`.
    reading: JoinSet<()>,
    /// One task per scheduler stream, which completes when the stream closes.
    watchers: JoinSet<StreamId>,
    leadership: watch::Sender<Leadership>,
    sessions: watch::Sender<SessionViews>,
    counts: watch::Sender<Arc<Counts>>,
    shutdown: CancellationToken,
}

/// The result of a background task of the loop.
pub(crate) enum Job {
    Landed(Landed),
    Barrier(Result<(), ProposeError>),
    Assumed(Term, Result<Assumed, ProposeError>),
    ClusterIdStored(Result<(), ClusterIdError>),
}

/// Cluster time at the election, and the stream of batches applied since.
type Assumed = (Timestamp, mpsc::UnboundedReceiver<AppliedBatch<Replica>>);

impl Leader {
    /// Starts the event loop. It acts as leader whenever the Raft node is the leader.
    #[must_use]
    pub fn start(node: Node<Replica>, config: Config) -> Handle {
        let (inbox_sender, inbox) = mpsc::channel(INBOX_MESSAGES_MAX);
        let (agents_sender, agents_inbox) = mpsc::channel(INBOX_MESSAGES_MAX);
        let (hearing, reading) = Hearing::to(agents_sender.clone());
        let (leadership, leadership_receiver) = watch::channel(Leadership::Unknown);
        let (sessions, sessions_receiver) = watch::channel(SessionViews::default());
        let (counts, counts_receiver) = watch::channel(Arc::default());
        let shutdown = CancellationToken::new();
        let identity = config.identity.clone();
        let clock = Clock::default();
        let leader = Self {
            core: Core::new(settings(&config)),
            proposer: Proposer::new(
                (identity.id, identity.advertise.clone()),
                clock.clone(),
                config.wall.clone(),
            ),
            outboxes: Outboxes::default(),
            streams: Streams::default(),
            waiting: Waiting::default(),
            raft: node.leadership(),
            sink: None,
            assuming: None,
            has_quorum: false,
            following: Following::default(),
            is_cluster_id_stored: false,
            sessions_revision: 0,
            inbox,
            agents_inbox,
            jobs: JoinSet::new(),
            hearing,
            reading: JoinSet::from_iter([reading]),
            watchers: JoinSet::new(),
            leadership,
            sessions,
            counts,
            shutdown: shutdown.clone(),
            node: node.clone(),
            config,
        };
        let event_loop = tokio::spawn(leader.run());
        Handle::new(Shared {
            clock,
            node,
            inbox: inbox_sender,
            agents_inbox: agents_sender,
            leadership: leadership_receiver,
            sessions: sessions_receiver,
            counts: counts_receiver,
            identity,
            shutdown,
            event_loop: Mutex::new(Some(event_loop)),
            sessions_made: AtomicU64::new(1),
        })
    }

    async fn run(mut self) {
        let mut ticks = ticks();
        loop {
            let mut events = Vec::new();
            // Every arm is cancel-safe: receivers, join sets and intervals lose nothing.
            tokio::select! {
                () = self.shutdown.cancelled() => break,
                changed = self.raft.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    self.leadership_changed(&mut events);
                }
                Some(applied) = next(&mut self.sink) => {
                    events.push(noted(applied, self.core.term()));
                }
                Some(job) = self.jobs.join_next() => self.finished(job, &mut events),
                Some(watcher) = self.watchers.join_next() => {
                    self.stream_ended(watcher, &mut events);
                }
                message = self.inbox.recv() => {
                    let Some(message) = message else { break };
                    self.take_in(message, &mut events);
                }
                Some(message) = self.agents_inbox.recv() => self.take_in(message, &mut events),
                _ = ticks.tick() => self.ticked(&mut events),
                // A new leader rebuilds the next slice of its allocator as soon as it is idle.
                () = tokio::task::yield_now(), if self.core.is_rebuilding() => {}
            }
            self.gather(&mut events).await;
            self.act(events).await;
        }
        self.end().await;
    }

    /// Collects other pending input and yields briefly to let more arrive: a batch costs one fsync
    /// regardless of its size.
    async fn gather(&mut self, events: &mut Vec<Event>) {
        let mut of_agents = 0;
        for turn in 0..=GATHERING_TURNS {
            while let Some(applied) = self.sink.as_mut().and_then(|sink| sink.try_recv().ok()) {
                events.push(noted(applied, self.core.term()));
            }
            while let Some(job) = self.jobs.try_join_next() {
                self.finished(job, events);
            }
            while events.len() < DRAINED_MESSAGES_MAX
                && let Ok(message) = self.inbox.try_recv()
            {
                self.take_in(message, events);
            }
            while of_agents < DRAINED_OF_AGENTS_MAX
                && let Ok(message) = self.agents_inbox.try_recv()
            {
                of_agents += 1;
                self.take_in(message, events);
            }
            if turn < GATHERING_TURNS {
                tokio::task::yield_now().await;
            }
        }
    }

    fn ticked(&mut self, events: &mut Vec<Event>) {
        let acknowledged = self.node.status().last_quorum_ack;
        self.look_for_quorum(acknowledged);
        events.extend(self.waiting.sweep());
        self.counts.send_if_modified(|known| {
            let is_news = **known != *self.core.counts();
            if is_news {
                *known = Arc::new(self.core.counts().clone());
            }
            is_news
        });
        if self.core.term().is_some() {
            events.push(Event::Ticked { has_quorum: self.has_quorum });
            events.push(Event::MastersKnown { addresses: self.master_addresses() });
            let level = self.node.common_level();
            if level > self.node.read(|replica| replica.state().level()) {
                events.push(Event::LevelKnown { level });
            }
        } else {
            self.assume();
        }
        self.store_cluster_id();
    }

    /// Returns the public addresses of all members. For a member that this master has not contacted
    /// since it started, uses the address announced when that member last led, if any.
    fn master_addresses(&self) -> Vec<String> {
        let announced = |id| self.node.read(|it| it.state().advertised(id).map(str::to_owned));
        let members = self.node.membership().into_iter();
        members.filter_map(|member| member.advertise.or_else(|| announced(member.id))).collect()
    }

    /// Persists the cluster id, which every master needs to reject peers from another cluster.
    fn store_cluster_id(&mut self) {
        if self.is_cluster_id_stored {
            return;
        }
        let known: Option<ClusterId> =
            self.node.read(|replica| replica.state().cluster_id().cloned());
        if let Some(cluster_id) = known {
            self.is_cluster_id_stored = true;
            let node = self.node.clone();
            self.jobs.spawn(async move {
                Job::ClusterIdStored(node.set_cluster_id(cluster_id.as_str()).await)
            });
        }
    }
}

fn settings(config: &Config) -> Settings {
    Settings {
        pings: Pings {
            interval: config.agent_ping_timeout,
            missed_max: config.agent_pings_missed_max,
        },
        allocator: config.allocator.clone(),
        offer_timeout: config.offer_timeout,
        agent_reregister_timeout: config.agent_reregister_timeout,
        weights: config.weights.clone(),
        removal: config.removal,
        forgetting: config.forgetting,
    }
}

fn ticks() -> Interval {
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

async fn next<T>(receiver: &mut Option<mpsc::UnboundedReceiver<T>>) -> Option<T> {
    match receiver {
        Some(receiver) => receiver.recv().await,
        None => std::future::pending().await,
    }
}
