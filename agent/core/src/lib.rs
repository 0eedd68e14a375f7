//! Owns the agent's decisions, as a pure state machine: `Core::step` takes an event and returns the
//! actions to execute, in order. The driver in the crate `agent` supplies all I/O and the time.
//!
//! Of the workspace, it may import `resources` and `agent_protocol`.
//!
//! Every message from a master carries a fence (cluster, incarnation, term). The core rejects lower
//! fences and checkpoints a higher one before acting on its message. Orders are numbered per agent
//! and applied exactly once, in sequence, with the same fold as on the master. An outcome is
//! reported only after it is durable, and is kept until the master acknowledges it.
//!
//! - `event.rs`: events, actions and checkpoint writes
//! - `allegiance.rs`: whether to register with the masters of another incarnation
//! - `orders.rs`: executes batches of orders
//! - `requests.rs`: unnumbered instructions from the leader, and task output
//! - `volume_status.rs`: volumes that become unavailable or return
//! - `disks.rs`: failed disks, and the removals that wait for them
//! - `copies.rs`: the stamps that tell the copies of a volume apart
//! - `volume_locks.rs`: volumes whose data is being copied
//! - `shutdown.rs`: graceful shutdown, removal and adoption
//! - `display.rs`: one-line rendering of messages
//! - `tasks/`: executors, tasks and status updates
//!
//! One batch of at most 1,024 orders runs at a time.
#![deny(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

pub mod allegiance;
mod copies;
mod disks;
mod display;
pub mod event;
mod orders;
mod requests;
mod shutdown;
pub mod tasks;
pub mod volume_locks;
mod volume_status;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use agent_protocol::message::{
    AgentMessage, Fence, Instruction, MasterMessage, Order, Registration,
};
use agent_protocol::transfer::Scheme;
use resources::cluster::capability::Features;
use resources::set::Resources;
use resources::types::id::{AgentId, ClusterId, Seq};

use self::copies::Copies;
use self::disks::Disks;
use self::event::{
    Action, CompletedOrder, DurableState, Event, Identity, Pause, RecordedVolumes,
    UnavailableVolume, VolumeKey, VolumeRecord, Write, pause,
};
use self::orders::{ActiveBatch, Origin};
use self::shutdown::ShutdownState;
use self::tasks::Tasks;
use self::tasks::event::Settings;
use self::tasks::row::TaskName;

/// Maximum number of orders per checkpoint.
const BATCH_ORDERS_MAX: usize = 1_024;
/// Maximum number of unconfirmed orders that a master keeps per agent.
const PENDING_ORDERS_MAX: u64 = 4_096;

/// State of one agent.
#[derive(Debug)]
pub struct Core {
    identity: Identity,
    agent_id: Option<AgentId>,
    fence: Option<Fence>,
    seen_version: Option<(Fence, u64)>,
    masters: Vec<String>,
    /// Random for each process.
    nonce: u64,
    /// The protocol of the agent's port.
    scheme: Scheme,
    features: Features,
    /// All resources with operations applied. Corresponds to `applied_seq` unless a batch is
    /// active.
    total: Resources,
    applied_seq: Seq,
    failed_seq: Seq,
    rebuilt_seq: Seq,
    completed: BTreeMap<Seq, CompletedOrder>,
    forget_upto: Option<Seq>,
    volumes: BTreeMap<VolumeKey, VolumeRecord>,
    /// Derived from `total`, `volumes` and `copies`, for other threads.
    recorded: RecordedVolumes,
    unavailable: BTreeMap<VolumeKey, UnavailableVolume>,
    disks: Disks,
    copies: Copies,
    /// The locked volumes, each with the sequence number of its CREATE.
    locks: BTreeMap<VolumeKey, (Seq, volume_locks::Activity)>,
    /// While set, new tasks and volumes are rejected.
    is_disk_full: bool,
    intents: Vec<Order>,
    queue: VecDeque<Order>,
    batch: Option<ActiveBatch>,
    session: Session,
    is_total_requested: bool,
    tasks: Tasks,
    /// Instructions that wait for the orders received before them.
    instructions: VecDeque<Instruction>,
    /// The tasks that were killed before the welcome, until that kill is repeated.
    cancelled: BTreeSet<TaskName>,
    /// Set by [`Action::Exit`]; later events are ignored.
    ended: bool,
    shutdown: ShutdownState,
}

