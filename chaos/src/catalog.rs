//! The catalog of drills: each one's name, fault and round duration, and how to run it for a given
//! time.

use std::time::Duration;

use crate::cluster::loop_disk::FileSystem;
use crate::drills::storm::{degraded, disk_full, power_loss};
use crate::drills::{
    agent_kill, agent_partition, agent_reboot, dropped_packets, fixture, framework_failover,
    large_state, leader_kill, lost_answers, machine_loss, masters_wiped, quiet_leader,
    replace_members, service_failover, stale_checkpoint, storm, volume_move,
};
use crate::report::Summary;

/// A drill.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Drill {
    /// Injects all kinds of faults.
    Storm,
    /// Partitions the network.
    Partitions,
    /// Kills random masters in sequence.
    KillStorm,
    /// Kills each leader as soon as the previous one has restarted.
    LeaderHunt,
    /// Kills the leader with calls in flight.
    LeaderKill,
    /// Kills the leader while a framework launches tasks.
    FrameworkFailover,
    /// Kills the leader, agent and task of a database.
    ServiceFailover,
    /// Kills the leader, source and target while a database moves.
    VolumeMove,
    /// Wipes the agent of a database, and recovers it from a backup.
    MachineLoss,
    /// Replaces all masters.
    ReplaceMembers,
    /// Kills an agent with orders in flight.
    AgentKill,
    /// Simulates the reboot of an agent.
    AgentReboot,
    /// Pauses or partitions an agent.
    AgentPartition,
    /// Restores an old checkpoint on an agent.
    StaleCheckpoint,
    /// Wipes or rolls back all masters' directories.
    MastersWiped,
    /// Fills the disks of agents and masters.
    DiskFull,
    /// Cuts the power of hosts, which lose their unsynced writes.
    PowerLoss,
    /// Slows or blocks parts of masters.
    Degraded,
    /// Drops all packets to one of the leader's ports.
    DroppedPackets,
    /// Drops the masters' responses to a starting agent.
    LostAnswers,
    /// Saturates the machine without injecting a fault.
    QuietLeader,
    /// Grows the state to hundreds of megabytes and shrinks it again.
    LargeState,
}

impl Drill {
    /// All drills, broadest first. `masters-wiped` and `power-loss` must precede `replace-members`,
    /// because masters that joined an existing cluster cannot bootstrap a new one.
    pub const ALL: [Self; 22] = [
        Self::Storm,
        Self::Partitions,
        Self::KillStorm,
        Self::LeaderHunt,
        Self::LeaderKill,
        Self::FrameworkFailover,
        Self::ServiceFailover,
        Self::VolumeMove,
        Self::MachineLoss,
        Self::AgentKill,
        Self::AgentReboot,
        Self::AgentPartition,
        Self::StaleCheckpoint,
        Self::MastersWiped,
        Self::DiskFull,
        Self::PowerLoss,
        Self::Degraded,
        Self::DroppedPackets,
        Self::LostAnswers,
        Self::ReplaceMembers,
        Self::QuietLeader,
        Self::LargeState,
    ];

