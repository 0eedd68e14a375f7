//! Accepts connections on the agent's port, with TLS, client timeouts and graceful shutdown.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use edge::capacity::{self, Budget, Slot, Upload};
use edge::timeouts::{HEAD_TIME_MAX, SlowClientGuard};
use edge::{keepalive, libprocess, timeouts};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use tls::join::Holder;
use tls::{Stream, Tls};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Duration, timeout};
use tracing::debug;

use super::v0::Executors;
use super::{Server, dispatch, is_piped, route};

/// Time for open requests to finish at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// The memory for all requests and responses in progress.
const BUDGET_BYTES: usize = 240 << 20;
/// Number of bytes peeked to classify a connection; enough for the longest executor API path.
const PEEK_BYTES: usize = 48;

/// The kind of client on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Client {
    /// A local executor. It calls rarely and treats a closed connection as an agent failure, so it
    /// gets no idle timeout.
    Executor,
    /// Likewise, but it uses the v0 protocol.
    V0Executor,
    /// A master of a self-managed cluster, according to its verified certificate.
    Master,
    Other,
}

/// Serves HTTP, or HTTPS if `tls` is set, until `stop` becomes true. Then drains open requests.
pub(crate) async fn serve(
    listener: TcpListener,
    tls: Option<Tls>,
    server: Arc<Server>,
    mut stop: watch::Receiver<bool>,
) {
    let graceful = GracefulShutdown::new();
    let budget = Budget::new(BUDGET_BYTES);
    let mut connections = JoinSet::new();
    let executors = Executors::new(Arc::clone(&server), tls.clone());
    connections.spawn(Arc::clone(&executors).reconnect());
    loop {
        let accepted = tokio::select! {
            accepted = tls::connect::accept(&listener) => accepted,
            Some(_) = connections.join_next() => continue,
            _ = stop.wait_for(|is_stopped| *is_stopped) => break,
        };
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                capacity::accept_failed(&error).await;
                continue;
            }
        };
        let Ok(slot) = Slot::accept().await else { continue };
        let capacity = budget.client(peer.ip(), slot);
        let (watcher, tls, server) = (graceful.watcher(), tls.clone(), Arc::clone(&server));
        let (mut stop, executors) = (stop.clone(), Arc::clone(&executors));
        connections.spawn(async move {
            let opening = Box::pin(async {
                if tls.is_some() && libprocess::is_unencrypted(&stream).await {
                    executors.refuse_unencrypted(stream, peer).await;
                    return None;
                }
                open(stream, peer, tls).await
            });
            let opened = tokio::select! {
                opened = opening => opened,
                () = capacity.slot.closed() => None,
                _ = stop.wait_for(|is_stopped| *is_stopped) => None,
            };
            if let Some((stream, client)) = opened {
                serve_connection(stream, client, capacity, peer, server, executors, watcher).await;
            }
        });
    }
    drop(listener);
    if timeout(DRAIN_TIMEOUT, graceful.shutdown()).await.is_err() {
        debug!("drain timed out; closing open connections");
    }
    connections.shutdown().await;
}

/// Completes the handshake and classifies the client. Returns `None` if it sends nothing in time.
async fn open(stream: TcpStream, peer: SocketAddr, tls: Option<Tls>) -> Option<(Stream, Client)> {
    if let Err(error) = stream.set_nodelay(true) {
        debug!(%error, "connection without TCP_NODELAY");
    }
    let is_local =
        peer.ip().is_loopback() || stream.local_addr().ok()?.ip().to_canonical() == peer.ip();
    if !is_local && let Err(error) = keepalive::enable(&stream) {
        debug!(%error, "cannot enable TCP keepalive");
    }
    let mut stream = match tls {
        None => Stream::from(stream),
        Some(tls) => tls.accept(stream, peer).await?,
    };
    let mut first = [0; PEEK_BYTES];
    let length = timeout(HEAD_TIME_MAX, stream.peek(&mut first)).await.ok()?.ok()?;
    if stream.leaf().is_some_and(|it| it.holder == Holder::Master) {
        return Some((stream, Client::Master));
    }
    Some((stream, if is_local { Client::of(&first[..length]) } else { Client::Other }))
}

impl Client {
    /// Classifies a local client by its first bytes.
    fn of(first_bytes: &[u8]) -> Self {
        let path = first_bytes.split(|byte| b" ?".contains(byte)).nth(1);
        match path.and_then(|path| str::from_utf8(path).ok()).map(route) {
            Some("/api/v1/executor") => Self::Executor,
            _ if libprocess::starts_message(first_bytes) => Self::V0Executor,
            Some(_) | None => Self::Other,
        }
    }
}

