//! Tests the answers of the zone, the server on real sockets, and the files of tasks.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use hickory_server::net::xfer::Protocol;
use hickory_server::proto::op::{Message, Query, ResponseCode};
use hickory_server::proto::rr::{Name, RData, Record};
use hickory_server::server::Request;
use proto::holdfast::agent::{NamedInstance, NamedPort, NamesUpdate, ServiceNames};
use tokio::sync::mpsc;

use super::forward::{Forwarder, exchange};
use super::zone::{Subject, Zone};
use super::*;

/// Returns a service with these hosts. A `?` marks an unready one, and `node` is the primary.
fn update(name: &str, hosts: &[&str]) -> NamesUpdate {
    let instances = (0..).zip(hosts).map(|(index, host)| NamedInstance {
        index,
        host: host.trim_end_matches('?').to_owned(),
        is_ready: !host.ends_with('?'),
        is_primary: *host == "node",
        ports: vec![NamedPort { name: "sql".to_owned(), number: 5432 + index }],
    });
    let (name, instances) = (name.to_owned(), instances.collect());
    let service = ServiceNames { name, is_complete: true, instances, removed: Vec::new() };
    NamesUpdate { changed: vec![service], ..NamesUpdate::default() }
}

fn query(text: &str) -> Query {
    let (kind, name) = text.split_once(' ').unwrap();
    let name = Name::from_labels(name.split('.').map(str::as_bytes)).unwrap();
    Query::query(name, kind.parse().unwrap())
}

fn summary(response: &Message) -> String {
    let records: Vec<_> = response.answers.iter().map(|it| it.data.to_string()).collect();
    match response.metadata.response_code {
        ResponseCode::NoError => records.join(", "),
        code => format!("{code:?}"),
    }
}

#[test]
fn a_stored_zone_answers_each_form_of_name() {
    let mut zone = Zone::default();
    zone.apply(update("db", &["192.0.2.1", "192.0.2.2?", "node", "192.0.2.1"]));
    zone.apply(update("my_db-1", &["2001:db8::1?", "unresolved?"]));
    zone.hosts.insert("node".to_owned(), vec![[192, 0, 2, 3].into()]);
    let zone = Zone::decode(&zone.encode());
    let ports =
        "0 1 5432 db-0.db.holdfast., 0 1 5434 db-2.db.holdfast., 0 1 5435 db-3.db.holdfast.";
    for (text, expected, needs_leader) in [
        ("A db-1.db.holdfast", "192.0.2.2", false),
        ("A DB-2.Db.HoldFast", "192.0.2.3", false),
        ("A db.holdfast", "192.0.2.1, 192.0.2.3", false),
        ("A all.db.holdfast", "192.0.2.1, 192.0.2.2, 192.0.2.3", false),
        ("AAAA all.my_db-1.holdfast", "ServFail", false),
        ("AAAA db-0.db.holdfast", "", false),
        ("A primary.db.holdfast", "192.0.2.3", false),
        ("SRV _sql._tcp.primary.db.holdfast", "0 1 5434 db-2.db.holdfast.", false),
        ("AAAA primary.my_db-1.holdfast", "", true),
        ("TXT db.holdfast", "", false),
        ("SRV _sql._tcp.db.holdfast", ports, false),
        ("SRV db.holdfast", ports, false),
        ("SRV _sql._udp.db-1.db.holdfast", "0 1 5433 db-1.db.holdfast.", false),
        ("SRV _tcp.db.holdfast", "", false),
        ("A _sql._tcp.db.holdfast", "", false),
        ("AAAA my_db-1-0.my_db-1.holdfast", "2001:db8::1", false),
        ("A my_db-1-1.my_db-1.holdfast", "ServFail", false),
        ("A holdfast", "", false),
        ("A db-01.db.holdfast", "NXDomain", false),
        ("A www.db.holdfast", "NXDomain", false),
        ("AAAA my_db-1.holdfast", "", true),
        ("SRV _http._tcp.db.holdfast", "NXDomain", true),
        ("A db-4.db.holdfast", "NXDomain", true),
        ("A other.holdfast", "NXDomain", true),
    ] {
        let query = query(text);
        let subject = Subject::of(query.name()).unwrap();
        let [confirmed, alone] = [true, false].map(|it| zone.answer(&query, &subject, it));
        assert_eq!(summary(&confirmed), expected, "{text}");
        assert_eq!(summary(&alone), if needs_leader { "ServFail" } else { expected }, "{text}");
        assert!(confirmed.answers.iter().all(|it| it.ttl == 1), "{text}");
        assert!(confirmed.authorities.iter().all(|it| it.ttl == 0), "{text}");
    }
    assert_eq!(Subject::of(query("A db.holdfast.example").name()), None);
    let searched = zone::searched_service(query("A db-0.DB.holdfast.a.example").name());
    assert_eq!(searched, Some(("db".to_owned(), "a.example".to_owned())));
    assert_eq!(Zone::decode(b"\xff damaged"), Zone::default());
}

