//! Parses the commands of moves.
//!
//! ```text
//! move ROLE/VOLUME SOURCE TARGET [keep=SECONDS]
//! move LABEL:VALUE SOURCE TARGET     an instance with this label
//! move @RESERVATION SOURCE TARGET    in the notation of resources
//! evacuate AGENT                     starts a drain that moves reservations
//! drain-move @RESERVATION SOURCE TARGET · advance-drain AGENT · cancel-drain AGENT
//! advance-move NUMBER · cancel-move NUMBER · release-moved AGENT
//! copied NUMBER PASS [boot=N]
//! moves                              lists the moves
//! ```

use std::time::Duration;

use agent_protocol::transfer::{JobId, Scheme, Secret};
use resources::resource::Label;
use resources::types::id::{AgentId, VolumeId};
use resources::types::role::Role;

use master_state::CommandKind;
use master_state::command::moves::{
    CopyOptions, DrainAction, DrainRequest, MoveCommand, MoveRequest, MoveSubject,
};
use master_state::values::Disks;

use super::Line;
use super::notation::list;

pub(super) fn kind(line: &Line<'_>) -> Option<CommandKind> {
    let id = |text: &str| JobId(text.parse().unwrap());
    let agent = |text: &str| AgentId::parse(text).unwrap();
    let grace = Duration::from_secs(line.number("keep", 100));
    let request = |name: &str, source: &str, target: &str| {
        Box::new(MoveRequest {
            subject: subject(name, &agent(source)),
            source: agent(source),
            target: agent(target),
            bytes_per_second: None,
            grace,
            scheme: Scheme::Http,
            secret: Secret("secret".to_owned()),
            overrides_budget: false,
            target_disks: Disks::default(),
        })
    };
    Some(CommandKind::Move(match line.words[..] {
        ["move", name, source, target] => MoveCommand::Start(request(name, source, target)),
        ["evacuate", name] => {
            let copy =
                Some(CopyOptions { bytes_per_second: None, grace, moves_reservations: true });
            let drain = DrainRequest { copy, ..DrainRequest::default() };
            MoveCommand::Drain(agent(name), DrainAction::Start(drain))
        }
        ["drain-move", name, source, target] => {
            MoveCommand::Drain(agent(source), DrainAction::Move(request(name, source, target)))
        }
        ["advance-drain", name] => MoveCommand::Drain(agent(name), DrainAction::Advance),
        ["cancel-drain", name] => MoveCommand::Drain(agent(name), DrainAction::Cancel),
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

fn subject(text: &str, source: &AgentId) -> MoveSubject {
    if text.starts_with('@') {
        return MoveSubject::reservation(source, &list(&format!("cpus:1{text}"))[0].reservations);
    }
    if let Some((role, id)) = text.split_once('/') {
        return MoveSubject::Volume(Role::parse(role).unwrap(), VolumeId::parse(id).unwrap());
    }
    let (key, value) = text.split_once(':').unwrap();
    let labels = vec![Label { key: key.into(), value: Some(value.into()) }];
    MoveSubject::Instance { name: value.to_owned(), labels, borrowed: Vec::new() }
}
