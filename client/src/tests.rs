//! Tests discovery and retries against scripted masters.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpSocket};

use super::*;

/// Closes the connection without a response.
const LOST: &str = "";
/// Keeps the connection open, without a response or at the end of a body.
const SILENT: &str = "silent";
const TRUNCATED: &str = "202 \r\ncontent-length: 9|{";
const NO_TIMEOUT: Duration = Duration::from_secs(86_400);
/// The interval at which a test polls for a state.
const PAUSE: Duration = Duration::from_millis(10);

struct Master {
    address: String,
    /// The heads of the requests so far.
    requests: Arc<Mutex<Vec<String>>>,
}

impl Master {
    /// Answers with each `status and headers|body` in turn, and then repeats the last.
    async fn start(script: &[&str]) -> Self {
        Self::start_at("127.0.0.1:0", script).await
    }

    async fn start_at(address: &str, script: &[&str]) -> Self {
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let script: Vec<String> = script.iter().map(ToString::to_string).collect();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&requests);
        tokio::spawn(async move {
            let mut silent = Vec::new();
            for step in script.iter().chain(script.last().into_iter().cycle()) {
                let mut stream = BufReader::new(listener.accept().await.unwrap().0);
                let mut head = String::new();
                while stream.read_line(&mut head).await.is_ok_and(|length| length > 2) {}
                // The client may cancel a poll at any point.
                if head.is_empty() {
                    continue;
                }
                seen.lock().push(head);
                if let Some((head, body)) = step.split_once('|') {
                    let text = format!("HTTP/1.1 {head} \r\nconnection: close\r\n\r\n{body}");
                    drop(stream.write_all(text.as_bytes()).await);
                }
                if step.ends_with(SILENT) {
                    silent.push(stream);
                }
            }
        });
        Self { address, requests }
    }

    fn client(&self) -> Client {
        Client::new([&self.address], None, None).unwrap()
    }

    /// Returns `k` for each request with the key `k`, and `-` for each other but the probes.
    fn keys(&self) -> String {
        let mark = |head: &String| if head.contains("idempotency-key: k\r") { 'k' } else { '-' };
        let is_probe = |it: &str| it.starts_with("GET /health") || it.starts_with("GET /redirect");
        self.requests.lock().iter().filter(|it| !is_probe(it)).map(mark).collect()
    }
}

fn write() -> Request {
    Request::new(Method::POST, "/x")
}

#[tokio::test]
async fn a_master_of_an_earlier_release_has_no_usage() {
    for (answer, expected) in [("405|", Some(Vec::new())), ("401|", None)] {
        let master = Master::start(&[answer]).await;
        assert_eq!(master.client().service_usage(None).await.ok(), expected);
    }
}

#[tokio::test]
async fn an_announced_address_is_tried_but_not_listed() {
    let (old, new) = (Master::start(&["503|"]).await, Master::start(&["200|"]).await);
    let mut client = old.client();
    client.add_announced(&[old.address.clone(), new.address.clone()]);
    client.send(Request::get("/x")).await.unwrap();
    assert_eq!(client.masters(), [old.address.as_str()]);
    client.add_master(&new.address);
    assert_eq!(client.masters(), [old.address, new.address]);
}

#[tokio::test]
async fn a_request_is_repeated_only_if_that_is_safe() {
    let cases = [
        (write(), vec!["503|", "307|", "202|"], "---", "ok"),
        (write(), vec![LOST, "202|"], "-", "unknown"),
        (write(), vec!["504|", "202|"], "-", "unknown"),
        (write(), vec![TRUNCATED], "-", "ok"),
        (write().read_only(), vec![LOST, TRUNCATED, "200|"], "---", "ok"),
        (write().key("k"), vec![LOST, "504|", "503|", TRUNCATED, "202|"], "kkkkk", "ok"),
        (write().key("k"), vec!["409|"], "k", "refused"),
        (write().key("k"), vec!["507|"], "k", "refused"),
        (write().key("k"), vec!["429|"], "k", "refused"),
        (write().key("k"), vec!["500|"], "k", "unknown k"),
        (write().key("k").may_take(Duration::ZERO), vec!["504|", "202|"], "k", "unknown k"),
        (write().key("k").may_take(Duration::from_secs(200)), vec!["504|", "202|"], "kk", "ok"),
        (write().generated_key("k"), vec!["429|", "202|"], "k-", "ok"),
        (write().generated_key("k"), vec!["429|", LOST, "202|"], "k-", "unknown"),
        (write().generated_key("k"), vec![LOST, "429|", "202|"], "kk", "unknown k"),
        (write().key("a\nb"), vec!["202|"], "", "invalid"),
        (Request::get("?x"), vec!["200|"], "", "invalid"),
    ];
    for (request, script, keys, expected) in cases {
        let master = Master::start(&script).await;
        let outcome = match master.client().send(request).await {
            Ok(_) => "ok".to_owned(),
            Err(Error::Refused(_)) => "refused".to_owned(),
            Err(Error::Invalid(_)) => "invalid".to_owned(),
            Err(Error::Unknown { key, .. }) => format!("unknown {}", key.unwrap_or_default()),
            Err(other) => other.to_string(),
        };
        assert_eq!((master.keys().as_str(), outcome.trim()), (keys, expected), "{script:?}");
    }
}

