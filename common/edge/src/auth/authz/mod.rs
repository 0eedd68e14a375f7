//! Derives the permissions that an operation, registration, subscription or task needs, and checks
//! them against the ACLs. The ACLs can be replaced at runtime; `snapshot.rs` pins one version.
//! `rights.rs` decides instead for the principals that are created at run time.
#![deny(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

mod rights;
mod snapshot;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use agent_protocol::account::{Account, Accounts, Rights};
use agent_protocol::message::Registration;
use arc_swap::ArcSwapOption;
use resources::operation::Operation;
use resources::resource::{Resource, reservation_ancestor};
use resources::types::id::Principal;
use resources::types::role::Role;
use resources::types::truncate;
use thiserror::Error;

pub use self::snapshot::AclSnapshot;
use super::acls::Acls;
use super::action::Action;
use super::principals::Principals;

/// Checks requests against the current ACLs. Without ACLs everything is allowed. Clones share the
/// ACLs, including later replacements.
#[derive(Debug, Clone, Default)]
pub struct Authorizer {
    acls: Arc<ArcSwapOption<Acls>>,
    /// The ACLs given at startup, which apply while the cluster has none.
    startup: Option<Arc<Acls>>,
    principals: Principals,
}

/// The ACLs deny an action.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{} may not {action} {about}", describe_caller(principal.as_ref()))]
pub struct Forbidden {
    /// The caller's principal.
    pub principal: Option<Principal>,
    /// The denied action, as a verb phrase.
    pub action: &'static str,
    /// The object of the action. Contains only data from the request, to avoid leaking state.
    pub about: String,
}

impl Forbidden {
    /// Creates the error for a denied action.
    #[must_use]
    pub fn of(principal: Option<&Principal>, action: &'static str, about: &str) -> Self {
        Self { principal: principal.cloned(), action, about: about.to_owned() }
    }
}

fn describe_caller(principal: Option<&Principal>) -> String {
    principal.map_or_else(
        || "a caller without a principal".to_owned(),
        |principal| format!("principal '{principal}'"),
    )
}

/// A permission that a request needs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Permission {
    action: Action,
    /// `None` means any object, which only a rule on ANY grants.
    object: Option<String>,
    about: String,
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let object = self.object.as_deref().map_or_else(|| "any".to_owned(), |o| format!("'{o}'"));
        write!(f, "{} {object}", self.action.key())
    }
}

impl Authorizer {
    /// Returns the JSON of the ACLs given at startup.
    #[must_use]
    pub fn startup_json(&self) -> Option<&str> {
        self.startup.as_ref().map(|startup| startup.text.as_str())
    }

    /// Creates an authorizer with these startup ACLs.
    #[must_use]
    pub fn new(acls: Acls) -> Self {
        let startup = Some(Arc::new(acls));
        Self { acls: Arc::new(ArcSwapOption::new(startup.clone())), startup, ..Self::default() }
    }

    /// Adds the principals that are created at run time.
    #[must_use]
    pub fn with_principals(self, principals: &Principals) -> Self {
        Self { principals: principals.clone(), ..self }
    }

    /// Returns a principal's rights, or `None` if the ACLs govern it.
    #[must_use]
    pub fn rights(&self, principal: Option<&Principal>) -> Option<Rights> {
        self.principals.rights(principal)
    }

    /// Returns the roles of a team, and none for other principals.
    #[must_use]
    pub fn roles(&self, principal: Option<&Principal>) -> Vec<Role> {
        let roles = |_: &Accounts, account: &Account| account.roles().cloned().collect();
        principal.and_then(|it| self.principals.read(it, roles)).unwrap_or_default()
    }

    /// Returns whether a rule of the action lists the principal.
    #[must_use]
    pub fn is_listed(&self, principal: Option<&Principal>, action: Action) -> bool {
        let subject = principal.map(Principal::as_str);
        self.acls.load().as_deref().is_some_and(|acls| acls.names(action, subject))
    }

