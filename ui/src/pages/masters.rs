//! The masters, their drills, and the elections that any of them has seen.

use futures::future::join_all;
use schema::{Election, Fitness, MasterFitness, Member, Server, routes};

use super::doctor::ask;
use super::drills;
use super::list::List;
use crate::api::Error;
use crate::context::Context;
use crate::view::cell::{self, Cell, field};
use crate::view::format;
use crate::view::{Body, Page};

const ELECTIONS_MAX: usize = 50;

/// Each member with its own status, if it answers, and its fitness.
static MEMBERS: List<(Member, Option<Server>, Option<MasterFitness>)> = List {
    columns: &[
        ("Master", "", |(it, ..)| cell::text(format!("Master {}", it.id)).note(it.role)),
        ("State", "", |it| cell::state(it.1.as_ref().map_or("unreachable", |it| it.role.as_str()))),
        ("Fitness to lead", "", |(.., fitness)| match fitness {
            Some(it) => cell::state(it.state.as_str()).note(it.reasons()),
            None => cell::state("unknown"),
        }),
        ("Spare", "", |(.., fitness)| {
            let spare = fitness.as_ref().and_then(|it| it.spare);
            let obstacle = fitness.as_ref().and_then(|it| it.obstacle.clone());
            field(&spare.map(|it| if it { "yes" } else { "no" })).note(obstacle.unwrap_or_default())
        }),
        ("Address", "", |(it, ..)| field(&it.advertise).class("mono")),
        ("Term", "", |(_, own, _)| field(&own.as_ref().map(|it| it.term))),
        ("Lag in entries", "", |(it, ..)| field(&it.lag)),
        ("Round trip", "", |(it, ..)| cell::duration(it.round_trip_seconds)),
        ("Fsync p99", "", |it| cell::duration(it.1.as_ref().and_then(|it| it.fsync_p99_seconds))),
        ("Version", "", |(_, own, _)| field(&own.as_ref().map(|it| it.version.as_str()))),
    ],
    empty: ("This master has not joined a cluster", "Check its --peers or --join."),
    ..List::BLANK
};

/// Each election with the longest time without a leader, which scales the bars.
static ELECTIONS: List<(Election, f64)> = List {
    columns: &[
        ("Time", "", |(it, _)| cell::age(it.time).class("event").note(format::utc(it.time))),
        ("Term", "", |(it, _)| field(&it.term)),
        ("Elected", "", |(it, _)| cell::text(format!("Master {}", it.leader))),
        ("Cause", "", |(it, _)| {
            let cause = cell::state(it.cause.map_or("unknown", |cause| cause.as_str()));
            it.stall.iter().fold(cause, |cell, stall| cell.note(format!("stalled: {stall}")))
        }),
        ("Time without a leader", "", |(it, longest)| match it.gap_seconds {
            Some(gap) => cell::duration(it.gap_seconds).bar("fill", gap, *longest),
            None => Cell::default().note("not measured"),
        }),
    ],
    empty: ("No election yet", "A leader is elected once a majority of the masters runs."),
    ..List::BLANK
};

pub(super) async fn page(cx: &Context) -> Result<Page, Error> {
    let members = cx.api.get(routes::list_servers()).await?;
    let (drills, fitness, statuses, histories) = futures::join!(
        drills::read(cx),
        cx.api.get(routes::get_fitness()),
        join_all(members.iter().map(|member| ask(cx, member, routes::get_server()))),
        join_all(members.iter().map(|member| ask(cx, member, routes::list_elections()))),
    );
    let answering = statuses.iter().flatten().count();
    let fitness = fitness.unwrap_or_default();
    let rows = members.iter().zip(statuses);
    let members: Vec<_> =
        rows.map(|(it, own)| (it.clone(), own.ok(), fitness.master(it.id).cloned())).collect();
    let tolerated = fitness.failures_tolerated.map_or("Unknown".to_owned(), |it| it.to_string());
    let elections = timeline(histories.into_iter().flatten().flatten().collect());
    let server = cx.server.as_ref();
    let leader = server.and_then(|it| it.leader.as_ref());
    let leader = leader.map(|it| cell::text(format!("Master {}", it.id)).note(&it.advertise));
    let tiles = vec![
        ("Leader", leader.unwrap_or_else(|| cell::text("None"))),
        ("Term", field(&server.map(|it| it.term))),
        ("Answering", cell::text(format!("{answering} of {}", members.len()))),
        ("Failures tolerated", cell::text(tolerated)),
        ("Committed entries", field(&server.map(|it| format::number(it.committed as f64)))),
    ];
    Ok(Page::new("Masters")
        .subtitle("The replicas of the cluster's state.")
        .section("", Body::Tiles(tiles))
        .section("Members", MEMBERS.plain(&members))
        .with(drills.as_ref().map(drills::summary))
        .with(drills.as_ref().map(drills::recent))
        .section("Elections", ELECTIONS.plain(&elections)))
}

/// Returns the tile of the masters on the overview.
pub(super) async fn tile(cx: &Context) -> Result<(&'static str, Cell), Error> {
    let members = cx.api.get(routes::list_servers()).await?;
    let (fitness, statuses) = futures::join!(
        cx.api.optional::<Fitness>(routes::get_fitness().into()),
        join_all(members.iter().map(|member| ask(cx, member, routes::get_server()))),
    );
    let count = format!("{} of {}", statuses.iter().flatten().count(), members.len());
    let tolerated = fitness.unwrap_or_default().failures_tolerated;
    let note = tolerated.map(|it| format!("Failures tolerated: {it}")).unwrap_or_default();
    Ok(("Masters answering", cell::link(count, "/ui/masters").note(note)))
}

fn timeline(seen: Vec<Election>) -> Vec<(Election, f64)> {
    let merged = doctor::merge_elections(seen);
    let shown = merged.iter().take(ELECTIONS_MAX);
    let longest = shown.clone().filter_map(|it| it.gap_seconds).fold(1.0, f64::max);
    shown.map(|election| (election.clone(), longest)).collect()
}
