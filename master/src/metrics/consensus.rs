//! Raft metrics: log indexes, disk latency, divergence checks and failover.

use super::inputs::RaftStats;
use super::{Sample, count, flag, number, timer};

pub(super) fn samples(raft: &RaftStats) -> Vec<Sample> {
    let mut samples = vec![
        Sample::gauge("master_raft_term", "Term of this master.", count(raft.term)),
        Sample::gauge("master_raft_last_log_index", "Last log index.", count(raft.last_log)),
        Sample::gauge("master_raft_committed_index", "Commit index.", count(raft.committed)),
        Sample::gauge("master_raft_applied_index", "Applied index.", count(raft.applied)),
        Sample::gauge("master_raft_snapshot_index", "Last index in the newest snapshot.", {
            count(raft.snapshot)
        }),
        Sample::gauge("master_raft_purged_index", "Last index purged from the log.", {
            count(raft.purged)
        }),
        Sample::gauge("master_raft_masters", "Members of the cluster.", number(raft.masters))
            .mesos("registrar/log/ensemble_size"),
        Sample::only_mesos("registrar/log/recovered", flag(raft.applied >= raft.committed)),
        Sample::only_mesos("registrar/registry_size_bytes", count(raft.snapshot_bytes)),
        Sample::gauge(
            "master_raft_fsync_p50_seconds",
            "Median latency of a log write, including its fsync; 0 without recent writes.",
            raft.commit_p50.unwrap_or_default().as_secs_f64(),
        ),
        Sample::gauge(
            "master_raft_fsync_p99_seconds",
            "99th percentile latency of a log write, including its fsync; 0 without recent writes.",
            raft.commit_p99.unwrap_or_default().as_secs_f64(),
        )
        .mesos("registrar/log/fsync_p99_secs"),
    ];
    samples.extend(progress(raft));
    samples.extend(timer("registrar/state_store_ms", &raft.commit_times));
    samples.extend(comparison(raft));
    samples.extend(timing(raft));
    samples.extend(failover(raft));
    samples
}

fn progress(raft: &RaftStats) -> impl Iterator<Item = Sample> {
    let stalls = raft::Stage::ALL.map(|stage| {
        let stall = raft.stalls.iter().find(|it| it.stage == stage);
        let seconds = stall.map_or(0.0, |it| it.duration.as_secs_f64());
        let help = "Duration of this master's current stall, by cause; 0 without one.";
        Sample::gauge("master_raft_stalled_seconds", help, seconds).label("cause", stage.name())
    });
    stalls.into_iter().chain(raft.resignations.iter().map(|(stage, times)| {
        let help = "Number of times this master gave way as leader, by cause.";
        Sample::counter("master_raft_resignations_total", help, *times).label("cause", stage.name())
    }))
}

fn comparison(raft: &RaftStats) -> [Sample; 7] {
    let compared = raft.comparisons.index.map_or(0, |index| index.0);
    [
        Sample::gauge(
            "master_raft_compared_index",
            "Last entry at which the states of all masters were compared.",
            count(compared),
        ),
        Sample::gauge(
            "master_raft_quarantined",
            "1 while this master's state differs from that of the majority.",
            flag(raft.is_quarantined),
        ),
        Sample::gauge(
            "master_raft_damaged_files",
            "Number of this master's files in which it has found damage since its start.",
            count(raft.damaged_files),
        ),
        Sample::gauge(
            "master_raft_disk_full",
            "1 while this master's disk is full.",
            flag(raft.is_disk_full),
        ),
        Sample::gauge(
            "master_raft_disk_stalled_seconds",
            "Duration of the current disk stall; 0 if the disk is responsive.",
            raft.disk_stalled.unwrap_or_default().as_secs_f64(),
        ),
        Sample::counter(
            "master_raft_divergences_total",
            "Number of times this master's state diverged from the majority.",
            raft.comparisons.divergences,
        ),
        Sample::counter(
            "master_raft_follower_losses_total",
            "Number of times a follower lost entries that it had acknowledged.",
            raft.follower_losses,
        ),
    ]
}

fn timing(raft: &RaftStats) -> Vec<Sample> {
    let mut samples = Vec::new();
    if let Some(timing) = raft.timing {
        for (family, help, value) in [
            ("master_raft_heartbeat_interval_seconds", "Heartbeat interval.", timing.heartbeat),
            (
                "master_raft_election_timeout_seconds",
                "Minimum election timeout. Failed elections raise it until the next commit.",
                timing.election_timeout,
            ),
            (
                "master_raft_start_sync_p99_seconds",
                "Latency of the first log write since the start.",
                timing.first_sync,
            ),
        ] {
            samples.push(Sample::gauge(family, help, value.as_secs_f64()));
        }
    }
    if let Some(since) = raft.last_quorum_ack {
        let help = "Time since a quorum last acknowledged this master as leader.";
        samples.push(Sample::gauge(
            "master_raft_last_quorum_ack_seconds",
            help,
            since.as_secs_f64(),
        ));
    }
    samples
}

fn failover(raft: &RaftStats) -> Vec<Sample> {
    let counts = &raft.failover;
    let found = [
        ("dead", counts.found_dead),
        ("alive", counts.found_alive),
        ("unknown", counts.found_unknown),
    ];
    let probes = found.map(|(verdict, value)| {
        let help = "Probes of the leader after its connections closed, by verdict.";
        Sample::counter("master_raft_probes_total", help, value).label("verdict", verdict)
    });
    let released = "Leader leases that this master released early.";
    let fast = "Elections that this master started without waiting for a timeout.";
    let others = [
        Sample::counter("master_raft_leases_released_total", released, counts.leases_released),
        Sample::counter("master_raft_fast_elections_total", fast, counts.fast_elections),
    ];
    probes.into_iter().chain(others).collect()
}
