//! Reports the masters of another incarnation, which run since a restore or a recovery.

use schema::RivalMasters;

use super::{listed, manual, short};
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

const STOP: &str = "`systemctl disable --now holdfast-master`";
const CLAIM: &str = "`holdfast restore claim`";

pub(super) fn all(survey: &Survey) -> Vec<Finding> {
    survey.diagnostics.rivals.iter().map(finding).collect()
}

/// Returns whether other masters are the cluster. Any other advice would then be wrong: the agents
/// are not lost, and nothing here needs a repair.
pub(super) fn has_conceded(survey: &Survey) -> bool {
    survey.diagnostics.rivals.iter().any(|it| it.conceded)
}

fn finding(rival: &RivalMasters) -> Finding {
    let other = format!("masters at {} (incarnation {})", rival.address, rival.incarnation);
    let followers = listed(rival.agents.iter().map(|it| short(it)));
    let has_followers = rival.conceded || followers.is_some();
    let stop_these = format!("if those are the cluster, use them, and run {STOP} on each of these");
    let stop_those = format!("run {STOP} on each of those masters");
    let claim = format!("if these are the cluster, {stop_those}, and then {CLAIM} here");
    let (message, steps) = match (rival.conceded, rival.newer, followers) {
        (true, true, _) => (
            format!(
                "these masters were left behind, and take no writes: the agents follow the \
                 restored {other}"
            ),
            vec![stop_these, claim],
        ),
        (true, false, _) => (
            format!(
                "these masters are a restored copy, so they take no agents and change no volumes: \
                 the former {other} still lead"
            ),
            vec![stop_these, claim],
        ),
        (false, true, Some(agents)) => (
            format!("the restored {other} have taken these agents: {agents}"),
            vec![claim, stop_these],
        ),
        (false, false, Some(agents)) => (
            format!("the former {other} still lead, and have these agents: {agents}"),
            vec![format!("{stop_those}; the agents then return"), stop_these],
        ),
        (false, true, None) => (
            format!("the restored {other} have called agents, which stay here"),
            vec![format!("{stop_those}; to rehearse a restore, use `holdfast drill restore`")],
        ),
        (false, false, None) => (
            format!("the former {other} still run, and clients may reach them"),
            vec![format!("{stop_those}, or let them join again")],
        ),
    };
    let severity = if has_followers { Severity::Problem } else { Severity::Warning };
    let steps: Vec<_> = steps.into_iter().map(manual).collect();
    Finding::new(severity, Kind::RivalMasters, Subject::Masters, message, steps)
}

#[cfg(test)]
mod tests {
    use schema::build;

    use super::*;

    #[test]
    fn each_side_names_the_other() {
        let rows = [
            (true, true, 0, Severity::Problem, "take no writes", true),
            (true, false, 0, Severity::Problem, "take no agents", true),
            (false, true, 1, Severity::Problem, "have taken these agents: S0", true),
            (false, false, 1, Severity::Problem, "still lead", false),
            (false, true, 0, Severity::Warning, "which stay here", false),
            (false, false, 0, Severity::Warning, "still run", false),
        ];
        for (conceded, newer, count, severity, text, has_claim) in rows {
            let (address, agents) = ("m7:5050".to_owned(), vec!["c-S0".to_owned(); count]);
            let mut survey = Survey::default();
            survey.diagnostics.rivals =
                vec![build!(RivalMasters { address, conceded, newer, agents })];
            survey.diagnostics.restore_open = true;
            let all = crate::examine(&survey, 0.0);
            let found = all.iter().find(|it| it.kind == Kind::RivalMasters).unwrap();
            assert!(found.message.contains(text) && found.message.contains("m7:5050"), "{found:?}");
            assert_eq!(found.severity, severity, "{text}");
            assert_eq!(found.steps.to_string().contains(CLAIM), has_claim, "{text}");
            assert_eq!(all.len() == 1, conceded, "{all:?}");
        }
    }
}
