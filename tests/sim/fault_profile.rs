//! Derives the cluster size and the kinds and rate of faults from a seed. Each seed uses only a few
//! kinds, because the cluster would make no progress under all of them at once.

use std::ops::Range;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt, SeedableRng};

use crate::routine;
use crate::routine::losses::LOSSES_MAX;

/// The longest round trip time between masters that the default flags support.
const ROUND_TRIP_MAX_MS: u64 = 250;

/// The number of machines of each kind. One spare master machine exists in addition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClusterSize {
    /// Masters in the initial membership.
    pub(crate) masters: u64,
    pub(crate) agents: u64,
    pub(crate) operators: u64,
    pub(crate) schedulers: u64,
    /// Whether an operator runs services.
    pub(crate) has_services: bool,
    /// Whether an operator moves volumes and instances.
    pub(crate) has_moves: bool,
    pub(crate) has_declarers: bool,
    pub(crate) has_borrower: bool,
    pub(crate) has_administrator: bool,
    /// The number of runners of live drills.
    pub(crate) drillers: usize,
}

/// A kind of fault. Master faults usually hit the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A master loses power between two simulation steps.
    MasterPowerCut,
    /// A master loses power in the middle of a write.
    MasterPowerCutInWrite,
    /// A master process is killed; its machine stays up.
    MasterKilled,
    /// All masters lose power at once.
    AllMastersPowerCut,
    /// All masters but one lose power, so its latest entries exist only in its own log. Used only
    /// in profiles with long faults.
    FollowersPowerCut,
    /// A master is partitioned from its peers in both directions.
    MasterPartitioned,
    /// A master's messages to its peers are dropped.
    MasterOutboundDropped,
    /// The peers' messages to a master are dropped.
    MasterInboundDropped,
    /// A master is partitioned from its peers, the agents and the clients.
    MasterIsolated,
    /// A master is paused with all its connections open.
    MasterPaused,
    /// The links between a master and its peers get high latency.
    MasterHighLatency,
    /// The leader receives its followers' acknowledgements out of order, and only after a successor
    /// has been elected.
    LateAcks,
    /// Of five masters, one reaches a connected majority only through one of its members.
    Bridge,
    /// A master's clock jumps.
    ClockJumps,
    /// Connections between masters are reset, leader liveness probes return random results, and one
    /// master is partitioned from its peers.
    FalseLivenessProbes,
    /// The leader transfers leadership.
    LeadershipTransfer,
    /// The spare machine replaces a master. Happens at most once per run.
    MasterReplaced,
    /// An agent loses power between two simulation steps.
    AgentPowerCut,
    /// An agent loses power while it writes a checkpoint.
    AgentPowerCutInWrite,
    /// An agent process is killed; its machine stays up.
    AgentKilled,
    /// An agent is partitioned from one master.
    AgentPartitioned,
    /// An agent is partitioned from all masters.
    AgentIsolated,
    /// An agent restarts with an old copy of its disk, and later gets its current disk back.
    AgentRestored,
}

impl Fault {
    const ALL: [Self; 20] = [
        Self::MasterPowerCut,
        Self::MasterPowerCutInWrite,
        Self::MasterKilled,
        Self::AllMastersPowerCut,
        Self::MasterPartitioned,
        Self::MasterOutboundDropped,
        Self::MasterInboundDropped,
        Self::MasterIsolated,
        Self::MasterPaused,
        Self::MasterHighLatency,
        Self::ClockJumps,
        Self::FalseLivenessProbes,
        Self::LeadershipTransfer,
        Self::MasterReplaced,
        Self::AgentPowerCut,
        Self::AgentPowerCutInWrite,
        Self::AgentKilled,
        Self::AgentPartitioned,
        Self::AgentIsolated,
        Self::AgentRestored,
    ];
}

/// A condition that triggers a fault. Most triggers cause a power cut, with probability one half.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FaultTrigger {
    /// Cuts power to a master that has just entered a new term.
    NewTerm,
    /// Cuts power to an agent that has just removed a volume directory.
    VolumeRemoval,
    /// Cuts power to the leader while the report of a failed order is being committed.
    FailureReport,
    /// While two masters act as leader, resets connections to them and cuts power to an agent.
    DualLeaders,
    /// Drops the leader's inbound messages while it has uncommitted entries. No power cut.
    Proposal,
}

