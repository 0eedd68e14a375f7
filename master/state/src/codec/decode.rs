//! Decodes a snapshot. The bytes may come from a damaged disk, so every row is validated and
//! nothing panics.

use std::sync::Arc;

use resources::cluster::quota::QuotaConfig;
use resources::containers::persistent::PersistentMap;
use resources::containers::trie::Trie;
use resources::operation::conversion::{Fold, fold};
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{AgentId, CheckpointId, OperationId, Seq};
use serde::Deserialize as _;

use super::frameworks::FrameworkReader;
use super::{AgentRow, GoneRow, Head, Row, SnapshotError, StoppingRow, VERSION, ownership};
use crate::agents::Agent;
use crate::agents::adoption::Retained;
use crate::agents::gc::ForgottenAgent;
use crate::agents::gone::GoneAgent;
use crate::agents::presence::Absences;
use crate::frameworks::tasks::{Executor, Stopping, StoppingTable};
use crate::operations::OperationRecord;
use crate::operations::transactions::TransactionRecord;
use crate::reservations::ownership::Ownership;
use crate::{LEVEL, State};

/// Rebuilds a state from its chunks.
///
/// # Errors
/// Fails if the bytes are damaged, incomplete or from a newer build.
pub fn from_chunks(chunks: impl Iterator<Item = Vec<u8>>) -> Result<State, SnapshotError> {
    let mut reader = Reader::default();
    for chunk in chunks {
        reader.read_chunk(&chunk)?;
    }
    reader.state.refresh_index();
    match reader.expected_rows {
        Some(expected) if expected + 1 == reader.rows => Ok(reader.state),
        expected => Err(SnapshotError::Incomplete { rows: reader.rows, expected }),
    }
}

#[derive(Default)]
struct Reader {
    state: State,
    rows: u64,
    expected_rows: Option<u64>,
    current_agent: Option<PartialAgent>,
    frameworks: FrameworkReader,
    gone: Option<(GoneRow, Vec<(Resource, u64)>)>,
    retained: Vec<Retained>,
}

/// An agent whose rows are still being read.
struct PartialAgent {
    row: AgentRow,
    confirmed: Vec<(Resource, u64)>,
    pending: Trie<Seq, Arc<OperationRecord>>,
    executors: Vec<Arc<Executor>>,
    ownership: Ownership,
    stopping: Vec<StoppingRow>,
}

impl Reader {
    fn read_chunk(&mut self, chunk: &[u8]) -> Result<(), SnapshotError> {
        let mut rows = msgpack::Reader::new(chunk);
        while !rows.is_empty() {
            let row = Row::deserialize(&mut rows).map_err(|error| SnapshotError::Undecodable {
                row: self.rows,
                reason: error.to_string(),
            })?;
            self.read_row(row)?;
        }
        Ok(())
    }

