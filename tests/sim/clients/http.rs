//! An HTTP client over simulated sockets. Most requests use their own connection.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::{Method, Request, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use proto::recordio::Decoder;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio::time::timeout;
use turmoil::net::TcpStream;

const OPERATION_ID: &str = "holdfast-operation-id";
const STREAM_ID: &str = "mesos-stream-id";

/// A complete HTTP response.
#[derive(Debug, Clone)]
pub(crate) struct HttpResponse {
    pub(crate) status: StatusCode,
    /// The leader's `host:port`, from a redirect.
    pub(crate) leader: Option<String>,
    /// The id of the accepted operation.
    pub(crate) operation_id: Option<String>,
    pub(crate) body: Bytes,
}

impl HttpResponse {
    /// Returns the ids of the accepted operations, for a single call or a transaction.
    pub(crate) fn operation_ids(&self) -> Vec<String> {
        let body = self.json().unwrap_or_default();
        let transaction_ids = body["operation_ids"].as_array().into_iter().flatten();
        let transaction_ids = transaction_ids.filter_map(|id| id.as_str().map(str::to_owned));
        self.operation_id.clone().into_iter().chain(transaction_ids).collect()
    }

    /// Formats the status and body on one line.
    pub(crate) fn text(&self) -> String {
        format!("{} {}", self.status, String::from_utf8_lossy(&self.body))
    }

    /// Parses the body as JSON.
    pub(crate) fn json(&self) -> Option<Value> {
        serde_json::from_slice(&self.body).ok()
    }
}

/// A request that can be sent more than once.
#[derive(Debug, Clone)]
pub(crate) struct HttpRequest {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) key: Option<String>,
    pub(crate) body: String,
}

impl HttpRequest {
    /// Builds a POST without an idempotency key.
    pub(crate) fn post(path: &str, body: &Value) -> Self {
        Self { method: Method::POST, path: path.to_owned(), key: None, body: body.to_string() }
    }

    /// Builds a GET.
    pub(crate) fn get(path: &str) -> Self {
        Self { method: Method::GET, path: path.to_owned(), key: None, body: String::new() }
    }
}

/// The result of sending a request. `NotSent` had no effect; `NoResponse` may have had one.
pub(crate) enum SendResult {
    Response(HttpResponse),
    NotSent,
    NoResponse,
}

/// Sends a request to a master and waits for the complete response.
pub(crate) async fn send(
    target: &str,
    http_request: &HttpRequest,
    time_limit: Duration,
) -> SendResult {
    send_with(target, http_request, None, time_limit).await
}

/// Like `send`, with an optional scheduler stream id.
pub(crate) async fn send_with(
    target: &str,
    http_request: &HttpRequest,
    stream_id: Option<&str>,
    time_limit: Duration,
) -> SendResult {
    let Ok(Ok(stream)) = timeout(time_limit, TcpStream::connect(target)).await else {
        return SendResult::NotSent;
    };
    match timeout(time_limit, exchange(stream, target, http_request, stream_id)).await {
        Ok(Ok(answer)) => SendResult::Response(answer),
        Ok(Err(_)) | Err(_) => SendResult::NoResponse,
    }
}

/// Sends a request on an open connection, and reads the response.
pub(crate) async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    target: &str,
    http_request: &HttpRequest,
    stream_id: Option<&str>,
) -> io::Result<HttpResponse> {
    let (response, _connection) = start_request(stream, target, http_request, stream_id).await?;
    read_response(response).await
}

/// A connection for one request after another.
pub(crate) struct KeptConnection {
    target: String,
    sender: http1::SendRequest<Full<Bytes>>,
    _connection: Connection,
}

impl KeptConnection {
    pub(crate) async fn open(target: &str) -> io::Result<Self> {
        let (sender, connection) = handshake(TcpStream::connect(target).await?).await?;
        Ok(Self { target: target.to_owned(), sender, _connection: connection })
    }

    pub(crate) async fn send(&mut self, http_request: &HttpRequest) -> io::Result<HttpResponse> {
        let request = build_request(&self.target, http_request, None)?;
        self.sender.ready().await.map_err(io::Error::other)?;
        read_response(self.sender.send_request(request).await.map_err(io::Error::other)?).await
    }
}

/// The event stream of a subscribed scheduler. Dropping it closes the connection.
pub(crate) struct Events {
    pub(crate) stream_id: String,
    body: Incoming,
    decoder: Decoder,
    unread: VecDeque<Bytes>,
    _connection: Connection,
}

impl Events {
    /// Sends a SUBSCRIBE. On failure, returns the master's response if there was one.
    pub(crate) async fn open(
        target: &str,
        http_request: &HttpRequest,
    ) -> Result<Self, Option<HttpResponse>> {
        let stream = TcpStream::connect(target).await.map_err(|_| None)?;
        let (response, connection) =
            start_request(stream, target, http_request, None).await.map_err(|_| None)?;
        let Some(stream_id) = response.headers().get(STREAM_ID) else {
            return Err(read_response(response).await.ok());
        };
        Ok(Self {
            stream_id: stream_id.to_str().unwrap().to_owned(),
            body: response.into_body(),
            decoder: Decoder::new(1 << 20),
            unread: VecDeque::new(),
            _connection: connection,
        })
    }

    /// Returns the next event, or `None` at the end of the stream. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<Value> {
        while self.unread.is_empty() {
            let bytes = self.body.frame().await?.ok()?.into_data().ok()?;
            self.unread.extend(self.decoder.push(&bytes).unwrap());
        }
        Some(serde_json::from_slice(&self.unread.pop_front()?).unwrap())
    }
}

/// The task that drives a connection; dropping it closes the connection.
type Connection = JoinSet<hyper::Result<()>>;

async fn start_request(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    target: &str,
    http_request: &HttpRequest,
    stream_id: Option<&str>,
) -> io::Result<(Response<Incoming>, Connection)> {
    let (mut sender, connection) = handshake(stream).await?;
    let request = build_request(target, http_request, stream_id)?;
    Ok((sender.send_request(request).await.map_err(io::Error::other)?, connection))
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> io::Result<(http1::SendRequest<Full<Bytes>>, Connection)> {
    let (sender, driver) =
        http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    let mut connection = Connection::new();
    connection.spawn(driver);
    Ok((sender, connection))
}

fn build_request(
    target: &str,
    http_request: &HttpRequest,
    stream_id: Option<&str>,
) -> io::Result<Request<Full<Bytes>>> {
    let mut request = Request::builder()
        .method(http_request.method.clone())
        .uri(&http_request.path)
        .header(header::HOST, target)
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::ACCEPT, "application/json");
    if let Some(key) = &http_request.key {
        request = request.header("idempotency-key", key).header("holdfast-key-note", key);
    }
    if let Some(stream_id) = stream_id {
        request = request.header(STREAM_ID, stream_id);
    }
    request.body(Full::new(Bytes::from(http_request.body.clone()))).map_err(io::Error::other)
}

async fn read_response(response: Response<Incoming>) -> io::Result<HttpResponse> {
    let (head, body) = response.into_parts();
    let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
    let text = |name: &str| head.headers.get(name)?.to_str().ok().map(str::to_owned);
    let leader = text("location").and_then(|location| {
        let rest = location.strip_prefix("//")?;
        Some(rest.split('/').next()?.to_owned())
    });
    Ok(HttpResponse { status: head.status, leader, operation_id: text(OPERATION_ID), body })
}
