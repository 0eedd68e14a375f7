//! Runs the verdict and the handover on a model of a cluster with one agent.

use proptest::prelude::*;

use super::handover::COOLDOWN;
use super::*;

const GAP: Duration = INTERVAL_MAX;
/// The agent's number. Masters count from 1.
const AGENT: u64 = 0;
/// Added to a master's number, its public port as its followers reach it.
const API: u64 = 100;

#[derive(Debug, Clone, Default)]
struct Faults {
    /// The pairs for which a new connection from the first to the second fails.
    blocked: Vec<(u64, u64)>,
    dead: Vec<u64>,
    keyless: Vec<u64>,
}

fn blocked(pairs: &[(u64, u64)]) -> Faults {
    Faults { blocked: pairs.to_vec(), ..Faults::default() }
}

fn dead(ids: &[u64]) -> Faults {
    Faults { dead: ids.to_vec(), ..Faults::default() }
}

fn keyless(ids: &[u64]) -> Faults {
    Faults { keyless: ids.to_vec(), ..Faults::default() }
}

impl Faults {
    fn outcomes(&self, id: u64, count: u64, leader: u64) -> Vec<Outcome> {
        let error = |from, to| {
            let fails = self.blocked.contains(&(from, to))
                || self.dead.iter().any(|it| [from, to].contains(it));
            fails.then(|| "a:1: timed out".to_owned())
        };
        let (agent, peers) = (|| "c-S0".to_owned(), (1..=count).filter(|it| *it != id));
        let mut all: Vec<_> = peers.map(|to| (Link::ToPeer(to), error(id, to))).collect();
        all.push((Link::ToAgent(agent()), error(id, AGENT)));
        if error(id, AGENT).is_none() {
            all.push((Link::FromAgent(agent()), error(AGENT, id)));
        }
        if id != leader {
            all.push((Link::ToLeader(leader), error(id, API + leader)));
        }
        if id == leader && error(AGENT, id).is_none() {
            all.push((Link::Session(agent()), None));
        }
        all
    }
}

#[derive(Default)]
struct Model {
    masters: BTreeMap<u64, (Report, Handover)>,
    evidence: Vec<Evidence>,
    leader: u64,
    sessions: usize,
    now: Duration,
    /// The time, the old leader and the new one.
    handovers: Vec<(Duration, u64, u64)>,
}

impl Model {
    fn new(count: u64) -> Self {
        let masters = (1..=count).map(|id| (id, Default::default())).collect();
        let mut model = Self { masters, leader: 1, ..Self::default() };
        model.run(&Faults::default(), 5);
        model
    }

    fn run(&mut self, faults: &Faults, rounds: usize) -> Fitness {
        (0..rounds).for_each(|_| self.round(faults, GAP));
        verdict::judge(&self.evidence)
    }

    fn round(&mut self, faults: &Faults, gap: Duration) {
        let (count, leader) = (self.masters.len() as u64, self.leader);
        self.now += gap;
        self.evidence.clear();
        for (&id, (report, handover)) in &mut self.masters {
            report.record(faults.outcomes(id, count, leader), gap);
            let key = faults.keyless.contains(&id).then(|| Fault::new(Cause::SecretsKey, "no key"));
            (report.local, report.has_handed_over) = (Vec::from_iter(key), handover.is_recent());
            let report = (!faults.dead.contains(&id)).then(|| report.clone());
            let report = report.ok_or(Fault::new(Cause::NoContact, "dead"));
            let (age, in_contact_for) = (Duration::ZERO, Duration::MAX);
            let (is_voter, lag, refusal) = (true, None, None);
            let evidence = Evidence { id, is_voter, report, age, in_contact_for, lag, refusal };
            self.evidence.push(evidence);
        }
        let (evidence, fitness) = (&self.evidence, &verdict::judge(&self.evidence));
        for (&own_id, (_, handover)) in &mut self.masters {
            let is_leading = own_id == leader;
            let now = Situation { own_id, evidence, fitness, is_leading, sessions: self.sessions };
            if let Some(to) = handover.step(&now, gap) {
                assert_eq!(fitness.state(own_id), FitnessState::Unfit);
                assert_eq!(fitness.state(to), FitnessState::Fit);
                self.handovers.push((self.now, own_id, to));
                self.leader = to;
            }
        }
    }
}

/// Returns the first cause of each master.
fn causes(fitness: &Fitness) -> String {
    let first = fitness.masters.iter().map(|it| it.faults.first());
    first.map(|it| it.map_or("fit", |it| it.cause.as_str())).collect::<Vec<_>>().join(" ")
}

