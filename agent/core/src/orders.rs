//! Executes orders in sequence, one batch at a time. Nothing is reported until one transaction
//! holds all effects of the batch.
//!
//! A batch that changes no volume takes one checkpoint. Any other batch is first stored as
//! *intents*. Each volume is then created, resized or moved before the next order is examined, and
//! a final checkpoint stores the outcomes and clears the intents. After a crash in between, the
//! orders are replayed from the state before the batch; the directory steps are idempotent.
//!
//! The trash is emptied only after the final checkpoint, so that a directory created later in the
//! batch cannot reuse the inode number of one removed earlier.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use agent_protocol::copy::{Contents, VolumeFacts};
use agent_protocol::message::{Order, OrderResult, Outcome};
use agent_protocol::usage::size_bytes;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::value::Scalar;
use resources::set::Resources;
use resources::types::id::Seq;
use resources::types::raw_message::RawMessage;

use super::event::{
    Action, CompletedOrder, CreateSource, Marker, VolumeKey, VolumeRecord, VolumeResize,
    VolumeStep, VolumeUids, Write, operation_name, touches_directories,
};
use super::{BATCH_ORDERS_MAX, Core, PENDING_ORDERS_MAX};

/// Tasks may exceed the detected memory by 1/20. A new kernel reports slightly less, which must not
/// keep a task of a fully reserved machine from starting.
const MEMORY_TOLERANCE_DIVISOR: i64 = 20;

/// The batch that is being executed.
#[derive(Debug, Default)]
pub(super) struct ActiveBatch {
    /// Orders that have not been examined yet.
    orders: VecDeque<Order>,
    /// The order that waits for its directory step.
    waiting: Option<Order>,
    /// Rows for the final checkpoint.
    writes: Vec<Write>,
    /// The total before the batch. Cloning it only increments a reference count.
    before: Resources,
    /// The resources that the orders consumed or produced. Only these entries can have changed.
    touched: BTreeSet<Resource>,
    /// The sequence number of the last order.
    upto: Seq,
    /// Determines the checkpoints and actions around the batch.
    origin: Origin,
    /// Whether a directory was moved to the trash.
    has_trash: bool,
    /// Whether tasks must be launched once the batch is durable.
    has_launch: bool,
    /// Whether an unavailable volume was destroyed or replaced.
    has_dropped_unavailable: bool,
}

/// The kind of a batch.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// Orders that touch no directory.
    #[default]
    NoDirectories,
    /// Orders that are in the checkpoint as intents.
    Intents,
    /// Intents left by an earlier run of the process.
    Recovery,
}

impl ActiveBatch {
    /// Returns the sequence number of the last order.
    pub(super) fn upto(&self) -> Seq {
        self.upto
    }
    /// Returns the orders that are not settled.
    pub(super) fn pending(&self) -> impl Iterator<Item = &Order> {
        self.waiting.iter().chain(&self.orders)
    }

    /// Returns the write for the entries of the total that the batch changed, if any.
    fn entries(&self, after: &Resources) -> Option<Write> {
        let (mut removed, mut put) = (BTreeSet::new(), BTreeMap::new());
        for resource in &self.touched {
            let entry = |set: &Resources| {
                let entry = set.counterpart(resource)?;
                Some((entry.clone(), set.count(entry)))
            };
            let (old, new) = (entry(&self.before), entry(after));
            if old == new {
                continue;
            }
            // A recreated entry may differ in more than its amount, for example in its creator.
            let is_same_entry = |old: &Resource, new: &Resource| {
                Resource { value: new.value.clone(), ..old.clone() } == *new
            };
            match (old, &new) {
                (Some((old, _)), Some((new, _))) if is_same_entry(&old, new) => {}
                (old, _) => removed.extend(old.map(|(old, _)| old)),
            }
            put.extend(new);
        }
        if removed.is_empty() && put.is_empty() {
            return None;
        }
        let (removed, put) = (removed.into_iter().collect(), put.into_iter().collect());
        Some(Write::Entries { removed, put })
    }
}

