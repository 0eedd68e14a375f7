//! Messages, comments, units and alert rules name only pages and sections of the manual that exist.
//! What the releases name stays too, because their files remain on hosts.

use regex::Regex;

use super::docs::{anchor, has_section, texts};
use super::{assert_none, root, sources};

/// The pages that messages, units and sample files of release 0.6.0 name, with their sections.
const RELEASED: &[(&str, &[&str])] = &[
    ("backups/restoring.md", &["New machines"]),
    ("backups/volume-backups.md", &[]),
    ("operate/absences.md", &["A planned absence that does not end"]),
    ("operate/absences.md", &["A machine that is lost for good"]),
    ("operate/agents.md", &["An empty work directory"]),
    ("operate/healing.md", &[]),
    ("operate/hosts.md", &["Replace a master"]),
    ("operate/security.md", &[]),
    ("services/isolation.md", &[]),
    ("services/members.md", &["Most members are lost"]),
    ("services/names.md", &["Ports"]),
    ("services/service-file.md", &["Keys of other systems"]),
    ("volumes/volumes.md", &["Hard sizes"]),
];

/// The alerts of release 0.6.0, whose rules link to their sections of `operate/alerts.md`.
const RELEASED_ALERTS: &str = "\
    NoLeader MasterDown MasterUnfit NoSpareMaster MasterBehind Elections MasterStalled \
    LeaderGaveWay DiskStalled DiskSlow DiskFull StateDiffers Alarm OpenFiles AgentsAway \
    AgentOutOfService OperationsPending VolumesUnavailable VolumesOverSize VolumeNearlyFull \
    ServicesFailing VolumeLeftovers AgentDiskFull AgentDiskHung AgentDiskFailed ServicesDown \
    SnapshotFailing NoRecentSnapshot CrashLoop ServicesUnauthorized BackupFailed BackupOverdue \
    NoProvenBackup ProvenBackupOld AgentDiskNearlyFull CertificateExpires CertificateWrongHost \
    FrameworkDown FrameworkRefused DrillFailed DrillOverdue HealingRefused HealingFailed \
    HealingLostWrites HostsNotScraped DiscoveryAtRisk DiscoveryLost";

fn exists(page: &str, section: Option<&str>) -> bool {
    let page = root().join("docs").join(page);
    page.exists() && section.is_none_or(|it| has_section(&page, &anchor(it)))
}

#[test]
fn pointers_of_the_product_lead_to_a_section() {
    let pointer = r#"(?:\\"([^"]+)\\" in )?docs/([\w/-]+\.md)(?:#([\w-]+))?"#;
    let (pointer, continuation) = (Regex::new(pointer).unwrap(), Regex::new(r"\\\n *").unwrap());
    let code = sources().into_iter().filter(|it| !it.is_test()).map(|it| (it.path, it.text));
    let packaging = texts().into_iter().filter(|(name, _)| name.starts_with("packaging/"));
    let mut found = Vec::new();
    for (name, text) in code.chain(packaging).filter(|(_, text)| text.contains("docs/")) {
        for it in pointer.captures_iter(&continuation.replace_all(&text, "")) {
            if !exists(&it[2], it.get(1).or(it.get(3)).map(|it| it.as_str())) {
                found.push(format!("{name}: {}", &it[0]));
            }
        }
    }
    assert_none("pointers to the manual", &found);
}

#[test]
fn pointers_of_the_release_lead_to_a_section() {
    let mut all = Vec::new();
    for (page, sections) in RELEASED {
        all.push((*page, None));
        all.extend(sections.iter().map(|it| (*page, Some((*it).to_owned()))));
    }
    let alerts = RELEASED_ALERTS.split(' ');
    all.extend(alerts.map(|it| ("operate/alerts.md", Some(format!("Holdfast{it}")))));
    all.retain(|(page, section)| !exists(page, section.as_deref()));
    assert_none("pointers of 0.6.0", &Vec::from_iter(all.iter().map(|it| format!("{it:?}"))));
}
