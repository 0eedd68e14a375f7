//! Parses lease and purge commands.
//!
//! ```text
//! renew AGENT LIST · reclaim AGENT NAME
//! purge role ROLE · purge framework FRAMEWORK · purge label KEY[:VALUE] … · cancel NUMBER
//! terms AGENT                lists owners, leases and claims, and whether a step is due
//! ```

use resources::resource::Label;
use resources::types::id::{AgentId, OperationId};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use master_state::reservations::ownership::purges::{PurgeId, Scope};
use master_state::{Agent, CommandKind};

use super::Line;
use super::notation::list;
use super::schedulers::framework_id;

pub(crate) fn kind(line: &Line<'_>) -> Option<CommandKind> {
    let agent_id = || AgentId::parse(line.words[1]).unwrap();
    let purge = |scope| CommandKind::Purge { scope };
    Some(match line.words[..] {
        ["renew", _, resources] => {
            CommandKind::Renew { agent_id: agent_id(), resources: list(resources) }
        }
        ["reclaim", _, name] => {
            CommandKind::Reclaim { agent_id: agent_id(), name: OperationId::parse(name).unwrap() }
        }
        ["purge", "role", role] => purge(Scope::Role(Role::parse(role).unwrap())),
        ["purge", "framework", id] => purge(Scope::Framework(framework_id(id))),
        ["purge", "label", ref labels @ ..] => {
            purge(Scope::Labels(labels.iter().copied().map(label).collect()))
        }
        ["cancel", id] => CommandKind::CancelPurge { purge_id: PurgeId(id.parse().unwrap()) },
        _ => return None,
    })
}

fn label(text: &str) -> Label {
    match text.split_once(':') {
        Some((key, value)) => Label { key: key.into(), value: Some(value.into()) },
        None => Label { key: text.into(), value: None },
    }
}

pub(crate) fn describe_ownership(agent: &Agent, now: Timestamp, level: u32) -> Vec<String> {
    let reserved = agent.total.iter().filter(|resource| resource.is_reserved()).map(|resource| {
        let owner = agent.owner(resource).map(|id| format!(" by {id}"));
        let lease = agent.lease(&resource.reservations).map(|it| format!(" until {}", it.until));
        format!("holds {resource}{}{}", owner.unwrap_or_default(), lease.unwrap_or_default())
    });
    let claims = agent.claims().map(|(id, left)| format!("purge {id} claims [{left}]"));
    let due = if agent.steps_due(now, level) > 0 { "something" } else { "nothing" };
    reserved.chain(claims).chain([format!("{due} is due at {now}")]).collect()
}
