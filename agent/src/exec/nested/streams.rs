//! The agent's ends of a nested container's pipes or terminal. The slowest reader of the output
//! sets the command's pace, so nothing is dropped and little is buffered.

use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::fchown;
use std::sync::Arc;

use axum::body::Bytes;
use parking_lot::Mutex;
use rustix::io::ioctl_fionbio;
use rustix::pty::{self, OpenptFlags};
use rustix::termios::{Winsize, tcsetwinsize};
use tokio::io::Interest;
use tokio::net::unix::pipe::{Receiver, Sender};
use tokio::sync::{mpsc, watch};

use super::Exit;

/// Maximum size of a chunk: the default capacity of a pipe.
const CHUNK_BYTES: usize = 64 << 10;
/// Number of chunks that wait for one reader.
const QUEUED_CHUNKS_MAX: usize = 4;
/// Amount of recent output that a new reader receives first.
const RECENT_BYTES_MAX: usize = 64 << 10;
/// Maximum number of chunks in that output.
const RECENT_CHUNKS_MAX: usize = 1024;
/// Maximum number of readers of one container.
const READERS_MAX: usize = 16;
/// Amount of output that is read after the exit: the largest capacity of a pipe. A daemon that the
/// task's init process adopted could write forever.
const BYTES_AFTER_EXIT_MAX: usize = 1 << 20;

/// One of the two output streams. A terminal has only `Stdout`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stream {
    Stdout,
    Stderr,
}

/// A piece of output.
#[derive(Debug, Clone)]
pub(crate) struct Chunk {
    pub(crate) stream: Stream,
    pub(crate) bytes: Bytes,
}

/// The size of a terminal, in characters.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WindowSize {
    pub(crate) rows: u16,
    pub(crate) columns: u16,
}

pub(super) type Readers = Vec<(Stream, Receiver)>;

/// Creates a terminal or three pipes. Returns the agent's ends, and the command's. The latter
/// belong to `uid`, since only their owner can reopen them as `/dev/stdout`.
pub(super) fn open(
    terminal: Option<WindowSize>,
    uid: u32,
) -> io::Result<(Input, Readers, [OwnedFd; 3])> {
    let (input, readers, stdio): (OwnedFd, Vec<(Stream, OwnedFd)>, [OwnedFd; 3]) =
        if terminal.is_some() {
            let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
            let master = pty::openpt(flags)?;
            pty::unlockpt(&master)?;
            let slave = pty::ioctl_tiocgptpeer(&master, flags)?;
            let stdio = [slave.try_clone()?, slave.try_clone()?, slave];
            (master.try_clone()?, vec![(Stream::Stdout, master)], stdio)
        } else {
            let ((stdin, input), (out, stdout), (err, stderr)) =
                (io::pipe()?, io::pipe()?, io::pipe()?);
            let readers = vec![(Stream::Stdout, out.into()), (Stream::Stderr, err.into())];
            (input.into(), readers, [stdin.into(), stdout.into(), stderr.into()])
        };
    stdio.iter().try_for_each(|fd| fchown(fd, Some(uid), None))?;
    // The pipe types only need a non-blocking descriptor, so they serve for a terminal too.
    ioctl_fionbio(&input, true)?;
    let input =
        Input { fd: Sender::from_owned_fd_unchecked(input)?, is_terminal: terminal.is_some() };
    terminal.map_or(Ok(()), |size| input.resize(size))?;
    let readers = readers.into_iter().map(|(stream, fd)| -> io::Result<_> {
        ioctl_fionbio(&fd, true)?;
        Ok((stream, Receiver::from_owned_fd_unchecked(fd)?))
    });
    Ok((input, readers.collect::<io::Result<_>>()?, stdio))
}

/// The standard input of a container.
#[derive(Debug)]
pub(crate) struct Input {
    fd: Sender,
    pub(crate) is_terminal: bool,
}

impl Input {
    /// Writes all bytes, waiting for the command to read them.
    pub(crate) async fn write(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            // A terminal that has hung up stays ready, although writes to it would block.
            if self.fd.ready(Interest::WRITABLE).await?.is_write_closed() {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            match self.fd.try_write(bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => bytes = &bytes[written?..],
            }
        }
        Ok(())
    }

    /// Resizes the terminal, which sends SIGWINCH to its foreground processes.
    pub(crate) fn resize(&self, WindowSize { rows, columns }: WindowSize) -> io::Result<()> {
        let size = Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
        Ok(tcsetwinsize(&self.fd, size)?)
    }
}