#[tokio::test(start_paused = true)]
async fn a_lookup_asks_the_leader_only_for_an_unknown_name_or_after_a_launch() {
    let (directory, (sender, mut questions)) = (Arc::<Directory>::default(), mpsc::channel(1));
    *directory.questions.lock() = Some(sender);
    let updated = Arc::clone(&directory);
    tokio::spawn(async move {
        for hosts in [&[][..], &["192.0.2.1"], &["192.0.2.2"]] {
            let (service, reply) = questions.recv().await.unwrap();
            updated.apply(update(&service, hosts)).await;
            reply.send(()).unwrap();
        }
        std::future::pending::<()>().await;
    });
    let query = query("A db-0.db.holdfast");
    let subject = Subject::of(query.name()).unwrap();
    for expected in ["NXDomain", "192.0.2.1", "192.0.2.1"] {
        assert_eq!(summary(&directory.answer(&query, &subject).await), expected);
    }
    // The second time, the leader is silent.
    for _ in 0..2 {
        directory.invalidate();
        assert_eq!(summary(&directory.answer(&query, &subject).await), "192.0.2.2");
    }
}

/// Serves a service of 100 instances, and returns the addresses for UDP and TCP.
fn serve(upstreams: Option<Vec<SocketAddr>>) -> [(SocketAddr, Protocol); 2] {
    let hosts: Vec<_> = (0..100).map(|it| format!("192.0.2.{it}")).collect();
    let directory = Arc::<Directory>::default();
    directory.zone.write().apply(update("db", &Vec::from_iter(hosts.iter().map(String::as_str))));
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
    let bound =
        [(udp.local_addr().unwrap(), Protocol::Udp), (tcp.local_addr().unwrap(), Protocol::Tcp)];
    let forwarder = upstreams.map(|all| Arc::new(Forwarder::new(Some(all))));
    let handler = Handler { source: Source::Agent(directory), forwarder };
    tokio::spawn(Sockets { udp, tcp: Some(tcp) }.serve(handler).unwrap());
    bound
}

async fn ask((server, protocol): (SocketAddr, Protocol), text: &str) -> Message {
    let bytes = Message::query().add_query(query(text)).to_vec().unwrap();
    let request = Request::from_bytes(bytes, server, protocol).unwrap();
    exchange(server, &request, Duration::from_secs(60)).await.unwrap()
}

#[tokio::test]
async fn outside_clients_get_only_the_zone_and_large_answers_over_tcp() {
    let [udp, tcp] = serve(None);
    for server in [udp, tcp] {
        assert_eq!(summary(&ask(server, "A db-7.db.holdfast").await), "192.0.2.7");
        assert_eq!(summary(&ask(server, "A www.example").await), "Refused");
        assert_eq!(summary(&ask(server, "AXFR holdfast").await), "Refused");
    }
    assert!(ask(udp, "A db.holdfast").await.metadata.truncation);
    assert_eq!(ask(tcp, "A db.holdfast").await.answers.len(), 100);
}

