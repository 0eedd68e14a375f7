//! Checks that the slot checkers detect each kind of planted violation.

use super::*;
use crate::check::slots::{PlannedStep, Step};

fn volume(id: &str, milli: i64) -> SlotState {
    SlotState::Volume { id: id.into(), milli }
}

fn slot(label: &str, state: SlotState) -> Slot {
    let mut slot = Slot::new(0, label.into());
    slot.state = state;
    slot
}

fn group(plain: &[i64], volumes: &[(&str, i64)]) -> Group {
    Group {
        plain: plain.iter().map(|milli| ("disk".to_owned(), *milli)).collect(),
        volumes: volumes.iter().map(|(id, milli)| ((*id).to_owned(), *milli)).collect(),
        resources: Vec::new(),
    }
}

fn groups(entries: &[(&str, Group)]) -> Groups {
    entries.iter().map(|(label, group)| ((*label).to_owned(), group.clone())).collect()
}

fn planned(
    step: Step,
    before: SlotState,
    after: SlotState,
    outcome: Outcome,
    id: &str,
) -> PlannedStep {
    let operation_id = (outcome == Outcome::Accepted).then(|| id.to_owned());
    PlannedStep { step, before, after, outcome: Some(outcome), operation_id }
}

fn statuses(entries: &[(&str, &[&str])]) -> Statuses {
    let to_owned = |states: &[&str]| states.iter().map(|state| (*state).to_owned()).collect();
    entries.iter().map(|(id, states)| ((*id).to_owned(), to_owned(states))).collect()
}

#[test]
fn state_mismatches_are_detected() {
    let slots = [slot("p", SlotState::Pool), slot("v", volume("v1", 4_000))];
    let correct =
        || groups(&[("p", group(&[16_000], &[])), ("v", group(&[12_000], &[("v1", 4_000)]))]);
    assert_eq!(check_state("here", &slots, 0, &correct()), Vec::<String>::new());
    assert_eq!(
        check_state("here", &slots, 1, &Groups::new()),
        Vec::<String>::new(),
        "another agent"
    );
    for (label, planted, what) in [
        ("v", group(&[12_000], &[]), "the volume is gone"),
        ("v", group(&[10_500], &[("v1", 5_500)]), "another size"),
        ("v", group(&[12_000], &[("v2", 4_000)]), "another volume"),
        ("v", group(&[8_000], &[("v1", 4_000), ("v1", 4_000)]), "the volume twice"),
        ("v", group(&[13_000], &[("v1", 4_000)]), "more disk than there was"),
        ("p", group(&[15_999], &[]), "less disk than there was"),
        ("p", group(&[], &[]), "the reservation is gone"),
        ("x", group(&[1], &[]), "an unrequested label"),
    ] {
        let mut found = correct();
        found.insert(label.to_owned(), planted);
        assert_eq!(check_state("here", &slots, 0, &found).len(), 1, "{what}");
    }
}

#[test]
fn disk_mismatches_are_detected() {
    let slots = [slot("p", SlotState::Pool), slot("v", volume("v1", 4_000))];
    let marked = BTreeSet::from(["v1".to_owned()]);
    let correct = BTreeMap::from([("v1".to_owned(), Contents::Marked)]);
    let check = |marked: &BTreeSet<String>, found: &BTreeMap<String, Contents>| {
        check_disk("here", &slots, 0, marked, found).len()
    };
    assert_eq!(check(&marked, &correct), 0);
    let empty = BTreeMap::from([("v1".to_owned(), Contents::Empty)]);
    assert_eq!(check(&BTreeSet::new(), &empty), 0, "nothing was written yet");
    assert_eq!(check(&marked, &empty), 1, "the data is gone");
    assert_eq!(check(&marked, &BTreeMap::new()), 1, "removed behind its back");
    let other = BTreeMap::from([("v1".to_owned(), Contents::Other("cut".into()))]);
    assert_eq!(check(&marked, &other), 1, "other data");
    let mut more = correct.clone();
    more.insert("v2".to_owned(), Contents::Empty);
    assert_eq!(check(&marked, &more), 1, "a directory that no record knows");
    assert_eq!(check_data("here", &marked, &correct).len(), 0);
    assert_eq!(check_data("here", &marked, &empty).len(), 1);
}

#[test]
fn externally_removed_directory_is_detected() {
    let work_dir = tempfile::tempdir().unwrap();
    let work_dir = work_dir.path();
    let folder = crate::cluster::disk::volumes_dir(work_dir).join("v1");
    std::fs::create_dir_all(&folder).unwrap();
    crate::cluster::disk::write_marker(work_dir, "v1").unwrap();
    let slots = [slot("v", volume("v1", 4_000))];
    let marked = BTreeSet::from(["v1".to_owned()]);
    let check = || {
        let found = crate::cluster::disk::volumes(work_dir, "v").unwrap();
        check_disk("here", &slots, 0, &marked, &found).len()
    };
    assert_eq!(check(), 0);
    crate::cluster::disk::remove(&folder).unwrap();
    assert_eq!(check(), 1);
    std::fs::create_dir_all(&folder).unwrap();
    assert_eq!(check(), 1, "made anew, and empty");
}

