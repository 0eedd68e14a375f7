//! Tests of accepted and rejected handshakes, their error messages, and certificate reloading.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::io;
use std::time::Duration;

use tempfile::TempDir;
use test_support::authority::{Authority, CertPair, Validity};
use tls::{ClientAuth, Files, Stream, Tls, reason};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

const PAUSE: Duration = Duration::from_millis(20);

fn files(pair: Option<&CertPair>, ca: Option<&Authority>) -> Files {
    Files {
        cert: pair.map(|pair| pair.cert.clone()),
        key: pair.map(|pair| pair.key.clone()),
        ca: ca.map(|authority| authority.ca.clone()),
    }
}

fn load(pair: Option<&CertPair>, ca: Option<&Authority>, clients: ClientAuth) -> Tls {
    Tls::load(files(pair, ca), clients).unwrap()
}

/// Connects and reads the greeting that the server sends after a successful handshake.
async fn read_greeting(server: &Tls, client: &Tls, host: &str) -> io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server_side = async {
        let (stream, peer) = listener.accept().await.unwrap();
        if let Some(mut stream) = server.accept(stream, peer).await {
            let greeting = if stream.has_peer_certificate() { "known" } else { "welcome" };
            drop(stream.write_all(greeting.as_bytes()).await);
            drop(stream.shutdown().await);
        }
    };
    let client_side = async {
        let mut stream = client.connect(TcpStream::connect(address).await?, host).await?;
        let mut greeting = String::new();
        stream.read_to_string(&mut greeting).await?;
        Ok(greeting)
    };
    tokio::join!(server_side, client_side).1
}

async fn outcome(server: &Tls, client: &Tls) -> String {
    let outcome = read_greeting(server, client, "127.0.0.1").await;
    outcome.unwrap_or_else(|error| reason(&error).unwrap_or_else(|| format!("{error:?}")))
}

#[tokio::test]
async fn handshakes_succeed_or_report_a_reason() {
    let dir = TempDir::new().unwrap();
    let (own_ca, other_ca) =
        (Authority::new(dir.path(), "ours"), Authority::new(dir.path(), "alien"));
    let pair = |authority: &Authority, name, age| authority.issue(dir.path(), name, age);
    let server = pair(&own_ca, "server", Validity::Valid);
    let valid = pair(&own_ca, "right", Validity::Valid);
    let expired = pair(&own_ca, "expired", Validity::Expired);
    let untrusted = pair(&other_ca, "strange", Validity::Valid);
    let strict = load(Some(&server), Some(&own_ca), ClientAuth::Required);
    let lenient = load(Some(&server), Some(&own_ca), ClientAuth::Optional);
    let client = |pair| load(pair, Some(&own_ca), ClientAuth::Optional);

    for (server, pair, expected) in [
        (&strict, Some(&valid), "known"),
        (&strict, None, "the peer requires a client certificate"),
        (&strict, Some(&expired), "the peer rejected our certificate as expired or not valid yet"),
        (&strict, Some(&untrusted), "the peer does not trust the CA of our certificate"),
        (&lenient, None, "welcome"),
        (&lenient, Some(&valid), "known"),
        (&lenient, Some(&expired), "the peer rejected our certificate as expired or not valid yet"),
    ] {
        assert_eq!(outcome(server, &client(pair)).await, expected, "{pair:?}");
    }

    let distrusting_client = load(None, Some(&other_ca), ClientAuth::Optional);
    let result = outcome(&lenient, &distrusting_client).await;
    assert_eq!(result, "its certificate was issued by an untrusted CA");
    let old = load(Some(&expired), Some(&own_ca), ClientAuth::Optional);
    assert_eq!(outcome(&old, &client(None)).await, "its certificate has expired");
    let error = read_greeting(&lenient, &client(None), "master.example").await.unwrap_err();
    assert_eq!(reason(&error).unwrap(), "its certificate is for 127.0.0.1, not for master.example");
}

#[tokio::test]
async fn own_certificate_is_the_trust_root_without_a_ca() {
    let dir = TempDir::new().unwrap();
    let (own_ca, other_ca) =
        (Authority::new(dir.path(), "ours"), Authority::new(dir.path(), "alien"));
    let pair = own_ca.issue(dir.path(), "master", Validity::Valid);
    let chain = [&pair.cert, &own_ca.ca].map(|path| std::fs::read(path).unwrap());
    std::fs::write(&pair.cert, chain.concat()).unwrap();
    let master = load(Some(&pair), None, ClientAuth::Required);
    assert_eq!(outcome(&master, &master).await, "known");
    let untrusted = other_ca.issue(dir.path(), "strange", Validity::Valid);
    for (pair, expected) in [
        (None, "the peer requires a client certificate"),
        (Some(&untrusted), "the peer does not trust the CA of our certificate"),
    ] {
        assert_eq!(
            outcome(&master, &load(pair, Some(&own_ca), ClientAuth::Optional)).await,
            expected
        );
    }
}

