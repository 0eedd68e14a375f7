//! Every drill by its name: what it breaks, how long a round takes, and how to run it for a time.
//! Next: `page.rs`.

use std::path::PathBuf;
use std::time::Duration;

use crate::drills::{
    agent_kill, agent_partition, agent_reboot, disk_full, dropped_packets, fixture,
    framework_failover, large_state, leader_kill, lost_answers, masters_wiped, outcome,
    quiet_leader, replace_members, stale_checkpoint, storm,
};
use crate::report::record::Record;

/// A drill.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Drill {
    /// Anything breaks.
    Storm,
    /// Lines between processes break.
    Partitions,
    /// Masters die one after the other.
    KillStorm,
    /// Each leader dies as soon as the one before it is back.
    LeaderHunt,
    /// The leader dies.
    LeaderKill,
    /// The leader dies under a framework.
    FrameworkFailover,
    /// Masters are replaced.
    ReplaceMembers,
    /// An agent dies with orders on their way.
    AgentKill,
    /// An agent starts in another boot.
    AgentReboot,
    /// An agent is cut off.
    AgentPartition,
    /// An agent gets an older checkpoint.
    StaleCheckpoint,
    /// Masters lose their directories.
    MastersWiped,
    /// Disks are full.
    DiskFull,
    /// A port of the leader hears nothing.
    DroppedPackets,
    /// An agent hears no master.
    LostAnswers,
    /// Nothing breaks, and the machine is busy.
    QuietLeader,
    /// The state grows large, and small again.
    LargeState,
}

/// How to run one.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Directory of a running `holdfast dev` cluster.
    pub dir: PathBuf,
    /// Seed of the drill's choices.
    pub seed: u64,
    /// How long, about; one round at least.
    pub time: Duration,
    /// Where it is noted what happens.
    pub record: Record,
}

/// What one came to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Result {
    /// How many rounds.
    pub rounds: usize,
    /// Operations whose answers were checked.
    pub operations: usize,
    /// What did not hold.
    pub violations: Vec<String>,
    /// What could not be tried, and why.
    pub skipped: Vec<String>,
}

impl Drill {
    /// All of them, those that try most first. Masters that were replaced came in as members, and
    /// cannot form a cluster anew as `masters-wiped` wants it: so that comes before.
    pub const ALL: [Self; 17] = [
        Self::Storm,
        Self::Partitions,
        Self::KillStorm,
        Self::LeaderHunt,
        Self::LeaderKill,
        Self::FrameworkFailover,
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

    /// The drill of that name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|drill| drill.name() == name)
    }

    /// Its name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Storm => "storm",
            Self::Partitions => "partitions",
            Self::KillStorm => "kill-storm",
            Self::LeaderHunt => "leader-hunt",
            Self::LeaderKill => "leader-kill",
            Self::FrameworkFailover => "framework-failover",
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