    /// Returns whether a principal has no rights outside its roles, whatever the ACLs say.
    #[must_use]
    pub fn is_confined(&self, principal: Option<&Principal>) -> bool {
        self.rights(principal).is_some_and(|rights| rights != Rights::Admin)
    }

    /// Replaces the ACLs. `None` restores the startup ACLs.
    pub fn replace(&self, acls: Option<Acls>) {
        self.acls.store(acls.map(Arc::new).or_else(|| self.startup.clone()));
    }

    /// Returns whether the principal may replace the ACLs. If ACLs exist, this needs an explicit
    /// rule, because it implies every other permission.
    #[must_use]
    pub fn may_replace(&self, principal: Option<&Principal>) -> bool {
        if let Some(rights) = self.rights(principal) {
            return rights == Rights::Admin;
        }
        self.acls.load().as_deref().is_none_or(|acls| acls.may_replace(principal))
    }

    /// Returns whether the principal may perform the action. An `object` of `None` means any
    /// object.
    #[must_use]
    pub fn may(&self, principal: Option<&Principal>, action: Action, object: Option<&str>) -> bool {
        self.may_in(principal, action, object, None)
    }

    /// Like [`Self::may`], for a task or resource of `role`. The ACLs decide by its user or owner,
    /// which teams may share, so a team is denied such an action unless the role is given.
    #[must_use]
    pub fn may_in(
        &self,
        principal: Option<&Principal>,
        action: Action,
        object: Option<&str>,
        role: Option<&Role>,
    ) -> bool {
        let (subject, acls) = (principal.map(Principal::as_str), self.acls.load());
        let of_account = |accounts: &Accounts, account: &Account| {
            // The rules of `init framework` may still list a framework with its earlier users.
            let listed = subject.filter(|_| matches!(account.rights, Rights::Team(_)));
            let is_denied = matches!(account.rights, Rights::Team(_) | Rights::Framework { .. })
                && rights::RUN_AS.contains(&action)
                && [acls.as_deref(), self.principals.run_rules.load().as_deref()]
                    .into_iter()
                    .flatten()
                    .any(|acls| acls.denies_user(listed, object));
            !is_denied && rights::allow((account, &accounts.teams), subject, action, object, role)
        };
        principal
            .and_then(|it| self.principals.read(it, of_account))
            .unwrap_or_else(|| acls.as_deref().is_none_or(|acls| acls.may(action, subject, object)))
    }

    /// Returns whether no object of the action is denied to the principal.
    #[must_use]
    pub fn may_on_all_objects(&self, principal: Option<&Principal>, action: Action) -> bool {
        if let Some(rights) = self.rights(principal) {
            return rights == Rights::Admin;
        }
        let subject = principal.map(Principal::as_str);
        self.acls.load().as_deref().is_none_or(|acls| acls.may_on_all_objects(action, subject))
    }

    /// Returns whether there are neither ACLs nor accounts, so that everything is allowed.
    #[must_use]
    pub fn has_no_acls(&self) -> bool {
        self.acls.load().is_none() && self.principals.is_empty()
    }

    /// Returns whether everything is allowed to the principal, so that checks can be skipped.
    pub(super) fn is_unlimited(&self, principal: Option<&Principal>) -> bool {
        self.rights(principal).map_or_else(|| self.acls.load().is_none(), |it| it == Rights::Admin)
    }

    /// Returns whether the action is allowed for all principals and objects, so that checks can be
    /// skipped.
    #[must_use]
    pub fn is_open(&self, action: Action) -> bool {
        self.principals.is_empty() && self.is_open_to(None, action)
    }

    /// Like [`Self::is_open`], but ignores the accounts of other principals.
    pub(super) fn is_open_to(&self, principal: Option<&Principal>, action: Action) -> bool {
        if let Some(rights) = self.rights(principal) {
            return rights == Rights::Admin;
        }
        self.acls
            .load()
            .as_deref()
            .is_none_or(|acls| acls.may(action, None, None) && !acls.has_rules(action))
    }

