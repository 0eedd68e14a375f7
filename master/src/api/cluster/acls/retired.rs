//! Finds the hosts that may accept a secret or an authority that the leader no longer does.
//! A master that is away is named only by the leader that made the rotation. Later leaders report
//! it as not answering.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use agent_protocol::rotated::{AGENT_PREFIX, AcceptedSecrets, Fingerprint, RotatedSecrets};
use http::header::AUTHORIZATION;
use resources::types::id::{AgentId, Principal};
use resources::types::time::Timestamp;
use schema::CredentialFaults;

use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::auth::{AuthRequirements, Authenticator, Credentials};
use crate::leader::{Leadership, View};
use crate::state::agents::Agent;

/// Maximum length of each list.
const ENTRIES_MAX: usize = 100;
/// Maximum size of an agent's report. A longer one counts as empty.
const REPORT_BYTES_MAX: usize = 64 << 10;
/// The longest wait for the file, whose disk may hang.
const FILE_TIMEOUT: Duration = Duration::from_secs(1);
/// An agent may have been cut off for this long before the recorded start of its absence.
const NOTICE_MAX: Duration = Duration::from_secs(90);

/// Stores and returns an agent's report.
pub(crate) fn record(app: &App, agent_id: &AgentId, json: &str) -> AcceptedSecrets {
    let parsed = (json.len() <= REPORT_BYTES_MAX).then(|| serde_json::from_str(json).ok());
    let report: AcceptedSecrets = parsed.flatten().unwrap_or_default();
    let entry = (app.handle.leadership(), report.clone());
    app.host_secrets.agents.lock().insert(agent_id.clone(), entry);
    report
}

/// Notes how far a master's log must reach to have the rotation that was just committed.
pub(super) fn note_rotation(app: &App, name: Principal) {
    let version = app.handle.accounts().borrow().rotated.version(&name);
    if let Some(index) = app.handle.members().iter().filter_map(|it| it.matched).max() {
        app.host_secrets.indexes.lock().insert(name, (version, index));
    }
}

/// The masters' second credentials file, from which those of the agents were copied.
#[derive(Default)]
pub(crate) struct Template {
    file: Arc<Credentials>,
    /// The caller's principal, if this file refuses the secret that the leader has accepted. Two
    /// hashes can be compared only through the secret itself.
    outdated: Option<Principal>,
}

/// Reads the template, unless the caller is no administrator.
pub(crate) async fn template(app: &App, request: &ApiRequest) -> Option<Template> {
    let caller =
        request.principal.as_ref().filter(|it| app.config.authorizer.may_replace(Some(it)))?;
    let path = app.config.identities.issuer_dir.join("credentials.json");
    let read = tokio::task::spawn_blocking(move || edge::input::read_file(path));
    let Ok(Ok(Ok(text))) = tokio::time::timeout(FILE_TIMEOUT, read).await else {
        return Some(Template::default());
    };
    let authenticator = {
        let mut cached = app.host_secrets.template.lock();
        cached.take_if(|it| it.0 != text);
        let (_, authenticator) = cached.get_or_insert_with(|| {
            let file = Credentials::parse(&text).unwrap_or_default();
            (text, Authenticator::new(file, AuthRequirements::default()))
        });
        authenticator.clone()
    };
    let (own, file) = (app.config.authenticator.principals(), authenticator.principals().file());
    let is_outdated = file.contains(caller)
        && own.file().contains(caller)
        && !own.is_revoked_in_file(caller)
        && authenticator.agent(request.header(AUTHORIZATION)).await.is_err();
    Some(Template { file: Arc::clone(file), outdated: is_outdated.then(|| caller.clone()) })
}

impl Template {
    /// Returns whether an agent's entry may have another secret than the leader's `own` entry.
    fn differs(&self, name: &Principal, own: Fingerprint, found: Fingerprint) -> bool {
        match (self.file.fingerprint(name), own, found) {
            _ if own == found => false,
            (_, Fingerprint::Plain(_), Fingerprint::Plain(_)) => true,
            (Some(copy), ..) => copy != found || self.outdated.as_ref() == Some(name),
            // The hashes of files that the operator has made may differ only in their salts.
            (None, ..) => false,
        }
    }
}

/// Returns the faults. Only the leader has the agents' reports.
pub(crate) fn faults(app: &App, view: &View, template: &Template) -> CredentialFaults {
    let (mut faults, leadership) = (CredentialFaults::default(), app.handle.leadership());
    if !matches!(leadership, Leadership::Leading { .. }) {
        return faults;
    }
    let principals = app.config.authenticator.principals();
    let rotated = &principals.accounts().rotated;
    for (name, (version, index)) in app.host_secrets.indexes.lock().iter() {
        let members = app.handle.members().into_iter();
        let behind =
            members.filter(|it| it.is_responsive == Some(false) && it.matched < Some(*index));
        for member in behind.filter(|_| *version == rotated.version(name)) {
            add(&mut faults.retired_secrets, name, format!("master {}", member.id));
        }
    }
    if let Some(name) = &template.outdated {
        add(&mut faults.differing_secrets, name, "agents that join later".to_owned());
    }
    let mut reports = app.host_secrets.agents.lock();
    reports.retain(|id, _| view.state.agent(id).is_some());
    for agent in view.state.agents() {
        let (entry, host) = (reports.get(&agent.id), || format!("agent {}", agent.info.hostname));
        let (report, is_connected) = (entry.map(|it| &it.1), view.is_connected(&agent.id));
        let is_latest = is_connected || entry.is_some_and(|it| it.0 == leadership);
        let left_at = (!is_latest).then(|| view.silence(agent).0);
        for name in missed(report, left_at, rotated) {
            add(&mut faults.retired_secrets, name, host());
        }
        let Some(report) = report.filter(|_| is_connected) else { continue };
        for (name, found) in &report.in_file {
            let Some(own) = principals.file().fingerprint(name) else { continue };
            if report.versions.get(name) > Some(&rotated.version(name)) {
                add(&mut faults.lost_rotations, name, host());
            } else if !principals.is_rotated(name) && template.differs(name, own, *found) {
                add(&mut faults.differing_secrets, name, host());
            }
        }
    }
    faults.retired_authority = retired_authority(app, view);
    faults
}

