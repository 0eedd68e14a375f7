//! The masters, and the elections that any of them has seen.

use std::collections::BTreeMap;

use doctor::Master;
use serde_json::Value;

use super::doctor::probe_all;
use super::list::List;
use crate::api::Error;
use crate::context::Context;
use crate::view::cell::{self, Cell, field};
use crate::view::format::{self, Json as _};
use crate::view::{Body, Page};

const ELECTIONS_MAX: usize = 50;

static MEMBERS: List = List {
    columns: &[
        ("Master", "", |it| cell::text(format!("Master {}", it["id"])).note(it.str("role"))),
        ("State", "", |it| cell::state(it["own"]["role"].as_str().unwrap_or("unreachable"))),
        ("Address", "", |it| field(it, "advertise").class("mono")),
        ("Term", "", |it| field(&it["own"], "term")),
        ("Lag in entries", "", |it| field(it, "lag")),
        ("Round trip", "", |it| cell::duration(it, "round_trip_seconds")),
        ("Fsync p99", "", |it| cell::duration(&it["own"], "fsync_p99_seconds")),
        ("Version", "", |it| field(&it["own"], "version")),
    ],
    empty: ("This master has not joined a cluster", "Check its --peers or --join."),
    ..List::BLANK
};

static ELECTIONS: List = List {
    columns: &[
        ("Time", "", |it| {
            cell::age(it, "time").class("event").note(format::utc(it.number("time")))
        }),
        ("Term", "", |it| field(it, "term")),
        ("Elected", "", |it| cell::text(format!("Master {}", it["leader"]))),
        ("Time without a leader", "", |it| match it["gap_seconds"].as_f64() {
            Some(gap) => cell::duration(it, "gap_seconds").bar("fill", gap, it.number("longest")),
            None => Cell::default().note("not measured"),
        }),
    ],
    empty: ("No election yet", "A leader is elected once a majority of the masters runs."),
    ..List::BLANK
};

pub(super) async fn page(cx: &Context) -> Result<Page, Error> {
    let mut members = cx.api.get("/api/v1/servers").await?.elements().to_vec();
    let (statuses, histories) = futures::join!(
        probe_all(cx, &members, "/api/v1/server"),
        probe_all(cx, &members, "/api/v1/elections"),
    );
    let answering = statuses.iter().filter(|probe| probe.response.is_ok()).count();
    for (member, status) in members.iter_mut().zip(statuses) {
        member["own"] = status.response.unwrap_or_default();
    }
    let (server, leader) = (&cx.server, &cx.server["leader"]);
    let name = leader["id"].as_u64().map_or("None".to_owned(), |id| format!("Master {id}"));
    let tiles = vec![
        ("Leader", cell::text(name).note(leader.str("advertise"))),
        ("Term", field(server, "term")),
        ("Answering", cell::text(format!("{answering} of {}", members.len()))),
        ("Committed entries", cell::text(format::number(server.number("committed")))),
    ];
    Ok(Page::new("Masters")
        .subtitle("The replicas of the cluster's state.")
        .section("", Body::Tiles(tiles))
        .section("Members", MEMBERS.plain(&members))
        .section("Elections", ELECTIONS.plain(&timeline(&histories))))
}

/// Merges the masters' histories, newest first. The first to learn of a leader was closest to the
/// election; a master that was cut off reports a later time and a longer gap.
fn timeline(histories: &[Master]) -> Vec<Value> {
    let answers = histories.iter().filter_map(|probe| probe.response.as_ref().ok());
    let mut seen: Vec<&Value> = answers.flat_map(|answer| answer.elements()).collect();
    seen.retain(|election| election.is_object());
    seen.sort_by(|one, other| one.number("time").total_cmp(&other.number("time")));
    seen.sort_by_key(|election| election["gap_seconds"].is_null());
    let by_term: BTreeMap<_, _> = seen.iter().rev().map(|it| (it["term"].as_u64(), *it)).collect();
    let mut elections: Vec<_> = by_term.into_values().rev().take(ELECTIONS_MAX).cloned().collect();
    let longest = elections.iter().map(|it| it.number("gap_seconds")).fold(1.0, f64::max);
    elections.iter_mut().for_each(|election| election["longest"] = longest.into());
    elections
}
