//! Role quotas: `/quota`, UPDATE_QUOTA and the older SET_QUOTA and REMOVE_QUOTA.

use std::borrow::Cow;
use std::collections::BTreeSet;

use axum::response::Response;
use edge::form;
use http::Method;
use proto::convert;
use proto::mesos::v1::master::call::UpdateQuota;
use proto::mesos::v1::quota::{QuotaRequest, QuotaStatus};
use resources::cluster::quota::{Quota, QuotaConfig};
use resources::types::role::Role;

use crate::api::App;
use crate::api::render::read_context::Picture;
use crate::api::request::Incoming;
use crate::api::request::error::Failure;
use crate::api::write::rules;
use crate::leader::Consistency;
use crate::state::Rule;
use crate::state::cluster::quota::{Prior, QuotaUpdate};

/// Resource names in all quotas together. The allocator keeps a sum per role and name.
const NAMES_MAX: usize = 256;

/// Returns the quotas that the caller may view.
pub(crate) fn status(picture: &Picture<'_>) -> QuotaStatus {
    let quotas = picture.view.state.quotas();
    convert::quota::status(quotas.filter(|(role, _)| picture.viewer.sees_quota(role.as_str())))
}

/// POST /quota and DELETE /quota/<role>.
pub(crate) async fn write(app: &App, incoming: &mut Incoming) -> Result<Response, Failure> {
    if incoming.head.method == Method::DELETE {
        let role = named_in(incoming.head.uri.path())?;
        return remove(app, incoming, &role).await;
    }
    let body = incoming.bytes().await?;
    let request: QuotaRequest = proto::json::decode(&body)
        .map_err(|error| Failure::of_json("Failed to parse set quota request JSON", error))?;
    set(app, incoming, request).await
}

/// Extracts the role from `/quota/<role>`.
fn named_in(path: &str) -> Result<String, Failure> {
    let segments: Option<Vec<Cow<'_, str>>> =
        path.split('/').filter(|segment| !segment.is_empty()).map(form::decode_path).collect();
    let segments = segments.unwrap_or_default();
    let behind = segments.iter().position(|segment| segment == "quota").map_or(0, |at| at + 1);
    match &segments[behind..] {
        [] => Err(Failure::bad_request("Expecting DELETE /quota/<role>")),
        role => Ok(role.join("/")),
    }
}

/// UPDATE_QUOTA.
pub(crate) async fn update(
    app: &App,
    incoming: &Incoming,
    call: &UpdateQuota,
) -> Result<Response, Failure> {
    let configs = call.quota_configs.iter().map(convert::quota::config_from_wire);
    let configs = configs.collect::<Result<_, _>>()?;
    change(app, incoming, QuotaUpdate { configs, force: call.force(), prior: Prior::Any }).await
}

/// SET_QUOTA.
pub(crate) async fn set(
    app: &App,
    incoming: &Incoming,
    request: QuotaRequest,
) -> Result<Response, Failure> {
    let force = request.force();
    let configs = vec![convert::quota::request_from_wire(request)?];
    change(app, incoming, QuotaUpdate { configs, force, prior: Prior::Without }).await
}

/// REMOVE_QUOTA.
pub(crate) async fn remove(
    app: &App,
    incoming: &Incoming,
    role: &str,
) -> Result<Response, Failure> {
    let role = Role::parse(role)
        .map_err(|error| Failure::bad_request(format!("Invalid quota remove request: {error}")))?;
    let configs = vec![QuotaConfig { role, quota: Quota::default() }];
    change(app, incoming, QuotaUpdate { configs, force: false, prior: Prior::With }).await
}

async fn change(app: &App, incoming: &Incoming, update: QuotaUpdate) -> Result<Response, Failure> {
    let roles = || update.configs.iter().map(|config| &config.role);
    rules::check_allowed(app, roles())?;
    let principal = incoming.principal.as_ref();
    let permitted = app.config.authorizer.quota(principal, roles());
    if permitted.is_ok() {
        // A stale read suffices: the leader applies every write before it responds.
        let state = app.view(incoming, Consistency::Stale).await?.state;
        check_names(state.quotas().map(|(_, quota)| quota), &update)?;
    }
    rules::set(app, incoming, Rule::Quota(update), permitted).await
}

/// Refuses an update that adds resource names beyond the limit. One that adds none always passes.
fn check_names<'a>(
    in_force: impl Iterator<Item = &'a Quota>,
    update: &'a QuotaUpdate,
) -> Result<(), Failure> {
    let names_of = |quota: &'a Quota| {
        let limited = quota.limits.0.keys().map(String::as_str);
        quota.guarantees.iter().map(|(name, _)| name).chain(limited)
    };
    let mut names: BTreeSet<&str> = in_force.flat_map(names_of).collect();
    let before = names.len();
    names.extend(update.configs.iter().flat_map(|config| names_of(&config.quota)));
    if names.len() > NAMES_MAX.max(before) {
        return Err(Failure::OverLimit(format!(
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
    fn the_role_of_a_path() {
        let named = |path: &str| named_in(path).ok();
        for path in ["/quota/ads", "/master/quota/ads", "/quota/ads/", "//quota//ads"] {
            assert_eq!(named(path).as_deref(), Some("ads"), "{path}");
        }
        assert_eq!(named("/quota/quota").as_deref(), Some("quota"));
        assert_eq!(named("/quota/a%2Fb").as_deref(), Some("a/b"));
        assert_eq!(named("/quota/"), None);
    }
}