#[tokio::test]
async fn the_error_at_the_deadline_remembers_a_lost_attempt() {
    let master = Master::start(&[LOST, "503|"]).await;
    let client = master.client().with_deadline(Duration::from_millis(100));
    assert!(matches!(client.send(write().random_key()).await, Err(Error::Unknown { .. })));
    assert!(matches!(client.send(write().random_key()).await, Err(Error::Unavailable(_))));
}

#[tokio::test]
async fn a_committed_write_is_never_unavailable() {
    let partial = r#"504|{"applied": {"dry_run": false, "volumes": [], "reservations": []}}"#;
    let pending = r#"504|{"code": "", "message": "", "hint": "", "reason": "WAIT_TIMEOUT"}"#;
    for (method, answer, expected) in [
        (Method::DELETE, LOST, "the outcome is unknown"),
        (Method::PUT, LOST, "the outcome is unknown"),
        (Method::POST, partial, "the outcome is unknown"),
        (Method::POST, pending, "the wait for the agents"),
    ] {
        let master = Master::start(&[answer, "503|"]).await;
        let client = master.client().with_deadline(Duration::ZERO);
        let error = client.send(Request::new(method, "/x").key("k")).await.unwrap_err();
        assert!(error.to_string().starts_with(expected), "{error}");
        assert_eq!(master.keys(), "k");
        if let Error::Unknown { cause: Cause::Status(response), .. } = error {
            assert_eq!(response.applied().is_some(), answer == partial);
        }
    }
}

#[tokio::test]
async fn a_read_has_no_unknown_outcome() {
    for answer in [LOST, TRUNCATED, "500|", "502|", "504|"] {
        let client = Master::start(&[answer]).await.client().with_deadline(Duration::ZERO);
        let result = client.send(Request::get("/x")).await;
        assert!(matches!(result, Err(Error::Unavailable(_))), "{answer}: {result:?}");
    }
}

#[tokio::test]
async fn an_outdated_address_is_replaced_within_one_call() {
    let master = Master::start(&["202|"]).await;
    let address = master.address.replace("127.0.0.1", "localhost");
    tls::connect::restore(&address, &["127.0.0.2".parse().unwrap()]);
    let response = master.client().transport().send(&address, &write()).await.unwrap();
    assert_eq!((response.status.as_u16(), master.keys().as_str()), (202, "-"));
}

#[tokio::test]
async fn calls_stay_with_a_master_that_forwards() {
    let follower = Master::start(&["200 \r\nholdfast-leader: 127.0.0.1:1|", "200|"]).await;
    let client = follower.client();
    for leader in ["127.0.0.1:1", follower.address.as_str()] {
        client.send(write()).await.unwrap();
        assert_eq!(client.leader().as_deref(), Some(leader));
    }
    assert_eq!(follower.keys(), "--");
}

