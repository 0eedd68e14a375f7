//! The command-line definitions of the drills on agents.

use std::path::PathBuf;

use chaos::drills::fixture::Options;
use chaos::drills::{
    agent_kill, agent_partition, agent_reboot, disk_full, masters_wiped, service_failover,
    stale_checkpoint, volume_move,
};
use chaos::report::record::Record;
use clap::Command;

use crate::exit::Failure;
use crate::flags::Process;

/// Flags of a drill on agents.
#[derive(Debug, clap::Args)]
struct Flags {
    /// Directory of a running `holdfast dev` cluster
    #[arg(long, value_name = "DIR", default_value = "./holdfast-dev")]
    dir: PathBuf,
    /// Number of rounds
    #[arg(long, value_name = "N", default_value = "5")]
    rounds: u32,
    /// Random seed [default: random]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
}

/// Builds the definitions of these drills.
pub(super) fn commands() -> [Command; AgentDrill::ALL.len()] {
    AgentDrill::ALL.map(|drill| drill.process().command::<Flags>())
}

/// A drill on agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AgentDrill {
    AgentKill,
    AgentReboot,
    AgentPartition,
    StaleCheckpoint,
    MastersWiped,
    DiskFull,
    ServiceFailover,
    VolumeMove,
}

impl AgentDrill {
    const ALL: [Self; 8] = [
        Self::AgentKill,
        Self::AgentReboot,
        Self::AgentPartition,
        Self::StaleCheckpoint,
        Self::MastersWiped,
        Self::DiskFull,
        Self::ServiceFailover,
        Self::VolumeMove,
    ];

    pub(super) fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|drill| drill.name() == name)
    }

    fn name(self) -> &'static str {
        &self.command_path()["drill ".len()..]
    }

    const fn process(self) -> Process {
        Process { name: self.command_path(), about: self.about(), example: "--rounds 50" }
    }

    const fn command_path(self) -> &'static str {
        match self {
            Self::AgentKill => "drill agent-kill-mid-operation",
            Self::AgentReboot => "drill agent-reboot",
            Self::AgentPartition => "drill agent-partition",
            Self::StaleCheckpoint => "drill stale-checkpoint",
            Self::MastersWiped => "drill masters-wiped",
            Self::DiskFull => "drill disk-full",
            Self::ServiceFailover => "drill service-failover",
            Self::VolumeMove => "drill volume-move",
        }
    }

    const fn about(self) -> &'static str {
        match self {
            Self::AgentKill => {
                "Kills an agent with orders in flight, and checks that each is applied atomically"
            }
            Self::AgentReboot => {
                "Kills an agent with its tasks, simulates a reboot, and checks that it \
                 comes back under its id with all its volumes"
            }
            Self::AgentPartition => {
                "Pauses or partitions an agent, for less and for more than the ping timeout, and \
                 checks that it returns with nothing lost or duplicated"
            }
            Self::StaleCheckpoint => {
                "Restores an old checkpoint on an agent, and checks that this is detected, that no \
                 data is removed, and that the remedies work"
            }
            Self::MastersWiped => {
                "Wipes or rolls back all masters' directories, and checks that agents reject them \
                 and keep their data until the directories are restored"
            }
            Self::DiskFull => {
                "Fills the disk of an agent, the leader or a follower, and checks that \
                 nothing acknowledged is lost"
            }
            Self::VolumeMove => {
                "Moves a PostgreSQL instance between agents while the leader, the source and the \
                 target are killed, and checks that no committed row is lost"
            }
            Self::ServiceFailover => {
                "Kills the leader, agent and server of a PostgreSQL service and updates it, and \
                 checks that no committed row is lost"
            }
        }
    }

    pub(super) async fn run(self, argv: &[String]) -> Result<(), Failure> {
        let (flags, _) = self.process().parse::<Flags>(argv)?;
        let rounds = usize::try_from(flags.rounds).expect("a 32-bit number fits in usize");
        let record = Record::default();
        let options = Options { dir: flags.dir, rounds, seed: flags.seed, record };
        let report = match self {
            Self::AgentKill => agent_kill::run(options).await,
            Self::AgentReboot => agent_reboot::run(options).await,
            Self::AgentPartition => agent_partition::run(options).await,
            Self::StaleCheckpoint => stale_checkpoint::run(options).await,
            Self::MastersWiped => masters_wiped::run(options).await,
            Self::DiskFull => disk_full::run(options).await,
            Self::ServiceFailover => service_failover::run(options).await,
            Self::VolumeMove => volume_move::run(options).await,
        };
        let name = self.name();
        let report =
            report.map_err(|error| Failure::Refused(format!("drill {name}: {error:#}")))?;
        super::print_report(name, &report, report.violations().count())
    }
}
