//! Appends numbered events to the run's log file and notifies connected agents.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rustix::fs::FallocateFlags;

use crate::exec::protocol::{ALIVE, EventKind, NEW_EVENTS};
use crate::exec::records;
use crate::exec::run_dir::EVENT_LOG_FILE;

/// Delay before retrying a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Space reserved for records, so that the end of a task that filled the disk can be reported.
const RESERVED_BYTES: u64 = 16 << 10;

/// The writer of a supervisor's event log.
pub(super) struct EventLog {
    file: File,
    /// Bytes of whole records in the file.
    length: u64,
    number: u64,
    /// Records that could not be written.
    pending: Vec<u8>,
    retry_at: Option<Instant>,
    listeners: Vec<UnixStream>,
    /// Whether a notification did not fit an agent's socket buffer.
    is_agent_behind: bool,
}

impl EventLog {
    pub(super) fn open(run: &Path) -> io::Result<Self> {
        let file = File::options()
            .create_new(true)
            .append(true)
            .mode(0o600)
            .open(run.join(EVENT_LOG_FILE))?;
        let (pending, listeners) = (Vec::new(), Vec::new());
        Ok(Self {
            file,
            length: 0,
            number: 0,
            pending,
            retry_at: None,
            listeners,
            is_agent_behind: false,
        })
    }

    /// Adds an agent connection to notify of new events.
    pub(super) fn add_listener(&mut self, stream: UnixStream) {
        // Use a short timeout, so that an agent that does not read cannot block the supervisor.
        if stream.set_nonblocking(false).is_ok()
            && stream.set_write_timeout(Some(Duration::from_millis(10))).is_ok()
        {
            // Notify at once: the agent may have missed recent events.
            let mut stream = stream;
            if stream.write(&[NEW_EVENTS]).is_ok() {
                self.listeners.push(stream);
            }
        }
    }

    /// Appends the events with one write, and syncs if any of them is terminal.
    pub(super) fn append(&mut self, events: Vec<EventKind>) {
        if events.is_empty() {
            return;
        }
        let at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let at = u64::try_from(at.as_nanos()).unwrap_or(u64::MAX);
        let is_final = events.iter().any(super::is_final);
        for kind in events {
            self.number += 1;
            self.pending.extend(records::encode(self.number, at, kind).unwrap_or_default());
        }
        self.write(is_final);
    }

    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    pub(super) fn retry(&mut self) {
        if self.retry_at.is_some_and(|at| at <= Instant::now()) {
            self.write(true);
        }
    }

    /// Retries until all pending events are written. A full disk may get space again.
    pub(super) fn finish(&mut self) {
        while !self.pending.is_empty() {
            std::thread::sleep(RETRY_DELAY);
            self.write(true);
        }
    }

    fn write(&mut self, is_final: bool) {
        let written = self.file.write_all(&self.pending);
        let synced = written.and_then(|()| if is_final { self.file.sync_data() } else { Ok(()) });
        if synced.is_err() {
            // A partial record would hide all later ones. If truncating fails, the next attempt may
            // succeed. It also frees the reserved space, so it is done only if needed.
            if !self.file.metadata().is_ok_and(|metadata| metadata.len() == self.length) {
                let _truncated = self.file.set_len(self.length);
            }
            self.retry_at = Some(Instant::now() + RETRY_DELAY);
            return;
        }
        self.length += self.pending.len() as u64;
        self.pending.clear();
        // Best effort: the disk may be full already, and not every file system can reserve.
        let _reserved = rustix::fs::fallocate(
            &self.file,
            FallocateFlags::KEEP_SIZE,
            self.length,
            RESERVED_BYTES,
        );
        self.retry_at = None;
        self.notify(NEW_EVENTS);
    }

    /// Sends a byte to the connected agents, and drops closed connections.
    fn notify(&mut self, byte: u8) {
        self.listeners.retain_mut(|listener| {
            let written = listener.write(&[byte]);
            self.is_agent_behind |= written.is_err();
            written.err().is_none_or(|error| error.kind() == io::ErrorKind::WouldBlock)
        });
    }

    /// Shows the agent that the supervisor is not blocked. Any byte does that.
    pub(super) fn confirm_alive(&mut self) {
        let byte = if std::mem::take(&mut self.is_agent_behind) { NEW_EVENTS } else { ALIVE };
        self.notify(byte);
    }
}