/// The state of the stream to the master.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Session {
    /// No stream is open.
    Closed,
    /// The stream is open; registration waits for the active batch to finish.
    Opened,
    /// The registration was sent with this `applied_seq`.
    Registering(Seq),
    /// The agent is registered. Holds the start of an outstanding resend request, if any.
    Registered(Option<Seq>),
}

impl Core {
    /// Creates a core from recovered state. `total` must correspond to `durable.applied_seq`.
    pub fn new(
        identity: Identity,
        settings: Settings,
        durable: DurableState,
        total: Resources,
        unavailable: BTreeMap<VolumeKey, UnavailableVolume>,
    ) -> Self {
        let names = if settings.resolves_names { Features::RESOLVES_NAMES } else { Features::NONE };
        let (nonce, scheme) = (settings.nonce, settings.scheme);
        let tasks = Tasks::new(settings, durable.agent_id.clone(), durable.tasks);
        let keys: Vec<VolumeKey> = durable.volumes.keys().cloned().collect();
        let mut core = Self {
            identity,
            agent_id: durable.agent_id,
            fence: durable.fence,
            seen_version: durable.seen_version,
            masters: durable.masters,
            nonce,
            scheme,
            features: Features::BUILT_IN.with(names),
            total,
            applied_seq: durable.applied_seq,
            failed_seq: durable.failed_seq,
            rebuilt_seq: durable.rebuilt_seq,
            completed: durable.completed,
            forget_upto: None,
            volumes: durable.volumes,
            recorded: RecordedVolumes::default(),
            unavailable,
            disks: Disks::new(durable.removals),
            copies: Copies::new(durable.stamps),
            locks: BTreeMap::new(),
            is_disk_full: false,
            intents: durable.intents,
            queue: VecDeque::new(),
            batch: None,
            session: Session::Closed,
            is_total_requested: false,
            tasks,
            instructions: VecDeque::new(),
            cancelled: BTreeSet::new(),
            ended: false,
            shutdown: ShutdownState::default(),
        };
        keys.into_iter().for_each(|key| core.index_volume(key));
        core
    }

    /// Handles one event and returns the actions to execute, in order.
    pub fn step(&mut self, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.ended {
            return actions;
        }
        match event {
            Event::Started => self.start(&mut actions),
            Event::Opened => {
                self.reset_session();
                self.session = Session::Opened;
                self.send_deferred(&mut actions);
            }
            Event::Received(fence, message) => self.on_received(fence, message, &mut actions),
            Event::Closed => self.reset_session(),
            Event::VolumesCreated(seq, markers) => {
                self.on_volumes_created(seq, markers, &mut actions)
            }
            Event::VolumeResized(seq, result) => self.on_volume_resized(seq, result, &mut actions),
            Event::VolumesRemoved(seq) => self.on_volumes_removed(seq, &mut actions),
            Event::RemovalFailed(removal) => actions.push(self.disks.defer(*removal)),
            Event::RemovalEnded(removal) => self.on_removal_ended(&removal, &mut actions),
            Event::DiskChanged(disk, error) => self.on_disk_changed(disk, error, &mut actions),
            Event::VolumesChecked(checks) => self.on_volumes_checked(checks, &mut actions),
            Event::VolumeImported(key) => self.on_volume_imported(key, &mut actions),
            Event::Transfer(report) => {
                actions.extend(self.copies.on_transfer(&report));
                if matches!(self.session, Session::Registered(_)) {
                    actions.push(Action::Send(AgentMessage::Transfer(report)));
                }
            }
            Event::Backup(report) => {
                actions.extend(self.copies.on_work(&report));
                if matches!(self.session, Session::Registered(_)) {
                    actions.push(Action::Send(AgentMessage::Backup(report)));
                }
            }
            Event::DiskFull(is_full) => self.is_disk_full = is_full,
            Event::Unregister => self.shutdown.is_forced = true,
            Event::Tasks(events) => events.into_iter().for_each(|event| self.tasks.step(event)),
        }
        self.run_batches(&mut actions);
        self.execute_instructions();
        self.flush_tasks(&mut actions);
        self.advance_shutdown(&mut actions);
        actions
    }