#[test]
fn lasting_faults_give_a_verdict_a_tolerance_and_a_leader() {
    for (faults, expected, tolerated, leader) in [
        (Faults::default(), "fit", 0, 1),
        (Faults::default(), "fit fit fit", 1, 1),
        (Faults::default(), "fit fit fit fit fit", 2, 1),
        (dead(&[AGENT]), "fit fit fit", 1, 1),
        (dead(&[3]), "fit fit no_contact", 0, 1),
        (dead(&[3]), "fit fit no_contact fit fit", 1, 1),
        (blocked(&[(2, 3), (3, 2)]), "fit peer_path peer_path", 0, 1),
        (blocked(&[(2, 3), (3, 2)]), "fit peer_path peer_path fit fit", 2, 1),
        (blocked(&[(1, 2)]), "peer_path fit fit", 1, 1),
        (blocked(&[(1, 3), (2, 3)]), "fit fit peer_path", 1, 1),
        (blocked(&[(AGENT, 2), (AGENT, 3)]), "fit path_from_agent path_from_agent", 0, 1),
        (blocked(&[(AGENT, 1), (AGENT, 2)]), "path_from_agent path_from_agent fit", 0, 3),
        (blocked(&[(AGENT, 1), (1, AGENT)]), "path_to_agent fit fit", 1, 2),
        (blocked(&[(1, AGENT)]), "path_to_agent fit fit", 1, 1),
        (blocked(&[(2, API + 1)]), "fit peer_path fit", 1, 1),
        (blocked(&[(2, API + 1), (3, API + 1)]), "peer_path fit fit", 1, 1),
        (blocked(&[(2, API + 1), (3, API + 1), (AGENT, 1)]), "path_from_agent fit fit", 1, 2),
        (keyless(&[1, 2]), "secrets_key secrets_key fit", 0, 3),
        (keyless(&[1, 2, 3]), "secrets_key secrets_key secrets_key", 0, 1),
    ] {
        let mut model = Model::new(expected.split(' ').count() as u64);
        let fitness = model.run(&faults, 10);
        let found = (causes(&fitness), fitness.failures_tolerated, model.leader);
        assert_eq!(found, (expected.to_owned(), Some(tolerated), leader), "{faults:?}");
        assert_eq!(fitness.agent_faults, [], "{faults:?}");
    }
}

#[test]
fn a_spare_is_a_voter_that_could_take_part_in_a_commit() {
    fn fault(member: &mut Evidence, causes: &[Cause]) {
        let faults = causes.iter().map(|cause| Fault::new(*cause, cause.as_str()));
        member.report.as_mut().unwrap().local.extend(faults);
    }
    type Change = fn(&mut Evidence);
    let no = |obstacle| (Some(false), Some(obstacle), Some(0));
    let cases: [(Change, _); 12] = [
        (|_| {}, (Some(true), None, Some(1))),
        (|it| fault(it, &[Cause::SecretsKey]), (Some(true), None, Some(1))),
        (|it| it.lag = Some(1_001), no("it is 1001 entries behind")),
        (|it| it.report = Err(Fault::new(Cause::NoContact, "dead")), no("dead")),
        (|it| it.refusal = Some("rebuilding".to_owned()), no("rebuilding")),
        (|it| fault(it, &[Cause::DiskFull]), no("disk_full")),
        (|it| fault(it, &[Cause::DiskStalled]), no("disk_stalled")),
        (|it| fault(it, &[Cause::Diverged]), no("diverged")),
        // The result lists only the worse of these faults, which is harmless for a follower.
        (|it| fault(it, &[Cause::SecretsKey, Cause::NoContact]), no("no_contact")),
        (|it| it.report = Err(pending()), (None, None, None)),
        (|it| it.age = Duration::from_secs(15), (None, None, None)),
        (|it| it.is_voter = false, (None, None, Some(0))),
    ];
    for (index, (change, expected)) in cases.into_iter().enumerate() {
        let mut all = Model::new(3).evidence;
        change(&mut all[2]);
        let fitness = verdict::judge(&all);
        let third = &fitness.masters[2];
        let found = (third.spare, third.obstacle.as_deref(), fitness.failures_tolerated);
        assert_eq!(found, expected, "case {index}");
        assert_eq!(verdict::missing_spare(&fitness).is_some(), third.spare == Some(false));
    }
}

#[test]
fn forwarding_fails_only_after_two_probes_of_the_current_leader() {
    let mut report = Report::default();
    for (probed, fails, expected) in [
        (1, true, [false, false]),
        (1, true, [true, false]),
        (2, true, [false, false]),
        (2, true, [false, true]),
        (2, false, [false, false]),
    ] {
        report.record(vec![(Link::ToLeader(probed), fails.then(String::new))], GAP);
        assert_eq!([1, 2].map(|leader| report.forwarding_error(leader).is_some()), expected);
        assert!(report.paths.is_empty(), "release 0.4.0 does not know this link");
    }
}

