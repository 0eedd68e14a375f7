//! The principals of a new cluster, their secrets, and ACLs that deny whatever they do not need.

pub(super) use client::Credential;
use edge::auth::Action;
use master::state::agents::tokens::AGENT_PREFIX;
use rand::distr::{Alphanumeric, SampleString as _};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::directory::Directory;
use super::inventory::{Framework, FrameworkName, Host};
use crate::exit::Failure;
use crate::flags::shared::Kind;

/// Administers the cluster and runs services.
pub(super) const OPERATOR: &str = "operator";
/// Reads metrics.
pub(super) const MONITOR: &str = "monitor";
/// Adds a new master to the cluster.
pub(super) const JOIN: &str = "join";
/// 190 bits.
const SECRET_LENGTH: usize = 32;

pub(super) fn credential(principal: &str) -> Credential {
    let secret = Alphanumeric.sample_string(&mut rand::rng(), SECRET_LENGTH);
    Credential { principal: principal.to_owned(), secret }
}

pub(super) fn agent_credential(host: &Host) -> Credential {
    // Basic authentication cannot carry the colons of an IPv6 address.
    credential(&format!("{AGENT_PREFIX}{host}").replace(':', "-"))
}

/// The file of `--credentials`.
#[derive(Serialize, Deserialize)]
pub(super) struct Credentials {
    pub(super) credentials: Vec<Credential>,
}

impl Credentials {
    /// Replaces the agents' entries, and returns whether they differed. Their secrets are not
    /// hashed, because a new leader would have to run Argon2 once for every agent.
    pub(super) fn set_agents(&mut self, agents: &[Credential]) -> bool {
        let is_agent =
            |it: &mut Credential| it.principal.starts_with(AGENT_PREFIX) || agents.contains(it);
        let old: Vec<_> = self.credentials.extract_if(.., is_agent).collect();
        self.credentials.extend_from_slice(agents);
        old != agents
    }
}

/// The principals that can authenticate to a process, apart from agents.
pub(super) fn clients(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Master => &[OPERATOR, MONITOR, JOIN],
        Kind::Agent => &[OPERATOR, MONITOR],
    }
}

pub(super) fn acls(kind: Kind) -> Value {
    let any = || json!({"type": "ANY"});
    let only = |names: &[&str]| json!({"values": names});
    let mut acls = json!({"permissive": false});
    for &action in Action::ALL {
        let key = action.object_key();
        let rule = |subjects: Value, objects: Value| json!({"principals": subjects, key: objects});
        let operator = rule(only(&[OPERATOR]), any());
        let rules = match (kind, action) {
            // Agents are not listed, so that the rule also holds for later ones. Registration
            // needs a host's certificate in addition.
            (Kind::Master, Action::RegisterAgent) => {
                vec![rule(only(clients(kind)), json!({"type": "NONE"})), rule(any(), any())]
            }
            // Agents of earlier releases refuse these keys, and none uses them.
            (Kind::Agent, _) if Action::SELF_MANAGEMENT.contains(&action) => continue,
            (Kind::Master, Action::ManageServers) => vec![operator, rule(only(&[JOIN]), any())],
            // For the metrics of instances, and for service discovery.
            (Kind::Master, Action::ViewRole) => vec![operator, rule(only(&[MONITOR]), any())],
            (_, Action::GetEndpoint) => {
                vec![operator, rule(only(&[MONITOR]), only(&["/metrics/snapshot"]))]
            }
            _ => vec![operator],
        };
        acls[action.key()] = rules.into();
    }
    acls
}

fn framework_rules(name: &FrameworkName, framework: &Framework) -> [(Action, Value); 9] {
    let (own, roles) = (json!({"values": [name]}), json!({"values": framework.roles}));
    let (users, none) = (json!({"values": framework.users}), json!({"type": "NONE"}));
    let objects = [
        (Action::RegisterFramework, &roles),
        (Action::RunTask, &users),
        (Action::ReserveResources, &roles),
        (Action::CreateVolume, &roles),
        (Action::ResizeVolume, &roles),
        (Action::ViewRole, &roles),
        (Action::UnreserveResources, &own),
        (Action::DestroyVolume, &own),
        // Its certificate and secret would otherwise be enough to register an agent.
        (Action::RegisterAgent, &none),
    ];
    objects.map(|(action, objects)| {
        let key = action.object_key();
        (action, json!({"principals": own, key: objects}))
    })
}

/// Adds a framework's rules. Its permissions come last, so that the operator's denials still hold.
pub(super) fn add_rules(acls: &mut Map<String, Value>, name: &FrameworkName, new: &Framework) {
    for (action, rule) in framework_rules(name, new) {
        if let Value::Array(rules) = acls.entry(action.key()).or_insert_with(|| json!([]))
            && !rules.contains(&rule)
        {
            let place = if action == Action::RegisterAgent { 0 } else { rules.len() };
            rules.insert(place, rule);
        }
    }
}

/// Removes the rules of [`add_rules`], except those that the operator has edited.
pub(super) fn remove_rules(acls: &mut Map<String, Value>, name: &FrameworkName, old: &Framework) {
    for (action, rule) in framework_rules(name, old) {
        if let Some(Value::Array(rules)) = acls.get_mut(action.key()) {
            rules.retain(|it| *it != rule);
        }
    }
}

pub(super) fn client_file(principal: &str) -> String {
    format!("clients/{principal}.json")
}

pub(super) fn read_credential(dir: &Directory, file: &str) -> Result<Credential, Failure> {
    dir.parse(file, |text| serde_json::from_str(text))
}

pub(super) fn pretty(value: &impl Serialize) -> String {
    format!("{:#}\n", json!(value))
}
