//! Probes a peer's address to find out whether its process is dead. It is dead if the connection is
//! refused or another incarnation responds; any other failure is inconclusive.
//!
//! The address must be the process's own, because behind a proxy or virtual address a refused
//! connection proves nothing. Its port must be outside the ephemeral range, where a probe could
//! connect to itself.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use proto::holdfast::raft as wire;
use tokio::time::Instant;
use tonic::Code;

use crate::adapter::env::Network;
use crate::network::{Handshake, greet};

/// Timeout of a whole probe. A slower process is stopped or starved, which the election timeout
/// handles.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);
/// Delay before reconnecting to a process that is still closing its sockets.
const RETRY_DELAY: Duration = Duration::from_millis(1);
/// Minimum interval between probes of one node.
const PROBE_INTERVAL_MIN: Duration = Duration::from_millis(5);
/// How long a `Dead` verdict is cached, since one election asks several times. A later request
/// concerns a process that has been in contact again and needs a new probe.
const DEAD_VERDICT_TTL: Duration = Duration::from_millis(100);

/// The result of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The connection was refused, or another incarnation responded.
    Dead,
    /// The same incarnation answered.
    Alive,
    /// The probe was inconclusive.
    Unknown,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Dead => "dead",
            Self::Alive => "alive",
            Self::Unknown => "neither dead nor alive",
        })
    }
}

/// The process to probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProbeTarget {
    pub(crate) node: u64,
    /// The expected incarnation. If `None`, any incarnation counts as alive.
    pub(crate) boot: Option<u64>,
    pub(crate) address: String,
}

/// Runs probes at a limited rate. Callers that arrive during a probe of a node share the next one.
pub(crate) struct Prober {
    network: Arc<dyn Network>,
    handshake: Arc<Handshake>,
    last_results: Mutex<BTreeMap<u64, Arc<tokio::sync::Mutex<Option<ProbeResult>>>>>,
}

struct ProbeResult {
    began: Instant,
    target: ProbeTarget,
    verdict: Verdict,
}

impl ProbeResult {
    fn is_recent_death(&self, requested_at: Instant) -> bool {
        let is_final = self.verdict == Verdict::Dead && self.target.boot.is_some();
        is_final && self.began + DEAD_VERDICT_TTL > requested_at
    }
}

impl Prober {
    pub(crate) fn new(network: Arc<dyn Network>, handshake: Arc<Handshake>) -> Self {
        Self { network, handshake, last_results: Mutex::default() }
    }

    /// Returns the verdict of a probe that began after this call, or a recent `Dead` verdict, which
    /// is final for an incarnation.
    pub(crate) async fn probe(&self, target: &ProbeTarget) -> Verdict {
        let requested_at = Instant::now();
        let slot = self.last_results.lock().entry(target.node).or_default().clone();
        let mut last = slot.lock().await;
        if let Some(last) = last.as_ref() {
            let is_same_target = last.target == *target;
            if is_same_target && (last.began > requested_at || last.is_recent_death(requested_at)) {
                return last.verdict;
            }
            tokio::time::sleep_until(last.began + PROBE_INTERVAL_MIN).await;
        }
        let began = Instant::now();
        let verdict = tokio::time::timeout(PROBE_TIMEOUT, self.run_probe(target))
            .await
            .unwrap_or(Verdict::Unknown);
        *last = Some(ProbeResult { began, target: target.clone(), verdict });
        verdict
    }

    async fn run_probe(&self, target: &ProbeTarget) -> Verdict {
        loop {
            match self.network.probe(target.address.clone()).await {
                Ok(socket) => {
                    let (node, address) = (target.node, &target.address);
                    match greet(&self.handshake, socket, node, address, bytes::Bytes::new()).await {
                        Ok(hello) => return verdict(target, &hello),
                        // A process responded, but the handshake failed.
                        Err(status) if status.code() == Code::FailedPrecondition => {
                            return Verdict::Unknown;
                        }
                        Err(status) => tracing::debug!(%status, "a probe got no response"),
                    }
                }
                Err(error) => match error.kind() {
                    io::ErrorKind::ConnectionRefused => return Verdict::Dead,
                    io::ErrorKind::ConnectionReset
                    | io::ErrorKind::ConnectionAborted
                    | io::ErrorKind::Interrupted => {}
                    _ => {
                        tracing::debug!(%error, "a probe was inconclusive");
                        return Verdict::Unknown;
                    }
                },
            }
            // A dying process keeps accepting connections until its listener is closed, and then
            // resets them.
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

fn verdict(target: &ProbeTarget, hello: &wire::Hello) -> Verdict {
    if hello.node != target.node {
        return Verdict::Unknown;
    }
    match target.boot {
        Some(boot) if boot != hello.boot => Verdict::Dead,
        Some(_) | None => Verdict::Alive,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdict_needs_the_same_node() {
        let target = |boot| ProbeTarget { node: 1, boot, address: "a:1".to_owned() };
        let hello = |node, boot| wire::Hello { node, boot, ..wire::Hello::default() };
        assert_eq!(verdict(&target(Some(7)), &hello(1, 7)), Verdict::Alive);
        assert_eq!(verdict(&target(Some(7)), &hello(1, 8)), Verdict::Dead);
        assert_eq!(verdict(&target(Some(7)), &hello(2, 8)), Verdict::Unknown);
        assert_eq!(verdict(&target(None), &hello(1, 8)), Verdict::Alive);
    }
}
