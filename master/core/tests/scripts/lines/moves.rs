//! Parses the commands of moves.
//!
//! ```text
//! move ROLE/VOLUME SOURCE TARGET [keep=SECONDS]
//! move LABEL:VALUE SOURCE TARGET     an instance with this label
//! advance-move NUMBER · cancel-move NUMBER · release-moved AGENT
//! copied NUMBER PASS [boot=N]
//! moves                              lists the moves
//! ```

use std::time::Duration;

use agent_protocol::transfer::{MoveId, Scheme, Secret};
use resources::resource::Label;
use resources::types::id::{AgentId, VolumeId};
use resources::types::role::Role;

use master_core::state::CommandKind;
use master_core::state::command::moves::{MoveCommand, MoveRequest, MoveSubject};

use super::Line;

pub(super) fn kind(line: &Line<'_>) -> Option<CommandKind> {
    let id = |text: &str| MoveId(text.parse().unwrap());
    let agent = |text: &str| AgentId::parse(text).unwrap();
    Some(CommandKind::Move(match line.words[..] {
        ["move", name, source, target] => MoveCommand::Start(Box::new(MoveRequest {
            subject: subject(name),
            source: agent(source),
            target: agent(target),
            bytes_per_second: None,
            grace: Duration::from_secs(line.number("keep", 100)),
            scheme: Scheme::Http,
            secret: Secret("secret".to_owned()),
            overrides_budget: false,
        })),
        ["advance-move", number] => MoveCommand::Advance(id(number)),
        ["cancel-move", number] => MoveCommand::Cancel(id(number)),
        ["release-moved", name] => MoveCommand::Release(agent(name)),
        ["copied", number, pass] => MoveCommand::Copied {
            move_id: id(number),
            pass: pass.parse().unwrap(),
            boot_counter: line.number("boot", 1),
            bytes: 0,
        },
        _ => return None,
    }))
}

fn subject(text: &str) -> MoveSubject {
    if let Some((role, id)) = text.split_once('/') {
        return MoveSubject::Volume(Role::parse(role).unwrap(), VolumeId::parse(id).unwrap());
    }
    let (key, value) = text.split_once(':').unwrap();
    let labels = vec![Label { key: key.into(), value: Some(value.into()) }];
    MoveSubject::Instance { name: value.to_owned(), labels }
}
