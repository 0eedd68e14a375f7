//! Copies journal records to the log's database in the background. It syncs the database only
//! before a journal segment is reused, or on request.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use redb::Durability;
use tokio::sync::{mpsc, oneshot};

use crate::adapter::env::{BoxFuture, Disk, FatalHook};
use crate::error::FatalError;
use crate::log::journal::{JournalCheckpoint, Record};
use crate::log::rows::Rows;

/// Records to write to the database.
pub(crate) struct FlushRequest {
    pub(crate) records: Vec<Record>,
    /// Sequence number of the last group among the records.
    pub(crate) upto: u64,
    pub(crate) after_flush: AfterFlush,
}

/// The action to take after the records are written.
pub(crate) enum AfterFlush {
    Nothing,
    /// Sync, and release the segment for its next generation.
    Recycle {
        slot: usize,
    },
    /// Sync, and notify the sender.
    Sync(oneshot::Sender<()>),
    /// Sync, and close the database.
    Close(oneshot::Sender<io::Result<()>>),
}

/// A segment that is released for its next generation.
pub(crate) struct FreeSegment {
    pub(crate) generation: u64,
    /// Completes once the segment's contents and that generation are durable in the database, which
    /// a full disk delays. The segment must not be overwritten before.
    pub(crate) stored: BoxFuture<'static, io::Result<()>>,
}

impl FreeSegment {
    /// Returns a segment whose generation is durable already.
    pub(crate) fn now(generation: u64) -> Self {
        Self { generation, stored: Box::pin(async { Ok(()) }) }
    }
}

pub(crate) struct Flusher {
    pub(crate) rows: Arc<Rows>,
    /// Path of the database.
    pub(crate) path: PathBuf,
    pub(crate) checkpoint: JournalCheckpoint,
    pub(crate) requests: mpsc::UnboundedReceiver<FlushRequest>,
    /// Sends each released segment to the writer.
    pub(crate) recycled: mpsc::UnboundedSender<FreeSegment>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) fatal: Arc<dyn FatalHook>,
}

impl Flusher {
    /// Runs until it is asked to close, the writer is gone, or a write fails. On failure the
    /// writer's pending requests are dropped.
    pub(crate) async fn run(mut self) {
        while let Some(request) = self.requests.recv().await {
            let closing = match self.flush(request).await {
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

    async fn flush(
        &mut self,
        request: FlushRequest,
    ) -> io::Result<Option<oneshot::Sender<io::Result<()>>>> {
        let FlushRequest { records, upto, after_flush } = request;
        self.checkpoint.applied = upto;
        let durability = match &after_flush {
            AfterFlush::Nothing => Durability::None,
            AfterFlush::Sync(_) | AfterFlush::Close(_) => Durability::Immediate,
            AfterFlush::Recycle { slot } => {
                self.checkpoint.recycle_slot(*slot);
                Durability::Immediate
            }
        };
        if matches!(durability, Durability::Immediate) {
            let latency = self.disk.latency();
            if !latency.is_zero() {
                tokio::time::sleep(latency).await;
            }
        }
        self.rows.apply(&records, &self.checkpoint, durability)?;
        match after_flush {
            AfterFlush::Nothing => {}
            AfterFlush::Recycle { slot } => {
                let generation = self.checkpoint.generations[slot];
                let stored = self.disk.written(&self.path);
                drop(self.recycled.send(FreeSegment { generation, stored }));
            }
            AfterFlush::Sync(done) => drop(done.send(())),
            AfterFlush::Close(closed) => return Ok(Some(closed)),
        }
        Ok(None)
    }
}

impl Drop for Flusher {
    /// Releases the file lock, even if readers still hold `rows`.
    fn drop(&mut self) {
        self.rows.abandon();
    }
}
