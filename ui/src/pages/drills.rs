//! The results of live drills, for the overview and the masters' page.

use schema::{DrillResult, DrillResults, routes};

use super::list::List;
use crate::context::Context;
use crate::view::cell::{self, Cell, field};
use crate::view::format::{self, Text as _};
use crate::view::{Body, Section};

const ROWS_MAX: usize = 10;

static DRILLS: List<DrillResult> = List {
    columns: &[
        ("Time", "", |it| cell::age(it.time).note(format::utc(it.time))),
        ("Result", "", |it| cell::state(it.outcome.as_str()).note(it.reason.text())),
        ("Longest pause of writes", "", |it| cell::duration(it.failover_seconds)),
        ("Elections", "", |it| field(&it.elections)),
        ("Principal", "", |it| field(&it.principal)),
    ],
    empty: ("No drill yet", "Run “holdfast drill live” to test a failover."),
    ..List::BLANK
};

/// A leader of an earlier release has no results. The overview's findings report other failures.
pub(super) async fn read(cx: &Context) -> Option<DrillResults> {
    cx.api.optional(routes::list_drill_results().into()).await.ok()
}

pub(super) fn summary(drills: &DrillResults) -> Section {
    let passed = drills.last_passed.as_ref();
    let never = || cell::text("Never").note("Run “holdfast drill live”.");
    let when = passed.map_or_else(never, |it| cell::age(it.time).note(format::utc(it.time)));
    let failed = drills.failing.as_ref().map(|it| cell::state("failed").note(format::utc(it.time)));
    let schedule = drills.interval_seconds.map_or_else(Cell::default, |seconds| {
        let every = format!("Every {}", format::duration(seconds as f64));
        if drills.overdue { cell::state("overdue").note(every) } else { cell::text(every) }
    });
    let facts = vec![
        ("Last shown to work", when),
        ("Longest pause of writes", cell::duration(passed.and_then(|it| it.failover_seconds))),
        ("Drill since then", failed.unwrap_or_default()),
        ("Schedule", schedule),
    ];
    Section::new("Failover", Body::facts(facts))
}

pub(super) fn recent(drills: &DrillResults) -> Section {
    let shown = drills.results.get(..ROWS_MAX).unwrap_or(&drills.results);
    Section::new("Recent drills", DRILLS.plain(shown))
}
