//! The faults of a storm: chosen from a seed, injected into processes and links, and healed.

use std::time::Duration;

use rand::RngExt;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use super::FaultMix;
use crate::cluster::Member;
use crate::cluster::network::{Endpoint, Network};
use crate::cluster::process::Signal;
use crate::cluster::proxy::LinkState;
use crate::drills::fixture::Fixture;

/// Delay of a slow link, in milliseconds.
const SLOW_MS: std::ops::Range<u64> = 10..120;

/// A fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fault {
    /// These processes are killed.
    Killed(Vec<Member>),
    /// These processes are paused.
    Stopped(Vec<Member>),
    /// These links are impaired.
    Links {
        /// The fault's name in the report.
        what: &'static str,
        /// The isolated ends.
        on: Vec<Endpoint>,
        /// The links, each with its state as seen from its first end.
        lines: Vec<(Endpoint, Endpoint, LinkState)>,
    },
    /// All packets to this address of a process are dropped.
    PortBlocked(Member, String),
}

/// The possible targets of a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Targets {
    /// The master that leads, or any.
    leader: Member,
    masters: Vec<Member>,
    agents: Vec<Member>,
    /// Public and peer addresses of the masters.
    addresses: Vec<(Member, String)>,
    has_network: bool,
}

impl Targets {
    pub(super) async fn new(fixture: &Fixture, network: Option<&Network>) -> Self {
        let members = || fixture.cluster.members();
        let masters: Vec<Member> = members().filter(|m| matches!(m, Member::Master(_))).collect();
        let listens = |member: &Member| {
            let listens = fixture.cluster.listen_addresses(*member);
            listens.into_iter().map(|address| (*member, address.to_owned())).collect::<Vec<_>>()
        };
        let blockable = masters.iter().filter(|_| network.is_some_and(Network::has_filter));
        Self {
            leader: Member::Master(fixture.leader().await.unwrap_or_default()),
            addresses: blockable.flat_map(listens).collect(),
            agents: members().filter(|member| matches!(member, Member::Agent(_))).collect(),
            masters,
            has_network: network.is_some(),
        }
    }

    fn all_endpoints(&self) -> Vec<Endpoint> {
        let members = self.masters.iter().chain(&self.agents);
        members.map(|member| Endpoint::Process(*member)).chain([Endpoint::Outside]).collect()
    }
}

impl FaultMix {
    /// Time between two faults.
    pub(super) fn quiet_period(self, rng: &mut impl RngExt) -> Duration {
        Duration::from_millis(match self {
            Self::Storm => rng.random_range(200..1_500),
            Self::Partitions => rng.random_range(1_000..4_000),
            Self::Kills => 1_500,
            Self::LeaderHunt => rng.random_range(0..40),
        })
    }

    /// Chooses the next fault and its duration.
    pub(super) fn choose_fault(
        self,
        rng: &mut impl RngExt,
        targets: &Targets,
    ) -> (Fault, Duration) {
        let fault = match self {
            Self::Kills => Fault::Killed(one_of(&targets.masters, rng)),
            Self::LeaderHunt => Fault::Killed(vec![targets.leader]),
            Self::Partitions if targets.has_network => lines(rng, targets),
            Self::Storm if targets.has_network && rng.random_ratio(1, 2) => {
                match rng.random_range(0..4) {
                    0 => match targets.addresses.choose(rng) {
                        Some((member, address)) => Fault::PortBlocked(*member, address.clone()),
                        None => lines(rng, targets),
                    },
                    _ => lines(rng, targets),
                }
            }
            Self::Storm | Self::Partitions => process_fault(rng, targets),
        };
        let time = match (self, &fault) {
            (Self::Kills, _) => rng.random_range(0..500),
            (Self::LeaderHunt, _) => 0,
            (Self::Partitions, _) => rng.random_range(5_000..30_000),
            (Self::Storm, Fault::Killed(_)) => rng.random_range(0..2_500),
            (Self::Storm, _) => rng.random_range(300..5_000),
        };
        (fault, Duration::from_millis(time))
    }
}

fn one_of(members: &[Member], rng: &mut impl RngExt) -> Vec<Member> {
    members.choose(rng).copied().into_iter().collect()
}

fn process_fault(rng: &mut impl RngExt, targets: &Targets) -> Fault {
    match rng.random_range(0..12) {
        0..4 => Fault::Killed(vec![targets.leader]),
        4 => Fault::Killed(one_of(&targets.masters, rng)),
        5 => Fault::Killed(targets.masters.clone()),
        6 | 7 => Fault::Killed(one_of(&targets.agents, rng)),
        8 => Fault::Killed(targets.agents.clone()),
        9 => Fault::Stopped(vec![targets.leader]),
        10 => Fault::Stopped(one_of(&targets.masters, rng)),
        _ => Fault::Stopped(one_of(&targets.agents, rng)),
    }
}

