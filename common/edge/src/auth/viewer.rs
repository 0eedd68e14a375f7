//! Decides which roles, resources, operations, frameworks, tasks, executors and flags a principal
//! may view. Every read endpoint filters its response through it.

use proto::json::decode_binary;
use proto::mesos::v1;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::set::Resources;
use resources::task::framework::FrameworkInfo;
use resources::types::id::Principal;
use resources::types::role::Role;

use super::action::Action;
use super::authz::Authorizer;

/// Returns whether a framework's name is that of a service's. The user of such a framework is
/// always root, the default for its tasks, so it is also visible by the user of its instances. A
/// scheduler that takes such a name exposes only its own framework.
#[must_use]
pub fn is_service(framework_name: &str) -> bool {
    framework_name.starts_with("service:")
}

/// The view permissions of one principal.
#[derive(Debug, Clone, Copy)]
pub struct Viewer<'a> {
    authorizer: &'a Authorizer,
    principal: Option<&'a Principal>,
    can_view_all_roles: bool,
}

impl<'a> Viewer<'a> {
    /// Creates a viewer for `principal`.
    #[must_use]
    pub fn new(authorizer: &'a Authorizer, principal: Option<&'a Principal>) -> Self {
        Self {
            authorizer,
            principal,
            can_view_all_roles: authorizer.is_open_to(principal, Action::ViewRole),
        }
    }

    /// Returns the authenticated principal, if any.
    #[must_use]
    pub const fn principal(&self) -> Option<&'a Principal> {
        self.principal
    }

    /// Returns whether everything is visible, so that filtering can be skipped.
    #[must_use]
    pub fn is_unlimited(&self) -> bool {
        self.authorizer.is_unlimited(self.principal)
    }

    /// Returns whether the principal has no rights outside its roles.
    #[must_use]
    pub fn is_confined(&self) -> bool {
        self.authorizer.is_confined(self.principal)
    }

    /// Returns whether the role is visible.
    #[must_use]
    pub fn can_view_role(&self, role: &str) -> bool {
        self.can_view_all_roles || self.may(Action::ViewRole, Some(role))
    }

    /// Returns whether the role's quota is visible.
    #[must_use]
    pub fn can_view_quota(&self, role: &str) -> bool {
        self.may(Action::GetQuota, Some(role))
    }

    /// Returns whether the maintenance schedule is visible.
    #[must_use]
    pub fn can_view_schedule(&self) -> bool {
        self.may(Action::GetMaintenanceSchedule, None)
    }

    /// Returns whether the lists of draining and down machines are visible.
    #[must_use]
    pub fn can_view_maintenance(&self) -> bool {
        self.may(Action::GetMaintenanceStatus, None)
    }

    /// Returns whether a resource is visible: all its reservation roles and its allocation role
    /// must be.
    #[must_use]
    pub fn can_view(&self, resource: &Resource) -> bool {
        let reserved = resource.reservations.iter().map(|level| &level.role);
        self.can_view_all_roles
            || reserved
                .chain(resource.allocation_role.as_deref())
                .all(|role| self.can_view_role(role.as_str()))
    }

    /// Returns the visible subset of `resources`.
    #[must_use]
    pub fn visible(&self, resources: &Resources) -> Resources {
        if self.can_view_all_roles {
            resources.clone()
        } else {
            resources.filter(|resource| self.can_view(resource))
        }
    }

    /// Returns whether an operation is visible: all resources that it consumes and produces must
    /// be.
    #[must_use]
    pub fn can_view_operation(&self, operation: &Operation) -> bool {
        self.can_view_all_roles
            || operation.consumed().iter().chain(&operation.converted()).all(|r| self.can_view(r))
    }

    /// Returns whether a framework is visible, based on its user. See also [`is_service`].
    #[must_use]
    pub fn can_view_framework(&self, framework: &FrameworkInfo) -> bool {
        let may_view =
            |user: &str| self.may_in(Action::ViewFramework, Some(user), framework.only_role());
        // A service subscribes with the user of its current definition.
        let subscribed = || decode_binary::<v1::FrameworkInfo>(framework.wire.as_bytes());
        may_view(&framework.user)
            || is_service(&framework.name) && subscribed().is_ok_and(|it| may_view(&it.user))
    }

    /// Returns whether all tasks are visible, so that per-task checks can be skipped.
    #[must_use]
    pub fn can_view_all_tasks(&self) -> bool {
        self.authorizer.may_on_all_objects(self.principal, Action::ViewTask)
    }

    /// Returns whether a task that runs as `user` (by default the framework's user) is visible.
    #[must_use]
    pub fn can_view_task(&self, framework: &FrameworkInfo, user: Option<&str>) -> bool {
        self.may_in(Action::ViewTask, Some(user.unwrap_or(&framework.user)), framework.only_role())
    }

    /// Returns whether all executors are visible, so that per-executor checks can be skipped.
    #[must_use]
    pub fn can_view_all_executors(&self) -> bool {
        self.authorizer.is_open_to(self.principal, Action::ViewExecutor)
    }

    /// Returns whether an executor that runs as `user` (by default the framework's user) is
    /// visible.
    #[must_use]
    pub fn can_view_executor(&self, framework: &FrameworkInfo, user: Option<&str>) -> bool {
        self.may_in(
            Action::ViewExecutor,
            Some(user.unwrap_or(&framework.user)),
            framework.only_role(),
        )
    }

    /// Returns whether the flags of the process are visible.
    #[must_use]
    pub fn can_view_flags(&self) -> bool {
        self.may(Action::ViewFlags, None)
    }

    /// Returns whether the principal may read the process log.
    #[must_use]
    pub fn can_read_log(&self) -> bool {
        self.may(Action::AccessMesosLog, None)
    }

    /// Returns whether the principal may change the log level.
    #[must_use]
    pub fn can_set_log_level(&self) -> bool {
        self.may(Action::SetLogLevel, None)
    }

    /// Returns whether the principal may read the endpoint at `path`.
    #[must_use]
    pub fn can_read_endpoint(&self, path: &str) -> bool {
        self.may(Action::GetEndpoint, Some(path))
    }

    /// Returns whether the ACLs permit the action. An `object` of `None` means any object.
    #[must_use]
    pub fn may(&self, action: Action, object: Option<&str>) -> bool {
        self.authorizer.may(self.principal, action, object)
    }

    /// Like [`Self::may`], for a task or resource of `role`.
    #[must_use]
    pub fn may_in(&self, action: Action, object: Option<&str>, role: Option<&Role>) -> bool {
        self.authorizer.may_in(self.principal, action, object, role)
    }
}