impl Core {
    /// Executes queued batches until the queue is empty or a directory step is pending.
    pub(super) fn run_batches(&mut self, actions: &mut Vec<Action>) {
        while self.batch.is_none() && !self.queue.is_empty() && !self.ended {
            let count = self.queue.len().min(BATCH_ORDERS_MAX);
            let orders: Vec<Order> = self.queue.drain(..count).collect();
            if orders.iter().any(|order| touches_directories(&order.operation)) {
                actions.push(Action::Checkpoint(vec![Write::Intents(orders.clone())]));
                self.begin_batch(orders, Origin::Intents, actions);
            } else {
                self.begin_batch(orders, Origin::NoDirectories, actions);
            }
        }
    }

    /// Starts a batch. `orders` must directly follow `applied_seq`.
    pub(super) fn begin_batch(
        &mut self,
        orders: Vec<Order>,
        origin: Origin,
        actions: &mut Vec<Action>,
    ) {
        let upto = orders.last().map_or(self.applied_seq, |order| order.seq);
        let before = self.total.clone();
        self.batch = Some(ActiveBatch {
            orders: orders.into(),
            upto,
            origin,
            before,
            ..ActiveBatch::default()
        });
        self.advance(actions);
    }

    /// Resumes the batch with the result of the pending CREATE.
    pub(super) fn on_volumes_created(
        &mut self,
        seq: Seq,
        markers: Result<Vec<Marker>, String>,
        actions: &mut Vec<Action>,
    ) {
        let Some(order) = self.take_waiting(seq) else { return };
        match markers {
            Ok(markers) => {
                let records = markers.into_iter().map(|marker| Some((seq, marker)));
                self.record_volumes(&order, records.collect());
                self.finish_order(order);
            }
            Err(reason) => self.fail_order(order, reason),
        }
        self.advance(actions);
    }

    /// Resumes the batch after the directories of the pending DESTROY are removed.
    pub(super) fn on_volumes_removed(&mut self, seq: Seq, actions: &mut Vec<Action>) {
        let Some(order) = self.take_waiting(seq) else { return };
        let count = volumes_of(&order.operation).len();
        self.record_volumes(&order, vec![None; count]);
        if let Some(batch) = &mut self.batch {
            batch.has_trash = true;
        }
        self.finish_order(order);
        self.advance(actions);
    }

    /// Resumes the batch with the result of the pending GROW_VOLUME or SHRINK_VOLUME.
    pub(super) fn on_volume_resized(
        &mut self,
        seq: Seq,
        result: Result<(), String>,
        actions: &mut Vec<Action>,
    ) {
        let Some(order) = self.take_waiting(seq) else { return };
        match result {
            Ok(()) => self.finish_order(order),
            Err(reason) => {
                self.failed_seq = seq;
                self.fail_order(order, reason);
            }
        }
        self.advance(actions);
    }

    fn take_waiting(&mut self, seq: Seq) -> Option<Order> {
        let waiting = &mut self.batch.as_mut()?.waiting;
        waiting.take_if(|order| order.seq == seq)
    }

    fn advance(&mut self, actions: &mut Vec<Action>) {
        while let Some(order) = self.batch.as_mut().and_then(|batch| batch.orders.pop_front()) {
            if let Err(error) = self.total.check(&order.operation) {
                // The master checked this order against its copy of the total, so the two copies
                // have diverged. Continuing could destroy data.
                if !self.may_fail(&order) {
                    self.ended = true;
                    actions.push(Action::Exit(format!(
                        "order {} ({} {}) does not fit the resources of this agent: {error}",
                        order.seq,
                        operation_name(&order.operation),
                        order.operation_id,
                    )));
                    return;
                }
                self.fail_order(order, error.to_string());
                continue;
            }
            let conflict = self.lock_conflict(&order.operation);
            if let Some(reason) = conflict.or_else(|| self.failure_reason(&order)) {
                if matches!(order.operation, Operation::Destroy { .. }) {
                    self.failed_seq = order.seq;
                }
                self.fail_order(order, reason);
                continue;
            }
            if let Operation::Launch(launch) = &order.operation {
                let killed = self.pending_kills(&launch.framework_id);
                self.tasks.launch(order.seq, launch, &killed);
                if let Some(batch) = &mut self.batch {
                    batch.has_launch = true;
                }
                self.learn_uids(&order);
            }
            match self.volume_step(&order) {
                None => self.finish_order(order),
                Some(step) => {
                    if let Some(batch) = &mut self.batch {
                        batch.waiting = Some(order);
                    }
                    self.defer_unavailable(&step, actions);
                    actions.push(Action::Volumes(step));
                    return;
                }
            }
        }
        self.finish_batch(actions);
    }

