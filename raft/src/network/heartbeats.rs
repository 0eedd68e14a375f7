//! Heartbeats to one peer over a link whose round trip may exceed their interval.
//!
//! The library gives a heartbeat one interval and then drops the call, so on such a link it would
//! never hear an answer. Here each heartbeat is a task that outlives that deadline, and a late
//! answer is handed to the library for its next heartbeat. The library then overestimates how
//! recently it was acknowledged. That only decides whether it accepts proposals and refuses votes:
//! commitment counts entries, and reads have their own proof.

use std::io;
use std::time::Duration;

use openraft::raft::{StreamAppendError, StreamAppendResult};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::client::{Failure, unreachable};
use crate::adapter::types::{LogId, Types};
use crate::machine::Machine;

pub(super) type Answer<M> = Result<StreamAppendResult<Types<M>>, Failure<M>>;

/// The heartbeats in flight. Each ends by its own deadline, which bounds their number.
pub(super) struct Heartbeats<M: Machine>(JoinSet<Ended<M>>);

struct Ended<M: Machine> {
    /// The entry that the heartbeat expected the peer to have.
    previous: Option<LogId>,
    is_late: bool,
    answer: Answer<M>,
}

impl<M: Machine> Ended<M> {
    /// Whether this may stand for the answer to a later heartbeat after `previous`. One that came
    /// in time may not: on a fast link every answer would stay one heartbeat behind.
    fn stands_for(&self, previous: Option<LogId>) -> bool {
        self.is_late
            && match &self.answer {
                Ok(Ok(_) | Err(StreamAppendError::HigherVote(_))) => true,
                // The library takes a conflict to be about the entry of its current heartbeat.
                Ok(Err(StreamAppendError::Conflict(_))) => self.previous == previous,
                Err(_) => false,
            }
    }
}

impl<M: Machine> Heartbeats<M> {
    pub(super) fn new() -> Self {
        Self(JoinSet::new())
    }

    /// Starts `call`. Returns its answer, or that of an earlier call which took `late` or longer.
    pub(super) async fn send(
        &mut self,
        previous: Option<LogId>,
        late: Duration,
        call: impl Future<Output = Answer<M>> + Send + 'static,
    ) -> Answer<M> {
        // Only the newest of those that ended meanwhile: a backlog would make a peer that has
        // died since look alive for as many heartbeats.
        let ended = std::iter::from_fn(|| self.0.try_join_next()).flatten();
        let waiting = ended.filter(|ended| ended.stands_for(previous)).last();
        let began = Instant::now();
        let own = self.0.spawn(async move {
            let answer = call.await;
            Ended { previous, is_late: began.elapsed() >= late, answer }
        });
        if let Some(ended) = waiting {
            return ended.answer;
        }
        while let Some(joined) = self.0.join_next_with_id().await {
            let (id, ended) = joined.map_err(|error| unreachable::<M>(&error))?;
            if id == own.id() || ended.stands_for(previous) {
                return ended.answer;
            }
        }
        Err(unreachable::<M>(&io::Error::other("the heartbeat was cancelled")))
    }
}
