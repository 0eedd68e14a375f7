//! `/frameworks`: all frameworks, or the one with a given id.

use std::sync::Arc;

use axum::response::Response;
use proto::convert::render::unversioned::append_tasks;

use crate::api::render::lists::Tasks;
use crate::api::render::read_context::{OwnedReadContext, ReadContext};
use crate::api::render::respond::{open_object, streamed};
use crate::api::render::streamed_body::{Separator, StreamedBody};
use crate::api::render::unversioned::framework::{FrameworkJson, FrameworkState};
use crate::api::render::usage::Usage;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;

pub(crate) fn frameworks(
    source: &Arc<OwnedReadContext>,
    request: &ApiRequest,
) -> Result<Response, ApiError> {
    let wanted = request.query()?.get("framework_id").cloned();
    streamed(request, |body| {
        body.text("{");
        body.append_scan(source, move |source| lists(&source.context(), wanted.as_deref()));
        body.text("}");
    })
}

/// Builds the framework lists, which `/state` also has.
pub(crate) fn lists(context: &ReadContext<'_>, id: Option<&str>) -> StreamedBody {
    let (mut body, usage) = (StreamedBody::default(), &Usage::of(&context.view.state));
    let live: Vec<_> = context.frameworks().collect();
    let completed = context.completed_frameworks().collect();
    for (begin, state, mut all) in [
        (r#""frameworks":["#, FrameworkState::Live, live),
        (r#"],"completed_frameworks":["#, FrameworkState::Completed, completed),
    ] {
        body.text(begin);
        all.retain(|framework| id.is_none_or(|id| framework.id.as_str() == id));
        for (index, framework) in all.into_iter().enumerate() {
            if index > 0 {
                body.text(",");
            }
            append_framework(
                &mut body,
                &FrameworkJson { context: *context, usage, framework, state },
            );
        }
    }
    body.text(r#"],"unregistered_frameworks":[]"#);
    body
}

/// Appends a framework and its tasks, which can be very many.
fn append_framework(body: &mut StreamedBody, json: &FrameworkJson<'_>) {
    body.text(open_object(json));
    let tasks = Tasks::of(&json.context, json.framework);
    for (begin, list) in [
        (r#","tasks":["#, tasks.reachable),
        (r#"],"unreachable_tasks":["#, tasks.unreachable),
        (r#"],"completed_tasks":["#, tasks.completed),
    ] {
        body.text(begin);
        body.tasks(list, Separator::Comma, append_tasks);
    }
    body.text("]}");
}
