//! Which backups the retention rules keep.

use agent_protocol::transfer::JobId;
use master_state::jobs::backups::retention::select;
use master_state::services::definition::Keep;

#[test]
fn each_rule_keeps_the_newest_backup_of_its_periods() {
    let times = [
        "2024-03-04T00:30Z", // a Monday
        "2024-03-04T00:00Z",
        "2024-03-03T23:59Z",
        "2024-03-03T10:00Z",
        "2024-02-29T12:00Z",
        "2023-12-31T23:00Z",
    ];
    let millis = |it: &str| it.parse::<jiff::Timestamp>().unwrap().as_millisecond();
    let backups = times.iter().zip(0..).map(|(it, id)| (millis(it).unsigned_abs(), JobId(id)));
    let (backups, none): (Vec<_>, _) = (backups.collect(), Keep::default());
    for (keep, expected) in [
        (none, &[0][..]),
        (Keep { last: 2, ..none }, &[0, 1]),
        (Keep { hourly: 3, ..none }, &[0, 2, 3]),
        (Keep { daily: 3, ..none }, &[0, 2, 4]),
        (Keep { weekly: 3, ..none }, &[0, 2, 5]),
        (Keep { monthly: 2, ..none }, &[0, 4]),
        (Keep { last: 2, yearly: 9, ..none }, &[0, 1, 5]),
    ] {
        let kept: Vec<u64> = select(keep, &backups).into_iter().map(|id| id.0).collect();
        assert_eq!(kept, expected, "{keep:?}");
    }
}
