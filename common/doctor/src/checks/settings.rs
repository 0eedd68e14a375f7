//! Compares the masters' settings. If they differ, a failover changes how the cluster behaves.
//! Also names the hosts that do not use the shared settings yet.
//!
//! Files are compared by a digest of their meaning: the ACLs' rules, the principals' names, or the
//! hosts of a whitelist. Masters that are too old to report their settings, or that deny the caller
//! `view_flags`, are skipped without a finding. Agents are not compared.

use std::collections::{BTreeMap, BTreeSet};

use schema::PendingSettings;

use super::{listed, manual};
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

/// The settings whose value stands for the contents of a file.
const FILES: [&str; 3] = ["acls", "credentials", "whitelist"];
const RESTART: &str = "restart the changed masters one at a time";

/// The masters that have each value of a setting.
type Holders<'a> = BTreeMap<&'a str, Vec<String>>;

pub(super) fn all(survey: &Survey) -> Vec<Finding> {
    let masters = survey.settings.iter();
    let masters =
        masters.filter_map(|(id, it)| Some((format!("master {id}"), it.pending.as_ref()?)));
    let agents = survey.shared_settings.pending_agents.iter();
    let agents = agents.map(|(host, pending)| (format!("agent {host}"), pending));
    let mut all = differences(survey);
    all.extend(pending(&Subject::Masters, masters, "restart these masters one at a time"));
    all.extend(pending(&Subject::Agents, agents, "restart these agents; tasks keep running"));
    all
}

fn pending<'a>(
    subject: &Subject,
    hosts: impl Iterator<Item = (String, &'a PendingSettings)>,
    restart: &str,
) -> Vec<Finding> {
    let (failed, waiting): (Vec<_>, Vec<_>) = hosts.partition(|(_, it)| it.error.is_some());
    let finding = |hosts: Vec<(String, &PendingSettings)>| {
        let (names, (first, own)) = (listed(hosts.iter().map(|it| &it.0))?, hosts.first()?);
        let flags: BTreeSet<_> = hosts.iter().flat_map(|it| &it.1.flags).collect();
        let flags = listed(flags.into_iter())?;
        let (severity, kind, message, advice) = match &own.error {
            Some(error) => (
                Severity::Problem,
                Kind::SettingsFailed,
                format!("{names} could not use the new settings ({flags}); {first}: {error}"),
                "the previous settings apply; correct the setting with `holdfast settings`, or \
                 repair the host and restart it",
            ),
            None => {
                let message = format!("new settings ({flags}) await a restart of {names}");
                (Severity::Warning, Kind::RestartPending, message, restart)
            }
        };
        Some(Finding::new(severity, kind, subject.clone(), message, manual(advice)))
    };
    [failed, waiting].into_iter().filter_map(finding).collect()
}

fn differences(survey: &Survey) -> Vec<Finding> {
    // A master leaves out the settings that have no effect on it, or that its release lacks.
    let mut settings = BTreeMap::<&str, Holders<'_>>::new();
    for (id, own) in &survey.settings {
        let is_pending = |name| own.pending.as_ref().is_some_and(|it| it.flags.contains(name));
        for (name, value) in own.values.iter().filter(|it| !is_pending(it.0)) {
            settings.entry(name).or_default().entry(value).or_default().push(id.to_string());
        }
    }
    settings.retain(|_, holders| holders.len() > 1);
    let agents = Vec::from_iter(settings.remove_entry("agent-settings"));
    let (files, flags): (Vec<_>, Vec<_>) =
        settings.into_iter().partition(|(name, _)| FILES.contains(name));
    let command = if survey.settings.values().any(|it| it.stored_version.is_some()) {
        "settings set --master-flag NAME=VALUE"
    } else {
        "init set --master-flag NAME=VALUE --out DIR"
    };
    let edit = format!(
        "give each setting the same value in every master's master.toml or flags, and {RESTART}; \
         `holdfast {command}` keeps a value for new masters"
    );
    let copy = format!(
        "give every master the same file for each setting, also in the directory of `holdfast \
         init`, and {RESTART}"
    );
    let share = "copy master/issuer/agent-settings.toml from the directory of `holdfast init` to \
                 every master, then restart the joined agents";
    [finding(&flags, edit), finding(&files, copy), finding(&agents, share.to_owned())]
        .into_iter()
        .flatten()
        .collect()
}

fn finding(settings: &[(&str, Holders<'_>)], advice: String) -> Option<Finding> {
    settings.first()?;
    let described = settings.iter().map(|(name, holders)| {
        let values = holders.iter().map(|(value, ids)| {
            format!("{value} on master{} {}", if ids.len() > 1 { "s" } else { "" }, ids.join(", "))
        });
        format!("{name} ({})", Vec::from_iter(values).join("; "))
    });
    let message = format!("the masters' settings differ: {}", Vec::from_iter(described).join(", "));
    let (kind, subject) = (Kind::SettingsDiffer, Subject::Masters);
    Some(Finding::new(Severity::Warning, kind, subject, message, manual(advice)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::{Master, ReadError, Source};

    /// Masters 1 and 2 agree. Master 3 answers with these values, or with this status.
    struct Third(Value);

    impl Source for Third {
        async fn read(&self, address: Option<&str>, path: &str) -> Result<Value, ReadError> {
            match (address, self.0.as_u64()) {
                _ if path != "/api/v1/settings" => Err(ReadError::Unsupported),
                (Some("3"), Some(403)) => Err(ReadError::Denied),
                (Some("3"), Some(_)) => Err(ReadError::Failed("busy".to_owned())),
                (Some("3"), None) => Ok(json!({"values": self.0})),
                _ => Ok(json!({"values": {"root-submissions": "false", "acls": "rules 1"}})),
            }
        }
    }

    fn findings(third: Value, level: u32, members: u64) -> String {
        let master = |id: u64| {
            let mut server = json!(crate::tests::server(id));
            server["level_known"] = json!(if id == 3 { level } else { 16 });
            let response = Ok(from_value(server).unwrap());
            Master { address: id.to_string(), response, round_trip: None, clock_ahead: None }
        };
        let member = |id| json!({"id": id, "role": "voter", "leader": false, "peer": ""});
        let members = (1..=members).map(|id| from_value(member(id)).unwrap()).collect();
        let mut survey =
            Survey { masters: [1, 2, 3].map(master).into(), members, ..Survey::default() };
        futures::executor::block_on(survey.complete(&Third(third)));
        let all = crate::examine(&survey, 0.0).into_iter().map(|it| it.message);
        all.filter(|it| it.contains("settings")).collect()
    }

    #[test]
    fn only_members_that_report_another_value_differ() {
        let other = || json!({"root-submissions": "true"});
        assert_eq!(
            findings(other(), 16, 3),
            "the masters' settings differ: root-submissions (false on masters 1, 2; true on \
             master 3)"
        );
        assert!(findings(json!({"acls": "unset"}), 16, 3).contains("acls (rules 1 on masters"));
        assert!(findings(json!(500), 16, 3).starts_with("could not check"));
        assert_eq!(findings(json!({"root-submissions": "false", "new": "1"}), 17, 3), "");
        assert_eq!(findings(other(), 16, 2), "", "a replaced master that still runs");
        assert_eq!(findings(json!(503), 15, 3), "", "an earlier release");
        assert_eq!(findings(json!(403), 16, 3), "");
    }
}
