//! The catalog of drills: each one's name, fault and round duration, and how to run it for a given
//! time.

use std::path::PathBuf;
use std::time::Duration;

use crate::drills::{
    agent_kill, agent_partition, agent_reboot, disk_full, dropped_packets, fixture,
    framework_failover, large_state, leader_kill, lost_answers, masters_wiped, outcome,
    quiet_leader, replace_members, service_failover, stale_checkpoint, storm, volume_move,
};
use crate::report::record::Record;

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
    /// Drops all packets to one of the leader's ports.
    DroppedPackets,
    /// Drops the masters' responses to a starting agent.
    LostAnswers,
    /// Saturates the machine without injecting a fault.
    QuietLeader,
    /// Grows the state to hundreds of megabytes and shrinks it again.
    LargeState,
}

/// The parameters of a drill run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Directory of a running `holdfast dev` cluster.
    pub dir: PathBuf,
    /// Random seed.
    pub seed: u64,
    /// Approximate duration; at least one round runs.
    pub time: Duration,
    /// Receives responses, faults and check results.
    pub record: Record,
}

/// The result of a drill run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DrillSummary {
    /// Number of completed rounds.
    pub rounds: usize,
    /// Number of operations whose responses were checked.
    pub operations: usize,
    /// Descriptions of invariant violations.
    pub violations: Vec<String>,
    /// Parts that were skipped, with the reasons.
    pub skipped: Vec<String>,
}

impl Drill {
    /// All drills, broadest first. `masters-wiped` must precede `replace-members`, because masters
    /// that joined an existing cluster cannot bootstrap a new one.
    pub const ALL: [Self; 19] = [
        Self::Storm,
        Self::Partitions,
        Self::KillStorm,
        Self::LeaderHunt,
        Self::LeaderKill,
        Self::FrameworkFailover,
        Self::ServiceFailover,
        Self::VolumeMove,
        Self::AgentKill,
        Self::AgentReboot,
        Self::AgentPartition,
        Self::StaleCheckpoint,
        Self::MastersWiped,
        Self::DiskFull,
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
            Self::ReplaceMembers => "replace-members",
            Self::AgentKill => "agent-kill-mid-operation",
            Self::AgentReboot => "agent-reboot",
            Self::AgentPartition => "agent-partition",
            Self::StaleCheckpoint => "stale-checkpoint",
            Self::MastersWiped => "masters-wiped",
            Self::DiskFull => "disk-full",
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
            Self::ReplaceMembers => "Every master is replaced by another one with calls in flight",
            Self::AgentKill => "An agent dies with orders in flight",
            Self::AgentReboot => "An agent dies with its tasks and restarts with a new boot id",
            Self::AgentPartition => {
                "An agent is paused or partitioned, briefly or past its timeout"
            }
            Self::StaleCheckpoint => "An agent restarts with a checkpoint older than its volumes",
            Self::MastersWiped => "All masters' directories are wiped or rolled back",
            Self::DiskFull => "The disk of an agent, the leader or a follower fills up",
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
            Self::Storm | Self::KillStorm | Self::LeaderHunt => 20,
            Self::Partitions | Self::QuietLeader | Self::LargeState => 60,
            Self::DroppedPackets => 9,
            Self::ReplaceMembers | Self::DiskFull | Self::LostAnswers => 6,
            Self::AgentPartition | Self::MastersWiped => 5,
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

    /// Runs the drill for about the planned time.
    ///
    /// # Errors
    /// Fails if the drill cannot start, for example because no cluster is running.
    pub async fn run(self, plan: &Plan) -> anyhow::Result<DrillSummary> {
        let fault_mix = match self {
            Self::Storm => storm::FaultMix::Storm,
            Self::Partitions => storm::FaultMix::Partitions,
            Self::KillStorm => storm::FaultMix::Kills,
            Self::LeaderHunt => storm::FaultMix::LeaderHunt,
            _ => return self.run_rounds(plan).await,
        };
        let Plan { dir, time, record, .. } = plan.clone();
        let options = storm::Options { dir, time, seed: Some(plan.seed), fault_mix, record };
        Ok(from_report(storm::run(options).await?))
    }

    async fn run_rounds(self, plan: &Plan) -> anyhow::Result<DrillSummary> {
        let rounds = plan.time.as_secs() / self.round_time().as_secs();
        // `dropped-packets` needs one round for each of the leader's two ports.
        let rounds_min = if self == Self::DroppedPackets { 2 } else { 1 };
        let rounds = usize::try_from(rounds.max(rounds_min)).unwrap_or(usize::MAX);
        let Plan { dir, record, .. } = plan.clone();
        let seed = Some(plan.seed);
        let master_options =
            leader_kill::Options { dir: dir.clone(), rounds, seed, record: record.clone() };
        let agent_options =
            fixture::Options { dir: dir.clone(), rounds, seed, record: record.clone() };
        Ok(match self {
            Self::LeaderKill => {
                let report = leader_kill::run(master_options).await?;
                let responses =
                    report.rounds.iter().map(|round| round.acknowledged + round.unknown);
                DrillSummary {
                    rounds: report.rounds.len(),
                    operations: responses.sum(),
                    violations: report.violations().cloned().collect(),
                    skipped: Vec::new(),
                }
            }
            Self::ReplaceMembers => {
                let report = replace_members::run(master_options).await?;
                DrillSummary {
                    rounds,
                    operations: report.acknowledged + report.unknown,
                    violations: report.violations,
                    skipped: Vec::new(),
                }
            }
            Self::FrameworkFailover => {
                let options =
                    framework_failover::Options { dir, rounds, tasks: rounds * 4, seed, record };
                let report = framework_failover::run(options).await?;
                DrillSummary {
                    rounds: report.rounds.len(),
                    operations: report.operations,
                    violations: report.violations().cloned().collect(),
                    skipped: Vec::new(),
                }
            }
            Self::QuietLeader => {
                let options = quiet_leader::Options { dir, time: plan.time, hogs: 2, record };
                let report = quiet_leader::run(options).await?;
                let elections = report.elections.iter();
                DrillSummary {
                    rounds: 1,
                    operations: report.acknowledged,
                    violations: elections.map(|e| format!("term {} began", e.term)).collect(),
                    skipped: Vec::new(),
                }
            }
            Self::LargeState => from_report(large_state::run(agent_options, plan.time).await?),
            Self::ServiceFailover => from_report(service_failover::run(agent_options).await?),
            Self::VolumeMove => from_report(volume_move::run(agent_options).await?),
            Self::AgentKill => from_report(agent_kill::run(agent_options).await?),
            Self::AgentReboot => from_report(agent_reboot::run(agent_options).await?),
            Self::AgentPartition => from_report(agent_partition::run(agent_options).await?),
            Self::StaleCheckpoint => from_report(stale_checkpoint::run(agent_options).await?),
            Self::MastersWiped => from_report(masters_wiped::run(agent_options).await?),
            Self::DiskFull => from_report(disk_full::run(agent_options).await?),
            Self::DroppedPackets => from_report(dropped_packets::run(agent_options).await?),
            Self::LostAnswers => from_report(lost_answers::run(agent_options).await?),
            Self::Storm | Self::Partitions | Self::KillStorm | Self::LeaderHunt => {
                DrillSummary::default()
            }
        })
    }
}

fn from_report(report: outcome::Report) -> DrillSummary {
    DrillSummary {
        rounds: report.rounds.len(),
        operations: report.rounds.iter().map(|round| round.accepted + round.calls).sum(),
        violations: report.violations().cloned().collect(),
        skipped: report.skipped,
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
