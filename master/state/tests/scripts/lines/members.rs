//! Parses membership change commands.
//!
//! ```text
//! server add ID PEER · server promote ID · server remove ID · server replace OLD NEW PEER
//! server transfer [ID] · server done NUMBER · server silent NUMBER ID
//! servers                    lists the recorded changes
//! ```

use resources::cluster::members::{MemberChange, MembershipError};
use resources::types::id::MasterId;

use master_state::cluster::members::ChangeId;
use master_state::{CommandKind, State};

use super::Line;

pub(crate) fn kind(line: &Line<'_>) -> Option<CommandKind> {
    let master = |id: &str| MasterId(id.parse().unwrap());
    let end = |number: &str, outcome| {
        Some(CommandKind::EndMemberChange { change_id: ChangeId(number.parse().unwrap()), outcome })
    };
    Some(CommandKind::ChangeMembers(match *line.words.strip_prefix(&["server"])? {
        ["add", id, peer] => MemberChange::Add { id: master(id), peer: peer.to_owned() },
        ["promote", id] => MemberChange::Promote { id: master(id) },
        ["remove", id] => MemberChange::Remove { id: master(id) },
        ["replace", old, new, peer] => {
            MemberChange::Replace { old: master(old), new: master(new), peer: peer.to_owned() }
        }
        ["transfer", ref to @ ..] => {
            MemberChange::TransferLeader { to: to.first().copied().map(master) }
        }
        ["done", number] => return end(number, Ok(())),
        ["silent", number, id] => {
            return end(number, Err(MembershipError::NotAnswering { id: master(id) }));
        }
        _ => return None,
    }))
}

pub(crate) fn list_changes(state: &State) -> Vec<String> {
    state.member_operations().map(|it| format!("{} {} {it}", it.id, it.state())).collect()
}