/// Chooses a network fault: one isolated end, two halves, two halves bridged by the leader, or a
/// slow end.
fn lines(rng: &mut impl RngExt, targets: &Targets) -> Fault {
    let mut ends = targets.all_endpoints();
    ends.shuffle(rng);
    let shape = rng.random_range(0..6);
    let isolated = match shape {
        0 => vec![Endpoint::Process(targets.leader)],
        1 | 4 => ends[..1].to_vec(),
        _ => ends[..ends.len() / 2].to_vec(),
    };
    let bridge = (shape == 3).then_some(Endpoint::Process(targets.leader));
    let (what, state) = match shape {
        4 => ("slow", LinkState::Slow(Duration::from_millis(rng.random_range(SLOW_MS)))),
        _ => *[
            ("partitioned", LinkState::Cut),
            ("cut off", LinkState::Broken),
            ("outbound blocked", LinkState::CalleeOnly),
            ("inbound blocked", LinkState::CallerOnly),
        ]
        .choose(rng)
        .unwrap_or(&("partitioned", LinkState::Cut)),
    };
    let others: Vec<Endpoint> = ends.into_iter().filter(|end| !isolated.contains(end)).collect();
    let is_bridge = |end: &Endpoint| Some(*end) == bridge;
    let lines = isolated
        .iter()
        .flat_map(|one| others.iter().map(move |other| (*one, *other, state)))
        .filter(|(one, other, _)| !is_bridge(one) && !is_bridge(other))
        .collect();
    Fault::Links { what, on: isolated, lines }
}

impl Fault {
    /// Injects the fault.
    pub(super) fn inject(
        &self,
        fixture: &Fixture,
        network: Option<&Network>,
    ) -> anyhow::Result<()> {
        let signal = |members: &[Member], signal: Signal| {
            members.iter().try_for_each(|member| fixture.cluster.signal(*member, signal))
        };
        match self {
            Self::Killed(members) => signal(members, Signal::KILL),
            Self::Stopped(members) => signal(members, Signal::STOP),
            Self::Links { what, on, lines } => {
                for end in on {
                    fixture.record.fault_started(&name(fixture, *end), what);
                }
                for (from, to, state) in lines {
                    network.into_iter().for_each(|network| network.set(*from, *to, *state));
                }
                Ok(())
            }
            Self::PortBlocked(member, address) => {
                fixture.record.fault_started(&fixture.cluster.name(*member), "port dropped");
                network.map_or(Ok(()), |network| network.drop_packets_to(address))
            }
        }
    }

    /// Heals the fault. Killed processes are returned for the caller to restart.
    pub(super) fn heal(
        &self,
        fixture: &Fixture,
        network: Option<&Network>,
    ) -> anyhow::Result<Vec<Member>> {
        match self {
            Self::Killed(members) => return Ok(members.clone()),
            Self::Stopped(members) => {
                for member in members {
                    fixture.cluster.signal(*member, Signal::CONT)?;
                }
            }
            Self::Links { what, on, .. } => {
                network.map_or(Ok(()), Network::heal)?;
                for end in on {
                    fixture.record.fault_ended(&name(fixture, *end), what);
                }
            }
            Self::PortBlocked(member, _) => {
                network.map_or(Ok(()), Network::heal)?;
                fixture.record.fault_ended(&fixture.cluster.name(*member), "port dropped");
            }
        }
        Ok(Vec::new())
    }
}

fn name(fixture: &Fixture, end: Endpoint) -> String {
    match end {
        Endpoint::Outside => "clients".to_owned(),
        Endpoint::Process(member) => fixture.cluster.name(member),
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::StdRng;

    use super::*;

    fn targets() -> Targets {
        let masters: Vec<Member> = (0..3).map(Member::Master).collect();
        Targets {
            leader: masters[1],
            addresses: masters.iter().map(|member| (*member, "a:1".to_owned())).collect(),
            masters,
            agents: (0..3).map(Member::Agent).collect(),
            has_network: true,
        }
    }

    #[test]
    fn faults_are_deterministic_and_cover_all_kinds() {
        let draw = |seed| {
            let mut rng = StdRng::seed_from_u64(seed);
            (0..300)
                .map(|_| FaultMix::Storm.choose_fault(&mut rng, &targets()).0)
                .collect::<Vec<_>>()
        };
        let faults = draw(3);
        assert_eq!(faults, draw(3));
        assert_ne!(faults, draw(4));
        for state in
            [LinkState::Cut, LinkState::Broken, LinkState::CalleeOnly, LinkState::CallerOnly]
        {
            assert!(faults.iter().any(|fault| match fault {
                Fault::Links { lines, .. } => lines.iter().any(|(_, _, found)| *found == state),
                _ => false,
            }));
        }
        assert!(faults.iter().any(|fault| matches!(fault, Fault::PortBlocked(..))));
        assert!(faults.iter().any(|fault| matches!(fault, Fault::Stopped(_))));
        assert!(faults.iter().any(|fault| matches!(fault, Fault::Killed(all) if all.len() == 3)));
    }

    #[test]
    fn restricted_mixes_choose_only_their_kind() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..50 {
            let (fault, _) = FaultMix::Kills.choose_fault(&mut rng, &targets());
            assert!(matches!(fault, Fault::Killed(dead) if dead.len() == 1));
            let (fault, _) = FaultMix::Partitions.choose_fault(&mut rng, &targets());
            assert!(matches!(fault, Fault::Links { .. }), "{fault:?}");
        }
    }
}