    /// Returns the reason to fail an order that fits the total: a full or failed disk, or a volume
    /// that is unavailable or in use.
    fn failure_reason(&self, order: &Order) -> Option<String> {
        match &order.operation {
            Operation::Create { .. } | Operation::Launch(_) if self.is_disk_full => Some(
                "the disk of the agent's work directory is full; free space on it, or use another \
                 agent"
                    .to_owned(),
            ),
            Operation::Create { volumes } => volumes.iter().find_map(|it| self.disks.failure(it)),
            // The task may have run already, and must not start a second time.
            Operation::Launch(_) if order.seq <= self.rebuilt_seq => {
                Some("the agent has rebuilt its checkpoint since this launch".to_owned())
            }
            Operation::Launch(launch) => {
                let needed = launch.needed();
                let mut keys = needed.volumes().filter_map(VolumeKey::of);
                let unavailable = keys.find_map(|key| self.unavailable.get(&key));
                let unavailable = unavailable.map(|entry| {
                    format!("volume {} is unavailable: {}", entry.volume, entry.reason)
                });
                unavailable
                    .or_else(|| self.copies.rejection_reason(launch))
                    .or_else(|| self.tasks.rejection_reason(launch))
                    .or_else(|| self.exceeded_capacity(&needed))
            }
            // The master normally rejects this before it becomes an order.
            Operation::Destroy { volumes } => {
                volumes.iter().filter_map(VolumeKey::of).find_map(|key| {
                    let user = self.tasks.user_of(&key)?;
                    Some(format!("persistent volumes in use: {key} by {user}"))
                })
            }
            Operation::Reserve { .. }
            | Operation::Unreserve { .. }
            | Operation::Grow { .. }
            | Operation::Shrink { .. } => None,
        }
    }

    /// Returns why a launch does not fit a machine that has fewer CPUs or less memory than it
    /// declares. A smaller disk stops no task, because the data is already on it.
    fn exceeded_capacity(&self, needed: &Resources) -> Option<String> {
        let mut shortfall = self.identity.info.shortfall.iter().filter(|it| it.name != "disk");
        shortfall.find_map(|lacking| {
            let name = lacking.name.as_str();
            let wanted = needed.scalar(name)?;
            let capacity = self.total.scalar(name)?.saturating_sub(lacking.value.quantity());
            let used = self
                .tasks
                .used()
                .filter(|it| it.name == lacking.name)
                .map(|it| it.value.quantity());
            let used = used.fold(Scalar::ZERO, Scalar::saturating_add);
            let slack = if name == "mem" { capacity.milli() / MEMORY_TOLERANCE_DIVISOR } else { 0 };
            (used.saturating_add(wanted).milli() > capacity.milli() + slack).then(|| {
                format!(
                    "the task needs {name} {wanted}, but the machine now has {capacity}, with \
                     {used} in use; enlarge the machine, or move or shrink its tasks"
                )
            })
        })
    }

    /// Returns whether an order may fail without proving that agent and master have diverged. A
    /// CREATE or a launch always may. So may an order that was committed before the master could
    /// know of an earlier failure, which is at most `PENDING_ORDERS_MAX` orders later. A
    /// rebuilt checkpoint does not know of earlier failures.
    fn may_fail(&self, order: &Order) -> bool {
        let may_depend_on_failure = self.failed_seq > Seq::default()
            && order.seq.0 <= self.failed_seq.0.saturating_add(PENDING_ORDERS_MAX);
        may_depend_on_failure
            || order.seq <= self.rebuilt_seq
            || matches!(order.operation, Operation::Create { .. } | Operation::Launch(_))
    }

