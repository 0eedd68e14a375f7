//! The ways to reconcile an agent whose disk differs from the log, and the choices that each makes.

use std::collections::BTreeSet;

use master_leader::state::agents::reconcile::{Choice, Difference};
use master_leader::state::command::SyncStatus;
use master_leader::state::{Agent, State};
use resources::resource::Resource;
use schema::{Action, ReconcileRequest, Step};

/// The reason that a request's choices are invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChoiceError {
    #[error("Expecting either 'accept' or 'keep', not both")]
    AcceptAndKeep,
    #[error("'{name}' is not one of the {kind} objects")]
    Unknown { name: String, kind: &'static str },
    #[error("'{0}' is listed twice")]
    Repeated(String),
}

/// Returns the ways to reconcile an agent whose difference is not due to a restore of the masters.
pub(crate) fn steps(state: &State, agent: &Agent) -> Vec<Step> {
    let Some(found) = agent.status.difference() else {
        return vec![Action::Wait.step(format!("wait until {} reports its resources", agent.id))];
    };
    let recreates =
        |it: &Resource, all| keep_recreates(&found, agent.status.sync_status(), it, all);
    let lacks_volumes = found.missing.iter().any(|it| recreates(it, false));
    let is_truncated = agent.is_difference_truncated(&found);
    let step = |accept: bool, text: &str| {
        let body = ReconcileRequest { accept, keep: !accept, ..ReconcileRequest::default() };
        let plan = choices(&body, &found, |it| !accept && recreates(it, false)).ok()?;
        state.try_reconcile(&agent.id, found.disk_state, &plan).ok()?;
        let step = Action::Reconcile { agent: agent.id.to_string(), accept }.step(text);
        Some(step.giving_up_data(lacks_volumes))
    };
    let mut steps =
        vec![Action::InspectAgent { agent: agent.id.to_string() }.step("see what differs")];
    if lacks_volumes {
        let text = format!("if the disk of {} was restored, put back the newer one", agent.id);
        steps.push(Action::MountDisk { agent: agent.id.to_string() }.step(text));
    }
    if !is_truncated && found.missing.iter().any(|it| recreates(it, true)) {
        steps.extend(step(false, "recreate what the agent lacks, with the files that are left"));
    }
    steps.extend(step(true, "follow the agent, and forget what it lacks"));
    steps
}

/// Whether `keep` recreates a missing object, rather than forgetting it.
///
/// A volume is recreated unless the agent holds it in another size, which is adopted with its
/// data. A reservation is recreated only if the agent is the older side: otherwise the agent has
/// since unreserved it or turned it into a volume.
#[must_use]
pub fn keep_recreates(
    difference: &Difference,
    sync_status: SyncStatus,
    missing: &Resource,
    with_reservations: bool,
) -> bool {
    if missing.is_persistent_volume() {
        let name = |it: &Resource| (it.reservation_role().cloned(), it.volume_id().cloned());
        return !difference.foreign.iter().any(|foreign| name(foreign) == name(missing));
    }
    with_reservations && sync_status == SyncStatus::Regressed && missing.is_dynamically_reserved()
}

