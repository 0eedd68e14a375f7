//! The `--zk-listen` listener. Each connection is a task that handles one request at a time, so a
//! client that does not read its responses is not read from either.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use edge::capacity::{self, Slot};
use edge::keepalive;
use futures::{SinkExt, StreamExt};
use proto::zk::{Call, Connect, Reply, Request};
use raft::adapter::runtime::random;
use tls::{Stream, Tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::codec::{Framed, FramedParts, LengthDelimitedCodec};
use tokio_util::sync::CancellationToken;

use super::leader_info;
use super::password::{AcceptedSession, SessionScope};
use super::session::Session;
use super::tree::{Leader, TreeVersion};
use crate::leader::Handle;

/// The maximum number of connections. Further ones are closed immediately.
const CONNECTIONS_MAX: usize = 4096;
/// The timeout for the connect request.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);
/// The maximum size of a connect request. A typical one has 45 bytes.
const HANDSHAKE_BYTES_MAX: usize = 256;
/// The maximum size of a request. The largest in practice is `SetWatches`.
const REQUEST_BYTES_MAX: usize = 16 * 1024;
/// How long a master without a leader keeps its clients. Disconnecting makes them try another
/// master, which may know one.
const LEADERLESS_TIME_MAX: Duration = Duration::from_secs(2);

/// The supported four-letter commands and their responses. They replace the first frame.
const FOUR_LETTER_COMMANDS: [(&[u8; 4], &[u8]); 2] = [(b"ruok", b"imok"), (b"isro", b"rw")];

type Frames = Framed<Stream, LengthDelimitedCodec>;

/// A running listener.
pub(crate) struct Server {
    stop: CancellationToken,
    accept_task: JoinHandle<()>,
}

impl Server {
    /// Serves clients on `listener` until [`Server::shutdown`].
    pub(crate) fn start(listener: TcpListener, tls: Option<Tls>, handle: Handle) -> Self {
        let stop = CancellationToken::new();
        let accept_task = tokio::spawn(accept(listener, tls, handle, stop.clone()));
        Self { stop, accept_task }
    }

    /// Closes all connections. Their clients reconnect to another master.
    pub(crate) async fn shutdown(self) {
        self.stop.cancel();
        if let Err(error) = self.accept_task.await {
            tracing::error!(%error, "the zk:// listener task failed");
        }
    }
}

async fn accept(listener: TcpListener, tls: Option<Tls>, handle: Handle, stop: CancellationToken) {
    let (sender, leader) = watch::channel(None);
    let mut tasks = JoinSet::new();
    tasks.spawn(leader_info::publish(handle.clone(), sender));
    // Sessions are never idle, and must leave descriptors for the API.
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX.min(capacity::connections_max() / 4)));
    loop {
        // All branches are cancel-safe.
        tokio::select! {
            accepted = tls::connect::accept(&listener) => match accepted {
                Ok((stream, peer)) => {
                    let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
                        tracing::debug!(%peer, "zk:// connection limit reached");
                        continue;
                    };
                    let Ok(slot) = Slot::open().await else { continue };
                    let (tls, handle, leader) = (tls.clone(), handle.clone(), leader.clone());
                    tasks.spawn(async move {
                        if let Err(error) = serve(stream, peer, tls, &handle, leader).await {
                            tracing::debug!(%peer, %error, "a connection for zk:// ended");
                        }
                        drop((permit, slot));
                    });
                }
                Err(error) => capacity::accept_failed(&error).await,
            },
            Some(_) = tasks.join_next() => {}
            () = stop.cancelled() => break,
        }
    }
    tasks.shutdown().await;
}