#[tokio::test]
async fn the_leader_is_found_and_remembered() {
    let leader = Master::start(&["200|"]).await;
    let follower = Master::start(&[&format!("307 \r\nlocation: //{}/x|", leader.address)]).await;
    // Bound but not listening, so it refuses connections.
    let dead = TcpSocket::new_v4().unwrap();
    dead.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let masters = [dead.local_addr().unwrap().to_string(), follower.address.clone()];
    let credential = Credential { principal: "x".to_owned(), secret: "hidden".to_owned() };
    let client = Client::new(masters, Some(credential), None).unwrap();
    client.send(write()).await.unwrap();
    client.clone().send(write()).await.unwrap();
    assert_eq!([follower.keys(), leader.keys()], ["-", "--"]);
    assert!(leader.requests.lock()[0].contains("authorization: Basic eDpoaWRkZW4="));
    assert_eq!(client.leader(), Some(leader.address));
    assert!(!format!("{client:?}").contains("hidden"));
}

#[tokio::test]
async fn no_request_is_lost_on_a_silent_master() {
    // The kernel accepts connections, and nothing answers them.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = listener.local_addr().unwrap().to_string();
    let outdated = Master::start(&[&format!("307 \r\nlocation: //{silent}/x|")]).await;
    let check = async |first: &String, request: Request| {
        let leader = Master::start(&["200|"]).await;
        let transport = Transport::new(None, None).unwrap().with_timeout(Duration::from_secs(3));
        let client = Client::with_transport(&[first.clone(), leader.address.clone()], transport);
        assert!(!client.unwrap().send(request).await.unwrap().follows_lost_attempt);
        assert_eq!(leader.keys().len(), 1);
    };
    tokio::join!(
        check(&silent, write()),
        check(&silent, write().key("k").may_take(Duration::from_secs(5))),
        check(&outdated.address, write()),
        check(&outdated.address, write().key("k")),
    );
}

/// Returns a client without timeouts that has last heard from `old` in term 1, and a second master
/// that names `new` as the leader of `term`.
async fn after_election(old: &Master, new: &Master, term: u64) -> (Client, Master) {
    let redirect = format!("307 \r\nlocation: //{}\r\nholdfast-term: {term}|", new.address);
    let follower = Master::start(&[&redirect]).await;
    let transport = Transport::new(None, None).unwrap().with_timeout(NO_TIMEOUT);
    let mut client = Client::with_transport(std::slice::from_ref(&old.address), transport).unwrap();
    client.send(Request::get("/health")).await.unwrap();
    client.add_master(&follower.address);
    (client, follower)
}

const IN_TERM_1: &str = "200 \r\nholdfast-term: 1|";

#[tokio::test]
async fn calls_leave_a_silent_leader_without_a_timeout() {
    for (request, keys) in [(write().read_only(), "-"), (write().key("k"), "k"), (write(), "-")] {
        let (old, new) =
            (Master::start(&[IN_TERM_1, SILENT]).await, Master::start(&["200|"]).await);
        let (client, _) = after_election(&old, &new, 2).await;
        client.send(request).await.unwrap();
        assert_eq!(new.keys(), keys);
    }
}

/// Followers name a new leader before it serves, so the client comes back to the silent master.
#[tokio::test]
async fn a_silent_leader_is_left_again_after_a_503() {
    let old = Master::start(&[IN_TERM_1, SILENT]).await;
    let new = Master::start(&["200|", "503|", "200|"]).await;
    let (client, _) = after_election(&old, &new, 2).await;
    client.send(Request::get("/x")).await.unwrap();
    assert_eq!(new.keys(), "--");
}

#[tokio::test]
async fn a_stream_is_replaced_only_in_a_later_term() {
    let (old, new) = (Master::start(&[IN_TERM_1]).await, Master::start(&["200|"]).await);
    let (client, follower) = after_election(&old, &new, 1).await;
    let stream = client.open(&write()).await.unwrap();
    let polled_again = async {
        while follower.requests.lock().len() < 3 {
            tokio::time::sleep(PAUSE).await;
        }
    };
    tokio::select! {
        () = client.replaced(&stream) => panic!("another address of the same leader"),
        () = polled_again => {}
    }
    let (client, _) = after_election(&old, &new, 2).await;
    client.replaced(&stream).await;
    assert_eq!(client.open(&write()).await.unwrap().url().authority(), new.address);
}

