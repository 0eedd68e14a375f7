//! `GET /api/v1/settings`: the settings of this master that all masters should share.

use axum::response::Response;
use schema::{MasterSettings, build};
use sha2::{Digest as _, Sha256};

use crate::api::app::App;
use crate::api::join::issuer;
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;

pub(crate) async fn show(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    if !app.viewer(request).can_view_flags() {
        return Err(ApiError::Forbidden("not authorized to view the flags".to_owned()));
    }
    let mut values = app.config.shared_settings();
    // Replicated ACLs take the place of those in the flags.
    if app.handle.acls().borrow().is_some() {
        values.remove("acls");
    }
    if app.config.identities.public.is_some() {
        let value = match issuer::agent_settings(&app.config.identities).await {
            Ok(text) => digest(&text.unwrap_or_default()),
            Err(_) => "unreadable".to_owned(),
        };
        values.insert("agent-settings".to_owned(), value);
    }
    respond::json(request, &build!(MasterSettings { values }))
}

/// Abbreviates the agents' settings. Two bytes are too few to identify a secret among them.
fn digest(text: &str) -> String {
    let lines: Vec<&str> = edge::input::lines(text).collect();
    if lines.is_empty() {
        return "unset".to_owned();
    }
    let hash = Sha256::digest(lines.join("\n"));
    format!("flags {:02x}{:02x}", hash[0], hash[1])
}
