//! Reads the position of each stage. It takes no lock that a stage holds while it works.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use super::Monitor;
use super::rule::Sample;
use crate::adapter::types::{LogId, is_quorum};
use crate::leadership::Leadership;
use crate::machine::Machine;
use crate::progress::Stage;

#[derive(Default)]
pub(super) struct Sampler {
    /// The time and the CPU time of the previous sample.
    previous: Option<(Instant, Duration)>,
    /// A commit index that this node has yet to apply. A busy node is always a little behind, but
    /// keeps reaching these targets.
    target: Option<u64>,
}

impl Sampler {
    pub(super) fn take<M: Machine>(&mut self, monitor: &Monitor<M>) -> Sample {
        let Monitor { trials, id, .. } = monitor;
        let (progress, leadership) = (monitor.progress(), *monitor.leadership.borrow());
        let is_leading = matches!(leadership, Leadership::Leading { .. });
        let has_leader = !matches!(leadership, Leadership::Unknown { .. });
        let metrics = trials.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        let committed = index(metrics.local_committed.max(metrics.cluster_committed));
        let applied = trials.state.summary().index.0;
        if !has_leader {
            self.target = None;
        } else if applied >= *self.target.get_or_insert(committed) {
            progress.has_caught_up.store(true, Relaxed);
            self.target = (applied < committed).then_some(committed);
        }
        let voters = metrics.membership_config.membership().get_joint_config();
        let is_port_lost = || {
            let acks = metrics.heartbeat.iter().flatten().filter(|(peer, _)| *peer != id);
            let live = acks.filter(|(_, at)| at.is_some_and(|at| at.elapsed() < monitor.timeout));
            let reports = live.map(|(peer, _)| trials.handshake.unreachable_term_of(*peer));
            reports.map(|term| term == metrics.current_term).min() == Some(true)
        };
        let positions = Stage::ALL.map(|stage| match stage {
            Stage::Log => trials.log.current_step(),
            // A follower's entries may also wait for a snapshot, which can take any time.
            Stage::Apply => {
                let is_due = is_leading && applied < index(metrics.local_committed);
                trials.state.current_step().or(is_due.then_some(applied))
            }
            Stage::Loop | Stage::Port => progress.beats(stage),
            // A commit is no progress here, because its call may have come on an old connection.
            Stage::PublicPath => (is_leading && is_port_lost()).then_some(0),
            Stage::LargePackets => {
                (!is_quorum(voters, |peer| !progress.loses_large_packets(peer))).then_some(0)
            }
            Stage::Quorum => {
                (is_leading && metrics.last_log_index > Some(committed)).then_some(committed)
            }
            Stage::CatchUp => self.target.filter(|_| !is_leading),
        });
        let now = (Instant::now(), monitor.executor.cpu_time());
        let before = self.previous.replace(now).unwrap_or(now);
        let (elapsed, cpu) = (now.0 - before.0, now.1.saturating_sub(before.1));
        let uncommitted_bytes =
            if is_leading { trials.log.bytes_after(Some(committed)) } else { 0 };
        Sample { positions, elapsed, cpu, has_leader, applied, uncommitted_bytes }
    }
}
