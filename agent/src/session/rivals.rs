//! Deals with the leaders of other incarnations, beside the session. `core::allegiance` decides;
//! this file asks the agent's own masters, and tells both sides of each other.

use std::convert::Infallible;
use std::time::Duration;

use agent_protocol::message::Fence;
use agent_protocol::rivals::{Label, Side, Sighting};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use resources::types::id::Term;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{info, warn};

use super::Attempt;
use crate::config::Address;
use crate::core::allegiance::{Allegiance, Answer, INQUIRY_TIME, Inquiry, Outcome, Verdict};
use crate::driver::Handle;

/// The pause between two lookups at one master, and after each meeting.
const PAUSE: Duration = Duration::from_millis(500);
/// Two lookups at a silent master fit into an inquiry.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The agent's knowledge of other incarnations.
pub(super) struct Rivals {
    allegiance: Mutex<Allegiance>,
    started_at: Instant,
    /// The newest leader that has yet to be dealt with.
    pending: Mutex<Option<(Address, Label)>>,
    met: Notify,
    /// The master of the last session.
    last_master: Mutex<Option<Address>>,
}

impl Rivals {
    pub(super) fn new() -> Self {
        Self {
            allegiance: Mutex::default(),
            started_at: Instant::now(),
            pending: Mutex::default(),
            met: Notify::new(),
            last_master: Mutex::default(),
        }
    }

    pub(super) fn registered(&self, master: &Address) {
        *self.last_master.lock() = Some(master.clone());
    }

    /// Checks that the agent may register with a leader. One of another incarnation is queued for
    /// [`Attempt::meet_rivals`]. The leader of an earlier release has no label, and only its fence
    /// counts.
    pub(super) fn check(
        &self,
        driver: &Handle,
        leader: &Address,
        label: Option<Label>,
    ) -> Result<(), &'static str> {
        let Some(label) = label else { return Ok(()) };
        let reason = match self.judge(driver.fence.get().map(|it| it.1).as_ref(), &label) {
            Verdict::Register => return Ok(()),
            Verdict::Avoid => {
                driver.hints.withdraw(leader);
                return Err("its masters have found that others are the cluster");
            }
            Verdict::Inquire => "its masters were restored, and the former ones may still lead",
            Verdict::Report => "its masters are from before a restore or recovery",
        };
        let mut pending = self.pending.lock();
        if pending.as_ref().is_none_or(|(_, it)| it.incarnation <= label.incarnation) {
            *pending = Some((leader.clone(), label));
            self.met.notify_one();
        }
        Err(reason)
    }

    fn judge(&self, own: Option<&Fence>, label: &Label) -> Verdict {
        self.allegiance.lock().judge(own, label, self.started_at.elapsed())
    }
}

impl Attempt<'_> {
    /// Deals with each queued leader. An inquiry outlasts many attempts, so it cannot be a part of
    /// one.
    pub(super) async fn meet_rivals(&self) -> Infallible {
        let mut logged = None;
        loop {
            self.rivals.met.notified().await;
            let Some((leader, label)) = self.rivals.pending.lock().take() else { continue };
            // Boxed because meetings are rare, and the future is large.
            let is_declined = Box::pin(self.meet(&leader, &label)).await.is_some();
            if is_declined && logged.replace(label.incarnation) != Some(label.incarnation) {
                let incarnation = label.incarnation.0;
                warn!(master = %leader, incarnation, "not following another incarnation's leader");
            }
            sleep(PAUSE).await;
        }
    }

    /// Follows a leader, or tells both sides that the agent does not. Returns `Some` in that case.
    async fn meet(&self, leader: &Address, label: &Label) -> Option<()> {
        let (checkpoint_id, fence) = self.driver.fence.get()?;
        let other = Side { incarnation: label.incarnation, address: leader.to_string() };
        let own_master = match self.rivals.judge(Some(&fence), label) {
            Verdict::Register | Verdict::Avoid => return None,
            Verdict::Report => {
                let last = self.rivals.last_master.lock().as_ref().map(ToString::to_string);
                let mut known = last.into_iter().chain(self.known_masters());
                known.find(|it| *it != other.address).unwrap_or_else(|| other.address.clone())
            }
            Verdict::Inquire => match self.inquire(fence.clone(), other.clone()).await {
                Outcome::Stay(own_leader) => own_leader,
                Outcome::Follow => {
                    info!(master = %leader, "the former masters do not lead; following new ones");
                    // The terms of two incarnations cannot be compared.
                    self.driver.hints.set_term(Term(0));
                    self.driver.hints.add(&other.address, std::slice::from_ref(&other.address));
                    return None;
                }
            },
        };
        self.driver.hints.withdraw(leader);
        let own = Side { incarnation: fence.incarnation, address: own_master };
        let sighting = Sighting { checkpoint_id, own, other };
        let tell = |side| self.ask(side, Some(&sighting));
        tokio::join!(tell(&sighting.other.address), tell(&sighting.own.address));
        Some(())
    }

    async fn inquire(&self, own: Fence, newer: Side) -> Outcome {
        let now = || self.rivals.started_at.elapsed();
        let mut inquiry = Inquiry::new(own, newer, self.known_masters(), now());
        let deadline = Instant::now() + INQUIRY_TIME;
        let ask = |master: String, pause| async move {
            sleep(pause).await;
            (self.ask(&master, None).await, master)
        };
        let mut lookups: FuturesUnordered<_> =
            inquiry.open().map(|it| ask(it.clone(), Duration::ZERO)).collect();
        let mut is_overdue = false;
        loop {
            if let Some(outcome) = self.rivals.allegiance.lock().conclude(&inquiry, now()) {
                return outcome;
            }
            tokio::select! {
                biased;
                Some((answer, master)) = lookups.next() => {
                    if inquiry.record(&master, answer) {
                        lookups.push(ask(master, PAUSE));
                    }
                }
                () = sleep_until(deadline), if !is_overdue => is_overdue = true,
            }
        }
    }

    async fn ask(&self, master: &str, sighting: Option<&Sighting>) -> Answer {
        let Some(master) = Address::parse_lenient(master) else { return Answer::default() };
        let answer = timeout(LOOKUP_TIMEOUT, self.call(&master, sighting)).await;
        answer.ok().flatten().map(|(answer, _)| answer).unwrap_or_default()
    }

    fn known_masters(&self) -> Vec<String> {
        let configured = self.config.masters.iter().map(ToString::to_string);
        self.driver.masters().into_iter().chain(configured).collect()
    }
}