    /// Returns all resources with operations applied.
    pub fn total(&self) -> &Resources {
        &self.total
    }
    /// Returns the sequence number of the last executed order.
    pub fn applied_seq(&self) -> Seq {
        self.applied_seq
    }
    /// Returns the agent id, once assigned.
    pub fn agent_id(&self) -> Option<&AgentId> {
        self.agent_id.as_ref()
    }
    /// Returns the highest accepted fence.
    pub fn fence(&self) -> Option<&Fence> {
        self.fence.as_ref()
    }
    /// Returns the identity of this process.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }
    /// Returns the volumes whose directory is missing or was replaced.
    pub fn unavailable(&self) -> impl Iterator<Item = &UnavailableVolume> {
        self.unavailable.values()
    }
    /// Returns the orders whose outcome the master has not acknowledged.
    pub fn ended(&self) -> impl Iterator<Item = &CompletedOrder> {
        self.completed.values()
    }
    /// Returns the orders that are received but not settled, in sequence.
    pub fn pending(&self) -> impl Iterator<Item = &Order> {
        self.batch.iter().flat_map(ActiveBatch::pending).chain(&self.queue)
    }

    fn on_received(&mut self, fence: Fence, message: MasterMessage, actions: &mut Vec<Action>) {
        let is_open = self.session != Session::Closed;
        if is_open && self.check_fence(&fence, actions) {
            let unavailable = self.unavailable.len();
            self.advance_fence(fence, &message, actions);
            self.receive(message, actions);
            if self.unavailable.len() > unavailable {
                self.report_volumes(actions);
            }
        }
    }

    fn start(&mut self, actions: &mut Vec<Action>) {
        self.tasks.start();
        self.withhold_abandoned();
        if !self.masters.is_empty() {
            actions.push(Action::Masters(self.masters.clone()));
        }
        // Finish an interrupted batch before any session opens.
        let intents = std::mem::take(&mut self.intents);
        if intents.is_empty() {
            actions.push(Action::EmptyTrash(self.applied_seq));
            actions.push(Action::Recovered);
        } else {
            self.begin_batch(intents, Origin::Recovery, actions);
        }
    }

    /// Discards everything from the old session that has not started. The master resends it.
    fn reset_session(&mut self) {
        self.session = Session::Closed;
        self.queue.clear();
        self.instructions.clear();
        self.cancelled.clear();
        let upto = self.batch.as_ref().map_or(self.applied_seq, ActiveBatch::upto);
        self.tasks.drop_launch_facts_after(upto);
        self.tasks.cancel_retries();
        self.is_total_requested = false;
        self.shutdown.is_unregister_sent = false;
    }

    /// Closes the stream and returns false if the fence is lower or belongs to another cluster.
    fn check_fence(&mut self, fence: &Fence, actions: &mut Vec<Action>) -> bool {
        match &self.fence {
            Some(own) if own.cluster_id != fence.cluster_id => {
                let (own, other) = (&own.cluster_id, &fence.cluster_id);
                let reason = format!(
                    "this work directory belongs to cluster {own}, the master speaks for cluster \
                     {other}"
                );
                self.close(format!("{reason}. {}", join_advice(other)), Pause::Foreign, actions);
                false
            }
            Some(own) if fence < own => {
                let reason = format!("the master's fence {fence} is lower than {own}");
                // A deposed leader soon steps down; masters from before a restore never do, so back
                // off longer.
                let is_old_incarnation = fence.incarnation < own.incarnation;
                self.close(
                    reason,
                    if is_old_incarnation { Pause::Long } else { Pause::Short },
                    actions,
                );
                false
            }
            Some(_) | None => true,
        }
    }

    /// Checkpoints a higher fence before its message is acted on. A rejection does not advance the
    /// fence: an agent that a new incarnation rejects must return with its old fence, or the
    /// masters could not detect that it executed orders of an earlier incarnation.
    fn advance_fence(&mut self, fence: Fence, message: &MasterMessage, actions: &mut Vec<Action>) {
        let is_rejection = matches!(message, MasterMessage::Refused { .. });
        if is_rejection || self.fence.as_ref() == Some(&fence) {
            return;
        }
        if self.fence.as_ref().is_some_and(|own| own.incarnation < fence.incarnation) {
            // These are stored before the fence, so that a crash in between cannot skip them.
            self.tasks.repeat_last_statuses();
            self.flush_tasks(actions);
            actions.extend(self.copies.abandon_restores());
            self.withhold_abandoned();
        }
        actions.push(Action::Checkpoint(vec![Write::Fence(fence.clone())]));
        self.fence = Some(fence);
    }