    /// Authorizes an operation. `stored_creator` looks up a volume's creator, or returns
    /// `None` if the volume does not exist. The creator named in the request is not trusted.
    ///
    /// # Errors
    /// Returns the first missing permission.
    pub fn operation<'a>(
        &self,
        principal: Option<&Principal>,
        operation: &'a Operation,
        stored_creator: impl Fn(&'a Resource) -> Option<Option<Principal>>,
    ) -> Result<(), Forbidden> {
        if self.is_unlimited(principal) {
            return Ok(());
        }
        let needed = permissions(operation, stored_creator);
        let own = self.roles(principal);
        if own.is_empty() {
            return self.check_all(principal, needed);
        }
        // A team releases the resources of its role, whichever principal made them. It takes none
        // from another role, not even by refining a reservation.
        let consumed = operation.consumed();
        let mut reservations = consumed.iter().flat_map(|it| it.reservations.iter());
        if let Some(other) = reservations.find(|it| !own.contains(&it.role)) {
            let about = format!("of role '{}'", other.role);
            return Err(Forbidden::of(principal, "change resources", &about));
        }
        self.check_in(principal, own.first(), needed)
    }

    /// Returns whether authorizing the operation needs the recorded creators of its volumes.
    #[must_use]
    pub fn needs_creators(&self, operation: &Operation) -> bool {
        match operation {
            Operation::Destroy { .. } => !self.is_open(Action::DestroyVolume),
            Operation::Reserve { .. }
            | Operation::Unreserve { .. }
            | Operation::Create { .. }
            | Operation::Grow { .. }
            | Operation::Shrink { .. }
            | Operation::Launch(_) => false,
        }
    }

    /// Authorizes an agent registration. If any resource is statically reserved, the principal
    /// needs permission to reserve for each role, and for `*` if some resources are unreserved. An
    /// agent without reservations needs no such permission. The roles of reservations imported from
    /// Mesos need it too.
    ///
    /// # Errors
    /// Returns the first missing permission. The agent may retry, since ACLs can change.
    pub fn registration(
        &self,
        principal: Option<&Principal>,
        registration: &Registration,
    ) -> Result<(), Forbidden> {
        if self.acls.load().is_none() {
            return Ok(());
        }
        let register = Permission {
            action: Action::RegisterAgent,
            object: None,
            about: "as an agent".to_owned(),
        };
        let resources = &registration.info.resources;
        let reserves = resources.iter().any(Resource::is_reserved);
        let declared = resources.iter().filter(|_| reserves).map(|resource| {
            let role = resource.reservation_role().map_or("*", |role| role.as_str());
            reserve(role)
        });
        let imported = registration.imported.iter().flatten();
        let imported = imported.filter_map(|resource| for_role(reserve, resource));
        let declared: BTreeSet<Permission> = declared.chain(imported).collect();
        self.check_all(principal, [register].into_iter().chain(declared))
    }

    /// Authorizes a framework subscription. A framework without roles needs a rule on ANY.
    ///
    /// # Errors
    /// Returns the first denied role.
    pub fn framework(
        &self,
        principal: Option<&Principal>,
        roles: &BTreeSet<Role>,
    ) -> Result<(), Forbidden> {
        let of_role = |role: &Role| of_role(Action::RegisterFramework, role.as_str());
        let roleless = Permission {
            action: Action::RegisterFramework,
            object: None,
            about: "without a role".to_owned(),
        };
        let roleless = roles.is_empty().then_some(roleless);
        self.check_all(principal, roles.iter().map(of_role).chain(roleless))
    }

    /// Authorizes an action whose object is a role.
    ///
    /// # Errors
    /// Fails if the ACLs deny it.
    pub fn role(
        &self,
        principal: Option<&Principal>,
        action: Action,
        role: &str,
    ) -> Result<(), Forbidden> {
        self.check_all(principal, [of_role(action, role)])
    }

