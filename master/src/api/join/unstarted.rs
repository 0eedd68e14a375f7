//! Finds the joins whose process has never run. A rotation waits for them and they occupy their
//! host, so `doctor` reports such a master, and a new join of the host revokes them.

use resources::types::id::MasterId;
use schema::{Action, Remedy, RemedyTopic};

use super::pending_masters;
use crate::api::app::App;
use crate::state::State;
use crate::state::agents::tokens::{Token, TokenUse};

/// Maximum number of reported masters.
const LISTED_MAX: usize = 10;

pub(crate) fn report(app: &App, state: &State) -> Vec<Remedy> {
    let remedy = |(id, token): (MasterId, &Token)| {
        let steps = [
            "start it; if it runs, its log says what it waits for".to_owned(),
            format!("if it is not wanted, run `holdfast token revoke {}`", token.id),
        ];
        let steps = Vec::from(steps.map(|it| Action::Manual.step(it)));
        let host = token.host.clone().unwrap_or_default();
        Remedy::new(RemedyTopic::Other, id.to_string(), steps).because(host)
    };
    pending_masters(app, state).into_iter().take(LISTED_MAX).map(remedy).collect()
}

/// Returns the earlier joins of masters on the claimed host that have not become members.
pub(super) fn masters<'a>(app: &App, state: &'a State, claim: &TokenUse) -> Vec<&'a Token> {
    let all = pending_masters(app, state).into_iter().map(|(_, token)| token);
    all.filter(|it| it.id != claim.id && it.host.as_ref() == Some(&claim.host)).collect()
}

/// Returns the earlier join of an agent on the claimed host, if that agent has never registered and
/// the claim does not continue it.
pub(super) fn agent<'a>(state: &'a State, claim: &TokenUse) -> Option<&'a Token> {
    let earlier = state.token_of_host(&claim.host)?;
    let is_continued = earlier.id == claim.id
        || earlier.key.as_ref() == Some(&claim.key)
        || earlier.principal == claim.previous;
    // Restored masters do not know whether it has registered since their backup.
    let may_have_run = state.predates_restore(earlier)
        || state.agents().any(|it| it.principal == earlier.principal || it.is_on(&claim.host));
    (!is_continued && !may_have_run).then_some(earlier)
}
