//! Encodes the leading fields of a `mesos.v1.TaskInfo`: name, task id and agent id. Callers that
//! already store these can strip them and share the remainder between tasks of one service.

use crate::types::id::{AgentId, TaskId};

/// Returns fields 1 to 3 as a protobuf encoder would write them.
#[must_use]
pub fn head(name: &str, task_id: &TaskId, agent_id: &AgentId) -> Vec<u8> {
    // Allow 16 bytes for five tags and five usually short lengths.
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

/// Writes the tag and length of a length-delimited field.
fn begin(bytes: &mut Vec<u8>, number: u8, length: usize) {
    bytes.push(number << 3 | 2);
    bytes.extend(varint(length));
}

/// Encodes a protobuf varint.
fn varint(number: usize) -> impl Iterator<Item = u8> {
    let rests = std::iter::successors(Some(number), |rest| (*rest > 0x7f).then_some(rest >> 7));
    rests.map(|rest| rest.to_le_bytes()[0] & 0x7f | u8::from(rest > 0x7f) << 7)
}
