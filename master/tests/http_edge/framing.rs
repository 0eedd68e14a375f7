//! Tests HTTP framing at the byte level, because some clients count chunks and records or compare
//! whole headers.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::operator::events;
use crate::scheduler::{EventStream, subscribe};
use crate::support::calls::{form_body, reservation, reserved_cpus, send};
use crate::support::{Agent, Cluster, client, until};

const JSON: &str = "application/json";

/// A raw connection for one request.
struct RawConnection(BufReader<TcpStream>);

impl RawConnection {
    /// Posts a body in two chunks, with `Connection: close`.
    async fn post(address: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Self {
        let mut socket = TcpStream::connect(address).await.unwrap();
        let header_lines: String =
            headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\
             Transfer-Encoding: chunked\r\n{header_lines}\r\n"
        );
        socket.write_all(head.as_bytes()).await.unwrap();
        let (first, second) = body.split_at(body.len() / 2);
        for part in [first, second, b""] {
            socket.write_all(format!("{:x}\r\n", part.len()).as_bytes()).await.unwrap();
            socket.write_all(part).await.unwrap();
            socket.write_all(b"\r\n").await.unwrap();
        }
        Self(BufReader::new(socket))
    }

    /// Reads the response head and returns it in lower case.
    async fn head(&mut self) -> String {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(self.0.read_line(&mut head).await.unwrap(), 0, "{head}");
        }
        head.to_ascii_lowercase()
    }

    /// Reads the next chunk. The last one is empty.
    async fn chunk(&mut self) -> String {
        let mut length = String::new();
        self.0.read_line(&mut length).await.unwrap();
        let length = usize::from_str_radix(length.trim_end(), 16).unwrap();
        let mut chunk = vec![0; length + 2];
        self.0.read_exact(&mut chunk).await.unwrap();
        String::from_utf8(chunk).unwrap().strip_suffix("\r\n").unwrap().to_owned()
    }

    /// Reads the next chunk, which must be exactly one record.
    async fn record(&mut self) -> Value {
        let chunk = self.chunk().await;
        let (length, record) = chunk.split_once('\n').unwrap();
        assert_eq!(length.parse(), Ok(record.len()), "{chunk}");
        assert!(record.is_ascii() && !record.contains('\n'), "{record}");
        serde_json::from_str(record).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_uploads_give_their_memory_to_a_large_call() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let (leader, mut stalled) = (cluster.leader().await, Vec::new());
    let head = "POST /api/v1 HTTP/1.1\r\nContent-Type: application/json\r\n\
                Content-Length: 8388608\r\nExpect: 100-continue\r\n\r\n";
    for _ in 0..8 {
        let mut raw = RawConnection(BufReader::new(TcpStream::connect(&leader).await.unwrap()));
        raw.0.write_all(head.as_bytes()).await.unwrap();
        assert!(raw.head().await.starts_with("http/1.1 100"));
        stalled.push(Box::pin(async move { raw.0.read_u8().await }));
    }
    let body = json!({"type": "GET_HEALTH"}).to_string() + &" ".repeat(1 << 20);
    until("the large call succeeds", async || {
        let request = client().post(format!("http://{leader}/api/v1")).header("content-type", JSON);
        send(request.body(body.clone())).await.status == 200
    })
    .await;
    futures::future::select_all(stalled).await.0.expect_err("one is closed without a response");
}

