//! Keeps testing whether each master could lead. In every round, a master opens new connections to
//! its peers and to a sample of the agents, and publishes a report. A probe of a peer returns that
//! peer's report. Nothing is replicated, and no result affects a vote. A follower that forwards
//! requests also probes the leader's public port.
//!
//! - `report.rs`: the observations of one master
//! - `verdict.rs`: decides who is fit, who is a spare, and how many the cluster can lose (pure)
//! - `lag.rs`: decides when a follower is too far behind (pure)
//! - `handover.rs`: decides when an unfit leader hands over (pure)
//! - `port.rs`: tests the leader's public port for Raft's rule of progress
//! - `agents.rs`: the sample of agents, and requests to their ports

mod agents;
mod handover;
mod lag;
pub(crate) mod port;
mod report;
mod verdict;

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use client::{Method, Request, SendError, Transport};
use futures::future::join_all;
use parking_lot::Mutex;
use raft::adapter::runtime::system_time;
use raft::{Member, Role};
use resources::types::id::MasterId;
use schema::{Fitness, FitnessCause as Cause, FitnessFault as Fault, FitnessState};
use tls::Tls;
use tokio::time::{Instant, sleep, sleep_until, timeout};

pub(crate) use self::agents::AgentClient;
pub use self::agents::AskAgent;
use self::handover::{Handover, Situation};
use self::lag::LogHistory;
use self::report::{Link, Outcome, Report};
use self::verdict::{CLOCK_SKEW_MAX, Evidence};
use crate::leader::{Consistency, Handle, Leadership};

/// The time between the starts of two rounds. It starts short, so that a new process soon has a
/// result, and doubles up to the maximum.
const INTERVAL_MIN: Duration = Duration::from_millis(250);
const INTERVAL_MAX: Duration = Duration::from_secs(2);
/// Longer than the timeout of the agent's connection back.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The oldest report that [`Monitor::check`] accepts, and the time that it waits for newer ones.
const CHECK_AGE_MAX: Duration = Duration::from_secs(3);
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);
/// After a round that took longer, the peers' reports are read again before a decision.
const ROUND_TIME_MAX: Duration = Duration::from_secs(1);

/// Runs this master's probes, and keeps the last report of each member.
pub(crate) struct Monitor {
    handle: Handle,
    received: Mutex<BTreeMap<MasterId, Received>>,
    log: Mutex<LogHistory>,
    /// Set only in a simulation.
    pub(crate) ask_agent: OnceLock<AskAgent>,
}

struct Received {
    report: Result<Report, Fault>,
    at: Instant,
    /// The age of the report on arrival.
    age: Duration,
    is_skewed: bool,
    refusal: Option<String>,
}

impl Monitor {
    pub(crate) fn new(handle: Handle) -> Self {
        let ask_agent = OnceLock::new();
        Self { handle, received: Mutex::default(), log: Mutex::default(), ask_agent }
    }

    pub(crate) fn result(&self) -> Fitness {
        let mut fitness = verdict::judge(&self.evidence());
        if self.is_leading() {
            for master in &mut fitness.masters {
                master.late_heartbeats = self.handle.node().late_heartbeats(MasterId(master.id));
            }
        }
        fitness
    }

    /// Returns why this master cannot forward requests to its current leader.
    pub(crate) fn forwarding_error(&self) -> Option<String> {
        let (leader, _) = self.followed()?;
        self.received.lock().get(&self.id())?.report.as_ref().ok()?.forwarding_error(leader)
    }

    /// Updates the faults of this master's key, disk and certificates between two rounds.
    pub(crate) fn set_local(&self, faults: Vec<Fault>) {
        if let Some(Received { report: Ok(own), .. }) = self.received.lock().get_mut(&self.id()) {
            own.local = faults;
        }
    }

    /// Waits for recent evidence that every voter is a spare and could lead. An error names one and
    /// the cause.
    pub(crate) async fn check(&self) -> Result<(), String> {
        let missing = || verdict::missing_spare(&self.result());
        let objection = || verdict::objection(&self.evidence(), CHECK_AGE_MAX);
        let refresh = async {
            // A voter that has just died would still count as responsive, so each must answer.
            self.probe_peers().await;
            while missing().is_none() && objection().is_some() {
                sleep(INTERVAL_MIN).await;
                self.probe_peers().await;
            }
        };
        let _has_ended = timeout(CHECK_TIMEOUT, refresh).await;
        missing().or_else(objection).map_or(Ok(()), Err)
    }

