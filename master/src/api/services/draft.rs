//! Tries a caller's command without proposing it.

use crate::api::request::ApiRequest;
use crate::leader::View;
use crate::state::{CommandKind, Moment, Response, State};

/// Applies a command to a copy of the view's state, as the log would now.
pub(super) fn try_on(
    draft: &mut State,
    view: &View,
    request: &ApiRequest,
    kind: CommandKind,
) -> Response {
    let now = Moment { index: view.applied, clock: view.now, wall: view.wall };
    draft.apply(now, &request.caller(None).command(Default::default(), kind)).0
}
