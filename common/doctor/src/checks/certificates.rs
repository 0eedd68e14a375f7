//! Checks the certificates that masters and agents present.

use schema::Certificate;

use super::{listed, manual, short};
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

const HOUR: f64 = 3600.0;
const DAY: f64 = 24.0 * HOUR;
/// The remaining validity from which the processes log warnings too.
const VALIDITY_MIN: f64 = 14.0 * DAY;

pub(super) fn all(survey: &Survey, now: f64) -> Vec<Finding> {
    let masters = survey.certificates.iter().map(|(at, it)| (format!("{at} {}", it.name), it));
    let agents = survey.diagnostics.certificates.iter().map(|it| (short(&it.name).to_owned(), it));
    let mut findings = check(&Subject::Masters, "masters", masters.collect(), now);
    findings.extend(check(&Subject::Agents, "agents", agents.collect(), now));
    findings.extend(missing_issuers(survey));
    findings.extend(survey.diagnostics.certificate_ttl_seconds.and_then(short_notice));
    findings.extend(survey.diagnostics.ca_rotation.as_ref().map(|phase| {
        let message = format!("the rotation of the certificate authorities is unfinished: {phase}");
        let advice = manual("finish it with `holdfast ca rotate`, which names the awaited hosts");
        Finding::new(Severity::Warning, Kind::CaRotation, Subject::Masters, message, advice)
    }));
    findings.extend(survey.diagnostics.retired_ca.map(retired_authorities));
    findings
}

fn retired_authorities(generation: u64) -> Finding {
    let message = format!(
        "the masters use the certificate authorities of generation {generation}, although the \
         cluster had replaced them or begun to; a restore with old keys has this effect"
    );
    let advice =
        manual("replace them with `holdfast ca rotate`, then run `holdfast snapshot keys`");
    Finding::new(Severity::Warning, Kind::CaRotation, Subject::Masters, message, advice)
}

/// A renewed certificate is watched only in the second half of its lifetime, which may be much less
/// than the usual notice.
fn short_notice(lifetime: u64) -> Option<Finding> {
    let notice = Some(lifetime as f64 / 2.0).filter(|notice| *notice < VALIDITY_MIN)?;
    let message = format!(
        "the masters' certificates are short-lived: if a renewal fails, it is reported only {} \
         before they expire",
        rounded_down(notice)
    );
    let advice = manual("have the alert HoldfastCertificateExpires page somebody");
    Some(Finding::new(Severity::Note, Kind::CertificateExpiry, Subject::Masters, message, advice))
}

fn rounded_down(seconds: f64) -> String {
    if seconds < 2.0 * DAY {
        format!("{} h", (seconds / HOUR).floor())
    } else {
        format!("{} days", (seconds / DAY).floor())
    }
}

/// Finds the masters that cannot issue certificates, if others can.
fn missing_issuers(survey: &Survey) -> Option<Finding> {
    let having = |name: &str| -> Vec<&String> {
        survey.certificates.iter().filter(|(_, it)| it.name == name).map(|(at, _)| at).collect()
    };
    let issuers = Some(having("issuer")).filter(|all| !all.is_empty())?;
    let names = listed(having("public").into_iter().filter(|at| !issuers.contains(at)).cloned())?;
    let message = format!("masters that cannot renew the certificates of joined agents: {names}");
    let advice = "give all masters the files of --issuer-dir";
    Some(Finding::new(
        Severity::Warning,
        Kind::CertificateExpiry,
        Subject::Masters,
        message,
        manual(advice),
    ))
}

fn check(
    subject: &Subject,
    owners: &str,
    mut all: Vec<(String, &Certificate)>,
    now: f64,
) -> Vec<Finding> {
    all.sort_by_key(|(_, certificate)| certificate.expires_at);
    let expiring = all.iter().filter_map(|(name, certificate)| {
        let when = match certificate.expires_at as f64 - now {
            ..0.0 => "expired".to_owned(),
            left if left < VALIDITY_MIN => format!("in {}", rounded_down(left)),
            _ => return None,
        };
        Some(format!("{name} ({when})"))
    });
    let expiring = listed(expiring).map(|names| {
        let message = format!("certificates of {owners} that expire: {names}");
        let advice = "a host that renews its own certificate logs why that fails; for others, run \
                      holdfast init renew and copy the files, or renew a CA that expires first";
        Finding::new(
            Severity::Problem,
            Kind::CertificateExpiry,
            subject.clone(),
            message,
            manual(advice),
        )
    });
    let misnamed = all.iter().filter_map(|(name, certificate)| {
        Some(format!("{name} (not valid for {})", certificate.uncertified_host.as_ref()?))
    });
    let misnamed = listed(misnamed).map(|names| {
        let message = format!("certificates of {owners} that name the wrong host: {names}");
        let advice = "connections to them fail: install certificates that name these hosts, or \
                      advertise the hosts that they name";
        Finding::new(
            Severity::Problem,
            Kind::CertificateHost,
            subject.clone(),
            message,
            manual(advice),
        )
    });
    expiring.into_iter().chain(misnamed).collect()
}