async fn serve_connection(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    client: Client,
    capacity: Arc<capacity::Client>,
    peer: SocketAddr,
    server: Arc<Server>,
    executors: Arc<Executors>,
    watcher: Watcher,
) {
    if matches!(client, Client::Executor | Client::V0Executor) {
        capacity.slot.begin_use();
    }
    let closed = capacity.slot.closed();
    let guard = SlowClientGuard::default();
    let request_guard = guard.clone();
    let service = service_fn(move |request: axum::http::Request<Incoming>| {
        request_guard.record_request();
        let (server, request_guard, version) =
            (Arc::clone(&server), request_guard.clone(), request.version());
        let (executors, call) = (Arc::clone(&executors), capacity.call());
        async move {
            let count = |body| Upload::Whole.count(&call, body);
            if libprocess::is_message(&request) {
                let response = Box::pin(executors.handle(request.map(count), peer)).await;
                return Ok(call.finish(response));
            }
            let is_piped = is_piped(request.uri().path());
            let mut request = if is_piped { request.map(Body::new) } else { request.map(count) };
            request.extensions_mut().insert(peer);
            request.extensions_mut().insert(client);
            request.extensions_mut().insert(call.clone());
            let response = call.finish(dispatch(&server, request).await);
            Ok::<_, Infallible>(request_guard.watch(response, version))
        }
    });
    let mut builder = timeouts::server();
    if client == Client::Executor {
        builder.http1().header_read_timeout(None);
    } else if client == Client::V0Executor {
        libprocess::configure(&mut builder);
    }
    let connection = builder.serve_connection(TokioIo::new(stream), service).into_owned();
    let result = tokio::select! {
        result = watcher.watch(connection) => result,
        why = guard.timed_out() => Err(why.into()),
        () = closed => Err("other clients need its descriptor or memory".into()),
    };
    if let Err(error) = result {
        debug!(%error, "connection ended");
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Sends `request` and returns the response once the server closes the connection, or `None` if
    /// it is still open after an hour of paused time.
    async fn response_until_closed(request: &str) -> Option<String> {
        let (mut client_end, server_end) = tokio::io::duplex(1 << 16);
        client_end.write_all(request.as_bytes()).await.unwrap();
        let (graceful, server) = (GracefulShutdown::new(), super::super::tests::server(None));
        let client = Client::of(request.as_bytes());
        let (server, peer) = (Arc::new(server), SocketAddr::from(([127, 0, 0, 1], 1)));
        let (executors, watcher) = (Executors::new(Arc::clone(&server), None), graceful.watcher());
        let capacity = Budget::new(BUDGET_BYTES).client(peer.ip(), Slot::default());
        tokio::spawn(serve_connection(
            server_end, client, capacity, peer, server, executors, watcher,
        ));
        let mut received = Vec::new();
        timeout(Duration::from_secs(3_600), client_end.read_to_end(&mut received))
            .await
            .ok()?
            .unwrap();
        Some(String::from_utf8_lossy(&received).into_owned())
    }

    #[tokio::test(start_paused = true)]
    async fn slow_clients_lose_their_connection() {
        for request in [
            "P",
            "PRI * HT",
            "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
            "GET /state HTTP/1.1\r\nHo",
            "GET /health HTTP/1.1\r\n\r\n",
            "POST /api/v1/executor HTTP/1.1\r\nHo",
        ] {
            assert!(response_until_closed(request).await.is_some(), "{request}");
        }
        let late = response_until_closed("POST /api/v1 HTTP/1.1\r\nContent-Length: 20\r\n\r\n{")
            .await
            .unwrap();
        assert!(late.starts_with("HTTP/1.1 400") && late.ends_with("in time"), "{late}");
    }

    #[tokio::test(start_paused = true)]
    async fn an_executor_keeps_its_connection_between_calls() {
        for prefix in ["", "/slave(1)", "/slave%281%29"] {
            let request = format!("POST {prefix}/api/v1/executor HTTP/1.1\r\n\r\n");
            assert_eq!(response_until_closed(&request).await, None, "{request}");
        }
        let message = "POST /slave(1)/mesos.internal.StatusUpdateMessage HTTP/1.1\r\n\r\n";
        assert_eq!(response_until_closed(message).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_client_loses_its_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _silent = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, peer) = listener.accept().await.unwrap();
        assert!(timeout(2 * HEAD_TIME_MAX, open(stream, peer, None)).await.unwrap().is_none());
    }
}
