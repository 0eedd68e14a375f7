//! Tests of the timers' reports and of announced addresses.

use std::collections::BTreeMap;
use std::time::Duration;

use master_state::agents::tokens::{RotationPhase, RotationStep};
use master_state::cluster::clients::{
    AddressChange, ClientCommand, ExpectedTimer, TimerLag, TimerReport, TimerRun,
};
use master_state::{CommandKind, State, codec};
use resources::types::id::{MasterId, Principal};
use resources::types::time::Timestamp;

use crate::lines::command;
use crate::rig::Log;

fn restored(log: &Log) -> State {
    codec::from_chunks(codec::chunks(&log.state.snapshot())).unwrap()
}

fn report(host: &str, generation: u64, masters: Option<&str>) -> TimerReport {
    let masters = masters.map(|it| it.split(' ').map(str::to_owned).collect());
    TimerReport { principal: Principal::new("backup-ads"), host: host.into(), generation, masters }
}

fn members(addresses: &str) -> BTreeMap<MasterId, String> {
    (1..).map(MasterId).zip(addresses.split(' ').map(str::to_owned)).collect()
}

#[test]
fn a_timer_is_behind_before_it_is_cut_off() {
    use RotationPhase::{Finished, Issuing, Trusting};
    for (generation, masters, phase, announced, expected) in [
        (2, Some("b z"), Finished, None, None),
        (2, None, Trusting, Some("x"), None),
        (2, Some("a x"), Finished, Some("x"), None),
        (2, Some("a"), Finished, Some("x"), Some(TimerLag::AnnouncedAddresses)),
        (1, Some("a"), Trusting, None, Some(TimerLag::PreparedAuthority)),
        (1, Some("a"), Issuing, None, Some(TimerLag::RetiredAuthority)),
        (0, Some("a"), Trusting, None, Some(TimerLag::RetiredAuthority)),
        (1, Some("z"), Trusting, None, Some(TimerLag::FormerAddresses)),
    ] {
        let (report, step) =
            (report("h", generation, masters), RotationStep { generation: 2, phase });
        let announced = Vec::from_iter(announced.map(str::to_owned));
        assert_eq!(report.lag(step, &members("a b"), &announced), expected, "{report:?}");
    }
}

#[test]
fn an_announcement_ends_when_its_masters_have_left_their_addresses() {
    let mut log = Log::new(Vec::new());
    let changes = [(1, "a", "x"), (2, "b", "y")]
        .map(|(id, from, to)| (MasterId(id), AddressChange { from: from.into(), to: to.into() }));
    log.apply(CommandKind::Client(ClientCommand::Announce(changes.into()).into()));
    for (current, expected) in [("a b c", "c x y"), ("x b", "x y"), ("x y", ""), ("p q", "")] {
        assert_eq!(restored(&log).announced_addresses(&members(current)).join(" "), expected);
    }
}

#[test]
fn reports_are_kept_by_host_until_the_secret_changes() {
    let (mut log, name) = (Log::new(Vec::new()), Principal::new("backup-ads"));
    let hosts = |log: &Log| -> String {
        restored(log).timer_reports(&name).map(|it| it.host.as_str()).collect()
    };
    log.apply(command("account backup-ads create ads s1").kind);
    for host in "abcdefghbi".chars() {
        let report = ClientCommand::Report(report(&host.to_string(), 0, None));
        log.apply(CommandKind::Client(report.into()));
    }
    assert_eq!(hosts(&log), "cdefghbi");
    log.apply(command("account backup-ads rotate s2").kind);
    assert_eq!(hosts(&log), "");
}

#[test]
fn only_a_success_postpones_a_deadline_and_only_retiring_ends_it() {
    let (mut log, name) = (Log::new(Vec::new()), Principal::new("backup-ads"));
    let run = |host: &str, nanos, has_succeeded| {
        let (principal, overdue_after) = (name.clone(), Duration::from_nanos(nanos));
        ClientCommand::Run(TimerRun { principal, host: host.into(), overdue_after, has_succeeded })
    };
    let retire = |principal: Option<&str>, host: Option<&str>| ClientCommand::Retire {
        principal: principal.map(Principal::new),
        host: host.map(str::to_owned),
    };
    let deadlines = |log: &Log| -> String {
        let nanos = |at: Timestamp| at.since(Timestamp::default()).as_nanos();
        let describe = |it: &ExpectedTimer| format!("{}={} ", it.host, nanos(it.overdue_at()));
        restored(log).expected_timers().map(describe).collect()
    };
    log.apply(command("account backup-ads create ads s1").kind);
    // The wall time of an entry is its index, which is 4 for the first of these.
    for (change, is_change, expected) in [
        (run("a", 100, false), true, "a=104 "),
        (run("a", 100, false), false, "a=104 "),
        (run("a", 200, false), true, "a=204 "),
        (run("a", 200, true), true, "a=207 "),
        (run("b", 100, true), true, "a=207 b=108 "),
        (retire(Some("healer"), Some("a")), false, "a=207 b=108 "),
        (retire(None, Some("a")), true, "b=108 "),
        (retire(Some("backup-ads"), None), true, ""),
        (retire(Some("backup-ads"), None), false, ""),
        (run("a", 100, true), true, "a=113 "),
    ] {
        assert_eq!(log.state.changes_clients(&change), is_change, "{change}");
        log.apply(CommandKind::Client(change.into()));
        assert_eq!(deadlines(&log), expected);
    }
    log.apply(command("account backup-ads rotate s2").kind);
    assert_eq!(deadlines(&log), "a=113 ");
    log.apply(command("account backup-ads delete").kind);
    assert_eq!(deadlines(&log), "");
}