    /// Authorizes a quota update for these roles.
    ///
    /// # Errors
    /// Returns the first denied role.
    pub fn quota<'a>(
        &self,
        principal: Option<&Principal>,
        roles: impl IntoIterator<Item = &'a Role>,
    ) -> Result<(), Forbidden> {
        let update = |role: &Role| of_role(Action::UpdateQuota, role.as_str());
        self.check_all(principal, roles.into_iter().map(update))
    }

    /// Authorizes a weight update for these roles.
    ///
    /// # Errors
    /// Returns the first denied role.
    pub fn weights<'a>(
        &self,
        principal: Option<&Principal>,
        roles: impl IntoIterator<Item = &'a Role>,
    ) -> Result<(), Forbidden> {
        let update = |role: &Role| of_role(Action::UpdateWeight, role.as_str());
        self.check_all(principal, roles.into_iter().map(update))
    }

    /// Authorizes scheduling, starting or stopping maintenance.
    ///
    /// # Errors
    /// Fails if the ACLs deny the action.
    pub fn maintenance(
        &self,
        principal: Option<&Principal>,
        action: Action,
    ) -> Result<(), Forbidden> {
        let about = "of machines".to_owned();
        self.check_all(principal, [Permission { action, object: None, about }])
    }

    /// Authorizes running a task of `role` as `user`.
    ///
    /// # Errors
    /// Fails if the ACLs deny it.
    pub fn task(
        &self,
        principal: Option<&Principal>,
        role: &Role,
        user: &str,
    ) -> Result<(), Forbidden> {
        let run = Permission {
            action: Action::RunTask,
            object: Some(user.to_owned()),
            about: format!("as user '{}'", truncate::text(user)),
        };
        self.check_in(principal, Some(role), [run])
    }

    fn check_all(
        &self,
        principal: Option<&Principal>,
        permissions: impl IntoIterator<Item = Permission>,
    ) -> Result<(), Forbidden> {
        self.check_in(principal, None, permissions)
    }

    fn check_in(
        &self,
        principal: Option<&Principal>,
        role: Option<&Role>,
        permissions: impl IntoIterator<Item = Permission>,
    ) -> Result<(), Forbidden> {
        for permission in permissions {
            if !self.may_in(principal, permission.action, permission.object.as_deref(), role) {
                return Err(Forbidden {
                    principal: principal.cloned(),
                    action: verb(permission.action),
                    about: permission.about,
                });
            }
        }
        Ok(())
    }
}

/// Returns the distinct permissions that an operation needs.
fn permissions<'a>(
    operation: &'a Operation,
    stored_creator: impl Fn(&'a Resource) -> Option<Option<Principal>>,
) -> BTreeSet<Permission> {
    match operation {
        Operation::Reserve { resources, source } if source.is_empty() => {
            resources.iter().filter_map(|resource| for_role(reserve, resource)).collect()
        }
        Operation::Reserve { resources, source } => move_permissions(source, resources),
        Operation::Unreserve { resources } => {
            let top = |resource: &Resource| resource.reservations.last()?.principal.clone();
            resources.iter().map(|resource| unreserve(top(resource).as_ref())).collect()
        }
        Operation::Create { volumes } => {
            let create = |role: &str| of_role(Action::CreateVolume, role);
            volumes.iter().filter_map(|volume| for_role(create, volume)).collect()
        }
        Operation::Destroy { volumes } => volumes
            .iter()
            .filter_map(|volume| Some(destroy(volume, stored_creator(volume)?)))
            .collect(),
        Operation::Grow { volume, .. } | Operation::Shrink { volume, .. } => {
            let resize = |role: &str| of_role(Action::ResizeVolume, role);
            for_role(resize, volume).into_iter().collect()
        }
        // RUN_TASK is checked per task, before the launch is built.
        Operation::Launch(_) => BTreeSet::new(),
    }
}

