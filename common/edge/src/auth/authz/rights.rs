//! The actions of the principals that are created at run time. A team is denied every action that
//! is not listed here. That includes imports, because an archive can hold set-user-id programs.

use agent_protocol::account::Rights;
use resources::types::role::Role;

use crate::auth::user::UserSpec;
use crate::auth::{Action, ObjectKind};

const READ: &[Action] = &[
    Action::ViewRole,
    Action::GetQuota,
    Action::ViewFramework,
    Action::ViewTask,
    Action::ViewExecutor,
    Action::ViewSecret,
    Action::AccessSandbox,
];

const WRITE: &[Action] = &[
    Action::RegisterFramework,
    Action::TeardownFramework,
    Action::ReserveResources,
    Action::UnreserveResources,
    Action::CreateVolume,
    Action::DestroyVolume,
    Action::ResizeVolume,
    Action::ExportVolume,
    Action::MoveVolume,
    Action::KillTask,
    Action::ManageService,
    Action::ManageSecret,
    Action::BackupService,
    Action::RestoreService,
];

/// The actions that start or control a process of a user.
pub(super) const RUN_AS: &[Action] = &[
    Action::RunTask,
    Action::LaunchNested,
    Action::LaunchNestedAsUser,
    Action::LaunchSession,
    Action::LaunchSessionAsUser,
    Action::WaitNested,
    Action::KillNested,
    Action::RemoveNested,
    Action::AttachInput,
    Action::AttachOutput,
];

/// Returns whether `rights` allow an action on an object that belongs to `role`.
pub(super) fn allow(
    rights: &Rights,
    action: Action,
    object: Option<&str>,
    role: Option<&Role>,
) -> bool {
    let Some(own) = rights.role() else { return *rights == Rights::Admin };
    let is_own = if action.object_kind() == ObjectKind::Roles {
        object == Some(own.as_str())
    } else {
        // The role of a task was checked when its framework subscribed.
        role == Some(own) || action == Action::RunTask
    };
    let is_unprivileged = |user| UserSpec::parse(user).is_ok_and(|user| !user.is_root());
    let is_write =
        WRITE.contains(&action) || RUN_AS.contains(&action) && object.is_some_and(is_unprivileged);
    is_own && (READ.contains(&action) || is_write && matches!(rights, Rights::Team(_)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use agent_protocol::account::{Account, Accounts};
    use resources::types::id::Principal;

    use super::*;
    use crate::auth::{Acls, Authorizer, Credentials, Principals, Viewer};

    fn authorizer(acls: Option<&str>) -> Authorizer {
        let ads = Role::parse("ads").unwrap();
        let all = [
            ("team", Rights::Team(ads.clone())),
            ("reader", Rights::ReadOnly(ads)),
            ("admin", Rights::Admin),
            ("gone", Rights::Deleted),
            ("ops", Rights::Admin),
        ];
        let by_name = all.map(|(name, rights)| {
            let updated_at = Default::default();
            (Principal::new(name), Account { rights, digest: None, updated_at, is_restored: false })
        });
        let accounts = Arc::new(Accounts { by_name: by_name.into(), ..Accounts::default() });
        let file = Credentials::parse(r#"{"credentials":[{"principal":"ops","secret":"s"}]}"#);
        let authorizer = acls.map(|it| Authorizer::new(Acls::parse(it).unwrap()));
        authorizer
            .unwrap_or_default()
            .with_principals(&Principals::new(file.unwrap().into(), accounts))
    }

    #[test]
    fn rights_do_not_depend_on_wildcards_in_the_acls() {
        let open = r#"{"run_tasks": [{"principals": {"type": "ANY"}, "users": {"type": "ANY"}}]}"#;
        let closed = r#"{"permissive": false,
            "run_tasks": [{"principals": {"type": "ANY"}, "users": {"type": "NONE"}}]}"#;
        for acls in [None, Some(open), Some(closed)] {
            let authorizer = authorizer(acls).snapshot().authorizer();
            for (action, object, role, expected) in [
                (Action::ViewRole, "ads", "", "admin team reader"),
                (Action::ViewRole, "ads/x", "ads", "admin"),
                (Action::ManageSecret, "ads", "", "admin team"),
                (Action::ImportVolume, "ads", "", "admin"),
                (Action::UpdateQuota, "ads", "", "admin"),
                (Action::RunTask, "nobody", "", "admin team"),
                (Action::RunTask, "00:7", "", "admin"),
                (Action::RunTask, "", "", "admin"),
                (Action::AccessSandbox, "root", "ads", "admin team reader"),
                (Action::AccessSandbox, "nobody", "shop", "admin"),
                (Action::AccessSandbox, "nobody", "", "admin"),
                (Action::LaunchSession, "nobody", "ads", "admin team"),
                (Action::LaunchSession, "root", "ads", "admin"),
                (Action::DrainAgent, "", "ads", "admin"),
            ] {
                let role = Role::parse(role).ok();
                let may = |name: &&str| {
                    authorizer.may_in(
                        Some(&Principal::new(*name)),
                        action,
                        Some(object),
                        role.as_ref(),
                    )
                };
                let allowed: Vec<_> =
                    ["admin", "team", "reader", "gone"].into_iter().filter(may).collect();
                assert_eq!(allowed.join(" "), expected, "{action:?} {object} {acls:?}");
                assert_eq!(may(&"ops"), acls != Some(closed), "the file takes precedence");
            }
            let team = Principal::new("team");
            let viewer = Viewer::new(&authorizer, Some(&team));
            assert!(!viewer.is_unlimited() && !viewer.can_view_all_tasks());
            assert!(!viewer.can_view_role("shop") && !authorizer.may_replace(Some(&team)));
        }
    }

    #[test]
    fn a_rule_against_a_named_user_holds_for_teams() {
        let acls =
            r#"{"run_tasks": [{"principals": {"type": "NONE"}, "users": {"values": ["x"]}}]}"#;
        let may_run =
            |user| authorizer(Some(acls)).task(Some(&Principal::new("team")), user).is_ok();
        assert_eq!(["x", "1000", "nobody"].map(may_run), [false, false, true]);
    }
}
