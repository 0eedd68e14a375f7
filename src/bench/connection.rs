//! An HTTP/1.1 connection that sends prebuilt requests, without pooling, redirects or retries.
//! Measured requests use it instead of the `client` crate, so that no failure is hidden and the
//! load generator takes little CPU time from the masters.

use std::io;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{AUTHORIZATION, CONNECTION, CONTENT_TYPE, HOST};
use hyper::http::request::Builder;
use hyper::{HeaderMap, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// Maximum size of a response body.
const BODY_BYTES_MAX: usize = 256 << 20;

/// A request that can be sent repeatedly, or the reason why it is invalid.
#[derive(Debug, Clone)]
pub(super) struct Request(Result<hyper::Request<Full<Bytes>>, String>);

/// Builds requests with the caller's credentials.
#[derive(Debug, Clone, Default)]
pub(super) struct Identity {
    /// The value of `Authorization`, if the masters ask for one.
    pub(super) authorization: Option<String>,
}

impl Identity {
    /// Builds a GET request.
    pub(super) fn get(&self, address: &str, path: &str) -> Request {
        self.finish(hyper::Request::get(path).header(HOST, address), "")
    }

    /// Builds a JSON POST request, with an optional idempotency key.
    pub(super) fn post(&self, address: &str, path: &str, key: Option<&str>, body: &str) -> Request {
        let mut head = hyper::Request::post(path)
            .header(HOST, address)
            .header(CONTENT_TYPE, "application/json");
        if let Some(key) = key {
            head = head.header("idempotency-key", key);
        }
        self.finish(head, body)
    }

    fn finish(&self, mut head: Builder, body: &str) -> Request {
        if let Some(authorization) = &self.authorization {
            head = head.header(AUTHORIZATION, authorization);
        }
        Request(head.body(Full::from(body.to_owned())).map_err(|error| error.to_string()))
    }
}

/// A connection that carries one request at a time.
pub(super) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    /// The task that drives the socket, aborted on drop.
    _driver: JoinSet<hyper::Result<()>>,
}

/// A complete response.
pub(super) struct HttpResponse {
    /// The status.
    pub(super) status: u16,
    /// Whether the server closes the connection after it.
    pub(super) closes_connection: bool,
    headers: HeaderMap,
    /// The body.
    pub(super) body: Bytes,
}

impl HttpResponse {
    /// `host:port` of the `Location`.
    pub(super) fn leader(&self) -> Option<String> {
        client::redirect_target(&self.headers)
    }

    /// Formats the status and the start of the body for error messages.
    pub(super) fn text(&self) -> String {
        let text = String::from_utf8_lossy(&self.body[..self.body.len().min(200)]);
        format!("{} {}", self.status, text.lines().next().unwrap_or_default())
    }
}

impl Connection {
    /// Connects to `address`.
    ///
    /// # Errors
    /// Fails if the connection cannot be established.
    pub(super) async fn open(address: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        let mut driver = JoinSet::new();
        driver.spawn(connection);
        Ok(Self { sender, _driver: driver })
    }

    /// Sends a request and returns the response as soon as its head has arrived.
    async fn send(&mut self, request: &Request) -> io::Result<Response<Incoming>> {
        let request = request.0.clone().map_err(io::Error::other)?;
        self.sender.ready().await.map_err(io::Error::other)?;
        self.sender.send_request(request).await.map_err(io::Error::other)
    }

    /// Sends a request and reads its whole response.
    ///
    /// # Errors
    /// Fails if the request is invalid, the connection breaks, or the body exceeds 256 MiB.
    pub(super) async fn exchange(&mut self, request: &Request) -> io::Result<HttpResponse> {
        let (head, body) = self.send(request).await?.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await.map_err(io::Error::other)?;
        let connection = head.headers.get(CONNECTION);
        Ok(HttpResponse {
            status: head.status.as_u16(),
            closes_connection: connection
                .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close")),
            headers: head.headers,
            body: body.to_bytes(),
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    async fn exchange_with(text: &'static str) -> io::Result<(u16, bool, Option<String>, Vec<u8>)> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = vec![0; 1024];
            let read = stream.read(&mut request).await.unwrap();
            stream.write_all(text.as_bytes()).await.unwrap();
            String::from_utf8(request[..read].to_vec()).unwrap()
        });
        let mut connection = Connection::open(&address).await.unwrap();
        let identity = Identity { authorization: Some("Basic eDp5".to_owned()) };
        let request = identity.post(&address, "/x", Some("k"), "{}");
        let response = connection.exchange(&request).await.map(|response| {
            (response.status, response.closes_connection, response.leader(), response.body.to_vec())
        });
        let sent = server.await.unwrap();
        assert!(sent.contains("\r\nauthorization: Basic eDp5\r\n"), "{sent}");
        assert!(sent.contains("\r\nidempotency-key: k\r\n"), "{sent}");
        response
    }

    #[tokio::test]
    async fn responses_are_parsed() {
        let accepted = "HTTP/1.1 202 Accepted\r\netag: \"5\"\r\nContent-Length: 0\r\n\r\n";
        assert_eq!(exchange_with(accepted).await.unwrap(), (202, false, None, Vec::new()));
        let moved = "HTTP/1.1 307 Temporary Redirect\r\nlocation: //a:1/master/x\r\n\
                     connection: close\r\ncontent-length: 3\r\n\r\nabc";
        let leader = Some("a:1".to_owned());
        assert_eq!(exchange_with(moved).await.unwrap(), (307, true, leader, b"abc".to_vec()));
    }

    #[tokio::test]
    async fn invalid_responses_are_errors() {
        for text in ["SSH-2.0-OpenSSH\r\n\r\n", "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nabc"] {
            assert!(exchange_with(text).await.is_err(), "{text}");
        }
    }
}