fn add(lists: &mut BTreeMap<String, Vec<String>>, name: &Principal, host: String) {
    let list = lists.entry(name.to_string()).or_default();
    if list.len() < ENTRIES_MAX {
        list.push(host);
    }
}

/// Returns the principals whose retired secret an agent may accept. `left_at` is the start of its
/// absence, if it may have reported to another leader since `report`.
fn missed<'a>(
    report: Option<&AcceptedSecrets>,
    left_at: Option<Timestamp>,
    rotated: &'a RotatedSecrets,
) -> Vec<&'a Principal> {
    let is_missed = |name: &&Principal| {
        let version = rotated.version(name);
        // An agent of an earlier release reports no file.
        let is_unaffected = report.is_some_and(|it| {
            it.versions.get(*name) >= Some(&version)
                || !it.in_file.is_empty() && !it.in_file.contains_key(*name)
        });
        let was_away = |at| at < Timestamp::from_nanos(version) + NOTICE_MAX;
        !is_unaffected
            && name.as_str() != AGENT_PREFIX
            && left_at.map_or(report.is_some(), was_away)
    };
    rotated.0.keys().filter(is_missed).collect()
}

/// Returns the agents that a finished rotation has skipped.
fn retired_authority(app: &App, view: &View) -> Vec<String> {
    let Some(manager) = &app.authorities else { return Vec::new() };
    let Some(wanted) = manager.wanted.borrow().clone() else { return Vec::new() };
    let Some(rotated_at) = wanted.rotated_at else { return Vec::new() };
    let rotated_at =
        Timestamp::default() + rotated_at.duration_since(UNIX_EPOCH).unwrap_or_default();
    let (reports, leadership) = (manager.agents.lock(), app.handle.leadership());
    let is_skipped = |agent: &&Agent| match reports.get(&agent.id) {
        Some((term, trust)) if leadership == Leadership::Leading { term: *term } => {
            trust.authorities != wanted.trust.authorities
        }
        _ => !view.is_connected(&agent.id) && view.silence(agent).0 < rotated_at + NOTICE_MAX,
    };
    let skipped = view.state.agents().filter(is_skipped).take(ENTRIES_MAX);
    skipped.map(|it| format!("agent {}", it.info.hostname)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn an_agent_is_named_until_it_must_have_the_rotation() {
        let version = 100_000_000_000_u64;
        let secret = json!({"version": version, "digest": ""});
        let rotated = from_value(json!({"operator": secret, "agent@": secret})).unwrap();
        let report = |name: &str, version: u64| {
            Some(json!({"versions": {name: version}, "in_file": {name: {"Hashed": 1}}}))
        };
        for (case, report, left_at, expected) in [
            ("current", report("operator", version), Some(1), 0),
            ("behind", report("operator", 1), None, 1),
            ("an earlier release", Some(json!({})), None, 1),
            ("its file lacks the principal", report("other", 1), None, 0),
            ("about to report", None, None, 0),
            ("left before", None, Some(version - 1), 1),
            ("left long after", report("operator", 1), Some(2 * version), 0),
        ] {
            let report = report.map(|it| from_value(it).unwrap());
            let found = missed(report.as_ref(), left_at.map(Timestamp::from_nanos), &rotated);
            assert_eq!(found.len(), expected, "{case}");
        }
    }

    #[test]
    fn a_copy_of_the_template_differs_only_if_that_is_outdated() {
        let name = Principal::new("operator");
        let entry = json!({"principal": name, "secret": crate::auth::hash("s")});
        let file =
            Arc::new(Credentials::parse(&json!({"credentials": [entry]}).to_string()).unwrap());
        let Some(copy @ Fingerprint::Hashed(mark)) = file.fingerprint(&name) else { panic!() };
        let [own, other] = [1, 2].map(|it| Fingerprint::Hashed(mark ^ it));
        let verdicts =
            |it: &Template| [own, copy, other].map(|found| it.differs(&name, own, found));
        let mut template = Template { file, outdated: None };
        assert_eq!(verdicts(&template), [false, false, true]);
        template.outdated = Some(name.clone());
        assert_eq!(verdicts(&template), [false, true, true]);
        assert_eq!(verdicts(&Template::default()), [false; 3]);
        assert!(Template::default().differs(&name, Fingerprint::Plain(1), Fingerprint::Plain(2)));
    }
}
