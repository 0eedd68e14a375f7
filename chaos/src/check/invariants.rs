//! Compares a history with the observed state and returns the violations.

use std::collections::BTreeSet;

use crate::check::history::{Expectation, History, MARK, Object, POOL_MILLI, Subject};
use crate::client::observe::{Group, Groups};

/// Checks the state seen on one master or agent, named `location`: acknowledged objects exist,
/// removed ones do not, those with unknown outcome exist once or not at all, and nothing else
/// exists. Only the agents in `groups` are checked.
#[must_use]
pub fn check(history: &History, location: &str, groups: &[(usize, &Groups)]) -> Vec<String> {
    let mut violations = Vec::new();
    for (agent, groups) in groups {
        for ((_, object), expectation) in history.iter().filter(|(subject, _)| subject.0 == *agent)
        {
            if let Err(found) = check_object(object, expectation, groups) {
                violations.push(format!("{location}: {object:?} must be {expectation:?}: {found}"));
            }
        }
        violations.extend(unexpected_objects(history, location, *agent, groups));
    }
    violations
}

fn check_object(object: &Object, expectation: Expectation, groups: &Groups) -> Result<(), String> {
    let empty = Group::default();
    let group = match object {
        Object::Mark { label } | Object::Pool { label } => groups.get(label),
        Object::Volume { pool, .. } => groups.get(pool),
    }
    .unwrap_or(&empty);
    let found = format!("found {:?} and volumes {:?}", group.plain, group.volumes);
    let (is_present, is_absent) = match object {
        Object::Mark { .. } => {
            let wanted = MARK.map(|(name, milli)| (name.to_owned(), milli));
            (group.plain == wanted && group.volumes.is_empty(), is_empty(group))
        }
        // Volumes are created from the pool and return to it, so the sum is constant.
        Object::Pool { .. } => {
            let amounts = group.plain.iter().chain(&group.volumes).map(|(_, milli)| milli);
            (amounts.sum::<i64>() == POOL_MILLI, is_empty(group))
        }
        Object::Volume { id, milli, .. } => {
            let sizes: Vec<i64> = group
                .volumes
                .iter()
                .filter(|(observed, _)| observed == id)
                .map(|(_, s)| *s)
                .collect();
            (sizes == [*milli], sizes.is_empty())
        }
    };
    let holds = match expectation {
        Expectation::Present => is_present,
        Expectation::Absent => is_absent,
        Expectation::Either => is_present || is_absent,
    };
    if holds { Ok(()) } else { Err(found) }
}

fn is_empty(group: &Group) -> bool {
    group.plain.is_empty() && group.volumes.is_empty()
}

/// Reports objects of this run that were never requested on this agent.
fn unexpected_objects(
    history: &History,
    location: &str,
    agent: usize,
    groups: &Groups,
) -> Vec<String> {
    let mut labels = BTreeSet::new();
    let mut volumes = BTreeSet::new();
    for ((_, object), _) in history.iter().filter(|(subject, _)| subject.0 == agent) {
        match object {
            Object::Mark { label } | Object::Pool { label } => {
                labels.insert(label.as_str());
            }
            Object::Volume { id, .. } => {
                volumes.insert(id.as_str());
            }
        }
    }
    let unexpected_labels = groups.keys().filter(|label| !labels.contains(label.as_str()));
    let observed = groups.values().flat_map(|group| &group.volumes);
    let unexpected_volumes = observed.map(|(id, _)| id).filter(|id| !volumes.contains(id.as_str()));
    unexpected_labels
        .chain(unexpected_volumes)
        .map(|name| format!("{location}: holds {name}, which was never requested"))
        .collect()
}

/// Resolves each unknown outcome to the state observed in `groups`.
#[must_use]
pub fn resolve_unknown(history: &History, groups: &[Groups]) -> Vec<(Subject, Expectation)> {
    let mut settled = Vec::new();
    for (subject, expectation) in history.iter() {
        let Some(observed) = groups.get(subject.0) else { continue };
        if expectation == Expectation::Either {
            let now = match check_object(&subject.1, Expectation::Present, observed) {
                Ok(()) => Expectation::Present,
                Err(_) => Expectation::Absent,
            };
            settled.push((subject.clone(), now));
        }
    }
    settled
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::history::Change;
    use crate::client::Outcome;

    fn mark(label: &str) -> Subject {
        (0, Object::Mark { label: label.to_owned() })
    }

    type Amounts<'a> = &'a [(&'a str, i64)];

    fn groups(entries: &[(&str, Amounts<'_>, Amounts<'_>)]) -> Groups {
        let to_owned =
            |list: Amounts<'_>| list.iter().map(|(n, m)| ((*n).to_owned(), *m)).collect();
        entries
            .iter()
            .map(|(label, plain, volumes)| {
                let group =
                    Group { plain: to_owned(plain), volumes: to_owned(volumes), resources: vec![] };
                ((*label).to_owned(), group)
            })
            .collect()
    }

    fn violations(history: &History, observed: &Groups) -> usize {
        check(history, "here", &[(0, observed)]).len()
    }

    #[test]
    fn marks() {
        let mut history = History::default();
        history.record(&mark("a"), Change::Create, &Outcome::Accepted);
        let unknown = Outcome::Unknown { reason: "reset".into() };
        history.record(&mark("b"), Change::Create, &unknown);
        let complete: Amounts<'_> = &[("disk", 1), ("mem", 1)];
        let half: Amounts<'_> = &[("disk", 1)];
        let twice: Amounts<'_> = &[("disk", 2), ("mem", 2)];

        for (observed, expected) in [
            (groups(&[("a", complete, &[])]), 0),
            (groups(&[("a", complete, &[]), ("b", complete, &[])]), 0),
            (groups(&[]), 1),
            (groups(&[("a", half, &[])]), 1),
            (groups(&[("a", complete, &[]), ("b", half, &[])]), 1),
            (groups(&[("a", complete, &[]), ("b", twice, &[])]), 1),
            (groups(&[("a", complete, &[]), ("c", complete, &[])]), 1),
        ] {
            assert_eq!(violations(&history, &observed), expected, "{observed:?}");
        }
        history.record(&mark("a"), Change::Remove, &Outcome::Accepted);
        assert_eq!(violations(&history, &groups(&[])), 0);
        assert_eq!(violations(&history, &groups(&[("a", complete, &[])])), 1);
    }

    #[test]
    fn pools_are_conserved() {
        let mut history = History::default();
        let pool = (0, Object::Pool { label: "p".into() });
        let volume = (0, Object::Volume { pool: "p".into(), id: "v".into(), milli: 8000 });
        history.record(&pool, Change::Create, &Outcome::Accepted);
        history.record(&volume, Change::Create, &Outcome::Accepted);
        let plain: Amounts<'_> = &[("disk", 8000)];
        for (observed, expected) in [
            (groups(&[("p", plain, &[("v", 8000)])]), 0),
            (groups(&[("p", &[("disk", 16000)], &[])]), 1),
            (groups(&[("p", &[("disk", 7999)], &[("v", 8000)])]), 1),
            (groups(&[("p", &[], &[("v", 8000), ("w", 8000)])]), 1),
            (groups(&[]), 2),
        ] {
            assert_eq!(violations(&history, &observed), expected, "{observed:?}");
        }
    }
}