#[tokio::test]
async fn calls_and_streams_try_the_other_addresses_of_a_shared_name() {
    for (index, fault) in ["503|", SILENT, "503|", SILENT].into_iter().enumerate() {
        let faulty = Master::start_at("127.0.0.3:0", &[fault]).await;
        let answer = "200 \r\nlocation: //127.0.0.1:1\r\nholdfast-term: 2|";
        let sound = Master::start_at(&faulty.address.replace(".3:", ".4:"), &[answer]).await;
        // The label is too long for DNS, so the lookup fails without a name server.
        let name = faulty.address.replace("127.0.0.3", &format!("m{index:064}"));
        tls::connect::restore(&name, &["127.0.0.3", "127.0.0.4"].map(|ip| ip.parse().unwrap()));
        let transport = Transport::new(None, None).unwrap().with_timeout(NO_TIMEOUT);
        let client = Client::with_transport(std::slice::from_ref(&name), transport).unwrap();
        if index < 2 {
            client.send(write()).await.unwrap();
            client.send(write()).await.unwrap();
        } else {
            let stream = client.open(&write()).await.unwrap();
            tls::connect::prefer(&name, "127.0.0.3".parse().unwrap());
            client.transport_of(&stream).send(&name, &write()).await.unwrap();
        }
        assert_eq!(sound.keys(), "--", "{index}");
        assert!(faulty.keys().len() <= 1, "{index}");
    }
}

/// Returns a stream in term 1 with a line for each `TYPE@cursor`, and then an unfinished line.
fn events(records: &str, unfinished: &str) -> String {
    let lines = records.split(' ').map(|record| {
        let (kind, cursor) = record.split_once('@').unwrap();
        serde_json::json!({"type": kind, "cursor": cursor}).to_string()
    });
    format!("{IN_TERM_1}{}\n{unfinished}", lines.collect::<Vec<_>>().join("\n"))
}

#[tokio::test]
async fn a_watch_resumes_after_its_last_whole_record() {
    let first = events("SUBSCRIBED@1 VOLUME_UPDATED@2-1 HEARTBEAT@3", "{\"type");
    let second = events("SUBSCRIBED@3 NEW_KIND@4-1", "");
    let expired = r#"410|{"code": "", "message": "", "hint": "", "reason": "CURSOR_EXPIRED"}"#;
    let master = Master::start(&["200|", &first, "503|", "502|", &second, expired]).await;
    let mut watch = master.client().watch(None).await.unwrap();
    assert_eq!(watch.cursor(), "1");
    assert_eq!(watch.next().await.unwrap().kind, latest::EventKind::VolumeUpdated);
    assert_eq!(watch.cursor(), "2-1");
    assert_eq!(watch.next().await.unwrap().kind, latest::EventKind::Unknown);
    assert_eq!(watch.next().await.unwrap_err().reason(), latest::ErrorReason::CursorExpired);
    let requests = master.requests.lock();
    let cursors: Vec<&str> = requests.iter().filter_map(|it| it.split(['=', '&']).nth(1)).collect();
    assert_eq!(cursors, ["now", "now", "3", "3", "3", "4-1"]);
}

#[tokio::test]
async fn a_cache_lists_again_after_410_and_keeps_an_event_whose_read_failed() {
    let event = r#"{"type": "NEW_KIND", "cursor": "3-1", "agent_id": "b"}"#;
    let master = Master::start(&[
        &events("SUBSCRIBED@9", ""),
        r#"200|["a1"]"#,
        r#"410|{"code": "", "message": "", "hint": "", "reason": "CURSOR_EXPIRED"}"#,
        &events("SUBSCRIBED@2", &format!("{event}\n{SILENT}")),
        r#"200|["b1", "c1"]"#,
        "500|",
        r#"200|["b2", "b3"]"#,
    ])
    .await;
    assert!(cache::Source::list("/l", &[("limit", "1")]).is_err());
    let source = cache::Source::list("/l", &[("role", "db")]).unwrap();
    let client = master.client().stale();
    let mut cache = Cache::<String>::open(&client, source, |it| &it[..1]).await.unwrap();
    let items = |cache: &Cache<String>| cache.items().cloned().collect::<Vec<_>>();
    assert_eq!(items(&cache), ["a1"]);
    cache.changed().await.unwrap();
    assert_eq!(items(&cache), ["b1", "c1"]);
    assert!(matches!(cache.changed().await, Err(Error::Unavailable(_))));
    cache.changed().await.unwrap();
    assert_eq!(items(&cache), ["b2", "b3", "c1"]);
    assert!(master.requests.lock()[6].starts_with("GET /l?role=db&agent_id=b&limit="));
}

