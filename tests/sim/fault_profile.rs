//! What goes wrong in one simulation, how often, and to how large a cluster. Each seed draws a
//! few kinds of faults: with all of them at once, none would get far.

use std::ops::Range;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng, SeedableRng};

/// The slowest links between masters that the default flags support.
const ROUND_TRIP_MAX_MS: u64 = 250;

/// How many machines there are of each kind. One more is there to become a master.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Size {
    /// Of the first members.
    pub(crate) masters: u64,
    pub(crate) agents: u64,
    pub(crate) operators: u64,
    pub(crate) schedulers: u64,
}

/// One kind of fault. Those of masters mostly meet the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The power of a master's machine fails between two steps.
    MasterDark,
    /// The same in the middle of a write.
    MasterTrips,
    /// A master is killed; its machine lives.
    MasterKilled,
    /// The power of all masters fails at once.
    AllMastersDark,
    /// That of all but one: what it was asked last stays in its log alone. Only where faults last.
    FollowersDark,
    /// A master and its peers do not hear each other.
    MasterAlone,
    /// A master hears its peers, and they do not hear it.
    MasterMute,
    /// A master does not hear its peers, and they hear it.
    MasterDeaf,
    /// A master reaches nobody at all.
    MasterGone,
    /// A master stands still with all its connections open.
    MasterStopped,
    /// What a master says arrives much later.
    MasterLate,
    /// The leader gets its followers' acknowledgements only after a successor has taken over, and
    /// in any order.
    LateAcks,
    /// Of five masters, one reaches a connected majority only through one of its members.
    Bridge,
    /// A master's clock jumps.
    ClockJumps,
    /// Connections between masters break, whoever asks whether a leader lives is told anything,
    /// and one master hears nothing of that.
    Rumours,
    /// The leader hands its office over.
    Handover,
    /// Another machine takes a master's place, once.
    MasterReplaced,
    /// The power of an agent's machine fails between two steps.
    AgentDark,
    /// The same in the middle of a checkpoint.
    AgentTrips,
    /// An agent is killed; its machine lives.
    AgentKilled,
    /// An agent and one master do not hear each other.
    AgentApart,
    /// An agent reaches no master.
    AgentGone,
    /// An agent starts with an old copy of its disk, until somebody puts the right one back.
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

/// A moment that a fault waits for: mostly the power fails, every other time that it comes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Ambush {
    /// A master's, when it has just entered a term.
    Voter,
    /// An agent's, when it has just removed a directory.
    Removal,
    /// The leader's, while the report of a failed order is on its way into the log.
    Report,
    /// An agent's, while two masters believe that they lead; and connections to them break.
    Rivals,
    /// No power fails: the leader turns deaf with entries on their way.
    Proposal,
}

/// A network under which the cluster must keep serving. It is checked before other faults begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trial {
    /// [`Fault::Bridge`] at the leader, with or without load.
    Bridge { is_idle: bool },
    /// All links between masters have this round trip time, and keep it while faults last.
    SlowLinks { round_trip_ms: u64 },
}

/// The weather of one simulation.
#[derive(Debug, Clone)]
pub(crate) struct Climate {
    pub(crate) size: Size,
    /// How long things go wrong.
    pub(crate) lasts: Duration,
    /// Milliseconds from one fault to the next.
    pub(crate) every_ms: Range<u64>,
    /// Milliseconds that one lasts.
    pub(crate) each_ms: Range<u64>,
    pub(crate) faults: Vec<Fault>,
    pub(crate) ambush: Option<Ambush>,
    pub(crate) trial: Option<Trial>,
    /// Whether agents fail to make some volumes.
    pub(crate) is_short_of_room: bool,
}

impl Climate {
    /// The weather of a seed.
    pub(crate) fn of(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed ^ 0x000c_11ba_7e00);
        let count = random.random_range(3..8);
        let mut faults: Vec<Fault> =
            Fault::ALL.choose_multiple(&mut random, count).copied().collect();
        // Without it nothing that must be durable is ever put to the test.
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
        // Some faults outlast the time for which a master keeps a caller waiting.
        if random.random_ratio(1, 16) {
            climate.faults.extend([Fault::FollowersDark; 4]);
            (climate.lasts, climate.each_ms) = (climate.lasts * 2, 5_500..7_000);
        } else if random.random_ratio(1, 16) {
            // Few other faults, so that the deaf one lives to answer.
            (climate.ambush, climate.size.operators) = (Some(Ambush::Proposal), 4);
            (climate.lasts, climate.every_ms) = (climate.lasts * 2, 6_000..12_000);
        } else {
            climate.vary_network(&mut random);
        }
        // Two, so that one is waiting for the volume that the other gives up.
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