/// Serves a connection until it closes.
async fn serve(
    stream: TcpStream,
    peer: SocketAddr,
    tls: Option<Tls>,
    handle: &Handle,
    mut leader: watch::Receiver<Option<Leader>>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    keepalive::enable(&stream)?;
    let mut stream = match tls {
        None => Stream::from(stream),
        Some(tls) => tls.accept(stream, peer).await.ok_or(io::ErrorKind::ConnectionAborted)?,
    };
    let connecting = async {
        let mut first = [0; 4];
        stream.read_exact(&mut first).await?;
        if let Some((_, answer)) = FOUR_LETTER_COMMANDS.iter().find(|(word, _)| **word == first) {
            stream.write_all(answer).await?;
            stream.shutdown().await?;
            return Ok(None);
        }
        handshake(stream, first, handle, &mut leader).await
    };
    let connected = with_timeout(HANDSHAKE_TIME_MAX, Box::pin(connecting)).await?;
    let Some((mut frames, admitted, mut session)) = connected else { return Ok(()) };
    let mut last_request_at = Instant::now();
    let mut leader_changed_at = Instant::now();
    loop {
        let has_leader = leader.borrow().is_some();
        // All branches are cancel-safe: a partly read frame stays in the buffer.
        let (replies, is_last) = tokio::select! {
            frame = frames.next() => {
                let Some(frame) = frame else { return Ok(()) };
                last_request_at = Instant::now();
                let call = Call::decode(&frame?).map_err(io::Error::other)?;
                let is_last = call.request == Request::Close;
                (session.handle(call), is_last)
            }
            changed = leader.changed() => {
                changed.map_err(io::Error::other)?;
                leader_changed_at = Instant::now();
                (session.leader_changed(leader.borrow_and_update().as_ref()), false)
            }
            () = sleep_until(last_request_at + admitted.timeout) => return Ok(()),
            () = sleep_until(leader_changed_at + LEADERLESS_TIME_MAX), if !has_leader => {
                return Ok(());
            }
        };
        with_timeout(admitted.timeout, send(&mut frames, &replies)).await?;
        if is_last {
            return Ok(());
        }
    }
}

/// Handles the connect request, whose `first` bytes are already read. Returns `None` if the client
/// disconnected or its session has expired.
async fn handshake(
    stream: Stream,
    first: [u8; 4],
    handle: &Handle,
    leader: &mut watch::Receiver<Option<Leader>>,
) -> io::Result<Option<(Frames, AcceptedSession, Session)>> {
    let mut parts = FramedParts::new::<Bytes>(stream, codec(HANDSHAKE_BYTES_MAX));
    parts.read_buf = BytesMut::from(&first[..]);
    let mut frames = Framed::from_parts(parts);
    let Some(frame) = frames.next().await else { return Ok(None) };
    let connect = Connect::decode(&frame?).map_err(io::Error::other)?;
    let Some((cluster_id, incarnation)) = handle.cluster() else {
        return Err(io::Error::other("the cluster is not formed"));
    };
    let scope = SessionScope { cluster_id, incarnation };
    // Never 0, which requests a new session.
    let fresh_id = (random() >> 2).cast_signed() + 1;
    let (connected, admitted) = scope.admit(&connect, fresh_id);
    let Some(admitted) = admitted else {
        frames.send(connected.encode()).await?;
        return Ok(None);
    };
    let session = with_timeout(LEADERLESS_TIME_MAX, open(admitted.version, leader)).await?;
    frames.send(connected.encode()).await?;
    *frames.codec_mut() = codec(REQUEST_BYTES_MAX);
    Ok(Some((frames, admitted, session)))
}

/// Opens a session once this master knows as much as its client. During an election, waiting is
/// quicker than the client's backoff.
async fn open(
    version: TreeVersion,
    leader: &mut watch::Receiver<Option<Leader>>,
) -> io::Result<Session> {
    loop {
        let session = Session::new(version, leader.borrow_and_update().as_ref());
        if let Some(session) = session {
            return Ok(session);
        }
        leader.changed().await.map_err(io::Error::other)?;
    }
}

fn codec(bytes_max: usize) -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder().max_frame_length(bytes_max).new_codec()
}

async fn send(frames: &mut Frames, replies: &[Reply]) -> io::Result<()> {
    for reply in replies {
        frames.feed(reply.encode()).await?;
    }
    SinkExt::<Bytes>::flush(frames).await
}

async fn with_timeout<T>(
    time_max: Duration,
    job: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    timeout(time_max, job).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}