    #[expect(clippy::too_many_lines, reason = "an arm for each kind of row")]
    fn read_row(&mut self, row: Row) -> Result<(), SnapshotError> {
        let out_of_place = SnapshotError::OutOfPlace { row: self.rows };
        let is_first = self.rows == 0;
        self.rows += 1;
        if is_first != matches!(row, Row::Head(_)) || self.expected_rows.is_some() {
            return Err(out_of_place);
        }
        match row {
            Row::Head(head) => self.read_head(*head)?,
            Row::Agent(row) => {
                self.finish_agent()?;
                let (confirmed, pending, executors, ownership, stopping) = Default::default();
                let row = *row;
                self.current_agent =
                    Some(PartialAgent { row, confirmed, pending, executors, ownership, stopping });
            }
            Row::Confirmed { resource, count } => {
                self.current_agent.as_mut().ok_or(out_of_place)?.confirmed.push((*resource, count));
            }
            Row::Pending(record) => {
                let open = self.current_agent.as_mut().ok_or(out_of_place)?;
                open.pending.insert(record.seq, Arc::new(*record));
            }
            Row::Executor(executor) => {
                let open = self.current_agent.as_mut().ok_or(out_of_place)?;
                open.executors.push(Arc::new(*executor));
            }
            Row::Ownership(row) => {
                let accepted = self
                    .current_agent
                    .as_mut()
                    .and_then(|open| ownership::read_row(&mut open.ownership, *row));
                accepted.ok_or(out_of_place)?;
            }
            Row::Stopping(row) => {
                self.current_agent.as_mut().ok_or(out_of_place)?.stopping.push(*row)
            }
            Row::Settled { number, record } => {
                self.finish_agent()?;
                self.state.operations.records.restore(number, record).ok_or(out_of_place)?;
            }
            Row::Transaction(record) => {
                self.finish_agent()?;
                self.read_transaction(*record);
            }
            Row::Move(job) => {
                self.finish_agent()?;
                self.state.addons.jobs.insert_move(*job);
            }
            Row::Backup(row) => {
                self.finish_agent()?;
                self.state.addons.jobs.backups.add_row(row).ok_or(out_of_place)?;
            }
            Row::Drain(job) => {
                self.finish_agent()?;
                self.state.addons.jobs.drains.insert_mut(job.checkpoint_id.clone(), job);
            }
            Row::Key(entry) => {
                self.finish_agent()?;
                self.state.operations.keys.can_insert(&entry).then_some(()).ok_or(out_of_place)?;
                self.state.operations.keys.insert(*entry);
            }
            row @ (Row::Framework(_)
            | Row::Task(_)
            | Row::CompletedTask { .. }
            | Row::Unacknowledged(_)
            | Row::Tombstone { .. }) => {
                self.finish_agent()?;
                let is_accepted = self.frameworks.read_row(&mut self.state, row)?;
                is_accepted.then_some(()).ok_or(out_of_place)?;
            }
            row @ (Row::Quota(_)
            | Row::Weight { .. }
            | Row::Maintenance(_)
            | Row::Acls(_)
            | Row::Accounts(_)
            | Row::DriverSecret(_)
            | Row::Settings(_)
            | Row::Service(_)
            | Row::Events(_)
            | Row::Secret(_)
            | Row::Guarded(_)
            | Row::Placement(_)
            | Row::Loss(_)
            | Row::Token(_)
            | Row::Rotation(_)
            | Row::Purge(_)
            | Row::MemberOperation(_)) => {
                self.finish_agent()?;
                self.read_cluster_row(row);
            }
            Row::Gone(row) => self.gone(*row)?,
            Row::GoneHeld { resource, count } => {
                self.gone.as_mut().ok_or(out_of_place)?.1.push((*resource, count));
            }
            Row::GoneRetained(entry) => {
                self.gone.as_ref().ok_or(out_of_place)?;
                self.retained.push(*entry);
            }
            Row::Forgotten { checkpoint_id, forgotten } => {
                self.read_forgotten(checkpoint_id, forgotten)?;
            }
            Row::Alarm(alarm) => {
                self.finish_agent()?;
                self.state.alarms.push_back(alarm);
            }
            Row::End { rows } => {
                self.finish_agent()?;
                self.finish_gone();
                self.frameworks.finish(&mut self.state)?;
                self.expected_rows = Some(rows);
            }
        }
        Ok(())
    }

    fn gone(&mut self, row: GoneRow) -> Result<(), SnapshotError> {
        self.finish_agent()?;
        self.finish_gone();
        if self.state.agents.gone.contains_key(&row.id) {
            return Err(duplicate_agent(row.id));
        }
        self.gone = Some((row, Vec::new()));
        Ok(())
    }

    fn read_forgotten(
        &mut self,
        id: CheckpointId,
        forgotten: ForgottenAgent,
    ) -> Result<(), SnapshotError> {
        self.finish_agent()?;
        self.finish_gone();
        if self.state.agents.forgotten.contains_key(&id)
            || self.state.agents.forgotten_ids.contains_key(&forgotten.agent_id)
        {
            return Err(duplicate_agent(forgotten.agent_id));
        }
        self.state.insert_forgotten(id, forgotten);
        Ok(())
    }

