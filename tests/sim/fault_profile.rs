//! Derives the cluster size and the kinds and rate of faults from a seed. Each seed uses only a few
//! kinds, because the cluster would make no progress under all of them at once.

use std::ops::Range;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng, SeedableRng};

/// The longest round trip time between masters that the default flags support.
const ROUND_TRIP_MAX_MS: u64 = 250;

/// The number of machines of each kind. One spare master machine exists in addition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Size {
    /// Masters in the initial membership.
    pub(crate) masters: u64,
    pub(crate) agents: u64,
    pub(crate) operators: u64,
    pub(crate) schedulers: u64,
}

/// A kind of fault. Master faults usually hit the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A master loses power between two simulation steps.
    MasterDark,
    /// A master loses power in the middle of a write.
    MasterTrips,
    /// A master process is killed; its machine stays up.
    MasterKilled,
    /// All masters lose power at once.
    AllMastersDark,
    /// All masters but one lose power, so its latest entries exist only in its own log. Used only
    /// in profiles with long faults.
    FollowersDark,
    /// A master is partitioned from its peers in both directions.
    MasterAlone,
    /// A master's messages to its peers are dropped.
    MasterMute,
    /// The peers' messages to a master are dropped.
    MasterDeaf,
    /// A master is partitioned from its peers, the agents and the clients.
    MasterGone,
    /// A master is paused with all its connections open.
    MasterStopped,
    /// The links between a master and its peers get high latency.
    MasterLate,
    /// The leader receives its followers' acknowledgements out of order, and only after a successor
    /// has been elected.
    LateAcks,
    /// Of five masters, one reaches a connected majority only through one of its members.
    Bridge,
    /// A master's clock jumps.
    ClockJumps,
    /// Connections between masters are reset, leader liveness probes return random results, and one
    /// master is partitioned from its peers.
    Rumours,
    /// The leader transfers leadership.
    Handover,
    /// The spare machine replaces a master. Happens at most once per run.
    MasterReplaced,
    /// An agent loses power between two simulation steps.
    AgentDark,
    /// An agent loses power while it writes a checkpoint.
    AgentTrips,
    /// An agent process is killed; its machine stays up.
    AgentKilled,
    /// An agent is partitioned from one master.
    AgentApart,
    /// An agent is partitioned from all masters.
    AgentGone,
    /// An agent restarts with an old copy of its disk, and later gets its current disk back.
    AgentRestored,
}

impl Fault {
    const ALL: [Self; 20] = [
        Self::MasterDark,
        Self::MasterTrips,
        Self::MasterKilled,
        Self::AllMastersDark,
        Self::MasterAlone,
        Self::MasterMute,
        Self::MasterDeaf,
        Self::MasterGone,
        Self::MasterStopped,
        Self::MasterLate,
        Self::ClockJumps,
        Self::Rumours,
        Self::Handover,
        Self::MasterReplaced,
        Self::AgentDark,
        Self::AgentTrips,
        Self::AgentKilled,
        Self::AgentApart,
        Self::AgentGone,
        Self::AgentRestored,
    ];
}

/// A condition that triggers a fault. Most triggers cause a power cut, with probability one half.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Ambush {
    /// Cuts power to a master that has just entered a new term.
    Voter,
    /// Cuts power to an agent that has just removed a volume directory.
    Removal,
    /// Cuts power to the leader while the report of a failed order is being committed.
    Report,
    /// While two masters act as leader, resets connections to them and cuts power to an agent.
    Rivals,
    /// Drops the leader's inbound messages while it has uncommitted entries. No power cut.
    Proposal,
}

/// A network condition under which the cluster must keep serving. It is tested before other faults
/// begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trial {
    /// [`Fault::Bridge`] at the leader, with or without load.
    Bridge { is_idle: bool },
    /// All links between masters have this round trip time, and keep it while faults last.
    SlowLinks { round_trip_ms: u64 },
}

/// The cluster size and fault schedule of one run.
#[derive(Debug, Clone)]
pub(crate) struct Climate {
    pub(crate) size: Size,
    /// Length of the fault phase.
    pub(crate) lasts: Duration,
    /// Interval between faults, in milliseconds.
    pub(crate) every_ms: Range<u64>,
    /// Duration of one fault, in milliseconds.
    pub(crate) each_ms: Range<u64>,
    pub(crate) faults: Vec<Fault>,
    pub(crate) ambush: Option<Ambush>,
    pub(crate) trial: Option<Trial>,
    /// Whether some volume creations fail for lack of disk space.
    pub(crate) is_short_of_room: bool,
}

impl Climate {
    /// Derives the profile from `seed`.
    pub(crate) fn of(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed ^ 0x000c_11ba_7e00);
        let count = random.random_range(3..8);
        let mut faults: Vec<Fault> =
            Fault::ALL.choose_multiple(&mut random, count).copied().collect();
        // Every profile needs a power cut, or durability would go untested.
        faults.push(*[Fault::MasterDark, Fault::MasterTrips].choose(&mut random).unwrap());
        let ambushes = [Ambush::Voter, Ambush::Removal, Ambush::Report, Ambush::Rivals];
        let ambush = ambushes.choose(&mut random).copied().filter(|_| random.random_bool(0.5));
        if matches!(ambush, Some(Ambush::Rivals)) {
            faults.extend([Fault::Rumours; 3]);
        }
        let often = random.random_range(100..1_200);
        let mut climate = Self {
            size: Size {
                masters: 3,
                agents: random.random_range(1..=3),
                operators: random.random_range(1..=3),
                schedulers: 0,
            },
            lasts: Duration::from_secs(6),
            every_ms: often..often * 2,
            each_ms: 100..random.random_range(1_000..4_000),
            faults,
            ambush,
            trial: None,
            is_short_of_room: random.random_bool(0.5) || matches!(ambush, Some(Ambush::Report)),
        };
        // Some faults last longer than a master keeps a request waiting for a quorum.
        if random.random_ratio(1, 16) {
            climate.faults.extend([Fault::FollowersDark; 4]);
            (climate.lasts, climate.each_ms) = (climate.lasts * 2, 5_500..7_000);
        } else if random.random_ratio(1, 16) {
            // Keep other faults rare, so that the partitioned leader survives to respond.
            (climate.ambush, climate.size.operators) = (Some(Ambush::Proposal), 4);
            (climate.lasts, climate.every_ms) = (climate.lasts * 2, 6_000..12_000);
        } else {
            climate.vary_network(&mut random);
        }
        // Use two schedulers, so that one is waiting for the volume that the other releases.
        climate.size.schedulers = if random.random_ratio(1, 3) { 2 } else { 0 };
        climate
    }

    /// Gives three seeds in eight a network fault that needs a setup of its own.
    fn vary_network(&mut self, random: &mut StdRng) {
        match random.random_range(0..8) {
            0 => {
                // Each needs a working leader to begin with, so other faults are rare.
                self.faults.extend([Fault::LateAcks; 16]);
                self.every_ms = 1_200..1_800;
            }
            1 => {
                self.trial = Some(Trial::Bridge { is_idle: random.random_bool(0.5) });
                self.faults.extend([Fault::Bridge, Fault::Bridge, Fault::LateAcks]);
                (self.size.masters, self.lasts) = (5, self.lasts / 2);
            }
            2 => {
                // A third of them at the limit.
                let round_trip_ms = random.random_range(50..350).min(ROUND_TRIP_MAX_MS);
                self.trial = Some(Trial::SlowLinks { round_trip_ms });
                self.lasts /= 2;
            }
            _ => {}
        }
    }
}
