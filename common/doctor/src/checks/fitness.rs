//! Reports the masters that could not lead or are no spares, the paths that a failover would lack,
//! and lossy links.

use std::collections::BTreeMap;

use schema::{Fitness, FitnessCause as Cause, FitnessFault, FitnessState, MasterFitness};

use super::manual;
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

/// The share of late heartbeats from which a link is reported.
const LATE_SHARE_MAX: f64 = 0.1;

pub(super) fn all(survey: &Survey) -> Vec<Finding> {
    let (mut findings, all) = (Vec::new(), faults(survey));
    let has = |faults: &[FitnessFault], cause| faults.iter().any(|it| it.cause == cause);
    let is_key_lost = all.values().all(|it| has(it, Cause::SecretsKey));
    let followers = || all.iter().filter(|(id, _)| survey.leader().is_none_or(|it| it.id != **id));
    let is_untested = all.len() > 1
        && followers().all(|(_, it)| !it.is_empty())
        && followers().any(|(_, it)| has(it, Cause::AgentsUntested));
    for (id, faults) in &all {
        let faults = faults.iter().filter(|it| !is_untested || it.cause != Cause::AgentsUntested);
        // `progress.rs` reports these with better advice.
        let stall = survey.fitness.get(id).and_then(|own| own.stall.as_ref());
        let faults = faults.filter(|it| {
            stall.is_none_or(|stall| it.message != stall.message && it.cause != Cause::DiskStalled)
        });
        findings.extend(faults.filter_map(|fault| finding(*id, fault, is_key_lost)));
    }
    findings.extend(is_untested.then(|| {
        let message = "it is unknown whether any follower could lead: no agent could test the path";
        let (kind, step) = (Kind::Unchecked, manual(advice(Cause::AgentsUntested)));
        Finding::new(Severity::Warning, kind, Subject::Masters, message.to_owned(), step)
    }));
    let shared = survey.fitness.values().map(|it| &it.agent_faults).max_by_key(|it| it.len());
    findings.extend(shared.into_iter().flatten().map(|fault| {
        let (message, advice) = (fault.message.clone(), manual(advice(fault.cause)));
        Finding::new(Severity::Warning, Kind::FailoverPath, Subject::Agents, message, advice)
    }));
    if let Some((id, view)) = survey.leader().and_then(|it| survey.fitness.get_key_value(&it.id)) {
        findings.extend(missing_spares(view));
        findings.extend(view.masters.iter().filter_map(|follower| lossy_link(*id, follower)));
    }
    findings
}

fn note(message: String, advice: &str) -> Finding {
    Finding::new(Severity::Note, Kind::Master, Subject::Masters, message, manual(advice))
}

/// Reports the leader's verdict. It is a note, because each lasting cause has its own finding.
fn missing_spares(view: &Fitness) -> Option<Finding> {
    let obstacles = Vec::from_iter(view.masters.iter().filter_map(|it| {
        let obstacle = it.obstacle.as_ref()?;
        let is_reported = it.faults.iter().any(|fault| fault.message == *obstacle);
        let reason = if is_reported { String::new() } else { format!(", because {obstacle}") };
        Some(format!("master {} is no spare{reason}", it.id))
    }));
    (view.failures_tolerated == Some(0) && !obstacles.is_empty()).then(|| {
        let message = format!("the cluster can lose no master: {}", obstacles.join("; "));
        note(message, "stop no other master until `holdfast status` says that it can lose one")
    })
}

fn lossy_link(leader: u64, follower: &MasterFitness) -> Option<Finding> {
    let percent = follower.late_heartbeats.filter(|share| *share >= LATE_SHARE_MAX)? * 100.0;
    let message = format!(
        "master {} has answered {percent:.0}% of the recent heartbeats of master {leader} late",
        follower.id
    );
    Some(note(message, "check the link between them for packet loss with `ping`, and their load"))
}

