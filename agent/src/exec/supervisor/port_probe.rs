//! TCP and HTTP probes. They use the first address of this host at which the port is open.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, ToSocketAddrs as _, UdpSocket};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use reqwest::redirect::Policy;

use crate::exec::protocol::{Probe, ProbeResult};

/// An HTTP probe fails after this many redirects.
const REDIRECTS_MAX: usize = 10;
const STATUS_LINE_BYTES_MAX: u64 = 1_024;
/// How long a start waits to see whether a local port is open.
const LISTENER_TIMEOUT: Duration = Duration::from_millis(100);
/// Sockets reject a timeout of zero.
const TIMEOUT_MIN: Duration = Duration::from_millis(1);

/// The result of a probe, with its description in case it counts as a failure.
pub(super) struct Finding {
    pub(super) result: ProbeResult,
    pub(super) text: String,
}

/// The addresses on which a task may listen: loopback, and those that its variables name.
pub(super) struct Addresses {
    known: Mutex<Vec<IpAddr>>,
    unresolved: Mutex<Vec<String>>,
    /// Where another server listened before the task started. Its answers do not count.
    taken: Mutex<BTreeSet<SocketAddr>>,
}

impl Addresses {
    pub(super) fn new(environment: &BTreeMap<String, String>) -> Self {
        let known = Mutex::new(vec![Ipv4Addr::LOCALHOST.into()]);
        let addresses = Self { known, unresolved: Mutex::default(), taken: Mutex::default() };
        let agent = environment.get("MESOS_AGENT_ENDPOINT").and_then(|it| it.rsplit_once(':'));
        let own = ["HOLDFAST_IP", "HOLDFAST_HOST"].into_iter().filter_map(|it| environment.get(it));
        for host in own.map(String::as_str).chain(agent.map(|(host, _)| host)) {
            match host.trim_matches(['[', ']']).parse() {
                Ok(address) => addresses.add(address),
                Err(_) => addresses.unresolved.lock().push(host.to_owned()),
            }
        }
        addresses
    }

    /// Looks up host names for later probes. This has no timeout, so no probe waits for it.
    pub(super) fn resolve(&self) {
        let Some(mut names) = self.unresolved.try_lock() else { return };
        names.retain(|name| {
            let found = (name.as_str(), 0).to_socket_addrs();
            found.map(|found| found.for_each(|it| self.add(it.ip()))).is_err()
        });
    }

    fn add(&self, address: IpAddr) {
        let mut known = self.known.lock();
        // Only a local address can be bound. Another host's answer says nothing about the task.
        if !known.contains(&address) && UdpSocket::bind((address, 0)).is_ok() {
            known.push(address);
        }
    }

    /// Marks the addresses at which a port is open now as those of another server.
    pub(super) fn exclude_listeners(&self, port: u16) {
        let known = self.known.lock().clone();
        let all = known.into_iter().map(|address| SocketAddr::from((address, port)));
        let open = all.filter(|it| TcpStream::connect_timeout(it, LISTENER_TIMEOUT).is_ok());
        self.taken.lock().extend(open);
    }

    fn connect(&self, port: u16, timeout: Duration) -> io::Result<TcpStream> {
        let (known, started_at) = (self.known.lock().clone(), Instant::now());
        let mut failures = Vec::new();
        for address in known.into_iter().map(|address| SocketAddr::from((address, port))) {
            let left = timeout.saturating_sub(started_at.elapsed()).max(TIMEOUT_MIN);
            match TcpStream::connect_timeout(&address, left) {
                Ok(_) if self.taken.lock().contains(&address) => failures.push(format!(
                    "{address}: another server listened there before the instance started"
                )),
                Ok(stream) => return Ok(stream),
                Err(error) => {
                    if error.kind() == io::ErrorKind::ConnectionRefused {
                        self.taken.lock().remove(&address);
                    }
                    failures.push(format!("{address}: {}", error.kind()));
                }
            }
        }
        Err(io::Error::other(failures.join(", ")))
    }
}

pub(super) fn probe_port(probe: &Probe, addresses: &Addresses, timeout: Duration) -> Finding {
    let (result, text) = match probe {
        Probe::Command(..) => (ProbeResult::Command(None), String::new()),
        Probe::Tcp(port) => match addresses.connect(*port, timeout) {
            Ok(_) => (ProbeResult::Tcp(true), String::new()),
            Err(error) => (ProbeResult::Tcp(false), format!("TCP {error}")),
        },
        Probe::Http { port, path, is_tls, statuses } => {
            let status = addresses.connect(*port, timeout).and_then(|stream| {
                if !is_tls {
                    return http_status(stream, path, statuses, timeout);
                }
                let address = stream.peer_addr()?;
                drop(stream);
                final_status("https", address, path, statuses, timeout)
            });
            let text = match &status {
                Ok(status) => format!("status {status}"),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => "timed out".to_owned(),
                Err(error) => error.to_string(),
            };
            (ProbeResult::Http(status.ok()), format!("GET {path}: {text}"))
        }
    };
    Finding { result, text }
}

