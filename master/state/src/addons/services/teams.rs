//! The records of teams, and the limits that follow from them. The API layer and the agents enforce
//! their users.

use std::path::{Path, PathBuf};

use agent_protocol::account::ACCOUNTS_MAX;
use agent_protocol::team::{Misplaced, Team, Teams};
use resources::types::id::Principal;
use resources::types::role::Role;

use super::apply::SERVICES_MAX;
use super::definition::{Definition, INSTANCES_MAX};
use super::{Lifecycle, Service};
use crate::command::rejection::Rejection;
use crate::command::{Effect, level};
pub use crate::values::{SharedLimit, TeamRefusal, TeamUpdate};
use crate::{Moment, State};

impl Definition {
    /// Returns the directory or S3 prefix that holds the repositories of its instances.
    #[must_use]
    pub fn backup_place(&self) -> Option<PathBuf> {
        Some(Path::new(&self.backup.as_ref()?.to).join(&self.name))
    }

    /// A team's directory does not restrict S3, where its own keys decide.
    fn check_backup_place(&self, teams: &Teams) -> Result<(), Misplaced> {
        let Some(place) = self.backup_place().filter(|it| it.has_root()) else { return Ok(()) };
        teams.check_place(&self.role, |directory| place.starts_with(directory))
    }
}

fn overlap(a: &Path, b: &Path) -> bool {
    a.starts_with(b) || b.starts_with(a)
}

impl TeamUpdate {
    fn apply_to(&self, teams: &mut Teams) {
        teams.0.remove(&self.role);
        teams.0.extend(self.team.clone().map(|team| (self.role.clone(), team)));
    }
}

impl State {
    pub(crate) fn check_team(&self, update: &TeamUpdate) -> Result<(), Rejection> {
        let reject = |refusal| Rejection::Team { role: update.role.clone(), refusal };
        self.team_refusal(update).map(reject).map_or(Ok(()), Err)
    }

    fn team_refusal(&self, update: &TeamUpdate) -> Option<TeamRefusal> {
        let (old, role) = (&self.cluster.accounts.teams, &update.role);
        let Some(team) = &update.team else {
            return (!old.0.contains_key(role)).then_some(TeamRefusal::Unknown);
        };
        if old.others(role).count() >= ACCOUNTS_MAX {
            return Some(TeamRefusal::TooMany(ACCOUNTS_MAX));
        }
        for (other, Team { users, backup_dir, .. }) in old.others(role) {
            if let Some(user) = users.intersection(&team.users).next() {
                return Some(TeamRefusal::UserTaken(user.clone(), other.clone()));
            }
            let both = backup_dir.as_ref().zip(team.backup_dir.as_ref());
            if both.is_some_and(|(a, b)| overlap(a.as_ref(), b.as_ref())) {
                return Some(TeamRefusal::DirectoryTaken(other.clone()));
            }
        }
        let (mut new, team_roles) = (old.clone(), self.cluster.accounts.team_roles());
        update.apply_to(&mut new);
        // A running service would fail only at its next start or backup, perhaps much later.
        self.services().filter(|_| !update.force).find_map(|service| {
            let is_of_team = self.cluster.accounts.is_team(service.principal.as_ref());
            service.active_revisions().find_map(|(_, it)| {
                let is_lost = |user: &&str| {
                    let role = &it.role;
                    let is_dropped = old.allows_user(role, user) && !new.allows_user(role, user);
                    let is_given_away = !old.is_foreign(role, user) && new.is_foreign(role, user);
                    is_of_team && is_dropped || team_roles.contains(role) && is_given_away
                };
                if let Some(user) = it.acl_users().into_iter().find(is_lost) {
                    return Some(TeamRefusal::StopsService(it.name.clone(), user.to_owned()));
                }
                (it.check_backup_place(old).is_ok() && it.check_backup_place(&new).is_err())
                    .then(|| TeamRefusal::StopsBackups(it.name.clone()))
            })
        })
    }

    pub(crate) fn set_team(&mut self, now: Moment, update: &TeamUpdate) -> Vec<Effect> {
        update.apply_to(&mut self.change_accounts(now).teams);
        Vec::new()
    }

    /// Checks that a role may have `count` objects, of which the cluster may have `limit`.
    pub(crate) fn check_share(
        &self,
        role: &Role,
        (kind, limit): (SharedLimit, usize),
        count: impl FnOnce() -> usize,
    ) -> Result<(), Rejection> {
        let share =
            self.cluster.accounts.teams.share_of(role, limit).filter(|share| count() > *share);
        let reject =
            |it| Rejection::Team { role: role.clone(), refusal: TeamRefusal::Share(kind, it) };
        share.map(reject).map_or(Ok(()), Err)
    }

    /// Checks the new form of a service against its team. Only what grows or changes is refused, so
    /// that a team above a lowered share can still manage what it has.
    pub(super) fn check_team_service(
        &self,
        principal: Option<&Principal>,
        new: &Service,
    ) -> Result<(), Rejection> {
        if self.level < level::TEAMS || new.lifecycle != Lifecycle::Active {
            return Ok(());
        }
        let role = &new.definition.role;
        let old = self.service(new.name()).filter(|it| it.definition.role == *role);
        let others =
            || self.services().filter(|it| it.definition.role == *role && it.name() != new.name());
        if old.is_none() {
            self.check_share(role, (SharedLimit::Services, SERVICES_MAX), || others().count() + 1)?;
        }
        if new.desired() > old.map_or(0, Service::desired) {
            let count = || others().chain([new]).map(|it| it.desired() as usize).sum();
            self.check_share(role, (SharedLimit::Instances, INSTANCES_MAX as usize), count)?;
        }
        let kept = old.and_then(|it| it.definition.backup_place());
        let Some(place) = new.definition.backup_place().filter(|it| Some(it) != kept.as_ref())
        else {
            return Ok(());
        };
        // Catalogs outlive their services, so they also cover a name that another role gave up.
        let definitions = self.services().map(|it| &it.definition);
        let mut foreign = (definitions.chain(self.catalogs().map(|it| &it.definition)))
            .filter(|it| it.role != *role)
            .filter_map(|it| it.backup_place());
        let is_taken =
            self.cluster.accounts.is_team(principal) && foreign.any(|it| overlap(&it, &place));
        let checked = new.definition.check_backup_place(&self.cluster.accounts.teams);
        checked.and(if is_taken { Err(Misplaced::Foreign) } else { Ok(()) }).map_err(|cause| {
            let refusal = TeamRefusal::Misplaced(place.display().to_string(), cause);
            Rejection::Team { role: role.clone(), refusal }
        })
    }
}
