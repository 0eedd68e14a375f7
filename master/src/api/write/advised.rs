//! The query parameter `lost`: a request with it proceeds only while it is advised.

use crate::advice::Adviser;
use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::request::options::Options;
use crate::leader::Consistency;
use crate::state::State;
use crate::state::command::CommandKind;

/// Refuses an authorized command that has the parameter, unless `doctor` would advise it now.
pub(crate) async fn check_advised(
    app: &App,
    request: &ApiRequest,
    options: &Options,
    kind: &CommandKind,
) -> Result<(), ApiError> {
    let Some(lost) = request.query()?.get("lost") else { return Ok(()) };
    if request.flag("force")? {
        return Err(ApiError::bad_request("Expecting only one of 'lost' and 'force'"));
    }
    let view = app.view(request, Consistency::Linearizable).await?;
    // A retry gets its first response.
    if options
        .key
        .clone()
        .is_some_and(|it| view.state.keys().contains(request.principal.clone(), it))
    {
        return Ok(());
    }
    let facts = app.facts(request, &view);
    match Adviser::new(&facts, view.state.services()).advises(kind, lost) {
        Some(true) => Ok(()),
        Some(false) => {
            let when = only_copies(&view.state, kind);
            Err(ApiError::NotAdvised { when: when.unwrap_or("yet, or no longer is".to_owned()) })
        }
        None => Err(ApiError::bad_request("This request does not take 'lost'")),
    }
}

/// Explains that the removal of an agent would give up data, in which case waiting does not help.
fn only_copies(state: &State, kind: &CommandKind) -> Option<String> {
    let CommandKind::MarkGone { agent_id } = kind else { return None };
    let count = state.only_copies(state.agent(agent_id)?).len();
    let volumes = if count == 1 { "a volume".to_owned() } else { format!("{count} volumes") };
    (count > 0).then(|| format!("while agent {agent_id} has the only copy of {volumes}"))
}
