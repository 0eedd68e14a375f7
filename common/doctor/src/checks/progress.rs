//! Reports stalled masters, and a leader that does not commit.

use schema::{Fitness, MasterStall};

use super::manual;
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

/// The time for which a resignation is reported.
const RESIGNATION_SECONDS: f64 = 600.0;

pub(super) fn all(survey: &Survey) -> Vec<Finding> {
    survey
        .fitness
        .iter()
        .filter_map(|(id, own)| finding(*id, own, survey.is_disk_full(*id)))
        .collect()
}

fn finding(id: u64, own: &Fitness, is_disk_full: bool) -> Option<Finding> {
    let (severity, message, cause) = if let Some(stall) = &own.stall {
        let MasterStall { cause, message, seconds, .. } = stall;
        let message = format!("master {id} has been stalled for {seconds:.0} s: {message}");
        (Severity::Problem, message, cause.as_str())
    } else if own.commits == Some(false) {
        (Severity::Problem, format!("master {id} leads, but did not commit a test entry"), "")
    } else {
        let recent = own.resignation.as_ref().filter(|it| it.seconds < RESIGNATION_SECONDS);
        let MasterStall { cause, message, seconds, .. } = recent?;
        let message = format!("master {id} gave way as leader {seconds:.0} s ago: {message}");
        (Severity::Note, message, cause.as_str())
    };
    let advice = if is_disk_full && cause == "disk" {
        "free space on the disk of its --work-dir or enlarge the disk, and it continues by itself"
    } else {
        advice(cause)
    };
    Some(Finding::new(severity, Kind::Master, Subject::Masters, message, manual(advice)))
}

fn advice(cause: &str) -> &'static str {
    match cause {
        "disk" => "check the kernel log and the storage device",
        "apply" | "event_loop" => {
            "check its CPU limit and its memory; if it stays stalled, kill and restart it"
        }
        "listener" => "check its log, its CPU limit and its limit of open files",
        "public_port" => "check the firewall and the route to its public address",
        "large_packets" => {
            "test the path to the other masters with `ping -M do -s 1472`, and lower the MTU of \
             its interface to what the path carries"
        }
        "catch_up" => "wait; if this lasts, check its disk and the network from the leader",
        _ => "check the disks of all masters, and the network between them",
    }
}
