//! Validates a framework's description in SUBSCRIBE and UPDATE_FRAMEWORK, and authorizes its roles.
//! The leader checks the framework id and its owner.
//!
//! A resubscription ignores changes to `user` and `checkpoint`. UPDATE_FRAMEWORK gets 400 for them,
//! and must state the unchanged principal. The tasks of a role that the framework gives up keep
//! running.

use prost::Message as _;
use proto::convert;
use proto::mesos::v1;
use proto::mesos::v1::scheduler::OfferConstraints;
use proto::mesos::v1::scheduler::call::Type;
use resources::task::framework_rules;
use resources::task::framework_rules::InvalidFramework;
use resources::types::id::Principal;
use resources::types::truncate;

use super::patterns;
use crate::advice::schedulers::Attempt;
use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::leader::constraints::offer_constraints;
use crate::state::command::Subscription;

/// The fields common to SUBSCRIBE and UPDATE_FRAMEWORK.
pub(crate) struct FrameworkDescription {
    pub(crate) info: v1::FrameworkInfo,
    pub(crate) suppressed_roles: Vec<String>,
    pub(crate) offer_constraints: Option<OfferConstraints>,
}

/// Whether an unset principal defaults to the authenticated one.
pub(crate) enum Defaults<'a> {
    Principal(Option<&'a Principal>),
    Nothing,
}

/// Validates the description. Returns the subscription, or the message of the first violated rule.
pub(crate) fn subscription(
    app: &App,
    description: FrameworkDescription,
    defaults: &Defaults<'_>,
) -> Result<Subscription, String> {
    let authenticated = match defaults {
        Defaults::Principal(principal) => *principal,
        Defaults::Nothing => None,
    };
    let text = |error: InvalidFramework| error.to_string();
    let info = convert::framework::from_wire(description.info, authenticated).map_err(text)?;
    let suppressed =
        framework_rules::suppressed(&description.suppressed_roles, &info.roles).map_err(text)?;
    let constraints = match description.offer_constraints {
        None => Vec::new(),
        Some(constraints) => {
            for role in constraints.role_constraints.keys() {
                framework_rules::own_role(role, &info.roles, InvalidFramework::ConstrainedRole)
                    .map_err(text)?;
            }
            patterns::check(&constraints)?;
            constraints.encode_to_vec()
        }
    };
    let constraints = constraints.into();
    offer_constraints(&constraints)?;
    framework_rules::whitelisted(&info.roles, app.config.whitelist.as_ref()).map_err(text)?;
    if !app.config.allows_root && edge::auth::user::is_root(&info.user) {
        return Err(InvalidFramework::Root.to_string());
    }
    Ok(Subscription { info, suppressed, constraints })
}

/// Checks that the framework may subscribe to its roles.
pub(crate) fn authorize(
    app: &App,
    subscription: &Subscription,
) -> Result<(), crate::auth::Forbidden> {
    let info = &subscription.info;
    app.config.authorizer.framework(info.principal.as_ref(), &info.roles)
}

/// Identifies a call in the record of refusals.
pub(super) fn attempt(request: &ApiRequest, kind: Type, info: &v1::FrameworkInfo) -> Attempt {
    Attempt {
        framework_id: convert::framework::id_from_wire(info).ok().flatten(),
        name: truncate::text(&info.name).to_string(),
        principal: request.principal.clone(),
        call: kind.as_str_name(),
    }
}