    fn volume_step(&self, order: &Order) -> Option<VolumeStep> {
        let is_replayed = order.seq <= self.rebuilt_seq
            || self.batch.as_ref().is_some_and(|batch| batch.origin == Origin::Recovery);
        // Masters give this id only to the orders of `agent reconcile --recreate`.
        let recreation = self.agent_id.as_ref().map(|agent_id| format!("{agent_id}.{}", order.seq));
        let source = match is_replayed {
            _ if recreation.as_deref() == Some(order.operation_id.as_str()) => {
                CreateSource::Recreated
            }
            true => CreateSource::Replayed,
            false => CreateSource::Ordered,
        };
        match &order.operation {
            Operation::Create { volumes } => {
                let (volumes, uids) = (volumes.clone(), uids_of(order));
                Some(VolumeStep::Create { seq: order.seq, volumes, uids, source })
            }
            Operation::Destroy { volumes } => {
                // A forced DESTROY of an unavailable volume keeps its files, also if they come back
                // with a repaired disk. Without a record, nothing is removed now or later. A job
                // destroys only a copy that another one has replaced, or that it failed to fill.
                // The agent's own finding counts too: the masters may not have received it yet.
                let kept = order.facts.iter().filter(|it| it.keeps_files);
                let kept: BTreeSet<VolumeKey> = kept.map(key_of).collect();
                let record = |volume| {
                    let key = VolumeKey::of(volume)?;
                    let keeps_files = (kept.contains(&key) || self.unavailable.contains_key(&key))
                        && self.copies.contents(&key) == Contents::Complete
                        && !order.is_from_job();
                    self.volumes.get(&key).copied().filter(|_| !keeps_files)
                };
                let volumes = volumes.iter().map(|volume| (volume.clone(), record(volume)));
                Some(VolumeStep::Destroy { seq: order.seq, volumes: volumes.collect() })
            }
            Operation::Grow { volume, .. } | Operation::Shrink { volume, .. } => {
                let mut converted = order.operation.converted().into_iter();
                let resized = converted.find(|resource| resource.volume_id().is_some())?;
                let resize = Box::new(VolumeResize {
                    volume: (**volume).clone(),
                    record: VolumeKey::of(volume).and_then(|key| self.volumes.get(&key).copied()),
                    bytes: size_bytes(&resized),
                    is_replayed,
                });
                Some(VolumeStep::Resize { seq: order.seq, resize })
            }
            Operation::Reserve { .. } | Operation::Unreserve { .. } | Operation::Launch(_) => None,
        }
    }

    /// Records the new directory of each volume of the order, or its removal.
    fn record_volumes(&mut self, order: &Order, records: Vec<Option<(Seq, Marker)>>) {
        let Some(batch) = &mut self.batch else { return };
        let keys = volumes_of(&order.operation).iter().map(VolumeKey::of);
        let uids = uids_of(order);
        for (key, record) in keys.zip(records) {
            let Some(key) = key else { continue };
            batch.has_dropped_unavailable |= self.unavailable.remove(&key).is_some();
            if let Some((create_seq, marker)) = record {
                let record = VolumeRecord { create_seq, marker, uid: uids.get(&key).copied() };
                self.volumes.insert(key.clone(), record);
                batch.writes.push(Write::Volume(key, record));
            } else {
                self.volumes.remove(&key);
                batch.writes.push(Write::RemoveVolume(key));
            }
        }
    }

    /// Records the uids of a launch's volumes that were created without one.
    fn learn_uids(&mut self, order: &Order) {
        let Some(batch) = &mut self.batch else { return };
        let mut changed = Vec::new();
        for (key, uid) in uids_of(order) {
            if let Some(record) = self.volumes.get_mut(&key).filter(|it| it.uid.is_none()) {
                record.uid = Some(uid);
                batch.writes.push(Write::VolumeUid(key.clone(), *record));
                changed.push(key);
            }
        }
        changed.into_iter().for_each(|key| self.index_volume(key));
    }

    fn finish_order(&mut self, order: Order) {
        self.total.apply(&order.operation).expect("checked before, and nothing changed since");
        self.copies.apply(&order, self.tasks.wall_time());
        for conversion in order.operation.conversions() {
            for resource in conversion.consumed.into_iter().chain(conversion.converted) {
                if let Some(key) = VolumeKey::of(&resource) {
                    self.index_volume(key);
                }
                if let Some(batch) = &mut self.batch {
                    batch.touched.insert(resource);
                }
            }
        }
        self.complete_order(order, Outcome::Finished);
    }