#[test]
fn each_operation_has_one_final_status() {
    let create =
        || planned(Step::Create, SlotState::Pool, volume("v1", 4_000), Outcome::Accepted, "o1");
    let done = group(&[12_000], &[("v1", 4_000)]);
    let check = |listed: &[(&str, &[&str])], failures| {
        let mut slot = slot("v", SlotState::Pool);
        slot.pending.push(create());
        let resolved = resolve(&mut slot, &statuses(listed), Some(&done), failures);
        (resolved.violations.len(), slot.state)
    };
    let created = volume("v1", 4_000);
    assert_eq!(check(&[("o1", &[FINISHED])], Failures::Forbidden), (0, created));
    assert_eq!(check(&[("o1", &[FAILED])], Failures::Allowed), (0, SlotState::Pool));
    assert_eq!(check(&[("o1", &[FAILED])], Failures::Forbidden), (1, SlotState::Pool));
    for listed in [&[("o1", &["OPERATION_PENDING"][..])][..], &[("o1", &[FINISHED, FAILED])], &[]] {
        assert_eq!(check(listed, Failures::Allowed).0, 1, "{listed:?}");
    }
}

#[test]
fn success_after_a_failed_step_is_a_violation() {
    let mut slot = slot("v", SlotState::Empty);
    let reserve =
        planned(Step::Reserve, SlotState::Empty, SlotState::Pool, Outcome::Accepted, "o1");
    let create = planned(Step::Create, SlotState::Pool, volume("v1", 1), Outcome::Accepted, "o2");
    slot.pending = vec![reserve, create];
    let listed = statuses(&[("o1", &[FAILED]), ("o2", &[FINISHED])]);
    let resolved = resolve(&mut slot, &listed, None, Failures::Allowed);
    assert_eq!(resolved.violations.len(), 1, "a volume out of nothing");
    assert_eq!((resolved.finished, resolved.failed), (1, 1));
}

#[test]
fn unknown_outcomes_resolve_to_the_observed_state() {
    let unknown = || Outcome::Unknown { reason: "reset".into() };
    for (found, expected) in
        [(group(&[16_000], &[]), SlotState::Pool), (group(&[], &[]), SlotState::Empty)]
    {
        let mut slot = slot("v", SlotState::Empty);
        slot.pending.push(planned(Step::Reserve, SlotState::Empty, SlotState::Pool, unknown(), ""));
        let resolved = resolve(&mut slot, &Statuses::new(), Some(&found), Failures::Forbidden);
        assert_eq!((resolved.violations.len(), slot.state), (0, expected));
    }
    let mut refused = slot("v", SlotState::Empty);
    let refusal = Outcome::Refused { status: 409, text: "no".into() };
    refused.pending.push(planned(Step::Reserve, SlotState::Empty, SlotState::Pool, refusal, ""));
    let resolved = resolve(&mut refused, &Statuses::new(), None, Failures::Allowed);
    assert_eq!(resolved.violations.len(), 1);
}

#[test]
fn rejection_is_allowed_only_after_a_failed_step() {
    let refusal = |status| Outcome::Refused { status, text: "no such".into() };
    let create = planned(Step::Create, SlotState::Pool, volume("v1", 1), Outcome::Accepted, "o1");
    for (state, status, expected) in [
        (FAILED, 409, 0),
        (FINISHED, 409, 1),
        (FAILED, 400, 0),
        (FINISHED, 400, 1),
        (FAILED, 403, 1),
    ] {
        let mut slot = slot("v", SlotState::Pool);
        let grow = planned(Step::Grow, volume("v1", 1), volume("v1", 2), refusal(status), "");
        slot.pending = vec![create.clone(), grow];
        let listed = statuses(&[("o1", &[state])]);
        let resolved = resolve(&mut slot, &listed, None, Failures::Allowed);
        assert_eq!(resolved.violations.len(), expected, "{state} {status}");
    }
}

#[test]
fn final_statuses_never_change() {
    let finals = BTreeMap::from([("o1".to_owned(), FINISHED.to_owned())]);
    for (listed, expected) in [
        (statuses(&[("o1", &[FINISHED])]), 0),
        // The operation has expired from the list.
        (statuses(&[]), 0),
        (statuses(&[("o1", &[FAILED])]), 1),
        (statuses(&[("o1", &["OPERATION_PENDING"])]), 1),
        (statuses(&[("o1", &[FINISHED, FINISHED])]), 1),
    ] {
        assert_eq!(check_final_statuses(&finals, &listed).len(), expected, "{listed:?}");
    }
}
