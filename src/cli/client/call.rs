//! Builds the calls of Mesos' v1 operator API from their protobuf types.

use proto::mesos::v1::AgentId;
use proto::mesos::v1::master::{Call, call::Type};
use schema::Empty;
use schema::routes::{self, Endpoint};
use serde_json::{Value, json};

/// Builds a call, as in `mesos_call!(remove_quota, RemoveQuota { role })`.
macro_rules! mesos_call {
    ($field:ident, $kind:ident $arguments:tt) => {{
        use proto::mesos::v1::master::{Call, call};
        let arguments = call::$kind $arguments;
        let call = Call { $field: Some(arguments.into()), ..Call::default() };
        $crate::cli::client::call::encode(call::Type::$kind, call)
    }};
}
pub(crate) use mesos_call;

/// Returns the endpoint that posts `call` with this type.
pub(crate) fn encode(kind: Type, mut call: Call) -> Endpoint<Empty> {
    call.set_type(kind);
    routes::mesos_call(&()).text(String::from_utf8_lossy(&proto::json::encode(&call)).into())
}

/// Builds a call whose arguments come from a file or another cluster. The masters check them.
pub(crate) fn forward(kind: Type, arguments: &Value) -> Endpoint<Empty> {
    let kind = kind.as_str_name();
    routes::mesos_call(&json!({"type": kind, kind.to_lowercase(): arguments}))
}

pub(crate) fn agent_id(id: &str) -> AgentId {
    AgentId { value: id.to_owned() }
}
