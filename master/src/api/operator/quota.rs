//! Role quotas: `/quota`, UPDATE_QUOTA and the older SET_QUOTA and REMOVE_QUOTA.
//!
//! GET_QUOTA returns both `configs` and the older `infos`. In an update, a missing guarantee is
//! zero, a missing limit is unlimited, and an empty config removes the quota. SET_QUOTA sets each
//! limit equal to its guarantee, and refuses a role that has a quota. The capacity for guarantees
//! omits unreachable and unregistered agents.

use std::borrow::Cow;
use std::collections::BTreeSet;

use axum::response::Response;
use edge::form;
use http::Method;
use proto::convert;
use proto::mesos::v1::master::call::UpdateQuota;
use proto::mesos::v1::quota::QuotaRequest;
use resources::cluster::quota::{Quota, QuotaConfig};
use resources::types::role::Role;

use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::write::rules;
use crate::leader::Consistency;
use crate::state::Rule;
use crate::state::cluster::quota::{QuotaPrecondition, QuotaUpdate};

/// Resource names in all quotas together. The allocator keeps a sum per role and name.
const NAMES_MAX: usize = 256;

/// POST /quota and DELETE /quota/<role>.
pub(crate) async fn write(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    if request.head.method == Method::DELETE {
        let role = role_from_path(request.head.uri.path())?;
        return remove(app, request, &role).await;
    }
    let body = request.bytes().await?;
    let quota_request: QuotaRequest = proto::json::decode(&body)
        .map_err(|error| ApiError::from_json("Failed to parse set quota request JSON", error))?;
    set(app, request, quota_request).await
}

/// Extracts the role from `/quota/<role>`.
fn role_from_path(path: &str) -> Result<String, ApiError> {
    let segments: Option<Vec<Cow<'_, str>>> =
        path.split('/').filter(|segment| !segment.is_empty()).map(form::decode_path).collect();
    let segments = segments.unwrap_or_default();
    let role_start = segments.iter().position(|segment| segment == "quota").map_or(0, |at| at + 1);
    match &segments[role_start..] {
        [] => Err(ApiError::bad_request("Expecting DELETE /quota/<role>")),
        role => Ok(role.join("/")),
    }
}

/// UPDATE_QUOTA.
pub(crate) async fn update(
    app: &App,
    request: &ApiRequest,
    call: &UpdateQuota,
) -> Result<Response, ApiError> {
    let configs = call.quota_configs.iter().map(convert::quota::config_from_wire);
    let configs = configs.collect::<Result<_, _>>()?;
    change(
        app,
        request,
        QuotaUpdate { configs, force: call.force(), prior: QuotaPrecondition::Any },
    )
    .await
}

/// SET_QUOTA.
pub(crate) async fn set(
    app: &App,
    request: &ApiRequest,
    quota_request: QuotaRequest,
) -> Result<Response, ApiError> {
    let force = quota_request.force();
    let configs = vec![convert::quota::request_from_wire(quota_request)?];
    change(app, request, QuotaUpdate { configs, force, prior: QuotaPrecondition::Without }).await
}

/// REMOVE_QUOTA.
pub(crate) async fn remove(
    app: &App,
    request: &ApiRequest,
    role: &str,
) -> Result<Response, ApiError> {
    let role = Role::parse(role)
        .map_err(|error| ApiError::bad_request(format!("Invalid quota remove request: {error}")))?;
    let configs = vec![QuotaConfig { role, quota: Quota::default() }];
    change(app, request, QuotaUpdate { configs, force: false, prior: QuotaPrecondition::With })
        .await
}

async fn change(
    app: &App,
    request: &ApiRequest,
    update: QuotaUpdate,
) -> Result<Response, ApiError> {
    let roles = || update.configs.iter().map(|config| &config.role);
    rules::check_allowed(app, roles())?;
    let principal = request.principal.as_ref();
    let permitted = app.config.authorizer.quota(principal, roles());
    if permitted.is_ok() {
        // A stale read suffices: the leader applies every write before it responds.
        let state = app.view(request, Consistency::Stale).await?.state;
        check_names(state.quotas().map(|(_, quota)| quota), &update)?;
    }
    rules::set(app, request, Rule::Quota(update), permitted).await
}

/// Refuses an update that adds resource names beyond the limit. One that adds none always passes.
fn check_names<'a>(
    current: impl Iterator<Item = &'a Quota>,
    update: &'a QuotaUpdate,
) -> Result<(), ApiError> {
    let names_of = |quota: &'a Quota| {
        let limited = quota.limits.0.keys().map(String::as_str);
        quota.guarantees.iter().map(|(name, _)| name).chain(limited)
    };
    let mut names: BTreeSet<&str> = current.flat_map(names_of).collect();
    let before = names.len();
    names.extend(update.configs.iter().flat_map(|config| names_of(&config.quota)));
    if names.len() > NAMES_MAX.max(before) {
        return Err(ApiError::OverLimit(format!(
            "Quotas would use {} resource names; the limit is {NAMES_MAX}. Remove the quotas on \
             resources that are no longer used",
            names.len()
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn role_is_parsed_from_the_path() {
        let role_of = |path: &str| role_from_path(path).ok();
        for path in ["/quota/ads", "/master/quota/ads", "/quota/ads/", "//quota//ads"] {
            assert_eq!(role_of(path).as_deref(), Some("ads"), "{path}");
        }
        assert_eq!(role_of("/quota/quota").as_deref(), Some("quota"));
        assert_eq!(role_of("/quota/a%2Fb").as_deref(), Some("a/b"));
        assert_eq!(role_of("/quota/"), None);
    }
}
