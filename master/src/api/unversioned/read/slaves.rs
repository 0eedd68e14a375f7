//! The streamed agent lists of `/slaves` and `/state`.

use std::sync::Arc;

use super::put;
use crate::api::render::prefetch;
use crate::api::render::read_context::{Picture, Source};
use crate::api::render::streamed_body::{Document, Joined};
use crate::api::render::unversioned::{Detail, RecoveredSlave, Slave};
use crate::state::Agent;

/// Builds `slaves` and `recovered_slaves`, for all agents or one. `Detail::Full` adds the list
/// `unreachable_slaves`; in `/state` that key is a count.
pub(super) fn lists(source: &Arc<Source>, slave_id: Option<&str>, detail: Detail) -> Document {
    let (mut document, picture) = (Document::default(), source.picture());
    let is_wanted = |agent: &&Arc<Agent>| slave_id.is_none_or(|id| agent.id.as_str() == id);
    let wanted = || prefetch::records(picture.view.state.shared_agents()).filter(is_wanted);
    let counted = || wanted().filter(|agent| agent.is_counted());
    let away = counted().filter(|agent| !picture.view.has_returned(&agent.id));
    let slave = move |picture: &Picture<'_>, agent: &Agent, out: &mut Vec<u8>| {
        put(&Slave::of(picture, agent, detail), out);
    };
    document.text(r#""slaves":["#);
    document.agents((source, counted()), Joined::ByCommas, slave);
    document.text(r#"],"recovered_slaves":["#);
    document.agents((source, away), Joined::ByCommas, |_, agent, out| {
        put(&RecoveredSlave::of(agent), out)
    });
    if detail == Detail::Full {
        document.text(r#"],"unreachable_slaves":["#);
        let unreachable = wanted().filter(|agent| agent.presence.unreachable_since().is_some());
        document.agents((source, unreachable), Joined::ByCommas, slave);
    }
    document.text("]");
    document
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
        let source = Arc::new(Source { view: view(), offers, authorizer, principal: None });
        let lists = |slave_id, detail| -> Value {
            let mut document = Document::default();
            document.text("{");
            document.append(super::lists(&source, slave_id, detail));
            document.text("}");
            serde_json::from_slice(&document.whole()).unwrap()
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
