//! Lists the masters of other incarnations of the cluster.

use std::time::Duration;

use master_leader::leader::types::view::View;
use master_leader::state::RivalStatus;
use schema::{RivalMasters, build};

use super::ENTRIES_MAX;

/// The age up to which a report counts. A leader calls its missing agents every five seconds.
const REPORT_AGE_MAX: Duration = Duration::from_secs(20);

/// Returns the side to which these masters have conceded, and then the reported ones.
pub(crate) fn all(view: &View) -> Vec<RivalMasters> {
    let conceded = match view.state.rival_status() {
        Some(RivalStatus::Yielding(side) | RivalStatus::LeftBehind(side)) => Some(side),
        Some(RivalStatus::Claimed) | None => None,
    };
    // An agent never returns from a newer incarnation by itself, so its report stays true.
    let current = view.rivals.iter().filter(|it| {
        view.now.since(it.seen_at) <= REPORT_AGE_MAX
            || (it.side.incarnation > view.state.incarnation() && !it.agents.is_empty())
    });
    let reported = current.map(|it| &it.side);
    let reported =
        reported.filter(|it| conceded.is_none_or(|own| own.incarnation != it.incarnation));
    let rows = conceded.into_iter().chain(reported).map(|side| {
        let rival = view.rivals.iter().filter(|it| it.side.incarnation == side.incarnation);
        let agents = rival.flat_map(|it| it.agents.keys()).take(ENTRIES_MAX);
        build!(RivalMasters {
            address: side.address.clone(),
            incarnation: side.incarnation.0,
            newer: side.incarnation > view.state.incarnation(),
            conceded: Some(side) == conceded,
            agents: agents.map(ToString::to_string).collect(),
        })
    });
    rows.collect()
}
