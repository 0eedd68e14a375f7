//! Copies journal records to the log's database in the background. It syncs the database only
//! before a journal segment is reused, or on request.

use std::io;
use std::sync::Arc;

use redb::Durability;
use tokio::sync::{mpsc, oneshot};

use crate::adapter::env::{Disk, FatalHook};
use crate::error::FatalError;
use crate::log::journal::{Mark, Record};
use crate::log::rows::Rows;

/// Records to write to the database.
pub(crate) struct Order {
    pub(crate) records: Vec<Record>,
    /// Sequence number of the last group among the records.
    pub(crate) upto: u64,
    pub(crate) then: Then,
}

/// The action to take after the records are written.
pub(crate) enum Then {
    Nothing,
    /// Sync, and release the segment for its next generation.
    Renew {
        slot: usize,
    },
    /// Sync, and notify the sender.
    Sync(oneshot::Sender<()>),
    /// Sync, and close the database.
    Close(oneshot::Sender<io::Result<()>>),
}

pub(crate) struct Filler {
    pub(crate) rows: Arc<Rows>,
    pub(crate) mark: Mark,
    pub(crate) orders: mpsc::UnboundedReceiver<Order>,
    /// Sends the new generation of each released segment to the writer.
    pub(crate) renewed: mpsc::UnboundedSender<u64>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) fatal: Arc<dyn FatalHook>,
}

impl Filler {
    /// Runs until it is asked to close, the writer is gone, or a write fails. On failure the
    /// writer's pending requests are dropped.
    pub(crate) async fn run(mut self) {
        while let Some(order) = self.orders.recv().await {
            let closing = match self.fill(order).await {
                Ok(closing) => closing,
                Err(error) => {
                    self.fatal.fatal(&FatalError::Log(error));
                    return;
                }
            };
            if let Some(closed) = closing {
                // The caller may have dropped the receiver.
                let _ = closed.send(self.rows.close());
                return;
            }
        }
    }

    async fn fill(&mut self, order: Order) -> io::Result<Option<oneshot::Sender<io::Result<()>>>> {
        let Order { records, upto, then } = order;
        self.mark.applied = upto;
        let durability = match &then {
            Then::Nothing => Durability::None,
            Then::Sync(_) | Then::Close(_) => Durability::Immediate,
            Then::Renew { slot } => {
                self.mark.renew_slot(*slot);
                Durability::Immediate
            }
        };
        if matches!(durability, Durability::Immediate) {
            let latency = self.disk.latency();
            if !latency.is_zero() {
                tokio::time::sleep(latency).await;
            }
        }
        self.rows.apply(&records, &self.mark, durability)?;
        match then {
            Then::Nothing => {}
            Then::Renew { slot } => drop(self.renewed.send(self.mark.generations[slot])),
            Then::Sync(done) => drop(done.send(())),
            Then::Close(closed) => return Ok(Some(closed)),
        }
        Ok(None)
    }
}

impl Drop for Filler {
    /// Releases the file lock, even if readers still hold `rows`.
    fn drop(&mut self) {
        self.rows.abandon();
    }
}
