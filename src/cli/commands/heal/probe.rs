//! Finds out whether a host answers on its agent's port. A reset or a rejection comes from a
//! running kernel, and an error on this host says nothing about the other.

use std::io::{self, ErrorKind, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::pin::pin;
use std::time::Duration;

use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg, setsockopt, sockopt};
use tokio::net::{TcpSocket, UdpSocket, lookup_host};
use tokio::time::{Instant, sleep, timeout};

/// Long enough for three SYN packets.
const TIMEOUT: Duration = Duration::from_secs(4);
/// Linux repeats a SYN after this time, so a later answer shows that the host has missed one.
const RETRANSMISSION: Duration = Duration::from_secs(1);
/// The pause between the probes of a test, which must not miss a machine that is off only briefly.
const WATCH_INTERVAL: Duration = Duration::from_millis(100);
/// The ICMP codes "network unreachable" and "host unreachable".
const ROUTING_CODES_V4: [u8; 2] = [0, 1];
/// The ICMP codes "no route" and "address unreachable" of IPv6.
const ROUTING_CODES_V6: [u8; 2] = [0, 3];

/// The result of a probe. Among a host's addresses, the greatest decides.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Reply {
    /// This host cannot send to the address, for this reason.
    NoRoute(String),
    Silence,
    /// The probe has failed in a way that says nothing about the host.
    Unknown(String),
    Answer,
}

/// The ICMP message that has ended a connection attempt.
#[derive(Debug, Clone, Copy)]
struct Icmp {
    sender: Option<IpAddr>,
    code: u8,
}

impl Reply {
    /// Interprets a failed connection attempt. Linux reports "administratively prohibited" and
    /// "host unreachable" alike, so only the ICMP message tells a firewall from a dead host.
    fn of_error(target: IpAddr, error: &io::Error, icmp: Option<Icmp>) -> Self {
        let routing_codes = if target.is_ipv4() { ROUTING_CODES_V4 } else { ROUTING_CODES_V6 };
        match (error.kind(), icmp) {
            (ErrorKind::ConnectionRefused, _) => Self::Answer,
            (_, Some(it)) if it.sender == Some(target) => Self::Answer,
            (_, Some(it)) if routing_codes.contains(&it.code) => Self::Silence,
            (_, Some(it)) => {
                let sender = it.sender.map_or_else(|| "a router".to_owned(), |it| it.to_string());
                Self::Unknown(format!("{sender} rejects the probe with ICMP code {}", it.code))
            }
            // Before 5.8, Linux keeps no ICMP message for a TCP socket.
            (ErrorKind::HostUnreachable, None) => Self::Silence,
            (_, None) => Self::Unknown(error.to_string()),
        }
    }

    fn describe(&self, address: &str) -> String {
        match self {
            Self::NoRoute(cause) | Self::Unknown(cause) => {
                format!("cannot tell whether {address} answers: {cause}")
            }
            Self::Silence => format!("the host does not answer at {address}"),
            Self::Answer => format!("the host still answers at {address}"),
        }
    }
}

/// Succeeds if the host is silent at every address to which this host has a route.
pub(super) async fn require_silence(address: &str) -> Result<(), String> {
    let reply = probe(address).await;
    if reply == Reply::Silence { Ok(()) } else { Err(reply.describe(address)) }
}

/// Runs the power cycle of a test, and checks that the probe tells the running machine from one
/// that is off. Otherwise the timer would cycle live machines, or never a dead one.
pub(super) async fn watch(
    address: &str,
    cycle: impl Future<Output = Result<(), String>>,
) -> Result<(), String> {
    let before = probe(address).await;
    if before != Reply::Answer {
        let found = before.describe(address);
        return Err(format!(
            "it was not started, because the probe misses the running host: {found}"
        ));
    }
    let await_silence = async {
        while require_absence(address).await.is_err() {
            sleep(WATCH_INTERVAL).await;
        }
    };
    let (mut cycle, mut await_silence) = (pin!(cycle), pin!(await_silence));
    tokio::select! {
        () = &mut await_silence => return cycle.await,
        result = &mut cycle => result?,
    }
    // The probe that is under way may have started while the machine was off.
    if timeout(TIMEOUT + RETRANSMISSION, await_silence).await.is_ok() {
        return Ok(());
    }
    require_absence(address).await.map_err(|found| {
        format!(
            "the probe has not seen the machine off: {found}; check that the program cycles this \
             machine, and that no firewall or proxy answers in its place"
        )
    })
}