/// One reader's view of the output.
#[derive(Debug)]
pub(crate) struct Subscription {
    recent: VecDeque<Chunk>,
    future: mpsc::Receiver<Chunk>,
}

impl Subscription {
    /// Returns the next chunk, or `None` after the container has ended. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<Chunk> {
        match self.recent.pop_front() {
            None => self.future.recv().await,
            recent => recent,
        }
    }

    pub(super) fn blocking_next(&mut self) -> Option<Chunk> {
        self.recent.pop_front().or_else(|| self.future.blocking_recv())
    }
}

/// Distributes a container's output to its readers.
#[derive(Debug, Default)]
pub(super) struct Output(Mutex<Shared>);

#[derive(Debug, Default)]
struct Shared {
    recent: VecDeque<Chunk>,
    recent_bytes: usize,
    readers: Vec<mpsc::Sender<Chunk>>,
    has_ended: bool,
}

impl Output {
    /// Returns the output with its first reader.
    pub(super) fn new() -> (Arc<Self>, Subscription) {
        let (sender, future) = mpsc::channel(QUEUED_CHUNKS_MAX);
        let shared = Shared { readers: vec![sender], ..Shared::default() };
        (Arc::new(Self(Mutex::new(shared))), Subscription { recent: VecDeque::new(), future })
    }

    pub(super) fn subscribe(&self) -> Option<Subscription> {
        let mut shared = self.0.lock();
        shared.readers.retain(|reader| !reader.is_closed());
        if shared.readers.len() >= READERS_MAX {
            return None;
        }
        let (sender, future) = mpsc::channel(QUEUED_CHUNKS_MAX);
        if !shared.has_ended {
            shared.readers.push(sender);
        }
        Some(Subscription { recent: shared.recent.clone(), future })
    }

    /// Spawns a task that distributes the output. It ends the subscriptions only after the exit,
    /// because a command may close its output and run on.
    pub(super) fn pump(self: &Arc<Self>, readers: Readers, exit: &watch::Sender<Option<Exit>>) {
        let (output, mut exit) = (Arc::clone(self), exit.subscribe());
        tokio::spawn(async move {
            let copies =
                readers.into_iter().map(|(stream, fd)| output.copy(stream, fd, exit.clone()));
            let files = futures::future::join_all(copies.collect::<Vec<_>>()).await;
            let _dropped = exit.wait_for(Option::is_some).await.is_ok();
            drop(files);
            let mut shared = output.0.lock();
            shared.has_ended = true;
            shared.readers.clear();
        });
    }

    /// Copies one stream and returns its descriptor: closing a terminal would hang it up.
    async fn copy(
        &self,
        stream: Stream,
        fd: Receiver,
        mut exit: watch::Receiver<Option<Exit>>,
    ) -> Receiver {
        let (mut buffer, mut bytes_after_exit) = (vec![0; CHUNK_BYTES], 0);
        while bytes_after_exit < BYTES_AFTER_EXIT_MAX {
            let has_exited = exit.borrow_and_update().is_some();
            // After the exit the kernel is asked directly: the runtime may not have seen the data.
            let read = if has_exited {
                rustix::io::read(&fd, buffer.as_mut_slice()).map_err(io::Error::from)
            } else {
                fd.try_read(&mut buffer)
            };
            match read.map_err(|error| error.kind()) {
                Err(io::ErrorKind::WouldBlock) if !has_exited => tokio::select! {
                    Ok(()) = fd.readable() => {}
                    changed = exit.changed() => if changed.is_err() { break },
                },
                // A terminal reports EIO when no process has it open.
                Ok(0) | Err(_) => break,
                Ok(length) => {
                    bytes_after_exit += if has_exited { length } else { 0 };
                    let bytes = Bytes::copy_from_slice(&buffer[..length]);
                    self.publish(Chunk { stream, bytes }).await;
                }
            }
        }
        fd
    }

    async fn publish(&self, chunk: Chunk) {
        let readers = {
            let mut shared = self.0.lock();
            shared.recent_bytes += chunk.bytes.len();
            shared.recent.push_back(chunk.clone());
            while shared.recent_bytes > RECENT_BYTES_MAX || shared.recent.len() > RECENT_CHUNKS_MAX
            {
                let dropped = shared.recent.pop_front().map_or(0, |oldest| oldest.bytes.len());
                shared.recent_bytes -= dropped;
            }
            shared.readers.clone()
        };
        for reader in readers {
            let _gone = reader.send(chunk.clone()).await;
        }
        // Without readers nothing above yields.
        tokio::task::consume_budget().await;
    }
}