#[tokio::test]
async fn reload_affects_only_new_connections() {
    let dir = TempDir::new().unwrap();
    let own_ca = Authority::new(dir.path(), "ours");
    let expired = own_ca.issue(dir.path(), "server", Validity::Expired);
    let server = load(Some(&expired), None, ClientAuth::Optional);
    let client = load(None, Some(&own_ca), ClientAuth::Optional);
    assert_eq!(outcome(&server, &client).await, "its certificate has expired");
    let renewing = tokio::spawn(server.clone().renew());

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    assert_eq!(own_ca.issue(dir.path(), "server", Validity::Valid), expired);
    let connecting = TcpStream::connect(listener.local_addr().unwrap());
    while outcome(&server, &client).await != "welcome" {
        tokio::time::sleep(PAUSE).await;
    }
    let (accepted, connected) = tokio::join!(listener.accept(), connecting);
    let (accepted, peer) = accepted.unwrap();
    let (accepted, connected) = tokio::join!(
        server.accept(accepted, peer),
        client.connect(connected.unwrap(), "127.0.0.1")
    );
    let (mut accepted, mut connected): (Stream, Stream) = (accepted.unwrap(), connected.unwrap());

    // A partial update is ignored: write the new key first, and its certificate later.
    let next = own_ca.issue(dir.path(), "next", Validity::Expired);
    std::fs::copy(&next.key, &expired.key).unwrap();
    assert_eq!(outcome(&server, &client).await, "welcome");
    std::fs::copy(&next.cert, &expired.cert).unwrap();
    while outcome(&server, &client).await == "welcome" {
        tokio::time::sleep(PAUSE).await;
    }
    accepted.write_all(b"still here").await.unwrap();
    drop(accepted);
    let mut received = Vec::new();
    // The stream ends without `close_notify`, which is an error, but the data has arrived.
    drop(connected.read_to_end(&mut received).await);
    assert_eq!(received, b"still here");
    renewing.abort();
}

#[tokio::test]
async fn an_http_client_reads_a_replaced_ca_file_without_polling() {
    let dir = TempDir::new().unwrap();
    let authorities = ["first", "later"].map(|name| Authority::new(dir.path(), name));
    let servers = authorities.each_ref().map(|authority| {
        load(Some(&authority.issue(dir.path(), "s", Validity::Valid)), None, ClientAuth::Optional)
    });
    let [first, later] = authorities.map(|it| std::fs::read_to_string(it.ca).unwrap());
    let path = dir.path().join("trusted.pem");
    std::fs::write(&path, &first).unwrap();
    let files = Files { ca: Some(path.clone()), ..Files::default() };
    let mut config = Tls::load(files, ClientAuth::Optional).unwrap().client_config();
    config.resumption = rustls::client::Resumption::disabled();
    let connector = tokio_rustls::TlsConnector::from(std::sync::Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for (text, expected) in
        [(String::new(), [true, false]), (first + &later, [true, true]), (later, [false, true])]
    {
        std::fs::write(&path, text).unwrap();
        for (server, expected) in servers.iter().zip(expected) {
            let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (accepted, peer) = listener.accept().await.unwrap();
            let connecting = connector.connect("127.0.0.1".try_into().unwrap(), stream);
            let (_, connected) = tokio::join!(server.accept(accepted, peer), connecting);
            assert_eq!(connected.is_ok(), expected);
        }
    }
}

#[tokio::test]
async fn plain_http_gets_an_error_response() {
    let dir = TempDir::new().unwrap();
    let own_ca = Authority::new(dir.path(), "ours");
    let server =
        load(Some(&own_ca.issue(dir.path(), "s", Validity::Valid)), None, ClientAuth::Optional);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let client_side = async {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        let mut response = [0; 24];
        stream.read_exact(&mut response).await.unwrap();
        response
    };
    let server_side = async {
        let (stream, peer) = listener.accept().await.unwrap();
        server.accept(stream, peer).await
    };
    let (result, response) = tokio::join!(server_side, client_side);
    assert!(result.is_none());
    assert_eq!(&response, b"HTTP/1.1 400 Bad Request");
}

#[tokio::test]
async fn connections_move_between_runtimes() {
    let dir = TempDir::new().unwrap();
    let own_ca = Authority::new(dir.path(), "ours");
    let server =
        load(Some(&own_ca.issue(dir.path(), "s", Validity::Valid)), None, ClientAuth::Optional);
    let client = load(None, Some(&own_ca), ClientAuth::Optional);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let client_side = async {
        let stream = TcpStream::connect(address).await.unwrap();
        let mut stream = client.connect(stream, "127.0.0.1").await.unwrap();
        stream.write_all(b"over there").await.unwrap();
        let mut echo = [0; 10];
        stream.read_exact(&mut echo).await.unwrap();
        echo
    };
    let server_side = async {
        let (stream, peer) = listener.accept().await.unwrap();
        let mut stream = server.accept(stream, peer).await.unwrap();
        let mut first = [0; 4];
        assert_eq!(stream.peek(&mut first).await.unwrap(), 4);
        assert_eq!(&first, b"over");
        let parked = stream.park().unwrap();
        let echo = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(async move {
                let mut stream = parked.unpark().unwrap();
                let mut received = [0; 10];
                stream.read_exact(&mut received).await.unwrap();
                stream.write_all(&received).await.unwrap();
                stream.shutdown().await.unwrap();
            });
        };
        tokio::task::spawn_blocking(echo).await.unwrap();
    };
    assert_eq!(&tokio::join!(server_side, client_side).1, b"over there");
}