    /// Looks up a drill by name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|drill| drill.name() == name)
    }

    /// Returns the drill's command-line name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Storm => "storm",
            Self::Partitions => "partitions",
            Self::KillStorm => "kill-storm",
            Self::LeaderHunt => "leader-hunt",
            Self::LeaderKill => "leader-kill",
            Self::FrameworkFailover => "framework-failover",
            Self::ServiceFailover => "service-failover",
            Self::VolumeMove => "volume-move",
            Self::MachineLoss => "machine-loss",
            Self::ReplaceMembers => "replace-members",
            Self::AgentKill => "agent-kill-mid-operation",
            Self::AgentReboot => "agent-reboot",
            Self::AgentPartition => "agent-partition",
            Self::StaleCheckpoint => "stale-checkpoint",
            Self::MastersWiped => "masters-wiped",
            Self::DiskFull => "disk-full",
            Self::PowerLoss => "power-loss",
            Self::Degraded => "degraded",
            Self::DroppedPackets => "dropped-packets",
            Self::LostAnswers => "lost-answers",
            Self::QuietLeader => "quiet-leader",
            Self::LargeState => "large-state",
        }
    }

    /// Describes the fault that the drill injects.
    #[must_use]
    pub const fn description(self) -> &'static str {
        match self {
            Self::Storm => "Process, network and port faults, in sequence and overlapping",
            Self::Partitions => "Partitions between masters, agents and clients, for up to 30 s",
            Self::KillStorm => "A master dies every two seconds",
            Self::LeaderHunt => "Each leader dies as soon as the one before it is back",
            Self::LeaderKill => "The leader dies with calls in flight",
            Self::FrameworkFailover => "The leader dies under a framework with tasks on volumes",
            Self::ServiceFailover => "The leader, agent and task of a PostgreSQL service die",
            Self::VolumeMove => "The leader, source and target die while PostgreSQL moves",
            Self::MachineLoss => "The agent of PostgreSQL is wiped, and a backup brings it back",
            Self::ReplaceMembers => "Every master is replaced by another one with calls in flight",
            Self::AgentKill => "An agent dies with orders in flight",
            Self::AgentReboot => "An agent dies with its tasks and restarts with a new boot id",
            Self::AgentPartition => {
                "An agent is paused or partitioned, briefly or past its timeout"
            }
            Self::StaleCheckpoint => "An agent restarts with a checkpoint older than its volumes",
            Self::MastersWiped => "All masters' directories are wiped or rolled back",
            Self::DiskFull => "The disks of one, most or all masters, or of an agent, fill up",
            Self::PowerLoss => "One, most or all hosts lose power and their unsynced writes",
            Self::Degraded => "A disk, thread, log, link, port or CPU of masters is slow or hangs",
            Self::DroppedPackets => "A port of the leader silently drops all packets",
            Self::LostAnswers => "A starting agent gets no response to its registrations",
            Self::QuietLeader => "No fault: a busy machine must not cause an election",
            Self::LargeState => {
                "A follower is throttled and all masters die, with up to 500 MB of state"
            }
        }
    }

    /// Returns the approximate duration of a round.
    #[must_use]
    pub const fn round_time(self) -> Duration {
        Duration::from_secs(match self {
            Self::Storm | Self::KillStorm | Self::LeaderHunt | Self::MachineLoss => 20,
            Self::Partitions | Self::QuietLeader | Self::LargeState => 60,
            Self::DroppedPackets => 9,
            Self::ReplaceMembers | Self::LostAnswers => 6,
            Self::DiskFull => disk_full::ROUND_TIME.as_secs(),
            Self::AgentPartition | Self::MastersWiped => 5,
            Self::PowerLoss => power_loss::ROUND_TIME.as_secs(),
            Self::Degraded => degraded::ROUND_TIME.as_secs(),
            Self::AgentReboot
            | Self::StaleCheckpoint
            | Self::ServiceFailover
            | Self::VolumeMove => 4,
            Self::LeaderKill | Self::FrameworkFailover | Self::AgentKill => 2,
        })
    }

    /// Returns whether `all` includes the drill. Drills whose results depend on the machine's speed
    /// are excluded.
    #[must_use]
    pub fn is_in_all(self) -> bool {
        !matches!(self, Self::QuietLeader | Self::LargeState)
    }

    /// Returns the drill's relative share of the time in a run of several drills.
    #[must_use]
    pub const fn weight(self) -> u32 {
        match self {
            Self::Storm => 12,
            Self::Partitions | Self::KillStorm => 2,
            _ => 1,
        }
    }

    /// Returns the number of rounds that take about `time`.
    #[must_use]
    pub fn rounds_in(self, time: Duration) -> usize {
        let rounds = time.as_secs() / self.round_time().as_secs();
        let rounds_min = match self {
            // One round for each of the leader's two ports.
            Self::DroppedPackets => 2,
            // One, most and all hosts.
            Self::PowerLoss => 3,
            Self::DiskFull => disk_full::ROUNDS_MIN as u64,
            _ => 1,
        };
        usize::try_from(rounds.max(rounds_min)).unwrap_or(usize::MAX)
    }

    /// Runs the drill. Storms, `quiet-leader` and `large-state` run for about `time`, and the
    /// others for the rounds in `options`.
    ///
    /// # Errors
    /// Fails if the drill cannot start, for example because no cluster is running.
    pub async fn run(self, options: fixture::Options, time: Duration) -> anyhow::Result<Summary> {
        Ok(match self {
            Self::Storm => storm::run(options, time, storm::FaultMix::Storm).await?.into(),
            Self::Partitions => {
                storm::run(options, time, storm::FaultMix::Partitions).await?.into()
            }
            Self::KillStorm => storm::run(options, time, storm::FaultMix::Kills).await?.into(),
            Self::LeaderHunt => {
                storm::run(options, time, storm::FaultMix::LeaderHunt).await?.into()
            }
            Self::LeaderKill => leader_kill::run(options).await?,
            Self::ReplaceMembers => replace_members::run(options).await?,
            Self::FrameworkFailover => {
                let tasks = options.rounds * 4;
                Box::pin(framework_failover::run(options, tasks)).await?
            }
            Self::QuietLeader => quiet_leader::run(&options.dir, time, 2, &options.record).await?,
            Self::LargeState => large_state::run(options, time).await?.into(),
            Self::ServiceFailover => service_failover::run(options).await?.into(),
            Self::VolumeMove => volume_move::run(options).await?.into(),
            Self::MachineLoss => Box::pin(machine_loss::run(options)).await?.into(),
            Self::AgentKill => agent_kill::run(options).await?.into(),
            Self::AgentReboot => agent_reboot::run(options).await?.into(),
            Self::AgentPartition => agent_partition::run(options).await?.into(),
            Self::StaleCheckpoint => stale_checkpoint::run(options).await?.into(),
            Self::MastersWiped => masters_wiped::run(options).await?.into(),
            Self::DiskFull => Box::pin(disk_full::run(options, None)).await?.into(),
            Self::PowerLoss => {
                Box::pin(power_loss::run(options, FileSystem::default(), None)).await?.into()
            }
            Self::Degraded => {
                let cases = degraded::random_cases(&options);
                Box::pin(degraded::run(options, cases, degraded::Misses::Shown, None)).await?.into()
            }
            Self::DroppedPackets => dropped_packets::run(options).await?.into(),
            Self::LostAnswers => lost_answers::run(options).await?.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        for drill in Drill::ALL {
            assert_eq!(Drill::parse(drill.name()), Some(drill));
        }
        assert_eq!(Drill::parse("none"), None);
    }
}