    /// Runs rounds forever. `local` tests this master's key, disk and certificates.
    pub(crate) async fn run<F>(&self, tls: Option<&Tls>, forwards: bool, local: impl Fn() -> F)
    where
        F: Future<Output = Vec<Fault>>,
    {
        let (mut report, mut handover) = (Report::default(), Handover::default());
        let (mut interval, mut ended) = (INTERVAL_MIN, Instant::now());
        loop {
            let began = Instant::now();
            let leader = self.followed().filter(|_| forwards);
            let (mut peers, leader, (agents, sessions)) = tokio::join!(
                self.probe_peers(),
                Box::pin(probe_leader(tls, leader)),
                Box::pin(self.probe_agents(tls, &report))
            );
            peers.extend(leader);
            report.local = local().await;
            let gap = std::mem::replace(&mut ended, Instant::now()).elapsed();
            self.log.lock().record(self.handle.status().applied.map_or(0, |it| it.0), gap);
            report.record([peers, agents].concat(), gap);
            report.has_handed_over = handover.is_recent();
            self.publish(report.clone());
            // Old reports would delay the verdict on the very probes that have just timed out.
            if self.is_leading() && began.elapsed() > ROUND_TIME_MAX {
                let _has_ended = timeout(INTERVAL_MIN, self.probe_peers()).await;
            }
            self.act(&mut handover, sessions, gap).await;
            interval = INTERVAL_MAX.min(interval * 2);
            sleep_until(began + interval).await;
        }
    }

    fn id(&self) -> MasterId {
        self.handle.identity().id
    }

    fn is_leading(&self) -> bool {
        matches!(*self.handle.node().leadership().borrow(), raft::Leadership::Leading { .. })
    }

    /// Returns the id and the public address of the leader, if that is another master.
    fn followed(&self) -> Option<(u64, String)> {
        match self.handle.leadership() {
            Leadership::Following { master_id, advertise, .. } => Some((master_id.0, advertise)),
            Leadership::Leading { .. } | Leadership::Unknown => None,
        }
    }

    fn publish(&self, mut report: Report) {
        let mut all = self.received.lock();
        report.at = Some(system_time());
        report.skewed_peers = all.iter().filter(|it| it.1.is_skewed).map(|(id, _)| id.0).collect();
        // Only a clock before 1970 cannot be serialized.
        self.handle.node().publish_report(serde_json::to_vec(&report).unwrap_or_default().into());
        let (at, age) = (Instant::now(), Duration::ZERO);
        let own = Received { report: Ok(report), at, age, is_skewed: false, refusal: None };
        all.insert(self.id(), own);
    }

    /// Tells Raft which members to pass over, and hands over if that is due.
    async fn act(&self, handover: &mut Handover, sessions: usize, gap: Duration) {
        let (node, own_id, evidence) = (self.handle.node(), self.id().0, &self.evidence());
        let fitness = &verdict::judge(evidence);
        let unfit = fitness.masters.iter().filter(|it| it.state == FitnessState::Unfit);
        node.set_unfit(unfit.map(|it| MasterId(it.id)).collect());
        let now = Situation { own_id, evidence, fitness, is_leading: self.is_leading(), sessions };
        let Some(to) = handover.step(&now, gap) else { return };
        let reason = fitness.master(own_id).map(schema::MasterFitness::reasons);
        tracing::warn!(to, reason, "this master is unfit to lead; transferring leadership");
        if let Err(error) = node.resign_as_unfit(MasterId(to)).await {
            tracing::warn!(to, %error, "cannot transfer leadership");
        }
    }

    fn evidence(&self) -> Vec<Evidence> {
        let (members, all) = (self.handle.members(), self.received.lock());
        let own = all.get(&self.id()).and_then(|it| Some((it.report.as_ref().ok()?, it.at)));
        let evidence = members.iter().map(|member| {
            let (id, received) = (member.id.0, all.get(&member.id));
            let path = own.and_then(|(own, at)| Some((own.path(&Link::ToPeer(id))?, at)));
            let in_contact_for = match path {
                Some((path, at)) if path.error.is_none() => path.unchanged_for + at.elapsed(),
                _ if member.id == self.id() => Duration::MAX,
                _ => Duration::ZERO,
            };
            let has_failed = path.is_some_and(|(path, _)| path.error.is_some());
            // The leader's heartbeats are more recent than any probe.
            let report = match received {
                _ if !member.is_responsive.unwrap_or(!has_failed) => {
                    Err(Fault::new(Cause::NoContact, "it does not answer"))
                }
                Some(received) => received.report.clone(),
                None => Err(pending()),
            };
            let age = received.map_or(Duration::ZERO, |it| it.age.saturating_add(it.at.elapsed()));
            let (is_voter, matched) = (member.role == Role::Voter, member.matched);
            let matched = matched.map_or(0, |index| index.0);
            let lag = member.lag.filter(|lag| self.log.lock().is_behind(matched, *lag));
            let refusal = received.and_then(|it| it.refusal.clone());
            Evidence { id, is_voter, report, age, in_contact_for, lag, refusal }
        });
        evidence.collect()
    }