/// Returns the SUBSCRIBE calls of both APIs, whose streams must have the same framing.
fn subscriptions() -> [(&'static str, String); 2] {
    let framework = subscribe(&json!({"name": "nü"})).to_string();
    [("/api/v1/scheduler", framework), ("/api/v1", json!({"type": "SUBSCRIBE"}).to_string())]
}

#[tokio::test(flavor = "multi_thread")]
async fn one_record_is_one_chunk() {
    let cluster = Cluster::start(1, 1, &["--allocation-interval=20ms"]).await;
    let leader = cluster.leader().await;
    let mut streams = Vec::new();
    for (path, body) in subscriptions() {
        let mut connection =
            RawConnection::post(&leader, path, &[("Content-Type", JSON)], body.as_bytes()).await;
        let head = connection.head().await;
        assert!(head.starts_with("http/1.1 200"), "{head}");
        for header in ["transfer-encoding: chunked", "content-type: application/json"] {
            assert!(head.contains(&format!("\r\n{header}\r\n")), "{head}");
        }
        let subscribed = connection.record().await;
        assert_eq!(subscribed["type"], "SUBSCRIBED");
        assert_eq!(subscribed["subscribed"]["heartbeat_interval_seconds"], 15.0);
        assert_eq!(connection.record().await, json!({"type": "HEARTBEAT"}), "at once");
        streams.push(connection);
    }
    let _agent = Agent::register(&leader, "a1", "cpus:4;mem:64").await;
    for (connection, kind) in streams.iter_mut().zip(["OFFERS", "AGENT_ADDED"]) {
        assert_eq!(connection.record().await["type"], kind);
    }
}

/// Events of one batch are encoded once for all subscribers with the same format. Each must still
/// be its own chunk, and HTTP/1.0 clients get no chunk framing.
#[tokio::test(flavor = "multi_thread")]
async fn batched_events_get_one_chunk_each_except_on_http_1_0() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:8").await;
    let (path, body) = ("/api/v1?holdfast_events=true&after=now", r#"{"type":"SUBSCRIBE"}"#);
    let mut connection =
        RawConnection::post(&leader, path, &[("Content-Type", JSON)], body.as_bytes()).await;
    connection.head().await;
    let http_1_0 =
        client().post(format!("http://{leader}{path}")).version(reqwest::Version::HTTP_10);
    let mut http_1_0 =
        EventStream::from_request(http_1_0.header("Content-Type", JSON).body(body)).await;

    let reserve = json!({"agent_id": {"value": agent.id.as_str()}, "type": "RESERVE",
        "reserve": {"resources": [reserved_cpus("ads", 0.01)]}});
    let url = format!("http://{leader}/api/v1/transaction");
    let all = json!({"operations": vec![reserve; 200]});
    assert_eq!(send(client().post(url).json(&all)).await.status, 202);
    let kinds = ["OPERATION_UPDATED", "RESERVATION_UPDATED"];
    let mut cursors = BTreeSet::new();
    while cursors.len() < 600 {
        let event = connection.record().await;
        if kinds.iter().any(|kind| event["type"] == *kind) {
            assert_eq!(events::next(&mut http_1_0, &kinds).await, event);
            assert!(cursors.insert(event["place"].to_string()), "twice: {event}");
        }
    }
}

/// Some clients detect a new leader only by the end of their stream.
#[tokio::test(flavor = "multi_thread")]
async fn streams_of_a_deposed_leader_end_cleanly() {
    let cluster = Cluster::start(3, 3, &[]).await;
    let leader = cluster.leader().await;
    let mut streams = Vec::new();
    for (path, body) in subscriptions() {
        let mut connection =
            RawConnection::post(&leader, path, &[("Content-Type", JSON)], body.as_bytes()).await;
        connection.head().await;
        assert_eq!(connection.record().await["type"], "SUBSCRIBED");
        streams.push(connection);
    }
    let url = format!("http://{leader}/api/v1/servers/transfer-leader");
    assert_eq!(send(client().post(url).json(&json!({}))).await.status, 200);
    for mut connection in streams {
        while !connection.chunk().await.is_empty() {}
        assert_eq!(connection.0.read(&mut [0]).await.unwrap(), 0, "the connection is closed");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_may_come_in_chunks_and_202_has_none() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register(&leader, "a1", "cpus:4").await;
    let mut stream = EventStream::open(&leader, &subscribe(&json!({}))).await;
    let id = stream.subscribed().await;
    let stream_id = stream.stream_id.clone().unwrap();
    let revive = json!({"type": "REVIVE", "framework_id": {"value": id}}).to_string();
    let resources = json!([reserved_cpus("ads", 1.0)]).to_string();
    let form = form_body(&[("slaveId", agent.id.as_str()), ("resources", &resources)]);
    let operator = reservation(&agent, 1.0).to_string();
    for (path, kind, stream_id, body) in [
        ("/api/v1/scheduler", JSON, stream_id.as_str(), revive),
        ("/api/v1?_timestamp=1", JSON, "", operator),
        ("/master/reserve", "application/x-www-form-urlencoded", "", form),
    ] {
        let mut headers = vec![("Content-Type", kind)];
        headers.extend((!stream_id.is_empty()).then_some(("mesos-stream-id", stream_id)));
        let head = RawConnection::post(&leader, path, &headers, body.as_bytes()).await.head().await;
        assert!(head.starts_with("http/1.1 202"), "{path}: {head}");
        assert!(head.contains("\r\ncontent-length: 0\r\n"), "{path}: {head}");
        assert!(!head.contains("content-type"), "{path}: {head}");
    }
}
