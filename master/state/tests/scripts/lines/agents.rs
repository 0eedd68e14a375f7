//! Parses agent lifecycle commands.
//!
//! ```text
//! depart AGENT@SECONDS …      marks agents away, with their deadlines in cluster time
//! return AGENT epoch=N
//! mark-unreachable AGENT epoch=N since=SECONDS deadline=SECONDS
//! forget AGENT@SECONDS …      collects agents that are absent since that wall time
//! unregister AGENT · mark-gone AGENT · deactivate AGENT · reactivate AGENT
//! drain AGENT [grace=SECONDS] [then=gone] · complete-drain AGENT
//! bind-agent AGENT PRINCIPAL · set-agent-principal AGENT [PRINCIPAL]
//! ```

use std::time::Duration;

use resources::types::id::{AgentId, Principal};
use resources::types::time::Timestamp;

use master_state::Away;
use master_state::command::CommandKind;

use super::Line;

/// Parses an agent lifecycle command. Returns `None` for any other line.
pub(crate) fn kind(line: &Line<'_>) -> Option<CommandKind> {
    let agent_id = || AgentId::parse(line.words[1]).unwrap();
    let at = |name| timestamp(line.number(name, 0));
    Some(match line.words[0] {
        "depart" => CommandKind::MarkAway { agents: agents_at(line), since: Vec::new() },
        "forget" => CommandKind::Forget { agents: agents_at(line) },
        "return" => {
            CommandKind::MarkPresent { agent_id: agent_id(), epoch: line.number("epoch", 1) }
        }
        "mark-unreachable" => {
            let (epoch, since, deadline) = (line.number("epoch", 1), at("since"), at("deadline"));
            let expected = Away { epoch, since, deadline };
            CommandKind::MarkUnreachable { agent_id: agent_id(), expected }
        }
        "unregister" => CommandKind::Unregister { agent_id: agent_id() },
        "adopt-gone" => CommandKind::AdoptGone { agent_id: agent_id() },
        "mark-gone" => CommandKind::MarkGone { agent_id: agent_id() },
        "deactivate" => CommandKind::Deactivate { agent_id: agent_id() },
        "reactivate" => CommandKind::Reactivate { agent_id: agent_id() },
        "bind-agent" => CommandKind::BindAgent {
            agent_id: agent_id(),
            principal: Principal::new(line.words[2]),
        },
        "set-agent-principal" => CommandKind::SetAgentPrincipal {
            agent_id: agent_id(),
            principal: line.words.get(2).copied().map(Principal::new),
        },
        "drain" => CommandKind::Drain {
            agent_id: agent_id(),
            max_grace: line.named.get("grace").map(|text| seconds(text.parse().unwrap())),
            mark_gone: line.text("then") == "gone",
        },
        "complete-drain" => CommandKind::CompleteDrain { agent_id: agent_id() },
        _ => return None,
    })
}

fn agents_at(line: &Line<'_>) -> Vec<(AgentId, Timestamp)> {
    let agents = line.words[1..].iter().map(|word| {
        let (id, at) = word.split_once('@').unwrap();
        (AgentId::parse(id).unwrap(), timestamp(at.parse().unwrap()))
    });
    agents.collect()
}

const fn seconds(number: u64) -> Duration {
    Duration::from_secs(number)
}

fn timestamp(number: u64) -> Timestamp {
    Timestamp::default() + seconds(number)
}