    async fn probe_peers(&self) -> Vec<Outcome> {
        let mut peers = self.handle.members();
        self.received.lock().retain(|id, _| peers.iter().any(|it| it.id == *id));
        let is_member = peers.iter().any(|it| it.id == self.id());
        peers.retain(|it| is_member && it.id != self.id());
        let probes: Vec<_> = peers.iter().map(|peer| self.probe_peer(peer)).collect();
        let mut outcomes = join_all(probes).await;
        peers.retain(|it| it.is_responsive == Some(true));
        outcomes.extend(peers.iter().map(|it| (Link::Replication(it.id.0), None)));
        outcomes
    }

    async fn probe_peer(&self, peer: &Member) -> Outcome {
        let (link, sent) = (Link::ToPeer(peer.id.0), system_time());
        let probe = match Box::pin(self.handle.node().probe_peer(peer.id)).await {
            Ok(probe) => probe,
            Err(error) => {
                self.received.lock().remove(&peer.id);
                return (link, Some(format!("{}: {error}", peer.address)));
            }
        };
        let report =
            serde_json::from_slice::<Report>(&probe.report).map_err(|_| match probe.wall {
                Some(_) if probe.report.is_empty() => pending(),
                _ => Fault::new(Cause::NoReport, "it runs another release"),
            });
        // Both times come from the peer's clock, so its offset does not matter.
        let times = probe.wall.zip(report.as_ref().ok().and_then(|it| it.at));
        let age = times.map(|(now, at)| now.duration_since(at).unwrap_or_else(|it| it.duration()));
        // The peer read its clock at some time during the probe, so a delay is never a skew.
        let plausible = sent - CLOCK_SKEW_MAX..system_time() + CLOCK_SKEW_MAX;
        let is_skewed = probe.wall.is_some_and(|wall| !plausible.contains(&wall));
        let (at, age) = (Instant::now(), age.unwrap_or_default());
        let refusal = Some(probe.unhealthy).filter(|text| !text.is_empty());
        self.received.lock().insert(peer.id, Received { report, at, age, is_skewed, refusal });
        (link, None)
    }

    /// Returns the outcomes for the sample, and the number of all sessions.
    async fn probe_agents(&self, tls: Option<&Tls>, last: &Report) -> (Vec<Outcome>, usize) {
        let (mut outcomes, mut targets, mut sessions) = (Vec::new(), Vec::new(), 0);
        if let Ok(view) = self.handle.view(Consistency::Stale).await {
            sessions = view.sessions.len();
            let sample = agents::sample(&view);
            // A session outlasts its path by the ping timeout, so one that is in doubt is tested.
            let ids = sample.iter().map(|agent| &agent.id);
            let doubted = ids.filter(|id| view.is_connected(id) && last.has_lost(id.as_str()));
            let mut silent: Vec<_> = doubted.cloned().collect();
            if !silent.is_empty() {
                silent = self.handle.ping_agents(silent).await;
            }
            for agent in sample {
                if view.is_connected(&agent.id) && !silent.contains(&agent.id) {
                    outcomes.push((Link::Session(agent.id.to_string()), None));
                }
                targets.extend(AgentClient::address(agent).map(|at| (agent.id.to_string(), at)));
            }
        }
        let own = &self.handle.identity().advertise;
        let probed = if targets.is_empty() {
            Vec::new()
        } else if let Some(ask) = self.ask_agent.get() {
            agents::probe_with(&targets, own, PROBE_TIMEOUT, |to| ask(to, own)).await
        } else if let Some(client) = AgentClient::new(tls, PROBE_TIMEOUT) {
            // A new client has no open connections, and uses the current certificate.
            client.probe(&targets, own).await
        } else {
            Vec::new()
        };
        for (link, error) in probed {
            match link {
                // An agent mentions its session only to deny it.
                Link::Session(_) => outcomes.retain(|(known, _)| *known != link),
                _ => outcomes.push((link, error)),
            }
        }
        (outcomes, sessions)
    }
}

/// Sends a whole request, because TLS 1.3 rejects a client's certificate only after the handshake.
async fn probe_leader(tls: Option<&Tls>, leader: Option<(u64, String)>) -> Option<Outcome> {
    let (id, address) = leader?;
    let transport = Transport::bounded(tls, PROBE_TIMEOUT, agents::BODY_BYTES_MAX).ok()?;
    let request = Request::new(Method::GET, "/health");
    let sent = timeout(PROBE_TIMEOUT, transport.send(&address, &request)).await;
    let sent = sent.unwrap_or_else(|_| Err(SendError::NoResponse("timed out".into())));
    Some((Link::ToLeader(id), sent.err().map(|error| format!("{address}: {error}"))))
}

fn pending() -> Fault {
    Fault::new(Cause::Pending, "its report has not arrived yet")
}

#[cfg(test)]
mod tests;
