//! Finds the teams that are not confined, and the roles above their quota.

use agent_protocol::team::without_group;
use master_leader::state::services::Lifecycle;
use resources::types::role::Role;
use schema::{Action, Remedy, RemedyTopic};

use super::REMEDIES_MAX;
use crate::facts::Facts;
use crate::visibility::is_visible;

pub(crate) fn all(facts: &Facts<'_>) -> Vec<Remedy> {
    let roles = facts.view.state.accounts().team_roles().into_iter();
    let visible = roles.filter(|role| facts.viewer.can_view_role(role.as_str()));
    let teams = visible.filter_map(|role| {
        let (detail, advice) = weakness(facts, role)?;
        let remedy = Remedy::new(RemedyTopic::UnconfinedTeam, role, Action::Manual.step(advice));
        Some(remedy.because(detail))
    });
    teams.take(REMEDIES_MAX).chain(over_quota(facts)).collect()
}

/// Returns the first way in which a team can reach what is not its own, with the advice.
fn weakness(facts: &Facts<'_>, role: &Role) -> Option<(String, String)> {
    let state = &facts.view.state;
    let Some(team) = state.accounts().teams.0.get(role).filter(|it| !it.users.is_empty()) else {
        let advice = format!("give it users of its own: holdfast team set {role} --user NAME");
        return Some(("it has no Unix users of its own".to_owned(), advice));
    };
    let active = state.services().filter(|it| it.lifecycle == Lifecycle::Active);
    active.filter(|it| is_visible(&facts.viewer, it)).find_map(|service| {
        let (name, definition) = (service.name(), &service.definition);
        if definition.role == *role {
            definition.backup_place().filter(|it| it.has_root() && team.backup_dir.is_none())?;
            let advice = format!("give it a directory: holdfast team set {role} --backup-dir DIR");
            return Some((format!("the backups of {name} are in no directory of its own"), advice));
        }
        let mut users = definition.acl_users().into_iter();
        let user = users.find(|it| team.users.contains(without_group(it)))?;
        let advice = "run that service as another user, or give the team another".to_owned();
        Some((format!("service {name} of role {} also runs as {user}", definition.role), advice))
    })
}

fn over_quota(facts: &Facts<'_>) -> Vec<Remedy> {
    let state = &facts.view.state;
    let limited: Vec<_> = (state.quotas())
        .filter(|(role, it)| !it.limits.0.is_empty() && facts.viewer.can_view_quota(role.as_str()))
        .collect();
    if limited.is_empty() {
        return Vec::new();
    }
    let consumption = state.consumption(limited.iter().map(|(role, _)| *role));
    let remedies = limited.into_iter().filter_map(|(role, quota)| {
        let consumed = consumption.get(role)?;
        let (name, limit) = quota.limits.0.iter().find(|(name, it)| consumed.get(name) > **it)?;
        let advice = "release some of its reservations, or raise the limit: holdfast quota set";
        let detail = format!("consumes {name}:{}, above its limit of {limit}", consumed.get(name));
        let remedy = Remedy::new(RemedyTopic::OverQuota, role, Action::Manual.step(advice));
        Some(remedy.because(detail))
    });
    remedies.take(REMEDIES_MAX).collect()
}
