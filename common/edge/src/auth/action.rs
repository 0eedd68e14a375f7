//! The actions that ACLs can govern, with their keys in Mesos' JSON and the kind of their objects.
#![deny(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

/// The kind of object in an action's rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectKind {
    /// Roles; `a/%` means everything strictly below `a`.
    Roles,
    /// Principals or users.
    Names,
    /// No individual objects: only ANY or NONE is valid.
    Whole,
    /// Endpoint paths from a fixed list.
    Paths,
}

macro_rules! actions {
    ($($(#[doc = $doc:literal])+ $action:ident $key:literal $object:literal $kind:ident;)*) => {
        /// An action that requires authorization.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Action {
            $($(#[doc = $doc])+ $action,)*
        }

        impl Action {
            /// All actions.
            pub const ALL: &'static [Self] = &[$(Self::$action,)*];

            /// Returns the action's key in the ACL JSON.
            #[must_use]
            pub const fn key(self) -> &'static str {
                match self { $(Self::$action => $key,)* }
            }

            /// Returns the JSON key of a rule's objects.
            #[must_use]
            pub const fn object_key(self) -> &'static str {
                match self { $(Self::$action => $object,)* }
            }

            /// Returns the kind of the action's objects.
            #[must_use]
            pub const fn object_kind(self) -> ObjectKind {
                match self { $(Self::$action => ObjectKind::$kind,)* }
            }
        }
    };
}

// The comments become docs/reference/acl-actions.md.
actions! {
    /// Subscribe as a framework in a role. It guards SUBSCRIBE and UPDATE_FRAMEWORK, for each role
    /// of the framework, or for `ANY` if it has none.
    RegisterFramework "register_frameworks" "roles" Roles;
    /// Register as an agent.
    RegisterAgent "register_agents" "agents" Whole;
    /// Run tasks as a user. It guards LAUNCH and LAUNCH_GROUP.
    RunTask "run_tasks" "users" Names;
    /// Reserve resources for a role. It guards RESERVE, RENEW_RESERVATIONS, and registering an
    /// agent with static reservations.
    ReserveResources "reserve_resources" "roles" Roles;
    /// Unreserve what a principal reserved. It guards UNRESERVE, purges, and the source of a
    /// RESERVE that changes a reservation. Without a principal, the object is `ANY`.
    UnreserveResources "unreserve_resources" "reserver_principals" Names;
    /// Create a volume for a role. It guards CREATE.
    CreateVolume "create_volumes" "roles" Roles;
    /// Destroy a volume that a principal created. It guards DESTROY, SAFEGUARD_VOLUMES and purges.
    /// Without a recorded creator, the object is `""`.
    DestroyVolume "destroy_volumes" "creator_principals" Names;
    /// Grow or shrink a volume of a role. It guards GROW_VOLUME and SHRINK_VOLUME.
    ResizeVolume "resize_volumes" "roles" Roles;
    /// Tear down a principal's framework. It guards an operator's TEARDOWN and `/teardown`.
    TeardownFramework "teardown_frameworks" "framework_principals" Names;
    /// See a role's quota. It filters GET_QUOTA, `/quota` and events.
    GetQuota "get_quotas" "roles" Roles;
    /// Change a role's quota.
    UpdateQuota "update_quotas" "roles" Roles;
    /// See a role and what is reserved for it. It filters roles, weights, reservations, volumes and
    /// operations.
    ViewRole "view_roles" "roles" Roles;
    /// Change a role's weight. It guards UPDATE_WEIGHTS and `PUT /weights`.
    UpdateWeight "update_weights" "roles" Roles;
    /// Read an endpoint by its path. The paths are `/containers`, `/containerizer/debug`,
    /// `/files/debug`, `/logging/toggle`, `/monitor/statistics` and `/metrics/snapshot`. The last
    /// also covers `/metrics`, and the metrics of roles and frameworks in GET_METRICS.
    GetEndpoint "get_endpoints" "paths" Paths;
    /// See a framework of a user.
    ViewFramework "view_frameworks" "users" Names;
    /// See a task of a user. The user is by default the framework's.
    ViewTask "view_tasks" "users" Names;
    /// See an executor of a user. The user is by default the framework's.
    ViewExecutor "view_executors" "users" Names;
    /// View the flags of the process. It guards GET_FLAGS, `/flags`, `/api/v1/settings`, the flags
    /// in `/state`, reading the ACLs, and checking another principal's permissions.
    ViewFlags "view_flags" "flags" Whole;
    /// Read files of a user's sandbox. The user is the executor's.
    AccessSandbox "access_sandboxes" "users" Names;
    /// Read logs. It guards `/master/log`, `/slave/log` and the audit log.
    AccessMesosLog "access_mesos_logs" "logs" Whole;
    /// Change the log level. It guards SET_LOGGING_LEVEL, and changes through `/logging/toggle`.
    SetLogLevel "set_log_level" "level" Whole;
    /// See the maintenance schedule.
    GetMaintenanceSchedule "get_maintenance_schedules" "machines" Whole;
    /// Change the maintenance schedule.
    UpdateMaintenanceSchedule "update_maintenance_schedules" "machines" Whole;
    /// Take machines down.
    StartMaintenance "start_maintenances" "machines" Whole;
    /// Bring machines up.
    StopMaintenance "stop_maintenances" "machines" Whole;
    /// See which machines are down.
    GetMaintenanceStatus "get_maintenance_statuses" "machines" Whole;
    /// Mark an agent as permanently gone. It guards MARK_AGENT_GONE, DRAIN_AGENT with `mark_gone`,
    /// and changing an agent's principal.
    MarkAgentGone "mark_agents_gone" "agents" Whole;
    /// Drain an agent.
    DrainAgent "drain_agents" "agents" Whole;
    /// Stop offers for an agent.
    DeactivateAgent "deactivate_agents" "agents" Whole;
    /// Resume offers for an agent.
    ReactivateAgent "reactivate_agents" "agents" Whole;
    /// Change the Raft membership (Holdfast extension). It also guards leadership transfers, saving
    /// a backup of the masters, and finishing a restore or an upgrade.
    ManageServers "manage_servers" "servers" Whole;
    /// Cause failovers with a live drill (Holdfast extension). Only a rule grants it. It also
    /// guards the results and the schedule of drills.
    RunDrill "run_drills" "servers" Whole;
    /// Create tokens for masters, which get all keys (Holdfast extension). Only a rule grants it.
    /// It also guards `snapshot keys`, and gives full control.
    JoinMasters "join_masters" "servers" Whole;
    /// Rotate the authorities and issue certificates (Holdfast extension). Only a rule grants it.
    /// It guards `holdfast ca` except `export`, and gives full control.
    ManageAuthorities "manage_authorities" "servers" Whole;
    /// Change the shared settings (Holdfast extension). Only a rule grants it. It gives full
    /// control.
    ManageSettings "manage_settings" "flags" Whole;
    /// Replace the ACLs (Holdfast extension). It also guards principals and teams.
    ManageAcls "manage_acls" "acls" Whole;
    /// Enable or disable the role guard of a role (Holdfast extension).
    GuardRole "guard_roles" "roles" Roles;
    /// Launch a nested container as a user.
    LaunchNestedAsUser "launch_nested_containers_as_user" "users" Names;
    /// Launch a nested container inside a user's container. The key `launch_nested_containers` is
    /// accepted too.
    LaunchNested "launch_nested_containers_under_parent_with_user" "users" Names;
    /// Launch a nested container session as a user.
    LaunchSessionAsUser "launch_nested_container_sessions_as_user" "users" Names;
    /// Launch a nested container session inside a user's container. The key
    /// `launch_nested_container_sessions` is accepted too.
    LaunchSession "launch_nested_container_sessions_under_parent_with_user" "users" Names;
    /// Wait for a nested container inside a user's container. The command's user counts too.
    WaitNested "wait_nested_containers" "users" Names;
    /// Signal a nested container inside a user's container. The command's user counts too.
    KillNested "kill_nested_containers" "users" Names;
    /// Remove a nested container inside a user's container. The command's user counts too.
    RemoveNested "remove_nested_containers" "users" Names;
    /// Write to the input of a nested container inside a user's container. The command's user
    /// counts too.
    AttachInput "attach_containers_input" "users" Names;
    /// Read the output of a nested container inside a user's container. The command's user counts
    /// too.
    AttachOutput "attach_containers_output" "users" Names;
    /// Delete an agent's unused images.
    PruneImages "prune_images" "images" Whole;
    /// Kill a user's task as an operator (Holdfast extension).
    KillTask "kill_tasks" "users" Names;
    /// Create, change and delete the services of a role (Holdfast extension).
    ManageService "manage_services" "roles" Roles;
    /// Set and delete the secrets of a role (Holdfast extension). Without this key,
    /// `manage_services` decides.
    ManageSecret "manage_secrets" "roles" Roles;
    /// List the secrets of a role, without their values (Holdfast extension). Without this key,
    /// `view_roles` decides.
    ViewSecret "view_secrets" "roles" Roles;
    /// Read the data of a role's volume (Holdfast extension).
    ExportVolume "export_volumes" "roles" Roles;
    /// Write the data of a role's volume (Holdfast extension).
    ImportVolume "import_volumes" "roles" Roles;
    /// Move a role's volume to another agent (Holdfast extension).
    MoveVolume "move_volumes" "roles" Roles;
    /// Back up the services of a role, and verify their backups (Holdfast extension). It also
    /// guards a file with `backup`. Without this key, `manage_services` decides.
    BackupService "backup_services" "roles" Roles;
    /// Restore, recover and clone the services of a role (Holdfast extension). Without this key,
    /// `manage_services` decides.
    RestoreService "restore_services" "roles" Roles;
}

/// For each action that gives the power of other actions, those actions. If none of its own rules
/// matches, the caller needs them too, so that `permissive` does not undo their restrictions. They
/// are checked for the same object if they have the same object key, and otherwise for all objects.
pub(super) const PREREQUISITES: &[(Action, &[Action])] = {
    use Action as A;
    const EXEC: &[Action] = &[A::RunTask, A::AccessSandbox];
    &[
        (A::LaunchNestedAsUser, EXEC),
        (A::LaunchNested, EXEC),
        (A::LaunchSessionAsUser, EXEC),
        (A::LaunchSession, EXEC),
        (A::WaitNested, &[A::AccessSandbox]),
        (A::KillNested, EXEC),
        (A::RemoveNested, EXEC),
        (A::AttachInput, EXEC),
        (A::AttachOutput, &[A::AccessSandbox]),
        (A::KillTask, &[A::ViewTask, A::TeardownFramework]),
        (A::ManageService, &[A::RegisterFramework, A::TeardownFramework]),
        (A::ManageSecret, &[A::ManageService]),
        (A::BackupService, &[A::ManageService]),
        (A::RestoreService, &[A::ManageService]),
        (A::ViewSecret, &[A::ViewRole]),
        (A::ExportVolume, &[A::ViewRole, A::AccessSandbox]),
        (A::ImportVolume, &[A::ViewRole, A::AccessSandbox, A::CreateVolume]),
        (
            A::MoveVolume,
            &[A::ReserveResources, A::CreateVolume, A::UnreserveResources, A::DestroyVolume],
        ),
    ]
};

/// Actions that 0.2.0 rejects, each with the action that decides in ACLs that lack its key. ACLs
/// that were written before an action existed thereby neither open it to all nor deny it to all.
pub(super) const FALLBACKS: &[(Action, Action)] = &[
    (Action::ManageSecret, Action::ManageService),
    (Action::ViewSecret, Action::ViewRole),
    (Action::BackupService, Action::ManageService),
    (Action::RestoreService, Action::ManageService),
];

/// Actions whose rules the previous release accepted without reading them.
pub(super) const FORMERLY_IGNORED: &[Action] = &[
    Action::LaunchNestedAsUser,
    Action::LaunchSessionAsUser,
    Action::WaitNested,
    Action::KillNested,
    Action::RemoveNested,
    Action::AttachInput,
    Action::AttachOutput,
    Action::PruneImages,
];

/// Actions that the previous release rejects. Its masters deny everything if they find one in the
/// replicated ACLs.
pub(super) const FORMERLY_UNKNOWN: &[Action] = &[
    Action::LaunchNested,
    Action::LaunchSession,
    Action::KillTask,
    Action::ManageService,
    Action::ExportVolume,
    Action::ImportVolume,
    Action::MoveVolume,
];

/// Short keys that are accepted for an action, unless its full key is also set.
pub(crate) const ALIASES: &[(&str, Action)] = &[
    ("launch_nested_containers", Action::LaunchNested),
    ("launch_nested_container_sessions", Action::LaunchSession),
];

/// Mesos ACL keys for calls that Holdfast does not implement. Their rules are ignored.
pub(super) const IGNORED_KEYS: &[&str] = &[
    "create_block_disks",
    "destroy_block_disks",
    "create_mount_disks",
    "destroy_mount_disks",
    "destroy_raw_disks",
    "view_containers",
    "launch_standalone_containers",
    "kill_standalone_containers",
    "wait_standalone_containers",
    "remove_standalone_containers",
    "view_standalone_containers",
    "modify_resource_provider_configs",
    "view_resource_providers",
];

/// Obsolete Mesos ACL keys and their replacements.
pub(super) const OBSOLETE_KEYS: &[(&str, &str)] = &[
    ("set_quotas", "update_quotas"),
    ("remove_quotas", "update_quotas"),
    ("shutdown_frameworks", "teardown_frameworks"),
    ("resize_volume", "resize_volumes"),
];

/// The paths that `get_endpoints` rules may name, as in Mesos.
pub(super) const ENDPOINT_PATHS: &[&str] = &[
    "/containers",
    "/containerizer/debug",
    "/files/debug",
    "/logging/toggle",
    "/metrics/snapshot",
    "/monitor/statistics",
];

impl Action {
    /// The actions of self-managed clusters, each of which gives full control.
    pub const SELF_MANAGEMENT: [Self; 3] =
        [Self::JoinMasters, Self::ManageAuthorities, Self::ManageSettings];
}
