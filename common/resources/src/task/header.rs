//! Encodes the leading fields of a `mesos.v1.TaskInfo`: name, task id and agent id. Callers that
//! already store these can strip them and share the remainder between tasks of one service.

use crate::task::protobuf::{put_bytes, put_id};
use crate::types::id::{AgentId, TaskId};

/// Returns fields 1 to 3 as a protobuf encoder would write them.
#[must_use]
pub fn head(name: &str, task_id: &TaskId, agent_id: &AgentId) -> Vec<u8> {
    // Allow 16 bytes for five tags and five usually short lengths.
    let texts = name.len() + task_id.as_str().len() + agent_id.as_str().len();
    let mut bytes = Vec::with_capacity(texts + 16);
    put_bytes(&mut bytes, 1, name.as_bytes());
    put_id(&mut bytes, 2, task_id.as_str());
    put_id(&mut bytes, 3, agent_id.as_str());
    bytes
}
