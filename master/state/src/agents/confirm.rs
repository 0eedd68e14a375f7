//! Applies an agent's confirmation, which moves a prefix of its pending orders into its confirmed
//! resources. A failed order is dropped and the rest are folded again. It is never undone by an
//! inverse operation, because merged amounts make inverses unsound.

use std::collections::BTreeMap;
use std::sync::Arc;

use resources::operation::Operation;
use resources::operation::conversion::{Fold, fold};
use resources::set::Resources;
use resources::set::reverse_diff::ReverseDiff;
use resources::types::id::{AgentId, OperationId, Seq};
use resources::types::time::Timestamp;

use super::{Agent, AgentStatus};
use crate::command::records::OperationRecord;
use crate::command::rejection::Rejection;
use crate::command::{Change, Code, Effect, Message, Response, level};
use crate::values::OperationState;
use crate::{Moment, State};

/// The result of confirming a prefix of orders.
#[derive(Debug, Default)]
pub(crate) struct ConfirmOutcome {
    /// Operations that settled, with their final state but no `settled_at` yet.
    pub settled: Vec<Arc<OperationRecord>>,
    /// Operations that finished on the fast path. Their records are not updated yet.
    finished: Vec<Arc<OperationRecord>>,
    /// A mismatch that cannot occur if master and agent fold the same orders.
    pub discrepancy: Option<Code>,
}

impl ConfirmOutcome {
    /// Returns all settled operations, with their final state but no `settled_at` yet.
    pub(super) fn into_settled(self) -> Vec<Arc<OperationRecord>> {
        let finished = self.finished.into_iter();
        let finished =
            finished.map(|record| with_final_state(record, OperationState::Finished, None));
        self.settled.into_iter().chain(finished).collect()
    }
}

impl Agent {
    /// Confirms the orders through `upto`, which must have been issued.
    pub(super) fn confirm_upto(
        &mut self,
        upto: Seq,
        exceptions: &BTreeMap<Seq, String>,
    ) -> ConfirmOutcome {
        if upto > self.confirmed_seq {
            // An agent that executes later orders has learned of any reconciliation before them.
            self.adopted = None;
        }
        let mut executed = Vec::new();
        while let Some((seq, record)) = self.pending.first().filter(|(seq, _)| **seq <= upto) {
            let (seq, record) = (*seq, Arc::clone(record));
            self.pending.remove(&seq);
            executed.push(record);
        }
        let is_clean = executed
            .iter()
            .all(|record| !record.is_settled() && !exceptions.contains_key(&record.seq));
        if is_clean {
            self.confirm_all_finished(executed)
        } else {
            self.confirm_with_failures(executed, exceptions, upto)
        }
    }

    /// Fast path for when every order succeeded. The total already includes these orders and does
    /// not change, so the cost depends only on their size.
    fn confirm_all_finished(&mut self, executed: Vec<Arc<OperationRecord>>) -> ConfirmOutcome {
        self.confirmed.advance(&self.total, executed.len());
        debug_assert!(!self.pending.is_empty() || self.confirmed == ReverseDiff::default());
        self.confirmed_seq = executed.last().map_or(self.confirmed_seq, |record| record.seq);
        ConfirmOutcome { finished: executed, ..ConfirmOutcome::default() }
    }

    /// Slow path for when some order failed: recomputes the resources on a copy.
    fn confirm_with_failures(
        &mut self,
        executed: Vec<Arc<OperationRecord>>,
        exceptions: &BTreeMap<Seq, String>,
        upto: Seq,
    ) -> ConfirmOutcome {
        let mut outcome = ConfirmOutcome::default();
        let mut failed: Vec<OperationId> = Vec::new();
        let mut confirmed = self.confirmed();
        for record in executed {
            let seq = record.seq;
            match (exceptions.get(&seq), record.is_settled()) {
                (Some(_), true) => failed.push(record.operation_id.clone()),
                (Some(reason), false) => {
                    failed.push(record.operation_id.clone());
                    outcome.settled.push(with_final_state(
                        record,
                        OperationState::Failed,
                        Some(Message::Verbatim(reason.clone())),
                    ));
                }
                (None, true) => {
                    let id = &record.operation_id;
                    outcome.discrepancy = Some(Code::FailedOrderExecuted(seq, id.clone()));
                }
                (None, false) => match confirmed.apply(&record.operation) {
                    Ok(()) => outcome.settled.push(with_final_state(
                        record,
                        OperationState::Finished,
                        None,
                    )),
                    Err(error) => {
                        outcome.discrepancy = Some(Code::InvalidOrderExecuted(seq, error.clone()));
                        let state = OperationState::Failed;
                        outcome.settled.push(with_final_state(
                            record,
                            state,
                            Some(Code::Conversion(error).into()),
                        ));
                    }
                },
            }
        }
        self.confirmed_seq = upto;
        outcome.settled.extend(self.refold(confirmed, &failed));
        outcome
    }