#[test]
fn a_closed_agent_port_is_reported_and_blames_no_master() {
    let mut model = Model::new(3);
    let fitness = model.run(&blocked(&[(1, AGENT), (2, AGENT), (3, AGENT)]), 10);
    assert_eq!(causes(&fitness), ["agents_untested"; 3].join(" "));
    let message = "the masters cannot connect to agent S0 at a:1: timed out";
    assert_eq!(fitness.agent_faults, [Fault::new(Cause::PathToAgent, message)]);
    assert_eq!((fitness.failures_tolerated, model.leader), (None, 1));
    assert_eq!(verdict::objection(&model.evidence, GAP), None);
}

#[test]
fn old_or_unconfirmed_evidence_is_unknown() {
    let mut model = Model::new(3);
    model.evidence[1].age = Duration::from_secs(4);
    let objection = verdict::objection(&model.evidence, CHECK_AGE_MAX);
    assert_eq!(objection.unwrap(), "the last report of master 2 is 4 s old");
    model.evidence[1].age = Duration::from_secs(15);
    assert_eq!(verdict::judge(&model.evidence).state(2), FitnessState::Unknown);

    assert_eq!(causes(&model.run(&blocked(&[(AGENT, 3)]), 3)), "fit fit pending");
    assert_eq!(
        verdict::objection(&model.evidence, GAP).unwrap(),
        "master 3 may be unfit to lead: agent S0 cannot connect to it at a:1: timed out"
    );
    assert_eq!(causes(&model.run(&blocked(&[(AGENT, 3)]), 1)), "fit fit path_from_agent");
    model.evidence[2].in_contact_for = GAP;
    assert_eq!(causes(&verdict::judge(&model.evidence)), "fit fit pending");
}

#[test]
fn the_last_master_to_see_an_agent_return_is_not_blamed() {
    let mut model = Model::new(3);
    model.run(&dead(&[AGENT]), 30);
    assert_eq!(causes(&model.run(&blocked(&[(1, AGENT)]), 2)), "pending fit fit");
}

#[test]
fn a_clock_is_wrong_if_it_differs_from_the_majority() {
    let mut all = Model::new(3).evidence;
    for (member, peers) in all.iter_mut().zip([vec![3], vec![3], vec![1, 2]]) {
        member.report.as_mut().unwrap().skewed_peers = peers;
    }
    assert_eq!(causes(&verdict::judge(&all)), "fit fit clock");
}

#[test]
fn timeouts_under_load_cause_no_handover() {
    let timeouts = blocked(&[(AGENT, 1)]);
    let [mut late, mut sporadic, mut registering] = [3; 3].map(Model::new);
    for _ in 0..20 {
        late.round(&timeouts, Duration::from_secs(5));
        sporadic.run(&timeouts, 6);
        sporadic.run(&Faults::default(), 1);
        registering.sessions += 1;
        registering.run(&timeouts, 3);
    }
    assert_eq!([late, sporadic, registering].map(|it| it.handovers.len()), [0; 3]);
}

#[test]
fn failed_handovers_become_rare() {
    let mut model = Model::new(3);
    for _ in 0..300 {
        model.leader = 1;
        model.round(&keyless(&[1]), GAP);
    }
    let times: Vec<_> = model.handovers.iter().map(|it| it.0.as_secs()).collect();
    assert_eq!(times, [18, 30, 52, 94, 176, 338]);
}

fn any_faults() -> impl Strategy<Value = Faults> {
    use prop::collection::vec;
    (vec((0..4_u64, 0..4_u64), 0..3), vec(0..8_u64, 0..2), vec(1..4_u64, 0..3))
        .prop_map(|(blocked, dead, keyless)| Faults { blocked, dead, keyless })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn unchanging_faults_cause_at_most_one_handover(faults in any_faults()) {
        let mut model = Model::new(3);
        model.run(&faults, 350);
        prop_assert!(model.handovers.len() <= 1, "{:?}", model.handovers);
    }

    #[test]
    fn leadership_never_returns_within_the_cooldown(
        phases in prop::collection::vec((any_faults(), any::<bool>(), 1..20_usize), 50),
    ) {
        let mut model = Model::new(3);
        for (mut faults, follows_leader, rounds) in phases {
            faults.blocked.extend(follows_leader.then_some((AGENT, model.leader)));
            model.run(&faults, rounds);
        }
        for (index, (left_at, left, _)) in model.handovers.iter().enumerate() {
            let soon = model.handovers[index..].iter().filter(|it| it.0 < *left_at + COOLDOWN);
            prop_assert!(soon.clone().all(|it| it.2 != *left), "{:?}", model.handovers);
            prop_assert!(soon.count() <= 2, "{:?}", model.handovers);
        }
    }
}
