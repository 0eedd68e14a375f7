//! Merges the elections that each master has seen.

use std::collections::BTreeMap;

use schema::Election;

/// Returns each election once, newest first. The first master to learn of a leader was closest to
/// the election; one that was cut off reports a later time and a longer gap.
#[must_use]
pub fn merge_elections(mut seen: Vec<Election>) -> Vec<Election> {
    seen.sort_by(|one, other| one.time.total_cmp(&other.time));
    seen.sort_by_key(|election| election.gap_seconds.is_none());
    let mut by_term = BTreeMap::new();
    for election in seen {
        // A master learns the cause only with the log, which may be after it learns the leader.
        let (cause, stall) = (election.cause, election.stall.clone());
        let first = by_term.entry(election.term).or_insert(election);
        first.cause = first.cause.or(cause);
        first.stall = first.stall.take().or(stall);
    }
    by_term.into_values().rev().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_isolation_of_a_master_is_not_the_gap_of_the_cluster() {
        let seen = json!([
            {"term": 6, "leader": 1, "time": 90, "gap_seconds": null},
            {"term": 7, "leader": 2, "time": 117, "gap_seconds": 17, "cause": "drill"},
            {"term": 7, "leader": 2, "time": 102, "gap_seconds": null},
            {"term": 7, "leader": 2, "time": 103, "gap_seconds": 3},
        ]);
        let merged = merge_elections(from_value(seen).unwrap());
        let found = Vec::from_iter(merged.iter().map(|it| (it.term, it.gap_seconds, it.cause)));
        assert_eq!(json!(found), json!([[7, 3.0, "drill"], [6, null, null]]));
    }
}