#[tokio::test]
async fn a_watch_leaves_a_silent_leader() {
    let old = Master::start(&[IN_TERM_1, &events("SUBSCRIBED@1", SILENT)]).await;
    let new = Master::start(&[&events("SUBSCRIBED@1 TASK_ADDED@2-1", "")]).await;
    let redirect = format!("307 \r\nlocation: //{}\r\nholdfast-term: 2|", new.address);
    let follower = Master::start(&[&redirect]).await;
    let client = Client::new([&old.address, &follower.address], None, None).unwrap();
    assert_eq!(client.watch(None).await.unwrap().next().await.unwrap().cursor, "2-1");
    // After a mere timeout, it would have probed the old leader again.
    assert!(old.requests.lock().iter().filter(|it| it.starts_with("GET /health")).count() <= 1);
}

#[tokio::test]
async fn redirects_are_followed_after_the_deadline_and_bodies_are_bounded() {
    let leader = Master::start(&["200|1234", "200|12345", "503|"]).await;
    let follower = Master::start(&[&format!("307 \r\nlocation: //{}/x|", leader.address)]).await;
    let transport = Transport::bounded(None, Duration::from_secs(10), 4).unwrap();
    let client = Client::with_transport(&[follower.address], transport).unwrap();
    let client = client.with_deadline(Duration::ZERO);
    assert_eq!(client.get::<u32>("/x").await.unwrap(), 1234);
    assert!(client.get::<u32>("/x").await.unwrap_err().to_string().contains("longer than 4 bytes"));
    assert!(matches!(client.get::<u32>("/x").await, Err(Error::Unavailable(_))));
    assert_eq!(leader.keys(), "---");
}

#[tokio::test]
async fn lists_follow_links_and_values_are_encoded() {
    let script = ["200 \r\nlink: </l?after=1>; rel=\"next\"|[1]", "200|[2]", "404|"];
    let master = Master::start(&script).await;
    let client = master.client();
    assert_eq!(client.stale().list::<u8>("/l", &[("a", "b&c +")]).await.unwrap(), [1, 2]);
    assert_eq!(client.agent("a/b?").await.unwrap(), None);
    let requests = master.requests.lock();
    let paths: Vec<&str> = requests.iter().filter_map(|it| it.split(' ').nth(1)).collect();
    let first = "/l?consistency=stale&a=b%26c%20%2B&limit=10000";
    assert_eq!(paths, [first, "/l?after=1", "/api/v1/agents/a%2Fb%3F"]);
}

#[tokio::test]
async fn a_reply_keeps_the_keys_and_states_of_a_newer_master() {
    let member = serde_json::json!(
        {"id": 1, "role": "witness", "leader": false, "peer": "a:1", "zone": "b"}
    );
    let more = "200 \r\nlink: </l>; rel=\"next\"";
    let (empty, full) = (format!("{more}|[ ]"), format!("{more}| [{member}]\n"));
    let master = Master::start(&[&empty, &full, &full, "200|[]"]).await;
    let reply = master.client().call(schema::routes::list_servers()).pages().await.unwrap();
    assert_eq!(reply.json(), serde_json::json!([member, member]));
    let (typed, raw) = reply.entries().remove(1);
    assert_eq!((typed.role, raw), (schema::MemberRole::Learner, member));
    assert!(serde_json::from_str::<schema::SafeguardChange>("\"SHRED\"").is_err());
}

#[test]
fn addresses_are_checked() {
    let new = |masters: &[&str]| Client::new(masters, None, None);
    assert_eq!(new(&[" http://a:1/ ", "[::1]:2"]).unwrap().masters(), ["a:1", "[::1]:2"]);
    for bad in ["", "a", "a:0", ":1", "a:70000", "a b:1", "a/b:1", "zk://a:1"] {
        assert!(matches!(new(&[bad]), Err(ConfigError::Address(_))), "{bad}");
    }
    assert!(matches!(new(&[]), Err(ConfigError::NoMasters)));
    assert!(matches!(new(&["https://a:1"]), Err(ConfigError::MissingCa(_))));
    assert!(matches!(new(&["https://a:1", "http://b:1"]), Err(ConfigError::MixedSchemes)));
}
