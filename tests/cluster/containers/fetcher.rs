//! Tests downloads: redirects, archives, the cache, HTTPS and servers that fail.

use std::fs;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::thread;

use flate2::Compression;
use flate2::write::GzEncoder;
use parking_lot::Mutex;
use serde_json::{Value, json};
use test_support::authority::{Authority, Validity};

use super::registry::Registry;
use super::support::{Isolated, task, with_resource};
use crate::support::harness::{DEADLINE, free_port};
use crate::support::wait;

/// An HTTP server on the loopback interface whose paths each show one behaviour.
pub(super) struct WebServer {
    pub(super) address: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl WebServer {
    pub(super) fn start() -> Self {
        let address = format!("127.0.0.1:{}", free_port());
        let listener = TcpListener::bind(&address).unwrap();
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let log = Arc::clone(&requests);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let log = Arc::clone(&log);
                thread::spawn(move || respond(stream, &log));
            }
        });
        Self { address, requests }
    }

    pub(super) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    fn count(&self, path: &str) -> usize {
        self.requests.lock().iter().filter(|request| *request == path).count()
    }

    /// Waits until the server has seen an event this many times: a path, or `closed`.
    pub(super) async fn wait_for(&self, event: &str, count: usize) {
        let probe = async || {
            let is_seen = self.count(event) >= count;
            is_seen.then_some(()).ok_or_else(|| format!("{:?}", self.requests.lock()))
        };
        wait::until(event, DEADLINE, probe).await.unwrap();
    }
}

fn respond(mut stream: TcpStream, log: &Mutex<Vec<String>>) -> io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    if !reader.fill_buf()?.starts_with(b"GET ") {
        // skopeo tries TLS first.
        return stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
    }
    let head = (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let head: Vec<String> = head.collect();
    let path = head[0].split([' ', '?']).nth(1).unwrap_or_default();
    log.lock().push(path.to_owned());
    let has = |name: &str| head.iter().any(|line| line.to_lowercase().starts_with(name));
    let (status, body) = match path {
        // As a proxy, the server answers for two hosts, of which only the first has a password.
        _ if path.starts_with("http:") && !has("proxy-authorization:") => ("407 No", Vec::new()),
        _ if path.starts_with("http://a.invalid") != has("authorization:") => {
            ("401 No", Vec::new())
        }
        "http://a.invalid/file" => ("302 Found\r\nlocation: http://b.invalid/1", Vec::new()),
        "http://b.invalid/1" => ("307 Temporary Redirect\r\nlocation: /2", Vec::new()),
        "http://b.invalid/2" => ("303 See Other\r\nlocation: http://a.invalid/3", Vec::new()),
        "http://a.invalid/3" => ("200 OK", b"private".to_vec()),
        "/hello" => ("200 OK", b"#!/bin/sh\necho hello\n".to_vec()),
        "/app.tgz" => ("200 OK", tarball("app/version", b"1.4\n")),
        "/escape.tgz" => ("200 OK", tarball("../escaped", b"x")),
        "/volume.tgz" => ("200 OK", tarball("data/precious", b"overwritten")),
        "/bomb.tgz" => ("200 OK", tarball("zeros", &vec![0; 4 << 20])),
        "/moved" => ("302 Found\r\nlocation: /app.tgz", Vec::new()),
        "/loop" => ("302 Found\r\nlocation: /loop", Vec::new()),
        "/short" => return stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf"),
        "/endless" => {
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
            return io::copy(&mut io::repeat(0), &mut stream).map(drop);
        }
        "/hang" | "/v2/" | "/stall" => {
            if path == "/stall" {
                stream.write_all(b"HTTP/1.1 200 OK\r\n\r\nhalf")?;
            }
            let closed = io::copy(&mut reader, &mut io::sink());
            log.lock().push("closed".to_owned());
            return closed.map(drop);
        }
        _ => ("404 Not Found", Vec::new()),
    };
    let length = body.len();
    write!(stream, "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n")?;
    stream.write_all(&body)
}

/// Builds a compressed archive of one file, without validating its name.
fn tarball(name: &str, content: &[u8]) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
    header.set_mode(0o644);
    header.set_size(content.len() as u64);
    header.set_cksum();
    let mut builder = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    builder.append(&header, content).unwrap();
    builder.into_inner().unwrap().finish().unwrap()
}

