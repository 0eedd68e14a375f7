//! The members, elections, drills, healing and timers of the cluster. Every master exports them
//! from its own state, so that their alerts do not depend on a leader.

use resources::types::time::Timestamp;

use super::{Sample, flag};
use crate::leader::View;
use crate::state::State;
use crate::state::command::healing::VerdictKind;
use crate::state::command::level;
use crate::state::operations::OperationState;

/// `members` has the id and public address of each master. `has_lost_members` says whether this
/// master was recovered without the others.
pub(crate) fn samples(
    view: &View,
    members: Vec<(u64, String)>,
    has_lost_members: bool,
) -> Vec<Sample> {
    let state = &view.state;
    // A recovery clears these records, so a removal among them was an operator's later choice.
    let mut changes = state.member_operations().filter(|it| it.state() == OperationState::Finished);
    let was_shrunk = changes.any(|it| it.change.removed_member().is_some());
    let help = "0 if the cluster has a single master by choice.";
    let is_expected = members.len() > 1 || (has_lost_members && !was_shrunk);
    let spare = Sample::gauge("master_spare_expected", help, flag(is_expected));
    let members = members.into_iter().map(|(id, address)| {
        Sample::gauge("master_member_info", "A member of the cluster.", 1.0)
            .label("address", address)
            .label("id", id.to_string())
    });
    let mut samples: Vec<Sample> = members.chain([spare]).collect();
    // Earlier levels record no causes. Without the counter, the alert on elections counts terms.
    if state.level() >= level::DRILL_RESULTS {
        let help = "Elections that no drill, command or orderly stop caused.";
        let unplanned = state.elections().unplanned();
        samples.push(Sample::counter("master_unplanned_elections_total", help, unplanned));
        samples.extend(drills(state));
    }
    samples.extend(healing(view));
    samples.extend(state.recent_power_cycles(view.wall).into_iter().filter_map(|(id, count)| {
        let help = "The power cycles of a machine in the last week, without tests.";
        let sample = Sample::gauge("master_healing_power_cycles", help, f64::from(count));
        Some(
            sample
                .label("agent", id.to_string())
                .label("host", state.agent(id)?.info.hostname.clone()),
        )
    }));
    samples.extend(state.expected_timers().map(|it| {
        let help = "The time by which a timer must succeed again.";
        Sample::gauge("master_timer_overdue_timestamp_seconds", help, seconds(it.overdue_at()))
            .label("host", it.host.clone())
            .label("principal", it.principal.to_string())
    }));
    samples
}

fn healing(view: &View) -> [Sample; 4] {
    let state = &view.state;
    let (record, has) = (state.healing(), |kind| state.healing_verdict(kind).is_some());
    let is_paused = view.wall < record.paused_until;
    let has_lost = !record.losses.is_empty();
    [
        ("master_healing_refused", "Whether healing is refused.", has(VerdictKind::Refused)),
        ("master_healing_failed", "Whether healing has failed.", has(VerdictKind::Failed)),
        ("master_healing_lost_writes", "Whether healing has given up writes.", has_lost),
        ("master_healing_paused", "Whether healing is paused.", is_paused),
    ]
    .map(|(name, help, value)| Sample::gauge(name, help, flag(value)))
}

fn seconds(at: Timestamp) -> f64 {
    at.since(Timestamp::default()).as_secs_f64()
}

fn drills(state: &State) -> Vec<Sample> {
    let log = state.drill_log();
    let gauges = [
        (
            "master_drill_failed",
            "Whether a drill has failed since the last one that passed.",
            Some(flag(log.failing().is_some())),
        ),
        (
            "master_drill_passed_timestamp_seconds",
            "When a drill last passed.",
            log.last_passed().map(|it| seconds(it.at)),
        ),
        (
            "master_drill_failover_seconds",
            "The longest pause of writes in the last drill that passed.",
            log.last_passed().and_then(|it| it.failover).map(|it| it.as_secs_f64()),
        ),
        (
            "master_drill_overdue_timestamp_seconds",
            "The time by which the next scheduled drill must pass.",
            log.overdue_at().map(seconds),
        ),
    ];
    gauges.into_iter().filter_map(|(name, help, it)| Some(Sample::gauge(name, help, it?))).collect()
}