/// The triggers that need no setup of their own.
const TRIGGERS: [FaultTrigger; 4] = [
    FaultTrigger::NewTerm,
    FaultTrigger::VolumeRemoval,
    FaultTrigger::FailureReport,
    FaultTrigger::DualLeaders,
];

/// A network condition under which the cluster must keep serving. It is tested before other faults
/// begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LivenessScenario {
    /// [`Fault::Bridge`] at the leader, with or without load.
    Bridge { is_idle: bool },
    /// All links between masters have this round trip time, and keep it while faults last.
    SlowLinks { round_trip_ms: u64 },
}

/// The masters that run beside those with the agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rivals {
    /// A restored copy.
    Copy,
    /// Those that a recovery or a restore has left behind.
    Former,
}

/// The first seed in which two incarnations of the cluster run at once.
pub(crate) const FIRST_RIVAL_SEED: u64 = 200_000;
/// The first seed in which a service runs on declared volumes.
pub(crate) const FIRST_BORROWER_SEED: u64 = 300_000;
/// The first seed in which all masters go back to copies of their disks.
pub(crate) const FIRST_ROLLBACK_SEED: u64 = 400_000;
/// The first seed of the liveness mode.
pub(crate) const FIRST_DEGRADED_SEED: u64 = 500_000;

/// The cluster size and fault schedule of one run.
#[derive(Debug, Clone)]
pub(crate) struct FaultProfile {
    pub(crate) size: ClusterSize,
    /// Length of the fault phase.
    pub(crate) duration: Duration,
    /// Interval between faults, in milliseconds.
    pub(crate) fault_interval_ms: Range<u64>,
    /// Duration of one fault, in milliseconds.
    pub(crate) fault_duration_ms: Range<u64>,
    pub(crate) faults: Vec<Fault>,
    pub(crate) trigger: Option<FaultTrigger>,
    pub(crate) scenario: Option<LivenessScenario>,
    /// Whether the faults of a minority last, as in `world/degraded/`.
    pub(crate) is_degraded: bool,
    /// Whether the scenario of `world/rollback.rs` runs instead of the faults.
    pub(crate) has_rollback: bool,
    /// Set if the scenario of `world/rivals/` does.
    pub(crate) rivals: Option<Rivals>,
    /// Whether some volume creations fail for lack of disk space.
    pub(crate) is_low_on_disk: bool,
    /// Set in the scenario of routine operations, which lasts until its operator is done.
    pub(crate) routine: Option<routine::Parameters>,
}