    /// Recomputes the total from `confirmed` and the pending orders. Fails and returns the orders
    /// that no longer apply because they depended on `failed`.
    pub(super) fn refold(
        &mut self,
        confirmed: Resources,
        failed: &[OperationId],
    ) -> Vec<Arc<OperationRecord>> {
        let unsettled: Vec<Arc<OperationRecord>> =
            self.pending.values().filter(|record| !record.is_settled()).cloned().collect();
        let operations = unsettled.iter().map(|record| -> &Operation { &record.operation });
        let Fold { total, confirmed, failed: positions } = fold(confirmed, operations);
        (self.total, self.confirmed) = (total, confirmed);
        self.index_volumes();
        let reason = Message::from(match failed {
            [] => Code::InputsGone,
            [_, ..] => Code::DependencyFailed(failed.to_vec()),
        });
        let mut dependents = Vec::with_capacity(positions.len());
        for position in positions {
            let record = Arc::clone(&unsettled[position]);
            let record = with_final_state(record, OperationState::Failed, Some(reason.clone()));
            // The order stays pending, because sequence numbers have no gaps. It will fail on the
            // agent too.
            self.pending.insert(record.seq, Arc::clone(&record));
            dependents.push(record);
        }
        dependents
    }

    /// Sets `settled_at` on operations that just settled, and gives their messages the stored form.
    pub(crate) fn set_settled_at(
        &mut self,
        settled: Vec<Arc<OperationRecord>>,
        wall: Timestamp,
        level: u32,
    ) -> Vec<Arc<OperationRecord>> {
        let stamped = settled.into_iter().map(|mut record| {
            let updated = Arc::make_mut(&mut record);
            updated.settled_at = Some(wall);
            updated.message = updated.message.take().map(|it| it.at_level(level));
            if let Some(order) = self.pending.get_mut(&record.seq) {
                *order = Arc::clone(&record);
            }
            record
        });
        stamped.collect()
    }
}

impl OperationRecord {
    fn finish(&mut self, wall: Timestamp) {
        (self.state, self.settled_at) = (OperationState::Finished, Some(wall));
    }
}

pub(crate) fn with_final_state(
    mut record: Arc<OperationRecord>,
    state: OperationState,
    message: Option<Message>,
) -> Arc<OperationRecord> {
    let updated = Arc::make_mut(&mut record);
    updated.state = state;
    updated.message = message;
    record
}

impl State {
    pub(crate) fn confirm(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
        upto: Seq,
        exceptions: &BTreeMap<Seq, String>,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let agent = self
            .agent(agent_id)
            .ok_or_else(|| Rejection::UnknownAgent { agent_id: agent_id.clone() })?;
        let last_issued = agent.last_issued();
        if upto > last_issued {
            let rejection =
                Rejection::NeverIssued { agent_id: agent_id.clone(), upto, given: last_issued };
            self.raise_alarm(now.index, Code::Rejected(Box::new(rejection.clone())));
            return Err(rejection);
        }
        agent.accepts_operations()?;
        // A repeated report only needs its acknowledgement resent.
        if upto <= agent.confirmed_seq {
            let acknowledge = Effect::Acknowledge(agent_id.clone(), agent.confirmed_seq);
            return Ok((Response::Done, vec![acknowledge]));
        }
        let level = self.level;
        let agent = self.agent_mut(agent_id).expect("looked up above");
        let outcome = agent.confirm_upto(upto, exceptions);
        let mut settled = agent.set_settled_at(outcome.settled, now.wall, level);
        if level >= level::VOLUME_RECORDS {
            let finished = settled.iter().filter(|it| it.state == OperationState::Finished);
            finished.chain(&outcome.finished).for_each(|it| agent.note_executed(&it.operation));
        }
        if settled.iter().any(|record| record.state == OperationState::Failed) {
            agent.bump_version(now.index);
        }
        let mut effects = vec![Effect::Acknowledge(agent_id.clone(), agent.confirmed_seq)];
        if outcome.discrepancy.is_some() {
            agent.status = AgentStatus::diverged();
        }
        if let Some(discrepancy) = outcome.discrepancy {
            let alarm = Code::AgentFindings(agent_id.clone(), vec![discrepancy.into()]);
            effects.extend(self.raise_alarm(now.index, alarm));
            effects.push(Effect::Change(Change::AgentUpdated(agent_id.clone())));
            effects.push(Effect::Resync(agent_id.clone()));
        }
        settled.extend(outcome.finished.into_iter().map(|record| self.finish(record, now.wall)));
        effects.extend(self.record_settled(settled));
        Ok((Response::Done, effects))
    }

    /// Marks an operation finished, in place unless a snapshot shares the record.
    fn finish(
        &mut self,
        mut record: Arc<OperationRecord>,
        wall: Timestamp,
    ) -> Arc<OperationRecord> {
        if let Some(stored) = self.operations.records.get_mut(&record.operation_id)
            && Arc::ptr_eq(stored, &record)
        {
            // Drop the extra reference, or `make_mut` would copy the record.
            drop(record);
            Arc::make_mut(stored).finish(wall);
            return Arc::clone(stored);
        }
        Arc::make_mut(&mut record).finish(wall);
        record
    }
}
