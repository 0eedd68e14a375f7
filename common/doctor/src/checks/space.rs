//! Reports that the masters refuse calls for lack of disk space. `fitness.rs` reports each disk.

use schema::{Member, MemberRole};

use super::{listed, manual};
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

/// Applies the leader's rule: no majority of the voters both answers and has space.
pub(super) fn exhausted(survey: &Survey) -> Option<Finding> {
    let voters = || survey.members.iter().filter(|it| it.role == MemberRole::Voter);
    let is_full = |member: &&Member| survey.is_disk_full(member.id);
    let full = listed(voters().filter(is_full).map(|it| it.id))?;
    let usable = voters().filter(|it| !is_full(it) && it.answering != Some(false)).count();
    let all = voters().count();
    (usable <= all / 2).then(|| {
        let message = format!(
            "calls that add data fail with 507, because only {usable} of {all} voters answer and \
             have disk space; masters with a full disk: {full}"
        );
        let step = manual(
            "free space on the disks of their --work-dir or enlarge the disks, without deleting \
             the masters' files; they need no restart. If their own files fill the disks, see \
             docs/recover/runbook.md",
        );
        Finding::new(Severity::Problem, Kind::Master, Subject::Masters, message, step)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::survey::Master;
    use crate::tests::server;

    /// Each letter is a master: it has `s`pace, is `f`ull, is `d`own, or is a full `l`earner.
    fn message(masters: &str) -> Option<String> {
        let mut survey = Survey::default();
        for (id, letter) in (1..).zip(masters.chars()) {
            let role = if letter == 'l' { "learner" } else { "voter" };
            let member = json!({"id": id, "role": role, "leader": id == 1, "peer": "",
                "answering": letter != 'd'});
            survey.members.push(from_value(member).unwrap());
            let mut status = json!(server(id));
            status["disk_full"] = json!("fl".contains(letter));
            let (address, response) = (String::new(), Ok(from_value(status).unwrap()));
            survey.masters.push(Master { address, response, round_trip: None, clock_ahead: None });
        }
        exhausted(&survey).map(|it| it.message)
    }

    #[test]
    fn full_disks_are_named_once_they_stop_writes() {
        for masters in ["s", "ssf", "sdd", "ssfll", "sssff"] {
            assert_eq!(message(masters), None, "{masters}");
        }
        for (masters, full) in [("f", ": 1"), ("sff", ": 2, 3"), ("sfd", ": 2")] {
            assert!(message(masters).unwrap().ends_with(full), "{masters}");
        }
    }
}
