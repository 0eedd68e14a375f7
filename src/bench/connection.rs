//! A minimal HTTP/1.1 connection: requests are prebuilt bytes and responses are parsed in place. A
//! library client uses more CPU time than the masters that it would measure.

use std::io;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Maximum size of a response head.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// Maximum size of a response body.
const BODY_BYTES_MAX: usize = 256 << 20;
/// Initial buffer size, enough for a typical response.
const BUFFER_BYTES: usize = 4 << 10;

/// Builds requests with the caller's credentials.
#[derive(Debug, Clone, Default)]
pub(super) struct Identity {
    /// The value of `Authorization`, if the masters ask for one.
    pub(super) authorization: Option<String>,
}

impl Identity {
    /// Serializes a GET request.
    pub(super) fn get(&self, address: &str, path: &str) -> Vec<u8> {
        let mut text = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\n");
        self.end_head(&mut text);
        text.into_bytes()
    }

    /// Serializes a JSON POST request, with an optional idempotency key.
    pub(super) fn post(&self, address: &str, path: &str, key: Option<&str>, body: &str) -> Vec<u8> {
        let mut text = format!(
            "POST {path} HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n",
            body.len()
        );
        if let Some(key) = key {
            text.push_str(&format!("Idempotency-Key: {key}\r\n"));
        }
        self.end_head(&mut text);
        text.push_str(body);
        text.into_bytes()
    }

    fn end_head(&self, text: &mut String) {
        if let Some(authorization) = &self.authorization {
            text.push_str(&format!("Authorization: {authorization}\r\n"));
        }
        text.push_str("\r\n");
    }
}

/// A connection that carries one request at a time.
pub(super) struct Connection {
    stream: TcpStream,
    buffer: Vec<u8>,
}

/// A response, borrowed from the connection's buffer.
pub(super) struct HttpResponse<'a> {
    /// The status.
    pub(super) status: u16,
    /// Whether the server closes the connection after it.
    pub(super) closes_connection: bool,
    head: &'a [u8],
    /// The body.
    pub(super) body: &'a [u8],
}

impl HttpResponse<'_> {
    /// `host:port` of the `Location`.
    pub(super) fn leader(&self) -> Option<String> {
        let location = header(self.head, "location")?;
        let location = std::str::from_utf8(location).ok()?;
        let rest = location.strip_prefix("http:").unwrap_or(location).strip_prefix("//")?;
        let authority = rest.split('/').next()?;
        (!authority.is_empty()).then(|| authority.to_owned())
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
        Ok(Self { stream, buffer: Vec::with_capacity(BUFFER_BYTES) })
    }

    /// Sends a request and reads its response.
    ///
    /// # Errors
    /// Fails if the connection breaks, or the response is not HTTP/1.1 with a known length.
    pub(super) async fn exchange(&mut self, request: &[u8]) -> io::Result<HttpResponse<'_>> {
        self.stream.write_all(request).await?;
        self.buffer.clear();
        let head = loop {
            if let Some(end) = end_of_head(&self.buffer) {
                break end;
            }
            if self.buffer.len() > HEAD_BYTES_MAX {
                return Err(invalid("the response head exceeds 16 KiB"));
            }
            self.read_more().await?;
        };
        let (status, body) = parse_head(&self.buffer[..head])?;
        while self.buffer.len() < head + body {
            self.read_more().await?;
        }
        if self.buffer.len() > head + body {
            return Err(invalid("unexpected data after the response"));
        }
        let (head, body) = self.buffer.split_at(head);
        let closes_connection =
            header(head, "connection").is_some_and(|value| value.eq_ignore_ascii_case(b"close"));
        Ok(HttpResponse { status, closes_connection, head, body })
    }

    async fn read_more(&mut self) -> io::Result<()> {
        match self.stream.read_buf(&mut self.buffer).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

fn invalid(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// Returns the offset of the body, if the head is complete.
fn end_of_head(bytes: &[u8]) -> Option<usize> {
    let end = bytes.windows(4).position(|window| window == b"\r\n\r\n")?;
    Some(end + 4)
}

/// Parses the status and the body length.
fn parse_head(head: &[u8]) -> io::Result<(u16, usize)> {
    let line = head.strip_prefix(b"HTTP/1.1 ").and_then(|rest| rest.get(..3));
    let status = line.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
    let status = status.ok_or_else(|| invalid("the response is not HTTP/1.1"))?;
    let length = match header(head, "content-length") {
        Some(value) => std::str::from_utf8(value).ok().and_then(|text| text.parse().ok()),
        None => (header(head, "transfer-encoding").is_none()).then_some(0),
    };
    match length {
        Some(length) if length <= BODY_BYTES_MAX => Ok((status, length)),
        Some(_) | None => Err(invalid("the response length is unknown or too large")),
    }
}

/// The value of a header.
fn header<'a>(head: &'a [u8], name: &str) -> Option<&'a [u8]> {
    head.split(|byte| *byte == b'\n').find_map(|line| {
        let (found, value) = line.split_at_checked(name.len())?;
        let is_match = value.first() == Some(&b':') && found.eq_ignore_ascii_case(name.as_bytes());
        is_match.then(|| value[1..].trim_ascii())
    })
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    async fn exchange_with(text: &'static str) -> io::Result<(u16, bool, Option<String>, Vec<u8>)> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = vec![0; 1024];
            let read = stream.read(&mut request).await.unwrap();
            // The response may arrive in arbitrary pieces.
            for piece in text.as_bytes().chunks(7) {
                stream.write_all(piece).await.unwrap();
                stream.flush().await.unwrap();
            }
            String::from_utf8(request[..read].to_vec()).unwrap()
        });
        let mut connection = Connection::open(&address).await.unwrap();
        let identity = Identity { authorization: Some("Basic eDp5".to_owned()) };
        let request = identity.post(&address, "/x", Some("k"), "{}");
        let response = connection.exchange(&request).await.map(|response| {
            (response.status, response.closes_connection, response.leader(), response.body.to_vec())
        });
        let sent = server.await.unwrap();
        assert!(sent.ends_with("\r\nAuthorization: Basic eDp5\r\n\r\n{}"), "{sent}");
        assert!(sent.contains("\r\nContent-Length: 2\r\nIdempotency-Key: k\r\n"), "{sent}");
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
        for (text, expected) in [
            ("SSH-2.0-OpenSSH\r\n\r\n", io::ErrorKind::InvalidData),
            ("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n", io::ErrorKind::InvalidData),
            ("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nabc", io::ErrorKind::UnexpectedEof),
            ("HTTP/1.1 200 OK\r\n", io::ErrorKind::UnexpectedEof),
        ] {
            assert_eq!(exchange_with(text).await.unwrap_err().kind(), expected, "{text}");
        }
    }
}
