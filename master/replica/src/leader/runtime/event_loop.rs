//! The event loop: owns the core and all queues, waits for input and collects it into batches.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raft::{
    AppliedBatch, ClusterIdError, Leadership as NodeLeadership, Node, ProposeError, Pulse, Stage,
};
use resources::types::id::{ClusterId, StreamId, Term};
use resources::types::time::Timestamp;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, Interval, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::agent_outbox::Outboxes;
use super::agent_reader::AgentReader;
use super::backlog::Backlog;
use super::clock::Clock;
use super::inbox::{INBOX_MESSAGES_MAX, Inbox, applied_event};
use super::proposer::{BatchResult, Proposer};
use super::scheduler_streams::Streams;
use super::term::QuorumCheck;
use super::waiters::Waiters;
use crate::leader::Config;
use crate::leader::core::counters::{Counts, QueueLengths};
use crate::leader::core::{Core, Pings, Settings};
use crate::leader::types::event::{Event, SessionViews};
use crate::leader::types::view::{Leadership, MasterIdentity};
use crate::machine::Replica;
use crate::state::command::level::FIRST;

/// Interval between ticks, which drive all timers.
pub(crate) const TICK: Duration = Duration::from_millis(100);
/// Maximum number of events that one iteration collects, to keep the apply lock short.
const DRAINED_MESSAGES_MAX: usize = 1_024;
/// Maximum number of agent messages per iteration. A call takes several iterations and must not
/// wait behind a thundering herd of agents.
const DRAINED_AGENT_MESSAGES_MAX: usize = 128;

/// Number of yields to other tasks before a batch is closed. Larger batches need fewer fsyncs.
const BATCHING_YIELDS: usize = 2;

/// The future of the event loop.
pub type Task = BoxFuture<'static, ()>;

/// The event loop.
pub(crate) struct Leader {
    pub(super) node: Node<Replica>,
    pub(super) config: Config,
    pub(super) core: Core,
    pub(super) proposer: Proposer,
    pub(super) outboxes: Outboxes,
    pub(super) streams: Streams,
    pub(super) waiters: Waiters,
    pub(super) raft: watch::Receiver<NodeLeadership>,
    pub(super) applied_batches: Option<mpsc::UnboundedReceiver<AppliedBatch<Replica>>>,
    /// The time at which this master began to assume a term, until it has done so.
    pub(super) assuming_since: Option<Instant>,
    pub(super) has_quorum: bool,
    pub(super) quorum_check: QuorumCheck,
    pub(super) is_cluster_id_stored: bool,
    pub(super) sessions_revision: u64,
    pub(super) backlog: Arc<Backlog>,
    pub(super) inbox: mpsc::Receiver<Inbox>,
    /// A separate queue, because agents wait for capacity while calls are rejected when there is
    /// none. In a shared queue, agents would starve calls.
    pub(super) agents_inbox: mpsc::Receiver<Inbox>,
    pub(super) jobs: JoinSet<Job>,
    pub(super) agent_reader: AgentReader,
    /// The task behind `agent_reader`.
    pub(super) reader_task: JoinSet<()>,
    /// One task per scheduler stream, which completes when the stream closes.
    pub(super) watchers: JoinSet<StreamId>,
    pub(super) pulse: Pulse,
    pub(super) leadership: Arc<watch::Sender<Leadership>>,
    pub(super) sessions: watch::Sender<SessionViews>,
    pub(super) counts: watch::Sender<Arc<Counts>>,
    pub(super) shutdown: CancellationToken,
}

/// The ends of the loop's channels, which all handles share.
pub(crate) struct Shared {
    pub(crate) clock: Clock,
    pub(crate) wall: crate::leader::WallClock,
    /// The silence after which an agent is unreachable.
    pub(crate) agent_timeout: std::time::Duration,
    pub(crate) node: Node<Replica>,
    pub(crate) backlog: Arc<Backlog>,
    pub(crate) inbox: mpsc::Sender<Inbox>,
    pub(crate) agents_inbox: mpsc::Sender<Inbox>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// For `handle/stall.rs`. It is weak, so that the channel still closes when the loop exits.
    pub(crate) leadership_sender: Weak<watch::Sender<Leadership>>,
    pub(crate) abandoned: Notify,
    pub(crate) sessions: watch::Receiver<SessionViews>,
    pub(crate) counts: watch::Receiver<Arc<Counts>>,
    pub(crate) identity: MasterIdentity,
    pub(crate) shutdown: CancellationToken,
    pub(crate) event_loop: Mutex<Option<JoinHandle<()>>>,
    pub(crate) next_session_id: AtomicU64,
}