    /// Returns the last resource version, unless it is from another cluster or incarnation.
    fn seen_version(&self) -> Option<u64> {
        let ((sender, version), own) = self.seen_version.as_ref().zip(self.fence.as_ref())?;
        (sender.cluster_id == own.cluster_id && sender.incarnation == own.incarnation)
            .then_some(*version)
    }

    /// A lower version is stored too: its sender has already seen the higher one.
    fn store_version(&mut self, version: u64, actions: &mut Vec<Action>) {
        if let Some(fence) = self.fence.clone().filter(|_| self.seen_version() != Some(version)) {
            actions.push(Action::Checkpoint(vec![Write::SeenVersion(fence.clone(), version)]));
            self.seen_version = Some((fence, version));
        }
    }

    fn exit(&mut self, reason: String, actions: &mut Vec<Action>) {
        self.ended = true;
        actions.push(Action::Exit(reason));
    }

    fn close(&mut self, reason: String, pause: Pause, actions: &mut Vec<Action>) {
        self.reset_session();
        actions.push(Action::Close { reason, pause });
    }

    fn receive(&mut self, message: MasterMessage, actions: &mut Vec<Action>) {
        match message {
            MasterMessage::Welcome { agent_id, ping_interval, pings_missed_max } => {
                let Session::Registering(reported_seq) = self.session else { return };
                if self.agent_id.as_ref() != Some(&agent_id) {
                    self.agent_id = Some(agent_id.clone());
                    self.tasks.set_agent_id(agent_id.clone());
                    actions.push(Action::Checkpoint(vec![Write::AgentId(agent_id.clone())]));
                }
                self.session = Session::Registered(None);
                actions.push(Action::Registered { agent_id, ping_interval, pings_missed_max });
                // The registration is out of date if an order was applied since it was sent.
                if self.applied_seq > reported_seq {
                    self.report(actions);
                }
                self.tasks.resend_all();
            }
            MasterMessage::Refused { reason, retry, end_tasks, retry_after } => {
                match pause(retry, retry_after) {
                    Some(pause) => self.close(format!("refused: {reason}"), pause, actions),
                    None if end_tasks => self.on_removed(&reason, actions),
                    None => self.exit(format!("the master refused this agent: {reason}"), actions),
                }
            }
            MasterMessage::Orders(orders) => self.enqueue_orders(orders, actions),
            MasterMessage::Acknowledge { upto } => self.acknowledge(upto),
            MasterMessage::Backups(work) => {
                actions.extend(self.copies.assign_work(&work, &self.tasks.used_volumes()));
                actions.push(Action::Backups(work));
            }
            MasterMessage::Transfers(transfers) => {
                actions.extend(self.copies.assign_transfers(&transfers));
                actions.push(Action::Transfers(transfers));
            }
            MasterMessage::SendTotal => {
                self.is_total_requested = true;
                self.send_deferred(actions);
            }
            MasterMessage::Instruct(instruction) => self.enqueue_instruction(instruction),
            MasterMessage::Position { version, .. } => self.store_version(version, actions),
            MasterMessage::Ping | MasterMessage::CheckVolumes(_) => {
                actions.push(Action::Send(AgentMessage::Pong));
            }
            MasterMessage::Masters(masters) => {
                if masters != self.masters {
                    self.masters.clone_from(&masters);
                    actions.push(Action::Checkpoint(vec![Write::Masters(masters.clone())]));
                    actions.push(Action::Masters(masters));
                }
                actions.push(Action::Send(AgentMessage::Pong));
            }
            MasterMessage::Unregistered => self.on_unregistered(actions),
            MasterMessage::Adopt { applied_seq, digest } => {
                self.adopt(applied_seq, digest, actions);
            }
        }
    }

    fn enqueue_orders(&mut self, orders: Vec<Order>, actions: &mut Vec<Action>) {
        let Session::Registered(resend_from) = self.session else {
            let reason = "received orders before the registration was accepted".to_owned();
            self.close(reason, Pause::Short, actions);
            return;
        };
        let mut has_duplicate = false;
        for order in orders {
            let expected = self.expected_seq();
            if order.seq < expected {
                has_duplicate |= order.seq <= self.applied_seq;
                if self.check_discrepancy(&order, actions) {
                    return;
                }
            } else if order.seq > expected {
                // Request each gap only once: all later orders in flight hit the same gap.
                if resend_from != Some(expected) {
                    self.session = Session::Registered(Some(expected));
                    actions.push(Action::Send(AgentMessage::Resend { from: expected }));
                }
                break;
            } else {
                self.session = Session::Registered(None);
                self.queue.push_back(order);
            }
        }
        // A duplicate order suggests that its report was lost. If orders are pending, the next
        // report follows anyway.
        if has_duplicate && self.queue.is_empty() && self.batch.is_none() {
            self.report(actions);
        }
    }

