//! Names the hosts that may still accept a retired secret or authority.

use std::collections::BTreeMap;

use schema::CredentialFaults;

use super::{listed, manual};
use crate::finding::{Finding, Kind, Severity, Subject};

pub(super) fn all(faults: &CredentialFaults) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut warn = |kind, subject, message, advice: String| {
        findings.push(Finding::new(Severity::Warning, kind, subject, message, manual(advice)));
    };
    for (name, hosts) in named(&faults.retired_secrets) {
        let message = format!("a retired secret of '{name}' may still open {hosts}");
        let advice = "a host takes the new secret when it reaches the leader; until then, stop it \
                      or close its ports. Upgrade an agent that runs an earlier release";
        warn(Kind::RetiredSecret, Subject::Agents, message, advice.to_owned());
    }
    for (name, hosts) in named(&faults.lost_rotations) {
        let message = format!(
            "the masters accept a retired secret of '{name}', as after a restore; a later one is \
             known to {hosts}"
        );
        let advice = format!("replace both: holdfast principal rotate {name}");
        warn(Kind::RetiredSecret, Subject::Masters, message, advice);
    }
    for (name, hosts) in named(&faults.differing_secrets) {
        let message = format!("another secret of '{name}' than the masters' may open {hosts}");
        let advice = format!(
            "run `holdfast principal rotate {name}`. If the cluster is not self-managed, copy the \
             masters' entry to the agents' --http-credentials and to the masters' \
             issuer/credentials.json, and restart the agents"
        );
        warn(Kind::SecretsDiffer, Subject::Agents, message, advice);
    }
    if let Some(hosts) = listed(faults.retired_authority.iter()) {
        let message = format!("a retired certificate authority may still be trusted by {hosts}");
        let advice = "on each, remove /etc/holdfast/agent/ca.pem, and join with a token from \
                      `holdfast token create`; until then, keep it stopped";
        warn(Kind::RetiredAuthorityTrusted, Subject::Agents, message, advice.to_owned());
    }
    findings
}

/// Returns each principal with the names of its hosts.
fn named(lists: &BTreeMap<String, Vec<String>>) -> impl Iterator<Item = (&String, String)> {
    lists.iter().filter_map(|(name, hosts)| Some((name, listed(hosts.iter())?)))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn each_fault_names_its_principal_and_hosts() {
        assert_eq!(all(&CredentialFaults::default()), []);
        let faults = json!({
            "retired_secrets": {"operator": ["master 2", "agent a"]},
            "lost_rotations": {"monitor": ["agent b"]},
            "differing_secrets": {"ops": ["agent c"]},
            "retired_authority": ["agent d"],
        });
        let messages = all(&from_value(faults).unwrap()).into_iter().map(|it| it.message);
        assert_eq!(
            messages.collect::<Vec<_>>(),
            [
                "a retired secret of 'operator' may still open master 2, agent a",
                "the masters accept a retired secret of 'monitor', as after a restore; a later one \
                 is known to agent b",
                "another secret of 'ops' than the masters' may open agent c",
                "a retired certificate authority may still be trusted by agent d",
            ]
        );
    }
}
