//! The steps and queries for scripted scenarios.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft::{ProposeError, Status};
use raft_test_support::disk::SimDisk;
use raft_test_support::register::put;
use resources::types::id::{LogIndex, Term};

use super::{World, name};
use crate::checks::{self, Acknowledged, Running};

/// The result of an operation, or `None` while it is pending.
pub(crate) type PendingResult = Arc<Mutex<Option<Result<LogIndex, ProposeError>>>>;

impl World {
    pub(crate) fn disk(&self, id: u64) -> &SimDisk {
        &self.disks[&id]
    }

    pub(crate) fn status(&self, id: u64) -> Option<Status> {
        self.nodes.lock().get(&id).map(|node| node.status())
    }

    /// Returns the round-trip time that one node has measured to another.
    pub(crate) fn round_trip(&self, from: u64, to: u64) -> Option<Duration> {
        let Running { node, runtime } = self.running(from);
        // Outside its runtime, the node would age its samples by the real clock.
        let _simulated_time = runtime.enter();
        node.membership().iter().find(|member| member.id.0 == to)?.round_trip
    }

    /// Writes keys on a leader and runs until all are acknowledged.
    pub(crate) fn write(&mut self, id: u64, keys: Range<u64>) {
        let Running { node, runtime } = self.running(id);
        let acknowledged = self.acknowledged.clone();
        let wanted = acknowledged.lock().len() + usize::try_from(keys.end - keys.start).unwrap();
        runtime.spawn(async move {
            for key in keys {
                let index = node.propose(put(key, key)).await.unwrap().index;
                acknowledged.lock().push(Acknowledged { key, value: key, index });
            }
        });
        while self.acknowledged.lock().len() < wanted {
            self.tick().unwrap();
        }
    }

    fn running(&self, id: u64) -> Running {
        self.nodes.lock()[&id].clone()
    }

    /// Starts a write that may fail.
    pub(crate) fn try_write(&self, id: u64, key: u64) -> PendingResult {
        let (Running { node, runtime }, pending) = (self.running(id), PendingResult::default());
        let slot = pending.clone();
        runtime.spawn(async move {
            let proposed = node.propose(put(key, key)).await;
            *slot.lock() = Some(proposed.map(|committed| committed.index));
        });
        pending
    }

    /// Starts a linearizable read that may fail.
    pub(crate) fn try_read(&self, id: u64) -> PendingResult {
        let (Running { node, runtime }, pending) = (self.running(id), PendingResult::default());
        let slot = pending.clone();
        runtime.spawn(async move {
            let result = node.read_barrier().await;
            *slot.lock() = Some(result);
        });
        pending
    }

    /// Returns whether a node's state has the key.
    pub(crate) fn has_key(&self, id: u64, key: u64) -> bool {
        self.running(id).read(|register| register.get(key)).is_some()
    }

    /// Drops all packets to a node.
    pub(crate) fn drop_inbound(&mut self, id: u64) {
        self.trace_event(&format!("deafen {id}"));
        for other in (1..=self.size).filter(|other| *other != id) {
            self.sim.partition_oneway(name(other), name(id));
        }
    }

    /// Drops all packets from a node.
    pub(crate) fn drop_outbound(&mut self, id: u64) {
        self.trace_event(&format!("mute {id}"));
        for other in (1..=self.size).filter(|other| *other != id) {
            self.sim.partition_oneway(name(id), name(other));
        }
    }

    /// Cuts every link but these.
    pub(crate) fn keep_only(&mut self, links: &[(u64, u64)]) {
        for one in 1..=self.size {
            for other in one + 1..=self.size {
                if !links.contains(&(one, other)) && !links.contains(&(other, one)) {
                    self.sim.partition(name(one), name(other));
                }
            }
        }
    }

    /// Sets the round-trip time of every link.
    pub(crate) fn set_round_trip(&mut self, time: Duration) {
        for one in 1..=self.size {
            for other in one + 1..=self.size {
                self.sim.set_link_latency(name(one), name(other), time / 2);
            }
        }
    }

    /// Runs until `find` finds something. Fails the test after `limit` of simulated time.
    #[track_caller]
    pub(crate) fn until<T>(&mut self, limit: Duration, find: impl Fn(&Self) -> Option<T>) -> T {
        let end = self.elapsed() + limit;
        loop {
            if let Some(found) = find(self) {
                return found;
            }
            assert!(self.elapsed() < end, "not reached within {limit:?}");
            self.tick().unwrap();
        }
    }

    /// Flips one bit in a replica's state.
    pub(crate) fn flip_bit(&self, id: u64, key: u64) {
        self.nodes.lock()[&id].corrupt_state(|register| register.flip(key));
    }

    /// Runs until the cluster has converged, then checks durability and consistency.
    pub(crate) fn settle_and_check(&mut self) {
        self.settle();
        let nodes = self.nodes.lock();
        checks::check_durability(&self.acknowledged.lock(), &nodes).unwrap();
        checks::check_consistency(&nodes).unwrap();
    }

    /// Kills the process and erases its disk.
    pub(crate) fn wipe(&mut self, id: u64) {
        self.kill(id);
        self.disks[&id].wipe();
    }

    /// Returns a node's fatal and startup errors.
    pub(crate) fn fatal(&self, id: u64) -> Vec<String> {
        self.fatal[&id].errors()
    }

    /// Returns whether a node has stored a vote or an entry.
    pub(crate) fn has_history(&self, id: u64) -> bool {
        self.nodes.lock().get(&id).is_some_and(|node| {
            let status = node.status();
            status.term > Term(0) || status.last_log.is_some()
        })
    }

    pub(crate) fn leader(&self) -> Option<(u64, Term)> {
        self.leader_without(None)
    }
}