/// Succeeds if the host is silent, or was when the probe began.
async fn require_absence(address: &str) -> Result<(), String> {
    match probe_with_delay(address).await {
        (Reply::Silence, _) => Ok(()),
        (Reply::Answer, delay) if delay >= RETRANSMISSION => Ok(()),
        (reply, _) => Err(reply.describe(address)),
    }
}

async fn probe(address: &str) -> Reply {
    probe_with_delay(address).await.0
}

/// Returns the deciding reply, and the time that it took.
async fn probe_with_delay(address: &str) -> (Reply, Duration) {
    let targets = match lookup_host(address).await {
        Ok(targets) => targets,
        Err(error) => return (Reply::Unknown(error.to_string()), Duration::ZERO),
    };
    let mut worst = None;
    for target in targets {
        let started = Instant::now();
        let reply = connect(target).await.unwrap_or_else(|it| Reply::Unknown(it.to_string()));
        if reply == Reply::Answer {
            return (reply, started.elapsed());
        }
        worst = worst.max(Some(reply));
    }
    (worst.unwrap_or_else(|| Reply::Unknown("it has no address".to_owned())), Duration::ZERO)
}

async fn connect(target: SocketAddr) -> io::Result<Reply> {
    // Connecting a UDP socket sends nothing, and fails only if this host lacks a route.
    let any = if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    if let Err(error) = async { UdpSocket::bind(any).await?.connect(target).await }.await {
        return Ok(Reply::NoRoute(error.to_string()));
    }
    let socket = if target.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if target.is_ipv4() {
        setsockopt(&socket, sockopt::Ipv4RecvErr, &true)?;
    } else {
        setsockopt(&socket, sockopt::Ipv6RecvErr, &true)?;
    }
    // A failed `connect` closes its socket, and with it the queue of errors.
    let kept = socket.as_fd().try_clone_to_owned()?;
    Ok(match timeout(TIMEOUT, socket.connect(target)).await {
        Err(_) => Reply::Silence,
        Ok(Ok(_)) => Reply::Answer,
        Ok(Err(error)) => Reply::of_error(target.ip(), &error, queued_icmp(&kept)),
    })
}

fn queued_icmp(socket: &OwnedFd) -> Option<Icmp> {
    let (mut data, mut control) = ([0; 1], vec![0; 512]);
    let (buffers, flags) = (&mut [IoSliceMut::new(&mut data)], MsgFlags::MSG_ERRQUEUE);
    let message = recvmsg::<()>(socket.as_raw_fd(), buffers, Some(&mut control), flags).ok()?;
    message.cmsgs().ok()?.find_map(|it| {
        if let ControlMessageOwned::Ipv4RecvErr(error, sender) = it {
            let sender = sender.map(|it| it.sin_addr.s_addr.to_ne_bytes().into());
            Some(Icmp { sender, code: error.ee_code })
        } else if let ControlMessageOwned::Ipv6RecvErr(error, sender) = it {
            Some(Icmp { sender: sender.map(|it| it.sin6_addr.s6_addr.into()), code: error.ee_code })
        } else {
            None
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_host_answers_with_or_without_its_agent() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert!(require_silence(&address).await.unwrap_err().contains("still answers"));
        drop(listener);
        assert!(require_silence(&address).await.unwrap_err().contains("still answers"));
    }

    #[test]
    fn only_a_routing_error_from_another_host_is_silence() {
        use ErrorKind::{HostUnreachable, NetworkUnreachable, PermissionDenied};
        for (target, kind, icmp, expected) in [
            ("10.0.0.4", HostUnreachable, Some(("10.0.0.1", 1)), "Silence"),
            ("10.0.0.4", NetworkUnreachable, Some(("10.0.0.1", 0)), "Silence"),
            ("10.0.0.4", HostUnreachable, Some(("10.0.0.4", 1)), "Answer"),
            ("10.0.0.4", HostUnreachable, Some(("10.0.0.4", 13)), "Answer"),
            ("10.0.0.4", HostUnreachable, Some(("10.0.0.1", 13)), "Unknown"),
            ("10.0.0.4", HostUnreachable, None, "Silence"),
            ("10.0.0.4", PermissionDenied, None, "Unknown"),
            ("fd00::4", HostUnreachable, Some(("fd00::1", 3)), "Silence"),
            ("fd00::4", PermissionDenied, Some(("fd00::1", 1)), "Unknown"),
            ("fd00::4", PermissionDenied, Some(("fd00::4", 1)), "Answer"),
        ] {
            let icmp = icmp.map(|(sender, code)| Icmp { sender: sender.parse().ok(), code });
            let reply = Reply::of_error(target.parse().unwrap(), &kind.into(), icmp);
            assert!(format!("{reply:?}").starts_with(expected), "{icmp:?} gives {reply:?}");
        }
    }
}