#[tokio::test]
async fn other_names_go_to_the_first_upstream_that_answers() {
    let upstream = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let [(refusing, _), _] = serve(None);
    let [server, _] = serve(Some(vec![refusing, upstream.local_addr().unwrap()]));
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = upstream.recv_from(&mut buffer).await {
            let mut response = Message::from_vec(&buffer[..length]).unwrap().into_response();
            let data = RData::from(std::net::IpAddr::from([198, 51, 100, 1]));
            response.add_answer(Record::from_rdata(response.queries[0].name().clone(), 60, data));
            upstream.send_to(&response.to_vec().unwrap(), client).await.unwrap();
        }
    });
    assert_eq!(summary(&ask(server, "A www.example").await), "198.51.100.1");
    assert_eq!(summary(&ask(server, "A other.holdfast").await), "ServFail");
    let [alone, _] = serve(Some(Vec::new()));
    assert_eq!(summary(&ask(alone, "PTR 1.2.0.192.in-addr.arpa").await), "NXDomain");
}

#[tokio::test]
async fn the_first_address_of_a_service_varies() {
    let [_, tcp] = serve(None);
    let mut firsts = std::collections::BTreeSet::new();
    for _ in 0..10 {
        firsts.insert(ask(tcp, "A db.holdfast").await.answers[0].data.to_string());
    }
    assert!(firsts.len() > 1, "{firsts:?}");
}

#[tokio::test]
async fn a_slow_upstream_is_heard_and_a_silent_one_is_asked_last() {
    let bind = async || tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let sockets = [bind().await, bind().await];
    let servers = sockets.each_ref().map(|it| it.local_addr().unwrap());
    let forwarder = Forwarder::new(Some(servers.into()));
    let bytes = Message::query().add_query(query("A www.example")).to_vec().unwrap();
    let request = Request::from_bytes(bytes, servers[0], Protocol::Udp).unwrap();
    let question = query("A www.example");
    for (answering, order) in [(0, [0, 1]), (1, [1, 0])] {
        // The server answers only once both have been asked.
        let answer = async {
            let mut received = Vec::new();
            for socket in &sockets {
                let mut buffer = [0; 512];
                let (length, client) = socket.recv_from(&mut buffer).await.unwrap();
                received.push((Message::from_vec(&buffer[..length]).unwrap(), client));
            }
            let (message, client) = received.remove(answering);
            let response = message.into_response().to_vec().unwrap();
            sockets[answering].send_to(&response, client).await.unwrap();
        };
        let (response, ()) = tokio::join!(forwarder.forward(&request, &question), answer);
        assert_eq!(response.metadata.response_code.to_str(), "No Error");
        assert_eq!(forwarder.servers().0, order.map(|it| servers[it]));
    }
}

#[test]
fn a_task_keeps_the_search_list_and_options_of_the_host() {
    let resolver = |id| Resolver::new(Path::new("/w"), &CheckpointId::parse(id).unwrap(), None);
    assert_ne!(resolver("a").primary, resolver("b").primary);
    let host = "# x\r\ndomain old\nsearch\ta b # c\nnameserver 192.0.2.1;d\nnameserver e\n\
                nameserver ::1\r\noptions rotate ndots:2 timeout:1";
    let own = ["db.holdfast", "db.holdfast", "holdfast"].map(str::to_owned);
    for (of_host, domains, rest) in [
        ([host, "node.lan"], &[][..], "options ndots:2\nsearch a b\n"),
        ([host, "node.lan"], &own, "options ndots:2\nsearch a b db.holdfast holdfast\n"),
        (["", "node"], &[], ""),
        (["", "node.lan"], &own, "search lan db.holdfast holdfast\n"),
    ] {
        let expected = format!("nameserver 127.116.214.161\nnameserver 127.116.214.162\n{rest}");
        assert_eq!(resolver("a").resolv_conf(of_host, domains), expected);
    }
    let servers = [host, ""].map(resolver::servers);
    assert_eq!(format!("{servers:?}"), "[[192.0.2.1:53, [::1]:53], [127.0.0.1:53]]");
}

#[test]
fn dns_comes_before_systemd_resolved() {
    let changed = resolver::nsswitch_conf("passwd: files\nhosts:  resolve [!UNAVAIL=return] dns\n");
    assert_eq!(changed.unwrap(), "passwd: files\nhosts: files dns resolve [!UNAVAIL=return] dns\n");
    assert_eq!(resolver::nsswitch_conf("hosts: files dns resolve"), None);
}
