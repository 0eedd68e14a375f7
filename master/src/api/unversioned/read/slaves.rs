//! The streamed agent lists of `/slaves` and `/state`.

use std::sync::Arc;

use crate::api::render::read_context::{OwnedReadContext, ReadContext};
use crate::api::render::respond::write_json;
use crate::api::render::streamed_body::{Separator, StreamedBody};
use crate::api::render::unversioned::{Detail, RecoveredSlave, Slave};
use crate::state::Agent;

/// Builds `slaves` and `recovered_slaves`, for all agents or one. `Detail::Full` adds the list
/// `unreachable_slaves`; in `/state` that key is a count.
pub(super) fn lists(
    source: &Arc<OwnedReadContext>,
    slave_id: Option<&str>,
    detail: Detail,
) -> StreamedBody {
    let (mut body, context) = (StreamedBody::default(), source.context());
    let is_wanted = |agent: &&Arc<Agent>| slave_id.is_none_or(|id| agent.id.as_str() == id);
    let wanted = || context.view.state.shared_agents().filter(is_wanted);
    let counted = || wanted().filter(|agent| agent.is_counted());
    let recovered = counted().filter(|agent| !context.view.has_registered(&agent.id));
    let slave = move |context: &ReadContext<'_>, agent: &Agent, out: &mut Vec<u8>| {
        write_json(&Slave::of(context, agent, detail), out);
    };
    body.text(r#""slaves":["#);
    body.agents(source, counted(), Separator::Comma, slave);
    body.text(r#"],"recovered_slaves":["#);
    body.agents(source, recovered, Separator::Comma, |_, agent, out| {
        write_json(&RecoveredSlave::of(agent), out)
    });
    if detail == Detail::Full {
        body.text(r#"],"unreachable_slaves":["#);
        let unreachable = wanted().filter(|agent| agent.presence.unreachable_since().is_some());
        body.agents(source, unreachable, Separator::Comma, slave);
    }
    body.text("]");
    body
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::api::render::offers::Offers;
    use crate::api::render::unversioned::tests::view;
    use crate::auth::Authorizer;

    #[test]
    fn all_or_one() {
        let (offers, authorizer) = (Offers::default(), Authorizer::default());
        let source =
            Arc::new(OwnedReadContext { view: view(), offers, authorizer, principal: None });
        let lists = |slave_id, detail| -> Value {
            let mut body = StreamedBody::default();
            body.text("{");
            body.append(super::lists(&source, slave_id, detail));
            body.text("}");
            serde_json::from_slice(&body.into_bytes()).unwrap()
        };
        for slave_id in [None, Some("c-S0")] {
            let all = lists(slave_id, Detail::Full);
            assert_eq!(all["slaves"][0]["id"], "c-S0");
            assert_eq!(all["recovered_slaves"][0]["id"], "c-S0");
            assert_eq!(all["unreachable_slaves"], json!([]));
        }
        let other = lists(Some("c-S1"), Detail::Summaries);
        assert_eq!(other, json!({"slaves": [], "recovered_slaves": []}));
    }
}