impl FaultProfile {
    /// Derives the profile from `seed`.
    pub(crate) fn from_seed(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed ^ 0x000c_11ba_7e00);
        if seed >= routine::FIRST_HEALING_SEED {
            return Self::for_healing(&mut random, seed);
        }
        if seed >= routine::FIRST_ABSENCE_SEED {
            return Self::for_absences(&mut random, seed);
        }
        if seed >= routine::FIRST_DATABASE_SEED {
            return Self::for_database(&mut random, seed);
        }
        if seed >= routine::FIRST_SEED {
            return Self::for_routine(&mut random, seed);
        }
        let count = random.random_range(3..8);
        let mut faults: Vec<Fault> = Fault::ALL.sample(&mut random, count).copied().collect();
        // Every profile needs a power cut, or durability would go untested.
        faults.push(
            *[Fault::MasterPowerCut, Fault::MasterPowerCutInWrite].choose(&mut random).unwrap(),
        );
        let trigger = TRIGGERS.choose(&mut random).copied().filter(|_| random.random_bool(0.5));
        if matches!(trigger, Some(FaultTrigger::DualLeaders)) {
            faults.extend([Fault::FalseLivenessProbes; 3]);
        }
        let interval_ms = random.random_range(100..1_200);
        let mut profile = Self {
            size: ClusterSize {
                masters: 3,
                agents: random.random_range(1..=3),
                operators: random.random_range(1..=3),
                schedulers: 0,
                has_services: false,
                has_moves: false,
                has_declarers: false,
                has_borrower: false,
                has_administrator: false,
                drillers: 0,
            },
            duration: Duration::from_secs(6),
            fault_interval_ms: interval_ms..interval_ms * 2,
            fault_duration_ms: 100..random.random_range(1_000..4_000),
            faults,
            trigger,
            scenario: None,
            is_degraded: false,
            has_rollback: false,
            rivals: None,
            routine: None,
            is_low_on_disk: random.random_bool(0.5)
                || matches!(trigger, Some(FaultTrigger::FailureReport)),
        };
        if seed >= FIRST_DEGRADED_SEED {
            return profile.degraded(&mut random);
        }
        if seed >= FIRST_ROLLBACK_SEED {
            return Self { has_rollback: true, is_low_on_disk: false, ..profile };
        }
        if (FIRST_RIVAL_SEED..FIRST_BORROWER_SEED).contains(&seed) {
            return profile.with_rivals(&mut random, seed);
        }
        // Some faults last longer than a master keeps a request waiting for a quorum.
        if random.random_ratio(1, 16) {
            profile.faults.extend([Fault::FollowersPowerCut; 4]);
            (profile.duration, profile.fault_duration_ms) = (profile.duration * 2, 5_500..7_000);
        } else if random.random_ratio(1, 16) {
            // Keep other faults rare, so that the partitioned leader survives to respond.
            (profile.trigger, profile.size.operators) = (Some(FaultTrigger::Proposal), 4);
            (profile.duration, profile.fault_interval_ms) = (profile.duration * 2, 6_000..12_000);
        } else {
            profile.vary_network(&mut random);
        }
        profile.add_clients(&mut random, seed);
        profile
    }

    fn add_clients(&mut self, random: &mut StdRng, seed: u64) {
        // Use two schedulers, so that one is waiting for the volume that the other releases.
        self.size.schedulers = if random.random_ratio(1, 3) { 2 } else { 0 };
        self.size.has_services =
            random.random_ratio(1, 3) || std::env::var_os("SIM_SERVICES").is_some();
        let wants_moves = random.random_ratio(1, 2) && self.size.has_services;
        self.size.has_moves = wants_moves && self.size.agents > 1;
        if std::env::var_os("SIM_MOVES").is_some() {
            let size = &mut self.size;
            (size.has_services, size.has_moves, size.agents) = (true, true, size.agents.max(2));
        }
        if seed >= FIRST_BORROWER_SEED {
            let size = &mut self.size;
            size.has_borrower = true;
            // Every other seed mixes files, moves and both kinds of service.
            [size.has_services, size.has_moves, size.has_declarers] = [seed % 2 == 1; 3];
            // Its checks take the absence of a declared volume for a loss, so no CREATE may fail.
            (size.agents, self.is_low_on_disk) = (size.agents.max(2), false);
        }
        self.size.has_declarers |= seed % 10 == 3 || std::env::var_os("SIM_DESIRED").is_some();
        self.size.has_administrator = seed % 20 == 19;
        if seed % 20 == 8 || std::env::var_os("SIM_DRILLS").is_some() {
            self.size.drillers = 2;
        }
    }

    /// The scenario has faults of its own. It needs four agents to split them evenly.
    fn with_rivals(self, random: &mut StdRng, seed: u64) -> Self {
        Self {
            size: ClusterSize { agents: random.random_range(1..=4), ..self.size },
            rivals: Some(if seed.is_multiple_of(2) { Rivals::Copy } else { Rivals::Former }),
            faults: Vec::new(),
            trigger: None,
            ..self
        }
    }

    fn degraded(self, random: &mut StdRng) -> Self {
        let masters = if random.random_ratio(1, 4) { 5 } else { 3 };
        let (agents, operators) = (self.size.agents.min(2), random.random_range(0..=1));
        Self {
            size: ClusterSize { masters, agents, operators, ..self.size },
            duration: Duration::from_millis(random.random_range(0..8_000)),
            faults: vec![Fault::MasterPowerCut, Fault::MasterKilled, Fault::LeadershipTransfer],
            trigger: None,
            is_degraded: true,
            ..self
        }
    }

    /// Returns whether the clients must wait before they start.
    pub(crate) const fn starts_idle(&self) -> bool {
        self.routine.is_some()
            || matches!(
                self.scenario,
                Some(
                    LivenessScenario::SlowLinks { .. } | LivenessScenario::Bridge { is_idle: true }
                )
            )
    }

    /// Most of these seeds have one master, because replication would take most of the CPU time.
    /// Its restart discards the leader's memory, as a failover does.
    fn for_routine(random: &mut StdRng, seed: u64) -> Self {
        let has_backups = seed >= routine::FIRST_BACKUP_SEED;
        let has_losses = seed >= routine::FIRST_LOSS_SEED;
        let members = random.random_range(2..=3);
        let max_unavailable = if members == 3 && random.random_ratio(1, 5) { 2 } else { 1 };
        let has_restore = random.random_ratio(if has_backups && !has_losses { 1 } else { 2 }, 3);
        Self {
            size: ClusterSize {
                masters: if random.random_ratio(1, 16) { 3 } else { 1 },
                agents: members + if has_losses { LOSSES_MAX } else { random.random_range(1..=2) },
                operators: 0,
                schedulers: 0,
                has_services: false,
                has_moves: false,
                has_declarers: false,
                has_borrower: false,
                has_administrator: false,
                drillers: 0,
            },
            duration: Duration::ZERO,
            fault_interval_ms: 500..7_000,
            fault_duration_ms: 50..1_000,
            faults: vec![
                Fault::MasterKilled,
                Fault::MasterPowerCut,
                Fault::AgentKilled,
                Fault::AgentPowerCut,
                Fault::AgentIsolated,
            ],
            trigger: None,
            scenario: None,
            is_degraded: false,
            has_rollback: false,
            rivals: None,
            is_low_on_disk: random.random_ratio(1, 5),
            routine: Some(routine::Parameters {
                members,
                max_unavailable,
                has_restore,
                has_backups,
                has_stops: seed >= routine::FIRST_STOP_SEED && !has_losses,
                has_losses,
                has_absences: false,
                has_healer: false,
                database: None,
            }),
        }
    }

    fn for_database(random: &mut StdRng, seed: u64) -> Self {
        let mut profile = Self::for_routine(random, seed);
        let parameters = profile.routine.as_mut().unwrap();
        (parameters.members, parameters.max_unavailable) = (parameters.members + 1, 1);
        (parameters.has_restore, parameters.database) = (false, Some(random.random()));
        // A partition hides a member's state for seconds, in which no decision could be judged.
        profile.faults.retain(|it| *it != Fault::AgentIsolated);
        Self { is_low_on_disk: false, fault_interval_ms: 1_500..9_000, ..profile }
    }

    /// Uses the smallest cluster that has room for a rescue.
    fn for_absences(random: &mut StdRng, seed: u64) -> Self {
        let mut profile = Self::for_routine(random, seed);
        let parameters = profile.routine.as_mut().unwrap();
        (parameters.members, parameters.max_unavailable, profile.size.agents) = (1, 1, 2);
        (parameters.has_restore, parameters.has_absences) = (false, true);
        parameters.has_backups = random.random_bool(0.5);
        // The scenario must know since when an agent has been away, so it causes all their faults.
        let faults = vec![Fault::MasterKilled, Fault::MasterPowerCut];
        Self { faults, is_low_on_disk: false, ..profile }
    }

    /// The timers add faults of their own, so random ones are rare.
    fn for_healing(random: &mut StdRng, seed: u64) -> Self {
        let mut profile = Self::for_absences(random, seed);
        let parameters = profile.routine.as_mut().unwrap();
        (parameters.has_absences, parameters.has_healer) = (false, true);
        parameters.has_backups = true;
        if random.random_ratio(1, 4) {
            (parameters.members, profile.size.agents) = (3, 4);
            parameters.database = Some(random.random());
        }
        Self { fault_interval_ms: 1_000..14_000, ..profile }
    }

    /// Gives three seeds in eight a network fault that needs a setup of its own.
    fn vary_network(&mut self, random: &mut StdRng) {
        match random.random_range(0..8) {
            0 => {
                // Each needs a working leader to begin with, so other faults are rare.
                self.faults.extend([Fault::LateAcks; 16]);
                self.fault_interval_ms = 1_200..1_800;
            }
            1 => {
                self.scenario = Some(LivenessScenario::Bridge { is_idle: random.random_bool(0.5) });
                self.faults.extend([Fault::Bridge, Fault::Bridge, Fault::LateAcks]);
                (self.size.masters, self.duration) = (5, self.duration / 2);
            }
            2 => {
                // A third of them at the limit.
                let round_trip_ms = random.random_range(50..350).min(ROUND_TRIP_MAX_MS);
                self.scenario = Some(LivenessScenario::SlowLinks { round_trip_ms });
                self.duration /= 2;
            }
            _ => {}
        }
    }
}