    /// Reads a row of cluster-wide state.
    fn read_cluster_row(&mut self, row: Row) {
        match row {
            Row::Quota(row) => {
                let QuotaConfig { role, quota } = *row;
                self.state.cluster.quotas.insert_mut(role, Arc::new(quota));
            }
            Row::Weight { role, weight } => self.state.cluster.weights.insert_mut(role, weight),
            Row::Maintenance(mut maintenance) => {
                maintenance.reindex();
                self.state.cluster.maintenance = Arc::new(*maintenance);
            }
            Row::Accounts(accounts) => self.state.cluster.accounts = accounts.into(),
            Row::DriverSecret(it) => self.state.cluster.driver_secrets.insert_mut(it.0, it.1),
            Row::Settings(settings) => self.state.cluster.settings = settings,
            Row::Acls(text) => self.state.cluster.acls = Some(text),
            Row::Service(it) => {
                self.state.addons.services.insert_mut(it.name().to_owned(), it.into())
            }
            Row::Events(log) => self.state.addons.events.insert_mut(log.service.clone(), log),
            Row::Secret(secret) => self.state.addons.secrets.push(*secret),
            Row::Guarded(role) => self.state.reservations.guarded_roles.insert(role),
            Row::Placement(row) => self.state.set_placement(&row.0, &row.1),
            Row::Loss(loss) => self.state.insert_loss(loss),
            Row::Rotation(step) => self.state.agents.rotation = step,
            Row::Token(token) => self.state.agents.tokens.insert_mut(token.id.clone(), *token),
            Row::Purge(purge) => self.state.reservations.purges.insert_mut(purge.id, *purge),
            Row::MemberOperation(it) => self.state.cluster.member_operations.insert_mut(it.id, *it),
            Row::Head(_)
            | Row::Agent(_)
            | Row::Confirmed { .. }
            | Row::Pending(_)
            | Row::Executor(_)
            | Row::Ownership(_)
            | Row::Stopping(_)
            | Row::Settled { .. }
            | Row::Transaction(_)
            | Row::Key(_)
            | Row::Move(_)
            | Row::Backup(_)
            | Row::Drain(_)
            | Row::Framework(_)
            | Row::Task(_)
            | Row::CompletedTask { .. }
            | Row::Unacknowledged(_)
            | Row::Tombstone { .. }
            | Row::Gone(_)
            | Row::GoneHeld { .. }
            | Row::GoneRetained(_)
            | Row::Forgotten { .. }
            | Row::Alarm(_)
            | Row::End { .. } => unreachable!("the caller passes only cluster-wide rows"),
        }
    }

    fn read_head(&mut self, head: Head) -> Result<(), SnapshotError> {
        if head.version > VERSION || head.level > LEVEL {
            return Err(SnapshotError::TooNew { version: head.version, level: head.level });
        }
        let state = &mut self.state;
        state.level = head.level;
        state.cluster_id = head.cluster_id;
        state.incarnation = head.incarnation;
        state.is_restored = head.is_restored;
        state.clock = head.clock;
        state.leader = head.leader;
        state.masters = head.masters;
        state.rival_status = head.rival_status;
        state.declarations = head.declarations;
        state.addons.restore = head.restore;
        state.addons.lost_terms = head.lost_terms;
        state.addons.reuses_indexes = head.reuses_indexes;
        state.agents.next_number = head.agents_made;
        state.cluster.drill = head.drill;
        state.cluster.drill_log = head.drill_log;
        state.addons.healing = head.healing;
        state.cluster.clients = head.clients;
        state.cluster.elections = head.elections;
        state.cluster.member_change_count = head.member_changes_made;
        state.frameworks.next_number = head.frameworks_made;
        state.operations.records.next_number = head.settled_next;
        state.operations.keys.set_next_number(head.keys_next);
        Ok(())
    }

    fn read_transaction(&mut self, mut record: TransactionRecord) {
        // Recount instead of trusting the row: the count must match the operations present.
        let is_known = |id: &&OperationId| self.state.operation(id).is_some();
        record.remembered = record.operation_ids.iter().filter(is_known).count() as u64;
        self.state
            .operations
            .transactions
            .insert_mut(record.transaction_id.clone(), Arc::new(record));
    }

