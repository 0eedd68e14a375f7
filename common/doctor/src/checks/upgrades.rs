//! Reports an unfinished upgrade, and agents on an earlier release. Both are only notes, because a
//! cluster may stay so for any time.

use std::collections::BTreeSet;

use schema::OutdatedAgent;

use super::{listed, manual};
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

/// The level of a new cluster, which rises without an operator.
const FIRST_LEVEL: u32 = 1;

pub(super) fn unfinished(cluster: &Survey) -> Option<Finding> {
    let versions: BTreeSet<&str> = cluster.servers().map(|it| it.version.as_str()).collect();
    // A master that lags may not have applied the last rise.
    let level = cluster.servers().map(|it| it.level).max()?;
    let known = cluster.servers().map(|it| it.level_known).max()?;
    let levels = format!("feature level {level} is active, but the masters support {known}");
    let (message, advice) = if versions.len() > 1 {
        (
            format!("the masters run different versions: {}", Vec::from_iter(versions).join(", ")),
            "upgrade the other masters and the agents, then run `holdfast upgrade finish`",
        )
    } else if level >= known {
        return None;
    } else if level == FIRST_LEVEL {
        (levels, "a new cluster raises it once every master has answered: start all masters")
    } else {
        (
            format!("the upgrade is not finished: {levels}"),
            "run `holdfast upgrade finish` to enable the new features; after that, no master can \
             go back to the previous release",
        )
    };
    Some(Finding::new(Severity::Note, Kind::Master, Subject::Masters, message, manual(advice)))
}

pub(super) fn outdated(agents: &[OutdatedAgent]) -> Option<Finding> {
    let names = Vec::from_iter(agents.iter().map(|it| format!("{} ({})", it.hostname, it.release)));
    let message =
        format!("agents run an earlier release than the leader: {}", listed(names.iter())?);
    let step = manual("install the new release there, and restart the agents; tasks keep running");
    Some(Finding::new(Severity::Note, Kind::AgentOutdated, Subject::Agents, message, step))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::survey::Master;
    use crate::tests::server;

    fn examine(masters: [(&str, u32, u32); 2]) -> Option<Finding> {
        let masters = masters.map(|(version, level, known)| {
            let mut server = json!(server(1));
            server["version"] = json!(version);
            server["level"] = json!(level);
            server["level_known"] = json!(known);
            let response = Ok(from_value(server).unwrap());
            Master { address: String::new(), response, round_trip: None, clock_ahead: None }
        });
        unfinished(&Survey { masters: masters.into(), ..Survey::default() })
    }

    #[test]
    fn an_outdated_agent_is_named_with_its_release() {
        assert!(outdated(&[]).is_none());
        let agent = json!({"agent_id": "c-S0", "hostname": "db1", "release": "0.7.0"});
        let finding = outdated(&[from_value(agent).unwrap()]).unwrap();
        assert!(finding.message.ends_with("than the leader: db1 (0.7.0)"), "{finding:?}");
    }

    #[test]
    fn an_unfinished_upgrade_is_a_note_with_its_next_step() {
        assert!(examine([("b", 3, 4), ("b", 4, 4)]).is_none());
        for (masters, message, advice) in [
            ([("a", 3, 3), ("b", 3, 4)], "versions: a, b", "upgrade the other masters"),
            ([("b", 3, 4); 2], "feature level 3", "run `holdfast upgrade finish`"),
            ([("b", 1, 4); 2], "feature level 1", "start all masters"),
        ] {
            let finding = examine(masters).unwrap();
            assert_eq!(finding.severity, Severity::Note);
            assert!(finding.message.contains(message), "{finding:?}");
            assert!(finding.steps.to_string().contains(advice), "{finding:?}");
        }
    }
}