/// One choice for each object that the body names. `accept` and `keep` cover all the others:
/// foreign objects are adopted, and missing ones are forgotten unless `recreates` selects them.
///
/// # Errors
/// Names the first choice that is wrong.
pub fn choices(
    body: &ReconcileRequest,
    difference: &Difference,
    recreates: impl Fn(&Resource) -> bool,
) -> Result<Vec<Choice>, ChoiceError> {
    if body.accept && body.keep {
        return Err(ChoiceError::AcceptAndKeep);
    }
    let mut chosen = BTreeSet::new();
    let mut choices = Vec::new();
    let lists = [
        ("foreign", &difference.foreign, &body.adopt, Choice::Adopt as fn(Resource) -> Choice),
        ("missing", &difference.missing, &body.forget, Choice::Forget),
        ("missing", &difference.missing, &body.recreate, Choice::Recreate),
    ];
    for (kind, objects, names, choice) in lists {
        for name in names {
            let found = position(kind, objects, name)
                .ok_or_else(|| ChoiceError::Unknown { name: name.clone(), kind })?;
            if !chosen.insert((kind, found)) {
                return Err(ChoiceError::Repeated(name.clone()));
            }
            choices.push(choice(objects[found].clone()));
        }
    }
    if body.accept || body.keep {
        let unchosen = |kind, objects: &[Resource]| -> Vec<Resource> {
            let remaining =
                objects.iter().enumerate().filter(|(index, _)| !chosen.contains(&(kind, *index)));
            remaining.map(|(_, resource)| resource.clone()).collect()
        };
        choices.extend(unchosen("foreign", &difference.foreign).into_iter().map(Choice::Adopt));
        let mut missing = unchosen("missing", &difference.missing);
        // Volumes first: one that came later would be carved out of a recreated reservation.
        missing.sort_by_key(|resource| !resource.is_persistent_volume());
        choices.extend(missing.into_iter().map(|resource| {
            if recreates(&resource) { Choice::Recreate(resource) } else { Choice::Forget(resource) }
        }));
    }
    Ok(choices)
}

/// Finds an object by name (`missing-2`), or by `role/id` if exactly one volume matches.
fn position(kind: &str, objects: &[Resource], name: &str) -> Option<usize> {
    let number = name.strip_prefix(kind).and_then(|rest| rest.strip_prefix('-'));
    if let Some(number) = number.and_then(|number| number.parse::<usize>().ok()) {
        return number.checked_sub(1).filter(|index| *index < objects.len());
    }
    let (role, id) = name.rsplit_once('/')?;
    let mut matching = objects.iter().enumerate().filter(|(_, object)| {
        object.reservation_role().is_some_and(|actual| actual.as_str() == role)
            && object.volume_id().is_some_and(|actual| actual.as_str() == id)
    });
    let (index, _) = matching.next()?;
    matching.next().is_none().then_some(index)
}

#[cfg(test)]
mod tests {
    use master_leader::state::agents::reconcile::DiskState;
    use resources::format::parse;
    use resources::types::id::Seq;
    use resources::types::role::Role;

    use super::*;

    fn difference() -> Difference {
        let list = |text| -> Vec<Resource> {
            parse::resources_text(text, &Role::star()).unwrap().iter().cloned().collect()
        };
        let disk_state = DiskState { applied_seq: Seq(3), digest: 7 };
        Difference { disk_state, foreign: list("cpus:1;mem:2"), missing: list("disk:3;gpus:1") }
    }

    fn check(body: &str, expected: Result<&[&str], &str>) {
        let body: ReconcileRequest = serde_json::from_str(body).unwrap();
        let found = choices(&body, &difference(), |_| false).map_err(|failure| failure.to_string());
        match (found, expected) {
            (Ok(found), Ok(expected)) => {
                let found: Vec<String> = found.iter().map(ToString::to_string).collect();
                assert_eq!(found, expected);
            }
            (Err(found), Err(expected)) => assert!(found.contains(expected), "{found}"),
            (found, expected) => panic!("{found:?}, expected {expected:?}"),
        }
    }

    #[test]
    fn choices_by_name() {
        let all: &[&str] = &["adopt cpus:1", "adopt mem:2", "forget disk:3", "forget gpus:1"];
        check(r#"{"accept":true}"#, Ok(all));
        check(r#"{"accept":true,"keep":true}"#, Err("not both"));
        check(r#"{}"#, Ok(&[]));
        check(
            r#"{"accept":true,"recreate":["missing-2"]}"#,
            Ok(&["recreate gpus:1", "adopt cpus:1", "adopt mem:2", "forget disk:3"]),
        );
        check(r#"{"adopt":["foreign-3"]}"#, Err("not one of the foreign objects"));
        check(r#"{"adopt":["missing-1"]}"#, Err("not one of the foreign objects"));
        check(r#"{"forget":["ads/v1"]}"#, Err("not one of the missing objects"));
        let twice = r#"{"forget":["missing-1"],"recreate":["missing-1"]}"#;
        check(twice, Err("listed twice"));
    }
}