/// Prefers a definite result, and then a master's own, which is the most recent.
fn faults(survey: &Survey) -> BTreeMap<u64, Vec<FitnessFault>> {
    let views = survey.fitness.iter();
    let mut results: Vec<(bool, &MasterFitness)> =
        views.flat_map(|(by, all)| all.masters.iter().map(move |it| (it.id == *by, it))).collect();
    results.sort_by_key(|(is_own, it)| (it.state != FitnessState::Unknown, *is_own, it.state));
    let mut faults = BTreeMap::new();
    faults.extend(results.into_iter().map(|(_, it)| (it.id, it.faults.clone())));
    // A master of an earlier release has no result, but shows these faults on other routes.
    for master in &survey.masters {
        let Ok(server) = &master.response else { continue };
        if survey.fitness.get(&server.id).is_none_or(|it| it.master(server.id).is_none()) {
            let keys = survey.secret_keys.iter().filter(|(at, _)| *at == master.address);
            let keys = keys.filter_map(|(_, keys)| keys.fault());
            faults.insert(server.id, server.storage_faults().into_iter().chain(keys).collect());
        }
    }
    faults
}

fn finding(id: u64, fault: &FitnessFault, is_key_lost: bool) -> Option<Finding> {
    let (severity, kind) = match fault.cause {
        Cause::PeerPath | Cause::PathToAgent | Cause::PathFromAgent => {
            (Severity::Problem, Kind::FailoverPath)
        }
        Cause::SecretsKey => (Severity::Problem, Kind::SecretsKey),
        Cause::DiskFull | Cause::DiskStalled | Cause::Diverged | Cause::Clock => {
            (Severity::Problem, Kind::Master)
        }
        Cause::NoReport => (Severity::Warning, Kind::Unchecked),
        Cause::Pending | Cause::AgentsUntested => (Severity::Note, Kind::Unchecked),
        // The checks of certificates and of members report these in more detail.
        Cause::Certificate | Cause::NoContact => return None,
    };
    let message = match severity {
        Severity::Problem => format!("master {id} is unfit to lead: {}", fault.message),
        _ => format!("it is unknown whether master {id} could lead: {}", fault.message),
    };
    let steps = if fault.cause == Cause::SecretsKey && is_key_lost {
        let renew = "if the key is lost, give all masters one new key, and set each secret again \
                     with `holdfast secret set --force`";
        let saved = manual(
            "add the key to --secrets-key from a saved copy, such as an earlier file of `holdfast \
             snapshot keys`; see \"Keys\" in docs/backups/restoring.md",
        );
        vec![saved, manual(renew).giving_up_data(true)]
    } else {
        vec![manual(advice(fault.cause))]
    };
    Some(Finding::new(severity, kind, Subject::Masters, message, steps))
}

const fn advice(cause: Cause) -> &'static str {
    match cause {
        Cause::PeerPath | Cause::PathFromAgent => {
            "check the firewall, DNS and certificates for that address; restart no master until it \
             works, because a failover needs new connections"
        }
        Cause::PathToAgent => {
            "if the agent runs, open its port to all masters and check its certificate; otherwise \
             it needs up to 15 s to leave a silent leader"
        }
        // Only the master knows the remedy. A copy could overwrite the new key of a rotation.
        Cause::SecretsKey => "repair the file of its --secrets-key as this finding says",
        Cause::DiskFull => "free space on the disk of its --work-dir, or enlarge the disk",
        Cause::DiskStalled => "check the kernel log and the storage device",
        Cause::Diverged => "test the memory and the disk of its machine",
        Cause::Clock => "synchronize all clocks with chrony or ntpd",
        Cause::Pending => "retry in a few seconds",
        Cause::AgentsUntested => {
            "if this lasts, check that the agents do not hang, upgrade them, and open their port \
             to masters"
        }
        Cause::NoReport | Cause::NoContact | Cause::Certificate => "check its log and its load",
    }
}
