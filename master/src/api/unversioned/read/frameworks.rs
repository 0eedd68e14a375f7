//! `/frameworks`: all frameworks, or the one with a given id.

use std::sync::Arc;

use axum::response::Response;
use proto::convert::render::unversioned::append_tasks;

use super::{document, open_object};
use crate::api::render::lists::Tasks;
use crate::api::render::read_context::{Picture, Source};
use crate::api::render::streamed_body::{Document, Joined};
use crate::api::render::unversioned::framework::{FrameworkShape, Standing};
use crate::api::render::usage::Usage;
use crate::api::request::Incoming;
use crate::api::request::error::Failure;

pub(crate) fn frameworks(source: &Arc<Source>, incoming: &Incoming) -> Result<Response, Failure> {
    let wanted = incoming.query()?.get("framework_id").cloned();
    document(incoming, |document| {
        document.text("{");
        document.gather(source, move |source| lists(&source.picture(), wanted.as_deref()));
        document.text("}");
    })
}

/// Builds the framework lists, which `/state` also has.
pub(crate) fn lists(picture: &Picture<'_>, id: Option<&str>) -> Document {
    let (mut document, usage) = (Document::default(), &Usage::of(&picture.view.state));
    let live: Vec<_> = picture.frameworks().collect();
    let completed = picture.completed_frameworks().collect();
    for (begin, standing, mut all) in [
        (r#""frameworks":["#, Standing::Live, live),
        (r#"],"completed_frameworks":["#, Standing::Completed, completed),
    ] {
        document.text(begin);
        all.retain(|framework| id.is_none_or(|id| framework.id.as_str() == id));
        for (place, framework) in all.into_iter().enumerate() {
            if place > 0 {
                document.text(",");
            }
            add(&mut document, &FrameworkShape { picture: *picture, usage, framework, standing });
        }
    }
    document.text(r#"],"unregistered_frameworks":[]"#);
    document
}

/// Appends a framework and its tasks, which can be very many.
fn add(document: &mut Document, shape: &FrameworkShape<'_>) {
    document.text(open_object(shape));
    let tasks = Tasks::of(&shape.picture, shape.framework);
    for (begin, list) in [
        (r#","tasks":["#, tasks.reachable),
        (r#"],"unreachable_tasks":["#, tasks.unreachable),
        (r#"],"completed_tasks":["#, tasks.completed),
    ] {
        document.text(begin);
        document.tasks(list, Joined::ByCommas, append_tasks);
    }
    document.text("]}");
}
