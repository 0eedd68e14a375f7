//! Forwarding to a leader whose socket the test controls.

use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use resources::types::id::MasterId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Barrier;

use super::source::Peer;
use super::*;
use crate::state::command::SourceAddr;

const CALLER: &str = "192.0.2.9:7";
const CHUNKED: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";

struct Fixture {
    listener: TcpListener,
    leadership: watch::Sender<Leadership>,
    forwarder: Forwarder,
}

impl Fixture {
    async fn new() -> Self {
        Self::with_transfer(false).await
    }

    async fn with_transfer(is_transfer: bool) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let advertise = listener.local_addr().unwrap().to_string();
        let following = Leadership::Following { master_id: MasterId(1), term: Term(1), advertise };
        let (leadership, changes) = watch::channel(following);
        Self {
            listener,
            leadership,
            forwarder: Forwarder::new(changes, Arc::new(move |_| is_transfer), None),
        }
    }

    /// Reads a request's head and writes `response`. The connection stays open.
    async fn respond(&self, response: &str) -> TcpStream {
        let (mut socket, mut head) = (self.listener.accept().await.unwrap().0, Vec::new());
        while !head.ends_with(b"\r\n\r\n") {
            head.push(socket.read_u8().await.unwrap());
        }
        socket.write_all(response.as_bytes()).await.unwrap();
        socket
    }

    fn elect(&self) {
        self.leadership.send_replace(Leadership::Leading { term: Term(2) });
    }

    /// Returns `None` if the request is to be dispatched again.
    async fn send(&self, mut request: ApiRequest) -> Option<Outcome> {
        let target = target(&request).unwrap();
        let deadline = Some(Instant::now() + Duration::from_secs(3600));
        let mut attempts = Attempts { deadline, may_have_executed: false };
        let sent = self.forwarder.send(&mut request, target, &mut attempts).await;
        sent.transpose().map(|outcome| attempts.conclude(outcome))
    }
}

/// Parses `METHOD PATH NAME=VALUE…`.
fn request(line: &str) -> ApiRequest {
    let words: Vec<_> = line.split(' ').collect();
    let mut request = http::Request::builder().method(words[0]).uri(words[1]);
    for (name, value) in words[2..].iter().filter_map(|it| it.split_once('=')) {
        request = request.header(name, value);
    }
    ApiRequest::new(request.body(Body::empty()).unwrap(), SourceAddr(CALLER.into()))
}

fn status(outcome: Outcome) -> u16 {
    outcome.map_or_else(|it| it.status(), |it| it.status()).as_u16()
}

#[tokio::test]
async fn an_election_ends_a_call_to_a_silent_leader_and_only_a_key_repeats_it() {
    for (line, expected) in [
        ("POST /reserve", Some(504)),
        ("POST /reserve idempotency-key=k", None),
        ("POST /api/v1/tokens idempotency-key=k", Some(504)),
        ("GET /slaves", Some(503)),
    ] {
        for partial in ["", "HTTP/1.1 202 Accepted\r\ncontent-length: 2\r\n\r\n{"] {
            let it = Fixture::new().await;
            let leader = async { (it.respond(partial).await, it.elect()) };
            let (outcome, _open) = tokio::join!(it.send(request(line)), leader);
            assert_eq!(outcome.map(status), expected, "{line}");
        }
    }
}

#[tokio::test]
async fn a_call_waits_for_a_replaced_leader_only_after_a_transfer_and_without_a_key() {
    for (line, is_transfer, waits) in [
        ("POST /reserve", false, false),
        ("POST /reserve", true, true),
        ("POST /reserve idempotency-key=k", true, false),
        ("POST /api/v1/servers/remove idempotency-key=k", false, true),
    ] {
        let it = Fixture::with_transfer(is_transfer).await;
        let mut call = Box::pin(it.send(request(line)));
        let _open = tokio::select! {
            socket = it.respond("") => socket,
            _ = &mut call => panic!("the leader has not responded"),
        };
        tokio::time::pause();
        it.elect();
        assert_eq!(futures::poll!(call).is_pending(), waits, "{line}");
        tokio::time::resume();
    }
}

fn operation(headers: &str) -> ApiRequest {
    let mut request = request(&format!("POST /api/v1 content-length=0 {headers}"));
    request.call_type = Some(Type::ReserveResources);
    request
}

#[tokio::test]
async fn operations_share_connections_and_keep_their_callers() {
    const CALLS: usize = 2 * connections::STREAMS_MAX;
    let (it, all_arrived) = (&Fixture::new().await, Arc::new(Barrier::new(CALLS)));
    let echo = service_fn(move |request: http::Request<Incoming>| {
        let all_arrived = Arc::clone(&all_arrived);
        async move {
            all_arrived.wait().await;
            let mut response = Response::new(Body::empty());
            response.headers_mut().clone_from(request.headers());
            io::Result::Ok(response)
        }
    });
    let mut accepted = 0;
    let leader = async {
        while let Ok((socket, _)) = it.listener.accept().await {
            accepted += 1;
            let server = http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(socket), echo.clone()));
        }
    };
    let calls = (0..CALLS).map(|number| async move {
        let source = format!("192.0.2.9:{number}");
        let mut call = operation(&format!("authorization={number}"));
        call.source = SourceAddr(source.clone().into());
        let response = it.send(call).await.unwrap().unwrap();
        assert_eq!(response.headers()["authorization"], number.to_string());
        assert_eq!(response.headers()[FORWARDED_FOR], source);
    });
    tokio::select! {
        () = leader => panic!("the listener has failed"),
        _ = futures::future::join_all(calls) => {}
    }
    assert_eq!(accepted, 2);
}