    /// What it breaks.
    #[must_use]
    pub const fn breaks(self) -> &'static str {
        match self {
            Self::Storm => "Processes, lines and ports, one after the other and at once",
            Self::Partitions => {
                "Lines between masters, agents and clients, for up to half a minute"
            }
            Self::KillStorm => "A master dies every two seconds",
            Self::LeaderHunt => "Each leader dies as soon as the one before it is back",
            Self::LeaderKill => "The leader dies with calls in flight",
            Self::FrameworkFailover => "The leader dies under a framework with tasks on volumes",
            Self::ReplaceMembers => "Every master is replaced by another one with calls in flight",
            Self::AgentKill => "An agent dies while orders are on their way to it",
            Self::AgentReboot => "An agent dies with its tasks and starts in another boot",
            Self::AgentPartition => "An agent stands still or is cut off, shortly and for long",
            Self::StaleCheckpoint => "An agent finds an older checkpoint under newer volumes",
            Self::MastersWiped => "All masters lose their directories, or get older ones",
            Self::DiskFull => "The disk of an agent, of the leader, of a follower is full",
            Self::DroppedPackets => "A port of the leader drops every packet, and says nothing",
            Self::LostAnswers => "An agent starts and hears no answer to its registrations",
            Self::QuietLeader => "Nothing: the machine is busy, and nobody may be elected",
            Self::LargeState => {
                "A follower crawls and all masters die, under up to 500 MB of state"
            }
        }
    }

    /// How long a round takes, about.
    #[must_use]
    pub const fn round_time(self) -> Duration {
        Duration::from_secs(match self {
            Self::Storm | Self::KillStorm | Self::LeaderHunt => 20,
            Self::Partitions | Self::QuietLeader | Self::LargeState => 60,
            Self::DroppedPackets => 9,
            Self::ReplaceMembers | Self::DiskFull | Self::LostAnswers => 6,
            Self::AgentPartition | Self::MastersWiped => 5,
            Self::AgentReboot | Self::StaleCheckpoint => 4,
            Self::LeaderKill | Self::FrameworkFailover | Self::AgentKill => 2,
        })
    }

    /// Whether it belongs to a run of all. Those that judge the machine too do not.
    #[must_use]
    pub fn is_one_of_all(self) -> bool {
        !matches!(self, Self::QuietLeader | Self::LargeState)
    }

    /// Parts of the time that it gets in a run of several.
    #[must_use]
    pub const fn weight(self) -> u32 {
        match self {
            Self::Storm => 12,
            Self::Partitions | Self::KillStorm => 2,
            _ => 1,
        }
    }

    /// Runs it for about the time of the plan.
    ///
    /// # Errors
    /// When it cannot begin, as without a cluster.
    pub async fn run(self, plan: &Plan) -> anyhow::Result<Result> {
        let weather = match self {
            Self::Storm => storm::Weather::Storm,
            Self::Partitions => storm::Weather::Partitions,
            Self::KillStorm => storm::Weather::Kills,
            Self::LeaderHunt => storm::Weather::Hunt,
            _ => return self.run_rounds(plan).await,
        };
        let Plan { dir, time, record, .. } = plan.clone();
        let options = storm::Options { dir, time, seed: Some(plan.seed), weather, record };
        Ok(on_agents(storm::run(options).await?))
    }

    async fn run_rounds(self, plan: &Plan) -> anyhow::Result<Result> {
        let rounds = plan.time.as_secs() / self.round_time().as_secs();
        // One for each port of a leader.
        let least = if self == Self::DroppedPackets { 2 } else { 1 };
        let rounds = usize::try_from(rounds.max(least)).unwrap_or(usize::MAX);
        let Plan { dir, record, .. } = plan.clone();
        let seed = Some(plan.seed);
        let masters =
            leader_kill::Options { dir: dir.clone(), rounds, seed, record: record.clone() };
        let agents = fixture::Options { dir: dir.clone(), rounds, seed, record: record.clone() };
        Ok(match self {
            Self::LeaderKill => {
                let report = leader_kill::run(masters).await?;
                let answers = report.rounds.iter().map(|round| round.acknowledged + round.unknown);
                Result {
                    rounds: report.rounds.len(),
                    operations: answers.sum(),
                    violations: report.violations().cloned().collect(),
                    skipped: Vec::new(),
                }
            }
            Self::ReplaceMembers => {
                let report = replace_members::run(masters).await?;
                Result {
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
                Result {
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
                Result {
                    rounds: 1,
                    operations: report.acknowledged,
                    violations: elections.map(|e| format!("term {} began", e.term)).collect(),
                    skipped: Vec::new(),
                }
            }
            Self::LargeState => on_agents(large_state::run(agents, plan.time).await?),
            Self::AgentKill => on_agents(agent_kill::run(agents).await?),
            Self::AgentReboot => on_agents(agent_reboot::run(agents).await?),
            Self::AgentPartition => on_agents(agent_partition::run(agents).await?),
            Self::StaleCheckpoint => on_agents(stale_checkpoint::run(agents).await?),
            Self::MastersWiped => on_agents(masters_wiped::run(agents).await?),
            Self::DiskFull => on_agents(disk_full::run(agents).await?),
            Self::DroppedPackets => on_agents(dropped_packets::run(agents).await?),
            Self::LostAnswers => on_agents(lost_answers::run(agents).await?),
            Self::Storm | Self::Partitions | Self::KillStorm | Self::LeaderHunt => {
                Result::default()
            }
        })
    }
}

fn on_agents(report: outcome::Report) -> Result {
    Result {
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
    fn names_are_found_again() {
        for drill in Drill::ALL {
            assert_eq!(Drill::parse(drill.name()), Some(drill));
        }
        assert_eq!(Drill::parse("none"), None);
    }
}
