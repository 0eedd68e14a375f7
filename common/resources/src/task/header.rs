//! What a `mesos.v1.TaskInfo` begins with: its name and its two ids. Whoever keeps these anyway
//! need not keep them again, and the rest is mostly the same for the instances of a service. Next:
//! `kill_policy.rs`.

use crate::types::id::{AgentId, TaskId};

/// The fields 1 to 3 as an encoder writes them.
#[must_use]
pub fn head(name: &str, task_id: &TaskId, agent_id: &AgentId) -> Vec<u8> {
    // Five tags and five lengths, which are mostly short.
    let texts = name.len() + task_id.as_str().len() + agent_id.as_str().len();
    let mut bytes = Vec::with_capacity(texts + 16);
    text(&mut bytes, 1, name);
    for (number, id) in [(2, task_id.as_str()), (3, agent_id.as_str())] {
        begin(&mut bytes, number, 1 + varint(id.len()).count() + id.len());
        text(&mut bytes, 1, id);
    }
    bytes
}

fn text(bytes: &mut Vec<u8>, number: u8, text: &str) {
    begin(bytes, number, text.len());
    bytes.extend_from_slice(text.as_bytes());
}

/// What stands before a field of so many bytes.
fn begin(bytes: &mut Vec<u8>, number: u8, length: usize) {
    bytes.push(number << 3 | 2);
    bytes.extend(varint(length));
}

/// Seven bits in each byte, the lowest first; the eighth says that more follow.
fn varint(number: usize) -> impl Iterator<Item = u8> {
    let rests = std::iter::successors(Some(number), |rest| (*rest > 0x7f).then_some(rest >> 7));
    rests.map(|rest| rest.to_le_bytes()[0] & 0x7f | u8::from(rest > 0x7f) << 7)
}