/// The result of a background task of the loop.
pub(crate) enum Job {
    BatchDone(BatchResult),
    Barrier(Result<(), ProposeError>),
    TermStarted(Term, Result<Assumed, ProposeError>),
    ClusterIdStored(Result<(), ClusterIdError>),
}

/// Cluster time at the election, and the stream of batches applied since.
pub(super) type Assumed = (Timestamp, mpsc::UnboundedReceiver<AppliedBatch<Replica>>);

impl Leader {
    /// Starts the event loop. It acts as leader whenever the Raft node is the leader.
    pub(crate) fn start(
        node: Node<Replica>,
        config: Config,
        wrap: impl FnOnce(Task) -> Task,
    ) -> Shared {
        let (inbox_sender, inbox) = mpsc::channel(INBOX_MESSAGES_MAX);
        let (agents_sender, agents_inbox) = mpsc::channel(INBOX_MESSAGES_MAX);
        let (agent_reader, reader_task) = AgentReader::new(agents_sender.clone());
        let (leadership, leadership_receiver) = watch::channel(Leadership::Unknown);
        let (sessions, sessions_receiver) = watch::channel(SessionViews::default());
        let (counts, counts_receiver) = watch::channel(Arc::default());
        let shutdown = CancellationToken::new();
        let identity = config.identity.clone();
        let (clock, backlog) = (Clock::default(), Arc::new(Backlog::new()));
        let leader = Self {
            core: Core::new(settings(&config)),
            proposer: Proposer::new(
                node.clone(),
                identity.id,
                identity.advertise.clone(),
                clock.clone(),
                config.wall.clone(),
            ),
            outboxes: Outboxes::default(),
            streams: Streams::default(),
            waiters: Waiters::default(),
            raft: node.leadership(),
            applied_batches: None,
            assuming_since: None,
            has_quorum: false,
            quorum_check: QuorumCheck::default(),
            is_cluster_id_stored: false,
            sessions_revision: 0,
            backlog: Arc::clone(&backlog),
            inbox,
            agents_inbox,
            jobs: JoinSet::new(),
            agent_reader,
            reader_task: JoinSet::from_iter([reader_task]),
            watchers: JoinSet::new(),
            pulse: node.pulse(Stage::Loop),
            leadership: Arc::new(leadership),
            sessions,
            counts,
            shutdown: shutdown.clone(),
            node: node.clone(),
            config,
        };
        Shared {
            leadership_sender: Arc::downgrade(&leader.leadership),
            wall: leader.config.wall.clone(),
            agent_timeout: settings(&leader.config).pings.timeout(),
            abandoned: Notify::new(),
            clock,
            node,
            backlog,
            inbox: inbox_sender,
            agents_inbox: agents_sender,
            leadership: leadership_receiver,
            sessions: sessions_receiver,
            counts: counts_receiver,
            identity,
            shutdown,
            event_loop: Mutex::new(Some(tokio::spawn(wrap(Box::pin(leader.run()))))),
            next_session_id: AtomicU64::new(1),
        }
    }