    fn fail_order(&mut self, order: Order, reason: String) {
        // A dependent failure must not extend the window in which later orders may fail.
        if matches!(order.operation, Operation::Create { .. }) {
            self.failed_seq = order.seq;
        }
        self.complete_order(order, Outcome::Failed { reason });
    }

    fn complete_order(&mut self, order: Order, outcome: Outcome) {
        let Order { seq, operation_id, operation, stamping: _, facts: _ } = order;
        let result = OrderResult { seq, operation_id, outcome };
        let completed = CompletedOrder { result, operation: Some(strip_payload(operation)) };
        self.completed.insert(seq, completed.clone());
        if let Some(batch) = &mut self.batch {
            batch.writes.push(Write::Complete(Box::new(completed)));
        }
    }

    /// Finishes the batch with one checkpoint, and only then launches tasks and reports.
    fn finish_batch(&mut self, actions: &mut Vec<Action>) {
        let Some(mut batch) = self.batch.take() else { return };
        self.applied_seq = batch.upto;
        if batch.has_dropped_unavailable {
            // The next registration replaces the report below. The masters then learn the outcomes
            // together with the new list, and never call a later volume of this name unavailable.
            self.report_volumes(actions);
        }
        batch.writes.extend(self.copies.release());
        if batch.origin != Origin::NoDirectories {
            batch.writes.push(Write::Intents(Vec::new()));
        }
        let entries = batch.entries(&self.total);
        batch.writes.extend(entries);
        batch.writes.extend(self.forget_upto.take().map(Write::Forget));
        batch.writes.push(Write::Applied { seq: self.applied_seq, failed: self.failed_seq });
        let mut runs = Vec::new();
        if batch.has_launch {
            let (rows, released_runs) = self.tasks.release();
            batch.writes.extend(rows.into_iter().map(Write::Tasks));
            runs = released_runs;
        }
        actions.push(Action::Checkpoint(batch.writes));
        actions.extend(runs.into_iter().map(Action::Run));
        self.report(actions);
        let is_recovery = batch.origin == Origin::Recovery;
        if batch.has_trash || is_recovery {
            actions.push(Action::EmptyTrash(self.applied_seq));
        }
        if is_recovery {
            actions.push(Action::Recovered);
        }
        self.send_deferred(actions);
    }

    /// Returns the failed orders that the master has not acknowledged.
    pub(super) fn exceptions(&self) -> BTreeMap<Seq, String> {
        let failed = |CompletedOrder { result, .. }: &CompletedOrder| match &result.outcome {
            Outcome::Finished => None,
            Outcome::Failed { reason } => Some((result.seq, reason.clone())),
        };
        self.completed.values().filter_map(failed).collect()
    }
}

/// Strips the payload of a launch, which the task rows already store.
fn strip_payload(operation: Operation) -> Operation {
    match operation {
        Operation::Launch(mut launch) => {
            launch.framework = RawMessage::default();
            launch.executor = None;
            for task in &mut launch.tasks {
                task.resources.clear();
                task.wire = RawMessage::default();
            }
            Operation::Launch(launch)
        }
        Operation::Reserve { .. }
        | Operation::Unreserve { .. }
        | Operation::Create { .. }
        | Operation::Destroy { .. }
        | Operation::Grow { .. }
        | Operation::Shrink { .. } => operation,
    }
}

fn key_of(facts: &VolumeFacts) -> VolumeKey {
    VolumeKey { role: facts.role.clone(), id: facts.volume_id.clone() }
}

fn uids_of(order: &Order) -> VolumeUids {
    order.facts.iter().filter_map(|it| Some((key_of(it), it.uid?))).collect()
}

fn volumes_of(operation: &Operation) -> &[Resource] {
    match operation {
        Operation::Create { volumes } | Operation::Destroy { volumes } => volumes,
        Operation::Reserve { .. }
        | Operation::Unreserve { .. }
        | Operation::Grow { .. }
        | Operation::Shrink { .. }
        | Operation::Launch(_) => &[],
    }
}