    /// Returns the first sequence number that is neither applied nor queued.
    fn expected_seq(&self) -> Seq {
        let queued = self.queue.back().map(|order| order.seq);
        let in_batch = self.batch.as_ref().map(ActiveBatch::upto);
        queued.or(in_batch).unwrap_or(self.applied_seq).next()
    }

    /// Closes the stream and returns true if this sequence number was executed as a different
    /// operation. Confirming by number would then be wrong; the next registration reports each
    /// outcome with its operation id.
    fn check_discrepancy(&mut self, order: &Order, actions: &mut Vec<Action>) -> bool {
        let Some(CompletedOrder { result, .. }) = self.completed.get(&order.seq) else {
            return false;
        };
        if result.operation_id == order.operation_id {
            return false;
        }
        let (seq, local) = (order.seq, result.operation_id.clone());
        actions.push(Action::Discrepancy { seq, local, remote: order.operation_id.clone() });
        self.close("orders differ from those carried out".to_owned(), Pause::Long, actions);
        true
    }

    /// Drops outcomes that the master has replicated. Their rows are deleted with the next
    /// checkpoint; a restart before then reports them again, which is harmless.
    fn acknowledge(&mut self, upto: Seq) {
        let upto = upto.min(self.applied_seq);
        self.completed = self.completed.split_off(&upto.next());
        self.forget_upto = self.forget_upto.max(Some(upto));
    }

    /// Reports progress to the master, if registered.
    fn report(&self, actions: &mut Vec<Action>) {
        if matches!(self.session, Session::Registered(_)) {
            let exceptions = self.exceptions();
            let report = AgentMessage::Report { upto: self.applied_seq, exceptions };
            actions.push(Action::Send(report));
        }
    }

    /// Sends the messages that describe the total, once no batch is changing it.
    fn send_deferred(&mut self, actions: &mut Vec<Action>) {
        if self.batch.is_some() {
            return;
        }
        if self.session == Session::Opened {
            self.session = Session::Registering(self.applied_seq);
            let registration = Box::new(self.registration());
            actions.push(Action::Send(AgentMessage::Register(registration)));
        }
        if std::mem::take(&mut self.is_total_requested) {
            let resources = self.total.iter_with_shares().cloned().collect();
            let total = AgentMessage::Total { applied_seq: self.applied_seq, resources };
            actions.push(Action::Send(total));
        }
    }

    fn registration(&self) -> Registration {
        let is_import = is_unregistered_import(self.fence.as_ref(), self.applied_seq);
        Registration {
            checkpoint_id: self.identity.checkpoint_id.clone(),
            boot_counter: self.identity.boot_counter,
            process_nonce: Some(self.nonce),
            transfer_scheme: Some(self.scheme),
            features: self.features,
            agent_id: self.agent_id.clone(),
            fence: self.fence.clone(),
            seen_version: self.seen_version(),
            ahead_of: None,
            info: self.identity.info.clone(),
            applied_seq: self.applied_seq,
            resources_digest: self.total.reported_digest(),
            settled: self.completed.values().map(|completed| completed.result.clone()).collect(),
            unavailable: self.unavailable.values().map(|entry| entry.volume.clone()).collect(),
            unavailable_bits: Vec::new(),
            failed_disks: self.disks.failed.clone(),
            copies: self.copies.report(&self.volumes, &self.tasks.used_volumes()),
            tasks: self.tasks.report(),
            executors: self.tasks.named_executors(),
            imported: is_import.then(|| self.total.checkpointed().iter().cloned().collect()),
        }
    }
}

/// Returns whether a work directory was imported from Mesos and has not joined a cluster yet. The
/// import is the only order that comes without a fence.
pub fn is_unregistered_import(fence: Option<&Fence>, applied_seq: Seq) -> bool {
    fence.is_none() && applied_seq > Seq(0)
}

/// Returns instructions for moving the agent to the cluster that responded.
fn join_advice(cluster_id: &ClusterId) -> String {
    format!(
        "Check --master. If the masters were rebuilt, start this agent with \
         --join-cluster={cluster_id}, then adopt its reservations and volumes with: holdfast \
         agent reconcile AGENT --accept"
    )
}
