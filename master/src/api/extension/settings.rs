//! `GET /api/v1/settings`: the settings of this master that all masters should share.

use axum::response::Response;
use schema::{MasterSettings, build};

use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;

pub(crate) fn show(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    if !app.viewer(request).can_view_flags() {
        return Err(ApiError::Forbidden("not authorized to view the flags".to_owned()));
    }
    let mut values = app.config.shared_settings();
    // Replicated ACLs take the place of those in the flags.
    if app.handle.acls().borrow().is_some() {
        values.remove("acls");
    }
    respond::json(request, &build!(MasterSettings { values }))
}