/// Sends a GET and returns the status code. Only the status line is read, which suits minimal
/// servers. A redirect needs a full client, so the request is then repeated with one.
fn http_status(
    mut stream: TcpStream,
    path: &str,
    expected: &[u32],
    timeout: Duration,
) -> io::Result<u32> {
    let started_at = Instant::now();
    let address = stream.peer_addr()?;
    stream.set_read_timeout(Some(timeout.max(TIMEOUT_MIN)))?;
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    let path = path.replace(['\r', '\n', ' '], "");
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut line = String::new();
    BufReader::new(stream.take(STATUS_LINE_BYTES_MAX)).read_line(&mut line)?;
    match line.split_whitespace().nth(1).and_then(|word| word.parse().ok()) {
        Some(301..=303 | 307 | 308) => final_status(
            "http",
            address,
            &path,
            expected,
            timeout.saturating_sub(started_at.elapsed()),
        ),
        status => status.ok_or_else(|| io::Error::other("no HTTP answer")),
    }
}

/// Sends a GET and follows redirects whose status is not `expected`. As in Mesos, certificates are
/// not verified: they are rarely issued for 127.0.0.1.
fn final_status(
    scheme: &str,
    address: SocketAddr,
    path: &str,
    expected: &[u32],
    timeout: Duration,
) -> io::Result<u32> {
    let client = reqwest::Client::builder().no_proxy().danger_accept_invalid_certs(true);
    let expected = expected.to_vec();
    let client = client.redirect(Policy::custom(move |attempt| {
        if expected.contains(&attempt.status().as_u16().into()) {
            attempt.stop()
        } else {
            Policy::limited(REDIRECTS_MAX).redirect(attempt)
        }
    }));
    let url = format!("{scheme}://{address}/{}", path.strip_prefix('/').unwrap_or(path));
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let request = client.build().map_err(io::Error::other)?.get(url).send();
        let response = tokio::time::timeout(timeout, request).await?.map_err(io::Error::other)?;
        Ok(response.status().as_u16().into())
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    #[test]
    fn probes_try_the_address_of_the_host_and_name_what_failed() {
        let listener = TcpListener::bind("127.0.0.7:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let probe = |host: &str| {
            let addresses = Addresses::new(&[("HOLDFAST_HOST".into(), host.into())].into());
            probe_port(&Probe::Tcp(port), &addresses, Duration::MAX)
        };
        assert_eq!(probe("127.0.0.7").result, ProbeResult::Tcp(true));
        let routable = Addresses::new(&[("HOLDFAST_IP".into(), "127.0.0.7".into())].into());
        let found = probe_port(&Probe::Tcp(port), &routable, Duration::MAX);
        assert_eq!(found.result, ProbeResult::Tcp(true));
        let refused = format!("{port}: connection refused");
        assert_eq!(
            probe("127.0.0.8").text,
            format!("TCP 127.0.0.1:{refused}, 127.0.0.8:{refused}")
        );
    }

    #[test]
    fn a_server_from_before_the_start_does_not_pass_for_the_task() {
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = other.local_addr().unwrap().port();
        let addresses = Addresses::new(&[("HOLDFAST_HOST".into(), "127.0.0.9".into())].into());
        addresses.exclude_listeners(port);
        let probe = || probe_port(&Probe::Tcp(port), &addresses, Duration::MAX);
        assert_eq!(probe().result, ProbeResult::Tcp(false));
        assert!(probe().text.contains(&format!("127.0.0.1:{port}: another server")));
        let _own = TcpListener::bind(("127.0.0.9", port)).unwrap();
        assert_eq!(probe().result, ProbeResult::Tcp(true));
    }

    #[test]
    fn http_probes_follow_redirects() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let (status, location) = match head[0].split(' ').nth(1).unwrap() {
                    "/to-up" => (302, "/up"),
                    "/to-down" => (301, "/down"),
                    "/loop" => (307, "/loop"),
                    "/up" => (200, ""),
                    _ => (503, ""),
                };
                let response = format!("HTTP/1.0 {status} X\r\nLocation: {location}\r\n\r\n");
                stream.write_all(response.as_bytes()).unwrap();
            }
        });
        for (path, statuses, expected) in [
            ("/up", vec![], Some(200)),
            ("/to-up", vec![], Some(200)),
            ("/to-down", vec![], Some(503)),
            ("/to-down", vec![301], Some(301)),
            ("/loop", vec![], None),
        ] {
            let probe = Probe::Http { port, path: path.to_owned(), statuses, is_tls: false };
            let found = probe_port(&probe, &Addresses::new(&BTreeMap::new()), Duration::MAX);
            assert_eq!(found.result, ProbeResult::Http(expected), "{path}");
        }
    }
}