#[test]
fn unusable_files_are_rejected() {
    let dir = TempDir::new().unwrap();
    let own_ca = Authority::new(dir.path(), "ours");
    let (one, other) = (
        own_ca.issue(dir.path(), "one", Validity::Valid),
        own_ca.issue(dir.path(), "two", Validity::Valid),
    );
    let absent = dir.path().join("absent.pem");
    let check = |files: Files, expected: &str| {
        let error = Tls::load(files, ClientAuth::Required).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    };
    let complete = files(Some(&one), Some(&own_ca));
    check(Files { key: None, ..complete.clone() }, "required with a certificate");
    check(Files { cert: None, ..complete.clone() }, "required with a key");
    check(Files { key: Some(other.key), ..complete.clone() }, "two-key.pem: ");
    check(Files { cert: Some(absent), ..complete.clone() }, "absent.pem: No such file");
    check(
        Files { cert: Some(one.key.clone()), ..complete.clone() },
        "expected certificates in PEM",
    );
    check(Files { key: Some(one.cert), ..complete }, "expected a private key in PEM");
    check(Files::default(), "expected a CA certificate");
}

#[tokio::test]
async fn files_saved_on_windows_are_read() {
    let dir = TempDir::new().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let pair = ca.issue(dir.path(), "master", Validity::Valid);
    for path in [&pair.cert, &pair.key, &ca.ca] {
        let text = std::fs::read_to_string(path).unwrap().replace('\n', "\r\n");
        std::fs::write(path, format!("\u{feff}{text}")).unwrap();
    }
    let master = load(Some(&pair), Some(&ca), ClientAuth::Required);
    assert_eq!(outcome(&master, &master).await, "known");
}

#[test]
fn the_expiry_is_the_earliest_of_a_certificate_and_its_issuer() {
    const YEAR_2021: u64 = 1_609_459_200;
    let dir = TempDir::new().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let valid = authority.issue(dir.path(), "valid", Validity::Valid);
    let expired = authority.issue(dir.path(), "expired", Validity::Expired);
    let with = |pair| load(pair, Some(&authority), ClientAuth::Optional);
    assert_eq!(with(None).expires_at(), None);
    assert_eq!(with(Some(&expired)).expires_at(), Some(YEAR_2021));
    let good = with(Some(&valid));
    assert!(good.expires_at() > Some(YEAR_2021));
    assert!(good.names_host("127.0.0.1") && !good.names_host("127.0.0.2"));

    // This replaces the CA's file with an expired certificate of the same subject.
    let current = std::fs::read(&authority.ca).unwrap();
    let old = std::fs::read(authority.issue(dir.path(), "ca", Validity::Expired).cert).unwrap();
    assert_eq!(with(Some(&valid)).expires_at(), Some(YEAR_2021));
    std::fs::write(&authority.ca, [current, old].concat()).unwrap();
    assert_eq!(with(Some(&valid)).expires_at(), good.expires_at());
}
