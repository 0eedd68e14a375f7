//! The endpoints of the records of teams. An administrator changes them, and a team reads its own.
//!
//! A change is refused without `force` if a service could then not restart or be backed up. To
//! change its backup directory, a team therefore clears it, applies its services with the new `to`,
//! and then sets the new one. Earlier backups stay usable. No team can write among another role's
//! backups, so a service needs a different `to` if another role once backed up one of that name. A
//! team that has reached its share of backup jobs can still restore and recover instances.

use std::path::{Component, Path};

use agent_protocol::account::Accounts;
use agent_protocol::team::Team;
use axum::response::Response;
use edge::auth::user::{Id, UserSpec};
use resources::types::role::Role;
use resources::types::truncate;
use schema::{SetTeam, TeamStatus};

use super::principals::{authorize, body, change};
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::write::rules;
use crate::leader::{Consistency, View};
use crate::state::Rule;
use crate::state::services::teams::TeamUpdate;

/// Maximum number of users of one team.
const USERS_MAX: usize = 32;
const USER_BYTES_MAX: usize = 64;
const DIRECTORY_BYTES_MAX: usize = 512;

pub(crate) fn list(app: &App, view: &View, request: &ApiRequest) -> Result<Response, ApiError> {
    let accounts = view.state.accounts();
    let own = app.config.authorizer.roles(request.principal.as_ref());
    let roles = if own.is_empty() {
        authorize(app, request)?;
        accounts.team_roles()
    } else {
        own.iter().collect()
    };
    respond::json(request, &Vec::from_iter(roles.into_iter().map(|it| status(accounts, it))))
}

fn status(accounts: &Accounts, role: &Role) -> TeamStatus {
    let members = accounts.current().filter(|(_, it)| it.roles().any(|own| own == role));
    let mut status = TeamStatus::default();
    status.role = role.to_string();
    status.principals = members.map(|(name, _)| name.to_string()).collect();
    if let Some(Team { users, backup_dir, share }) = accounts.teams.0.get(role).cloned() {
        (status.users, status.backup_dir) = (users.into_iter().collect(), backup_dir);
        status.share = Some(share);
    }
    status
}

pub(crate) async fn set(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    authorize(app, request)?;
    let SetTeam { role, users, backup_dir, share, .. } = body(request).await?;
    let role = rules::owner_role(&role)?;
    rules::check_allowed(app, [&role])?;
    let state = app.view(request, Consistency::Linearizable).await?.state;
    let mut team = state.accounts().teams.0.get(&role).cloned().unwrap_or_default();
    if let Some(users) = users {
        check_users(&users).map_err(|rule| ApiError::invalid("users", rule))?;
        team.users = users.into_iter().collect();
    }
    if let Some(directory) = backup_dir {
        team.backup_dir = Some(directory).filter(|it| !it.is_empty());
        if !team.backup_dir.as_deref().is_none_or(is_directory) {
            let rule = "expected an absolute directory other than '/', without '..'";
            return Err(ApiError::invalid("backup_dir", rule));
        }
    }
    team.share = share.unwrap_or(team.share);
    if !(1..=100).contains(&team.share) {
        return Err(ApiError::invalid("share", "expected a percentage from 1 to 100"));
    }
    let update = TeamUpdate { role, team: Some(team), force: request.flag("force")? };
    change(app, request, Rule::Team(update.into())).await
}

pub(crate) async fn delete(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    authorize(app, request)?;
    let role = request.query()?.get("role");
    let role = role.ok_or_else(|| ApiError::bad_request("Expecting the parameter 'role'"))?;
    let update = TeamUpdate { role: rules::owner_role(role)?, team: None, force: false };
    change(app, request, Rule::Team(update.into())).await
}

fn check_users(users: &[String]) -> Result<(), String> {
    if users.len() > USERS_MAX {
        return Err(format!("a team has at most {USERS_MAX} users"));
    }
    for user in users {
        let is_plain = user.len() <= USER_BYTES_MAX
            && user.starts_with(|it: char| it.is_ascii_alphanumeric() || it == '_')
            && user.chars().all(|it| it.is_ascii_alphanumeric() || "-_.@$".contains(it));
        let fault = match UserSpec::parse(user) {
            Ok(spec) if spec.is_root() => "is root, which no team may be",
            Ok(spec) if spec.is_of_masters() => "owns the masters' keys, so no team may have it",
            // The masters could not tell that it is another team's user.
            Ok(UserSpec { user: Id::Number(_), .. }) => "is a uid; give its name on the agents",
            Ok(_) if is_plain => continue,
            _ => "is not the name of a user",
        };
        return Err(format!("'{}' {fault}", truncate::text(user)));
    }
    Ok(())
}

fn is_directory(text: &str) -> bool {
    let path = Path::new(text);
    text.len() <= DIRECTORY_BYTES_MAX
        && !text.contains(char::is_control)
        && path.has_root()
        && path.parent().is_some()
        && path.components().all(|it| it != Component::ParentDir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_and_malformed_users_are_refused_by_name() {
        let check = |user: &str| check_users(&[user.to_owned()]).err().unwrap_or_default();
        for user in ["root", "0", "00", "+0", "0:7", "root:staff"] {
            assert_eq!(check(user), format!("'{user}' is root, which no team may be"));
        }
        for user in ["", "-5", "a:b", "a b", "a,b", "4294967295", "\u{feff}a"] {
            assert!(check(user).contains("not the name"), "{user}");
        }
        assert!(check("holdfast").contains("the masters' keys"));
        assert!(["5", "05", "+5"].map(check).iter().all(|it| it.contains("is a uid")));
        assert_eq!(["games", "_apt", "ann@example.org"].map(check).concat(), "");
    }

    #[test]
    fn a_backup_directory_is_absolute() {
        assert!(is_directory("/mnt/backups/ads/"));
        assert!(
            !["/", "//", "ads", "/a/../b", "/a\n", "s3:host/bucket"].into_iter().any(is_directory)
        );
    }
}