#[tokio::test]
async fn an_operation_gets_504_only_if_it_may_have_arrived() {
    let it = Fixture::new().await;
    // The preface of HTTP/2 starts like a head.
    let leader = async { (it.respond("").await, it.elect()) };
    let (outcome, _open) = tokio::join!(it.send(operation("")), leader);
    assert_eq!(outcome.map(status), Some(504));

    let advertise = test_support::ports::free_address();
    let stopped = Leadership::Following { master_id: MasterId(2), term: Term(3), advertise };
    it.leadership.send_replace(stopped);
    assert_eq!(it.send(operation("")).await.map(status), Some(503));
}

#[tokio::test]
async fn a_call_ends_if_no_leader_follows() {
    let it = Fixture::new().await;
    let leader = async {
        let socket = it.respond("").await;
        tokio::time::pause();
        it.leadership.send_replace(Leadership::Unknown);
        socket
    };
    let (outcome, _open) =
        tokio::join!(it.send(request("POST /reserve idempotency-key=k")), leader);
    assert_eq!(outcome.map(status), Some(504));
}

#[tokio::test]
async fn a_call_that_was_not_executed_gets_503() {
    let it = Fixture::new().await;
    let leader = it.respond("HTTP/1.1 307 Temporary Redirect\r\ncontent-length: 0\r\n\r\n");
    let (outcome, _open) = tokio::join!(it.send(request("POST /reserve")), leader);
    assert_eq!(outcome.map(status), Some(503));

    let advertise = test_support::ports::free_address();
    let stopped = Leadership::Following { master_id: MasterId(2), term: Term(2), advertise };
    it.leadership.send_replace(stopped);
    assert_eq!(it.send(request("POST /reserve")).await.map(status), Some(503));
}

#[tokio::test]
async fn events_stay_whole_and_fail_with_their_leader() {
    let (it, mut subscribe) = (Fixture::new().await, request("POST /api/v1"));
    subscribe.call_type = Some(Type::Subscribe);
    let response = format!("{CHUNKED}3\r\n2\na\r\n4\r\nb1\nc\r\n");
    let (outcome, _open) = tokio::join!(it.send(subscribe), it.respond(&response));
    let mut body = outcome.unwrap().unwrap().into_body().into_data_stream();
    for record in ["2\nab", "1\nc"] {
        assert_eq!(body.try_next().await.unwrap().unwrap(), record);
    }
    it.elect();
    body.try_next().await.unwrap_err();
}

#[tokio::test]
async fn a_large_response_outlasts_its_place_in_the_pool() {
    let it = Fixture::new().await;
    let (outcome, mut socket) = tokio::join!(it.send(request("GET /state")), it.respond(CHUNKED));
    drop(it.forwarder);
    let rest = format!("1000000\r\n{}\r\n0\r\n\r\n", "x".repeat(16 << 20));
    let body = axum::body::to_bytes(outcome.unwrap().unwrap().into_body(), usize::MAX);
    let (body, written) = tokio::join!(body, socket.write_all(rest.as_bytes()));
    written.unwrap();
    assert_eq!(body.unwrap().len(), 16 << 20);
}

#[test]
fn a_request_keeps_its_credentials_and_host() {
    let line = "POST https://api.example/reserve?a=b authorization=x libprocess-from=y expect=z";
    let sent = outgoing(&request(line), "m1:5050", Bytes::new());
    assert_eq!(sent.uri().to_string(), "/reserve?a=b");
    let expected = format!("GET / authorization=x host=api.example {FORWARDED_FOR}={CALLER}");
    assert_eq!(sent.headers(), request(&expected).headers());
}

#[test]
fn only_a_master_replaces_the_source_and_only_where_it_forwards() {
    let own = "192.0.2.2:1";
    for (peer, path, claim, expected, limited) in [
        (Peer::Master, "/reserve", CALLER, CALLER, CALLER),
        (Peer::Master, "/reserve", "master", own, own),
        (Peer::Master, "/api/v1/join", CALLER, own, own),
        (Peer::Client, "/reserve", CALLER, own, own),
        (Peer::Unverified, "/reserve", CALLER, "192.0.2.9 via 192.0.2.2:1", own),
    ] {
        let request = http::Request::post(path).header(FORWARDED_FOR, claim).body(()).unwrap();
        let found = peer.source(&request, &SourceAddr(own.into()));
        assert_eq!((found.to_string().as_str(), source::verified(&found)), (expected, limited));
    }
}
