//! Decides which services and rejections a caller may view.

use edge::auth::{Action, Viewer};
use master_leader::state::command::Rejection;
use master_leader::state::services::definition::Definition;
use master_leader::state::services::{Lifecycle, Service};
use master_leader::state::{State, TaskName};

/// Returns whether a service exists for this viewer.
pub fn is_visible(viewer: &Viewer<'_>, service: &Service) -> bool {
    service.lifecycle != Lifecycle::Deleted && may_view(viewer, &service.definition)
}

/// A definition has the command and environment of its tasks, so it is as visible as they are.
pub fn may_view(viewer: &Viewer<'_>, definition: &Definition) -> bool {
    viewer.can_view_role(definition.role.as_str())
        && viewer.may_in(Action::ViewTask, Some(definition.acl_user()), Some(&definition.role))
}

/// Returns the services in `after` that exist, and that the viewer may not see.
pub fn hidden_dependencies<'a>(
    viewer: &Viewer<'_>,
    state: &State,
    definition: &'a Definition,
) -> Vec<&'a String> {
    let is_hidden =
        |it: &Service| it.lifecycle != Lifecycle::Deleted && !may_view(viewer, &it.definition);
    definition.after.iter().filter(|name| state.service(name).is_some_and(is_hidden)).collect()
}

/// Returns whether a rejection names resources or tasks that the viewer may not see.
pub fn is_redacted(
    rejection: &Rejection,
    viewer: &Viewer<'_>,
    can_view: &dyn Fn(&TaskName) -> bool,
) -> bool {
    !rejection.tasks().iter().all(can_view)
        || !rejection.resources().into_iter().all(|it| viewer.can_view(it))
}