    fn finish_agent(&mut self) -> Result<(), SnapshotError> {
        let Some(open) = self.current_agent.take() else { return Ok(()) };
        let mut agent = open.build()?;
        self.state.share_declared(&mut agent);
        let agents = &self.state.agents;
        if agents.by_id.contains_key(&agent.id)
            || agents.by_checkpoint.contains_key(&agent.checkpoint_id)
        {
            return Err(duplicate_agent(agent.id));
        }
        for record in agent.pending.values().filter(|record| !record.is_launch()) {
            self.state.operations.records.put(Arc::clone(record));
        }
        let (id, checkpoint_id) = (agent.id.clone(), agent.checkpoint_id.clone());
        self.state.agents.by_checkpoint.insert(checkpoint_id, id.clone());
        self.state.agents.by_id.insert(id, Arc::new(agent));
        Ok(())
    }
}

/// Gone agents.
impl Reader {
    fn finish_gone(&mut self) {
        let Some((row, resources)) = self.gone.take() else { return };
        let GoneRow { id, checkpoint_id, info, at } = row;
        let (number, resources) =
            (self.state.agents.gone.size() as u64, Resources::from(resources));
        self.state.insert_gone(GoneAgent {
            number,
            agent_id: id,
            checkpoint_id,
            info,
            at,
            resources,
            retained: std::mem::take(&mut self.retained),
        });
    }
}

impl PartialAgent {
    fn build(self) -> Result<Agent, SnapshotError> {
        let Self { row, confirmed, pending, executors, ownership, stopping } = self;
        let agent_id = row.id.clone();
        let inconsistent = |reason: String| SnapshotError::Inconsistent { agent_id, reason };
        let issued = (row.confirmed_seq.0.saturating_add(1)..row.next_seq.0).map(Seq);
        if !pending.keys().copied().eq(issued) {
            return Err(inconsistent("its pending orders have gaps".to_owned()));
        }
        let open = pending.values().filter(|record| !record.is_settled());
        let Fold { total, confirmed, failed } =
            fold(confirmed.into(), open.map(|record| &record.operation));
        if !failed.is_empty() {
            return Err(inconsistent(format!("{} pending orders do not apply", failed.len())));
        }
        let mut agent = Agent {
            id: row.id,
            checkpoint_id: row.checkpoint_id,
            principal: row.principal,
            boot_counter: row.boot_counter,
            base: Arc::new(row.info.resources.iter().collect()),
            info: row.info,
            status: row.status,
            presence: row.presence,
            absences: Absences { count: row.absences, silence: row.silence }.into(),
            activation: row.activation,
            registered_at: row.registered_at,
            reregistered_at: row.reregistered_at,
            confirmed,
            confirmed_seq: row.confirmed_seq,
            pending,
            total,
            next_seq: row.next_seq,
            resource_version: row.resource_version,
            unavailable: row.unavailable.into(),
            failed_disks: row.failed_disks.into(),
            adopted: row.adopts.map(Box::new),
            ownership: Ownership { safeguards: row.safeguards.into_iter().collect(), ..ownership }
                .into(),
            used: Resources::new(),
            used_by: PersistentMap::default(),
            tasks: Trie::default(),
            executors: PersistentMap::default(),
            stopping: StoppingTable::default(),
        };
        for executor in executors {
            if agent.executors.contains_key(&executor.name()) {
                return Err(inconsistent("duplicate executor".to_owned()));
            }
            agent.add_executor(executor);
        }
        for StoppingRow { process, launch, asked_at: requested_at, hold } in stopping {
            agent.add_stopping(
                process,
                Stopping { launch, requested_at, holds: Vec::from_iter(hold) },
            );
        }
        Ok(agent)
    }
}

fn duplicate_agent(agent_id: AgentId) -> SnapshotError {
    SnapshotError::Inconsistent { agent_id, reason: "duplicate id or work directory".to_owned() }
}