/// Returns the permissions to move between reservation stacks: unreserve each popped level and
/// reserve each pushed one. Validation has ensured that each list has a single stack.
fn move_permissions(source: &[Resource], resources: &[Resource]) -> BTreeSet<Permission> {
    let stack = |list: &[Resource]| list.first().map(|first| first.reservations.clone());
    let (from, to) = (stack(source).unwrap_or_default(), stack(resources).unwrap_or_default());
    let common = reservation_ancestor(&from, &to).len();
    let popped = from[common..].iter().map(|level| unreserve(level.principal.as_ref()));
    let pushed = to[common..].iter().map(|level| reserve(level.role.as_str()));
    popped.chain(pushed).collect()
}

fn for_role(permission: impl Fn(&str) -> Permission, resource: &Resource) -> Option<Permission> {
    resource.reservation_role().map(|role| permission(role.as_str()))
}

fn of_role(action: Action, role: &str) -> Permission {
    Permission { action, object: Some(role.to_owned()), about: format!("for role '{role}'") }
}

fn reserve(role: &str) -> Permission {
    of_role(Action::ReserveResources, role)
}

fn unreserve(reserver: Option<&Principal>) -> Permission {
    Permission {
        action: Action::UnreserveResources,
        object: reserver.map(|reserver| reserver.as_str().to_owned()),
        about: reserver.map_or_else(
            || "that nobody reserved by name".to_owned(),
            |reserver| format!("of principal '{reserver}'"),
        ),
    }
}

/// Returns the permission to destroy a volume. A volume without a creator counts as created by the
/// principal "". A missing volume needs no permission: it is rejected as not found, as in Mesos,
/// and an idempotent retry must still get its result after the volume is gone.
fn destroy(volume: &Resource, creator: Option<Principal>) -> Permission {
    Permission {
        action: Action::DestroyVolume,
        object: Some(creator.map(|creator| creator.as_str().to_owned()).unwrap_or_default()),
        // The error must not reveal the creator.
        about: volume.volume_id().map(|id| format!("'{id}'")).unwrap_or_default(),
    }
}

fn verb(action: Action) -> &'static str {
    match action {
        Action::RegisterAgent => "register",
        Action::ReserveResources => "reserve resources",
        Action::UnreserveResources => "unreserve resources",
        Action::CreateVolume => "create volumes",
        Action::DestroyVolume => "destroy volume",
        Action::ResizeVolume => "resize volumes",
        Action::RegisterFramework => "subscribe as a framework",
        Action::RunTask => "run tasks",
        Action::UpdateQuota => "update quota",
        Action::UpdateWeight => "update the weight",
        Action::UpdateMaintenanceSchedule => "schedule the maintenance",
        Action::StartMaintenance => "start the maintenance",
        Action::StopMaintenance => "stop the maintenance",
        Action::KillTask => "kill tasks",
        Action::ManageSecret => "manage secrets",
        Action::ViewSecret => "list secrets",
        Action::ManageService => "manage services",
        Action::BackupService => "back up services",
        Action::RestoreService => "restore services",
        Action::ExportVolume => "export volumes",
        Action::ImportVolume => "import volumes",
        Action::MoveVolume => "move volumes",
        Action::TeardownFramework
        | Action::GetQuota
        | Action::ViewRole
        | Action::GetEndpoint
        | Action::ViewFramework
        | Action::ViewTask
        | Action::ViewExecutor
        | Action::ViewFlags
        | Action::AccessSandbox
        | Action::AccessMesosLog
        | Action::SetLogLevel
        | Action::GetMaintenanceSchedule
        | Action::GetMaintenanceStatus
        | Action::MarkAgentGone
        | Action::DrainAgent
        | Action::DeactivateAgent
        | Action::ReactivateAgent
        | Action::ManageServers
        | Action::RunDrill
        | Action::JoinMasters
        | Action::ManageAuthorities
        | Action::ManageSettings
        | Action::GuardRole
        | Action::LaunchNestedAsUser
        | Action::LaunchNested
        | Action::LaunchSessionAsUser
        | Action::LaunchSession
        | Action::WaitNested
        | Action::KillNested
        | Action::RemoveNested
        | Action::AttachInput
        | Action::AttachOutput
        | Action::PruneImages
        | Action::ManageAcls => action.key(),
    }
}

#[cfg(test)]
mod tests;
