//! Tests of the timers' reports and of announced addresses.

use std::collections::BTreeMap;

use master_state::agents::tokens::{RotationPhase, RotationStep};
use master_state::cluster::clients::{AddressChange, ClientCommand, TimerLag, TimerReport};
use master_state::{CommandKind, State, codec};
use resources::types::id::{MasterId, Principal};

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