    async fn run(mut self) {
        let mut ticks = ticks();
        loop {
            let (mut events, mut ticked_at) = (Vec::new(), None);
            // Every arm is cancel-safe: receivers, join sets and intervals lose nothing.
            tokio::select! {
                () = self.shutdown.cancelled() => break,
                changed = self.raft.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    self.leadership_changed(&mut events);
                }
                Some(applied) = next(&mut self.applied_batches) => {
                    events.push(applied_event(applied, self.core.term()));
                }
                Some(job) = self.jobs.join_next() => self.job_finished(job, &mut events),
                Some(watcher) = self.watchers.join_next() => {
                    self.stream_ended(watcher, &mut events);
                }
                (call, slot) = self.backlog.next() => events.push(self.admit(call, slot)),
                message = self.inbox.recv() => {
                    let Some(message) = message else { break };
                    self.receive(message, &mut events);
                }
                Some(message) = self.agents_inbox.recv() => self.receive(message, &mut events),
                _ = ticks.tick() => {
                    ticked_at = Some(Instant::now());
                    self.on_tick(&mut events);
                }
                () = sleep_until(self.outboxes.flush_time()) => {}
                () = self.pulse.wanted() => {}
                // A new leader rebuilds the next slice of its allocator as soon as it is idle.
                () = tokio::task::yield_now(), if self.core.is_rebuilding() => {}
            }
            self.collect_events(&mut events).await;
            self.step(events).await;
            if let Some(known) = ticked_at {
                self.waiters.time_out(known, self.node.status().commit_p99.unwrap_or_default());
            }
        }
        self.shut_down().await;
    }

    /// Collects other pending input and yields briefly to let more arrive: a batch costs one fsync
    /// regardless of its size.
    async fn collect_events(&mut self, events: &mut Vec<Event>) {
        let mut agent_messages = 0;
        for round in 0..=BATCHING_YIELDS {
            while let Some(applied) =
                self.applied_batches.as_mut().and_then(|batches| batches.try_recv().ok())
            {
                events.push(applied_event(applied, self.core.term()));
            }
            while let Some(job) = self.jobs.try_join_next() {
                self.job_finished(job, events);
            }
            while events.len() < DRAINED_MESSAGES_MAX
                && let Ok(message) = self.inbox.try_recv()
            {
                self.receive(message, events);
            }
            while events.len() < DRAINED_MESSAGES_MAX
                && let Some((call, slot)) = self.backlog.take()
            {
                events.push(self.admit(call, slot));
            }
            while agent_messages < DRAINED_AGENT_MESSAGES_MAX
                && let Ok(message) = self.agents_inbox.try_recv()
            {
                agent_messages += 1;
                self.receive(message, events);
            }
            if round < BATCHING_YIELDS {
                tokio::task::yield_now().await;
            }
        }
    }

    fn on_tick(&mut self, events: &mut Vec<Event>) {
        let status = self.node.status();
        self.check_quorum(status.last_quorum_ack);
        events.extend(self.waiters.drop_cancelled());
        self.core.counts.queues = QueueLengths {
            calls: self.backlog.len() + self.inbox.len(),
            agent_messages: self.agents_inbox.len(),
            applied_entries: self.applied_batches.as_ref().map_or(0, mpsc::UnboundedReceiver::len),
            proposals: self.proposer.queued(),
        };
        self.counts.send_if_modified(|current| {
            let has_changed = **current != *self.core.counts();
            if has_changed {
                *current = Arc::new(self.core.counts().clone());
            }
            has_changed
        });
        if self.core.term().is_some() {
            events.push(Event::Tick { has_quorum: self.has_quorum });
            events.push(Event::MastersKnown { addresses: self.master_addresses() });
            let has_departed_member = self.node.has_member_of_other_lineage();
            events.push(Event::LineageKnown { has_departed_member });
            events.extend(self.level_event());
        } else {
            self.start_term();
        }
        self.store_cluster_id();
    }

    /// Returns an event if all masters support a higher feature level than the active one, unless
    /// the rise is left to an operator. No release stays at the first level, so a cluster at that
    /// level is new, whichever master formed it.
    pub(super) fn level_event(&self) -> Option<Event> {
        let (active, level) = (self.node.level(), self.node.common_level());
        let is_automatic = active == FIRST || self.config.finishes_upgrades;
        (is_automatic && level > active).then_some(Event::LevelSupported { level })
    }

    /// Returns the public addresses of all members. For a member that this master has not contacted
    /// since it started, uses the address announced when that member last led, if any.
    fn master_addresses(&self) -> Vec<String> {
        let announced =
            |id| self.node.read(|it| it.state().advertised_address(id).map(str::to_owned));
        let members = self.node.membership().into_iter();
        members.filter_map(|member| member.advertise.or_else(|| announced(member.id))).collect()
    }

    /// Persists the cluster id, which every master needs to reject peers from another cluster.
    fn store_cluster_id(&mut self) {
        if self.is_cluster_id_stored {
            return;
        }
        let current: Option<ClusterId> =
            self.node.read(|replica| replica.state().cluster_id().cloned());
        if let Some(cluster_id) = current {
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
        agent_gc: config.agent_gc,
    }
}

fn ticks() -> Interval {
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}

async fn next<T>(receiver: &mut Option<mpsc::UnboundedReceiver<T>>) -> Option<T> {
    match receiver {
        Some(receiver) => receiver.recv().await,
        None => std::future::pending().await,
    }
}