/// Builds a task of the user `nobody` with these URIs.
fn fetching(id: &str, line: &str, uris: &[Value]) -> Value {
    let mut task = task(id, line, 32.0);
    task["command"]["user"] = json!("nobody");
    task["command"]["uris"] = json!(uris);
    task
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn files_are_downloaded_as_the_user_and_cached_for_each_user() {
    let mut agent = Isolated::start(&[]).await;
    let server = WebServer::start();
    let uris = [
        json!({"value": server.url("/hello?v=1"), "output_file": "bin/greet", "executable": true}),
        json!({"value": server.url("/moved"), "output_file": "downloads/app.tgz"}),
    ];
    let output = agent.output_of(fetching("plain", "bin/greet; cat app/version", &uris)).await;
    assert_eq!(output, "hello\n1.4\n");
    for name in ["bin", "bin/greet", "downloads/app.tgz", "app/version"] {
        assert_eq!(fs::metadata(agent.sandbox("plain").join(name)).unwrap().uid(), 65534, "{name}");
    }

    let cached = |id: &str| {
        let uris = ["/app.tgz", "/hello"].map(|it| json!({"value": server.url(it), "cache": true}));
        fetching(id, "cat app/version; sh hello; echo >> hello exit 1; test ! -e app.tgz", &uris)
    };
    let before = server.count("/app.tgz");
    for id in ["first", "second"] {
        assert_eq!(agent.output_of(cached(id)).await, "1.4\nhello\n");
        assert_eq!(server.count("/app.tgz"), before + 1, "{id}");
    }
    let mut other = cached("other");
    other["command"]["user"] = json!("daemon");
    assert_eq!(agent.output_of(other).await, "1.4\nhello\n");
    assert_eq!(server.count("/app.tgz"), before + 2);
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn after_redirects_each_password_goes_only_to_its_server() {
    let proxy = format!("http://agent:one@{}", WebServer::start().address);
    let environment =
        [("http_proxy", proxy.as_str()), ("HTTP_PROXY", proxy.as_str()), ("NO_PROXY", "127.0.0.1")];
    let mut agent = Isolated::start_with_env(&environment, &[]).await;
    let uris = [json!({"value": "http://task:two@a.invalid/file"})];
    assert_eq!(agent.output_of(fetching("t", "cat file", &uris)).await, "private");
}

#[tokio::test]
#[ignore = "system: needs root and a registry"]
async fn https_is_verified_with_the_roots_of_the_host() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "ca");
    let server = |authority: &Authority, name: &str| {
        Registry::start_with_tls(&authority.issue(folder.path(), name, Validity::Valid))
    };
    let trusted = server(&authority, "trusted");
    let unknown = server(&Authority::new(folder.path(), "other"), "unknown");
    let environment = [("SSL_CERT_FILE", authority.ca.to_str().unwrap())];
    let mut agent = Isolated::start_with_env(&environment, &[]).await;
    let catalog = |id: &str, registry: &Registry| {
        let url = format!("https://{}/v2/_catalog", registry.address());
        fetching(id, "cat _catalog", &[json!({"value": url})])
    };
    assert_eq!(agent.output_of(catalog("t1", &trusted)).await, "{\"repositories\":[]}\n");
    agent.assert_launch_fails(catalog("t2", &unknown), "invalid peer certificate").await;
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn a_bad_download_fails_the_task_and_leaves_its_volume_alone() {
    let flags = ["--isolation=cgroups/mem,filesystem/linux", "--fetcher-max-size=1MB"];
    let mut agent = Isolated::start(&flags).await;
    let (server, volume) = (WebServer::start(), agent.volume("v", 16.0).await);
    let write = fetching("write", "echo intact > data/precious", &[]);
    agent.output_of(with_resource(write, &volume)).await;
    let too_large = "exceeds the limit of 1 MiB (--fetcher-max-size)";
    let cases = [
        (server.url("/missing"), "/missing: the server answered 404 Not Found"),
        (server.url("/loop"), "too many redirects"),
        (server.url("/short"), "end of file before message length reached"),
        (server.url("/endless"), too_large),
        (server.url("/bomb.tgz"), too_large),
        (server.url("/escape.tgz"), "entry '../escaped': a path with '..' could leave the sandbox"),
        (format!("http://127.0.0.1:{}/x", free_port()), "Connection refused"),
        (format!("hdfs://{}/x", server.address), "the scheme 'hdfs' is not supported"),
    ];
    for (index, (url, text)) in cases.into_iter().enumerate() {
        let id = format!("t{index}");
        let task = fetching(&id, "rm data/precious", &[json!({"value": url})]);
        agent.assert_launch_fails(with_resource(task, &volume), text).await;
        assert!(!agent.sandbox(&id).join("../escaped").exists());
    }
    assert!(!agent.sandbox("t3").join("endless").exists());
    agent.assert_nothing_is_left();

    // Whether or not the task starts, the archive is extracted before the volume is mounted.
    let task = fetching("cover", "true", &[json!({"value": server.url("/volume.tgz")})]);
    agent.run(with_resource(task, &volume)).await;
    agent.ended("cover").await;
    assert_eq!(fs::read_to_string(agent.volume_path("v").join("precious")).unwrap(), "intact\n");
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn a_server_that_stalls_fails_the_task() {
    let mut agent = Isolated::start(&["--fetcher-stall-timeout=300ms"]).await;
    let server = WebServer::start();
    for (id, path) in [("t1", "/hang"), ("t2", "/stall")] {
        let task = fetching(id, "true", &[json!({"value": server.url(path), "cache": true})]);
        agent.assert_launch_fails(task, "no data arrived for 300ms").await;
    }
    assert_eq!(fs::read_dir(agent.dev.work_dir(0).join("fetcher-cache")).unwrap().count(), 0);
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn a_download_outlives_the_agent_and_ends_with_its_task() {
    let mut agent = Isolated::start(&["--fetcher-stall-timeout=1hrs"]).await;
    let server = WebServer::start();
    agent.run(fetching("t", "true", &[json!({"value": server.url("/stall")})])).await;
    server.wait_for("/stall", 1).await;
    agent.restart_agent().await;
    assert_eq!(server.count("closed"), 0);
    agent.kill("t").await;
    assert_eq!(agent.ended("t").await["state"], "TASK_KILLED");
    server.wait_for("closed", 1).await;
}
