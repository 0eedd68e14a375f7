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
const PATIENCE: Duration = Duration::from_millis(200);
/// Delay before reconnecting to a process that is still closing its sockets.
const LOOK_AGAIN: Duration = Duration::from_millis(1);
/// Minimum interval between probes of one node.
const PAUSE: Duration = Duration::from_millis(5);
/// How long a `Dead` verdict is cached, since one election asks several times. A later request
/// concerns a process that has been in contact again and needs a new probe.
const DEATH_TIME: Duration = Duration::from_millis(100);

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
pub(crate) struct Suspect {
    pub(crate) node: u64,
    /// The expected incarnation. If `None`, any incarnation counts as alive.
    pub(crate) boot: Option<u64>,
    pub(crate) address: String,
}

/// Runs probes at a limited rate. Callers that arrive during a probe of a node share the next one.
pub(crate) struct Prober {
    network: Arc<dyn Network>,
    handshake: Arc<Handshake>,
    probed: Mutex<BTreeMap<u64, Arc<tokio::sync::Mutex<Option<Probed>>>>>,
}

struct Probed {
    began: Instant,
    suspect: Suspect,
    verdict: Verdict,
}

impl Probed {
    fn is_fresh_death(&self, asked: Instant) -> bool {
        let is_final = self.verdict == Verdict::Dead && self.suspect.boot.is_some();
        is_final && self.began + DEATH_TIME > asked
    }
}

impl Prober {
    pub(crate) fn new(network: Arc<dyn Network>, handshake: Arc<Handshake>) -> Self {
        Self { network, handshake, probed: Mutex::default() }
    }

    /// Returns the verdict of a probe that began after this call, or a recent `Dead` verdict, which
    /// is final for an incarnation.
    pub(crate) async fn probe(&self, suspect: &Suspect) -> Verdict {
        let asked = Instant::now();
        let turn = self.probed.lock().entry(suspect.node).or_default().clone();
        let mut last = turn.lock().await;
        if let Some(last) = last.as_ref() {
            let is_about_it = last.suspect == *suspect;
            if is_about_it && (last.began > asked || last.is_fresh_death(asked)) {
                return last.verdict;
            }
            tokio::time::sleep_until(last.began + PAUSE).await;
        }
        let began = Instant::now();
        let verdict =
            tokio::time::timeout(PATIENCE, self.look(suspect)).await.unwrap_or(Verdict::Unknown);
        *last = Some(Probed { began, suspect: suspect.clone(), verdict });
        verdict
    }

    async fn look(&self, suspect: &Suspect) -> Verdict {
        loop {
            match self.network.knock(suspect.address.clone()).await {
                Ok(socket) => {
                    match greet(&self.handshake, socket, suspect.node, &suspect.address).await {
                        Ok(found) => return verdict(suspect, &found),
                        // A process responded, but the handshake failed.
                        Err(status) if status.code() == Code::FailedPrecondition => {
                            return Verdict::Unknown;
                        }
                        Err(status) => tracing::debug!(%status, "a probe got no answer"),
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
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }
}

fn verdict(suspect: &Suspect, found: &wire::Hello) -> Verdict {
    if found.node != suspect.node {
        return Verdict::Unknown;
    }
    match suspect.boot {
        Some(boot) if boot != found.boot => Verdict::Dead,
        Some(_) | None => Verdict::Alive,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdict_needs_the_same_node() {
        let suspect = |boot| Suspect { node: 1, boot, address: "a:1".to_owned() };
        let found = |node, boot| wire::Hello { node, boot, ..wire::Hello::default() };
        assert_eq!(verdict(&suspect(Some(7)), &found(1, 7)), Verdict::Alive);
        assert_eq!(verdict(&suspect(Some(7)), &found(1, 8)), Verdict::Dead);
        assert_eq!(verdict(&suspect(Some(7)), &found(2, 8)), Verdict::Unknown);
        assert_eq!(verdict(&suspect(None), &found(1, 8)), Verdict::Alive);
    }
}
