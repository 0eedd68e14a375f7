//! Brings what the journal has made durable into the log's database, behind the writer's back:
//! without a sync while there is time, and with one before a segment is used again. Must not know
//! what the records mean. Next: `log_writer.rs`.

use std::io;
use std::sync::Arc;

use redb::Durability;
use tokio::sync::{mpsc, oneshot};

use crate::adapter::env::{Disk, FatalHook};
use crate::error::FatalError;
use crate::log::journal::{Mark, Record};
use crate::log::rows::Rows;

/// Records on their way into the database.
pub(crate) struct Order {
    pub(crate) records: Vec<Record>,
    /// The last group that they come from.
    pub(crate) upto: u64,
    pub(crate) then: Then,
}

/// What is due when they are there.
pub(crate) enum Then {
    Nothing,
    /// Everything is made durable, and the segment is free for its next generation.
    Renew {
        slot: usize,
    },
    /// Everything is made durable.
    Sync(oneshot::Sender<()>),
    /// Everything is made durable, and the database is closed.
    Close(oneshot::Sender<io::Result<()>>),
}

pub(crate) struct Filler {
    pub(crate) rows: Arc<Rows>,
    pub(crate) mark: Mark,
    pub(crate) orders: mpsc::UnboundedReceiver<Order>,
    /// Generations of the segments that are free.
    pub(crate) renewed: mpsc::UnboundedSender<u64>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) fatal: Arc<dyn FatalHook>,
}

impl Filler {
    /// Runs until it is told to close, the writer is gone, or the database cannot be written.
    /// What the writer waits for then does not come.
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
                // Nobody waits any more when the receiver is gone.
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
    /// The directory may be opened again, whoever still reads here.
    fn drop(&mut self) {
        self.rows.abandon();
    }
}
