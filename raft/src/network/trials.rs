//! Trials, in which a node shows that it could carry a write of ordinary size: it syncs its disk,
//! passes a job through `apply`, and has a quorum do the same. To replace a slow thread, it also
//! keeps its event loop busy. A trial changes no state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use proto::holdfast::raft as wire;
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Status};

use super::client::Lane;
use super::identify::{client_on, identify_padded};
use super::{CALL_TIMEOUT, CONNECT_TIMEOUT, Dialer, Handshake, IdentifyError};
use crate::adapter::env::Network;
use crate::adapter::types::{Raft, is_quorum};
use crate::apply::state_machine::StateMachine;
use crate::log::store::LogStore;
use crate::machine::Machine;
use crate::membership::peers::Members;
use crate::progress::Stage;

/// Fills a jumbo frame, and fits TCP's initial window, so it costs no further round trip.
const PADDING: Bytes = Bytes::from_static(&[0; 9 << 10]);

/// The test that the successor of a stalled leader must pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Trial {
    /// The leader's stalled stage.
    pub(crate) stage: Stage,
    /// The time allowed for each stage.
    pub(crate) budget: Duration,
    /// The number of iterations that the event loop must complete in that time.
    pub(crate) turns: u32,
}

/// Runs this node's trials, and requests those of others.
pub(crate) struct Trials<M: Machine> {
    pub(crate) raft: Raft<M>,
    pub(crate) log: LogStore<M>,
    pub(crate) state: StateMachine<M>,
    pub(crate) members: Arc<Members>,
    pub(crate) handshake: Arc<Handshake>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) dialer: Dialer<M>,
}

impl<M: Machine> Trials<M> {
    fn voter_sets(&self) -> Vec<BTreeSet<u64>> {
        let metrics = self.raft.server_metrics();
        metrics.borrow_watched().membership_config.membership().get_joint_config().clone()
    }

    pub(crate) fn other_voters(&self) -> std::collections::btree_set::IntoIter<u64> {
        let mut voters = BTreeSet::from_iter(self.voter_sets().into_iter().flatten());
        voters.remove(&self.handshake.node());
        voters.into_iter()
    }

    /// Returns whether `voter` could lead in place of this node, whose `stage` is stalled.
    pub(crate) async fn could_replace(&self, voter: u64, trial: Trial) -> bool {
        let Trial { stage, budget, turns } = trial;
        // A leader that cannot replicate has the longest log, so it votes for nobody else.
        let is_cut_off = stage.stops_replication();
        let request = wire::TrialRequest {
            budget_millis: u64::try_from(budget.as_millis()).unwrap_or(u64::MAX),
            as_leader: true,
            without: if is_cut_off { self.handshake.node() } else { 0 },
            padding: Bytes::new(),
            turns,
        };
        // The connection of the heartbeats works, or the followers would elect by themselves.
        let Ok(peer) = self.dialer.member(voter, Lane::Control) else { return false };
        let Ok(mut client) = peer.client(Lane::Control) else { return false };
        match timeout(CALL_TIMEOUT + budget, client.trial(peer.request(request))).await {
            Ok(Ok(_)) => true,
            // A voter of 0.5.0 cannot be tested, but a local fault is unlikely to be shared.
            Ok(Err(status)) => status.code() == Code::Unimplemented && stage != Stage::Quorum,
            Err(_) => false,
        }
    }

    /// Returns whether this node passes a trial.
    pub(super) async fn passes(&self, request: &wire::TrialRequest) -> bool {
        let budget = Duration::from_millis(request.budget_millis);
        let stages = [Stage::Log, Stage::Apply, Stage::Loop, Stage::Port];
        let stages = &stages[..if request.as_leader { 4 } else { 2 }];
        // A disk that is known to be too slow gets no further work.
        if stages.iter().any(|stage| self.members.progress.delay(*stage) >= budget) {
            return false;
        }
        let committed = self.raft.metrics().borrow_watched().local_committed;
        let local = async {
            self.log.test_sync().await.is_ok() && self.state.test_apply(committed).await.is_ok()
        };
        let turns = timeout(budget, self.members.progress.run_loop(request.turns));
        let quorum = async { !request.as_leader || self.quorum_passes(request, budget).await };
        tokio::join!(timeout(budget, local), turns, quorum) == (Ok(true), Ok(()), true)
    }

    async fn quorum_passes(&self, request: &wire::TrialRequest, budget: Duration) -> bool {
        let peers = self.other_voters().filter(|id| *id != request.without);
        let request =
            &wire::TrialRequest { as_leader: false, padding: PADDING, turns: 0, ..*request };
        let mut calls: FuturesUnordered<_> = peers
            .map(|id| async move { self.call(id, request.clone(), budget).await.map(|()| id) })
            .collect();
        let (sets, mut passed) = (self.voter_sets(), BTreeSet::from([self.handshake.node()]));
        while !is_quorum(&sets, |id| passed.contains(&id)) {
            let Some(voter) = calls.next().await else { return false };
            passed.extend(voter);
        }
        true
    }

    /// Requests a trial on a new connection, because a lost packet blocks all that follow it.
    async fn call(&self, peer: u64, request: wire::TrialRequest, limit: Duration) -> Option<()> {
        let address = self.members.address_of(peer)?;
        let socket = timeout(CONNECT_TIMEOUT, self.network.connect(address.clone())).await.ok()?;
        let mut request = Request::new(request);
        self.handshake.attach_hello(request.metadata_mut(), peer);
        let call = async { client_on(socket?, &address).await?.trial(request).await };
        let result: Result<_, Status> = timeout(limit, Box::pin(call)).await.ok()?;
        result.err().is_none_or(|status| status.code() == Code::Unimplemented).then_some(())
    }

    /// Greets a member on a new connection, and records whether the path loses large packets.
    pub(crate) async fn greet(&self, peer: u64) -> Result<wire::Hello, String> {
        let address = self.members.address_of(peer).ok_or("its address is unknown")?;
        let network = self.network.as_ref();
        let large = Box::pin(identify_padded(network, &self.handshake, peer, &address, PADDING));
        // A small request that starts later and ends much earlier rules out a slow or dead peer.
        let mut small_passed = false;
        let small = async {
            sleep(CALL_TIMEOUT / 5).await;
            let call = self.call(peer, wire::TrialRequest::default(), CALL_TIMEOUT);
            small_passed = timeout(CALL_TIMEOUT / 2, call).await == Ok(Some(()));
            std::future::pending().await
        };
        let result = tokio::select! {
            biased;
            result = large => result,
            never = small => never,
        };
        let is_lost = small_passed && matches!(result, Err(IdentifyError::Unreachable(_)));
        self.members.progress.set_loses_large_packets(peer, is_lost);
        if is_lost {
            return Err("large packets are lost, but small ones pass (check the MTU)".to_owned());
        }
        result.map_err(|error| error.to_string())
    }
}
