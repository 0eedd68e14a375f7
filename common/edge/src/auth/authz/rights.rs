//! The actions of the principals that are created at run time. A team is denied every action that
//! is not listed here. That includes imports, because an archive can hold set-user-id programs.

use agent_protocol::account::{Account, Rights};
use agent_protocol::team::Teams;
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

/// The actions of a live drill on its canaries. The masters remove those themselves.
const CANARIES: &[Action] = &[
    Action::ViewRole,
    Action::RegisterFramework,
    Action::ReserveResources,
    Action::UnreserveResources,
    Action::CreateVolume,
];

/// The actions of a framework in its roles.
const FRAMEWORK: &[Action] = &[
    Action::RegisterFramework,
    Action::ReserveResources,
    Action::CreateVolume,
    Action::ResizeVolume,
    Action::ViewRole,
];

/// The actions of a framework on what its own principal has made.
const RELEASE: &[Action] = &[Action::UnreserveResources, Action::DestroyVolume];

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

/// Returns whether an account may perform an action on an object that belongs to `role`.
pub(super) fn allow(
    (account, teams): (&Account, &Teams),
    subject: Option<&str>,
    action: Action,
    object: Option<&str>,
    role: Option<&Role>,
) -> bool {
    let names_role = action.object_kind() == ObjectKind::Roles;
    let role = if names_role { object } else { role.map(Role::as_str) };
    let is_own = |own: &&Role| role == Some(own.as_str());
    if let Rights::Drill(own) = &account.rights {
        return action == Action::RunDrill || is_own(&own) && CANARIES.contains(&action);
    }
    if let Rights::Framework { roles, users } = &account.rights {
        return FRAMEWORK.contains(&action) && roles.iter().any(|it| is_own(&it))
            || RELEASE.contains(&action) && object == subject
            || action == Action::RunTask && object.is_some_and(|it| users.contains(it));
    }
    let Some(own) = account.roles().find(is_own) else { return account.rights == Rights::Admin };
    let may_run_as = |user| {
        UserSpec::parse(user).is_ok_and(|it| !it.is_root() && !it.is_of_masters())
            && teams.allows_user(own, user)
    };
    let is_write =
        WRITE.contains(&action) || RUN_AS.contains(&action) && object.is_some_and(may_run_as);
    READ.contains(&action) || is_write && account.manages(own)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use agent_protocol::account::Accounts;
    use agent_protocol::team::Team;
    use resources::types::id::Principal;

    use super::*;
    use crate::auth::{Acls, Authorizer, Credentials, Principals, Viewer};

    fn role(name: &str) -> Role {
        Role::parse(name).unwrap()
    }

    fn authorizer(acls: Option<&str>) -> Authorizer {
        let ads = role("ads");
        let all = [
            ("team", Rights::Team(ads.clone())),
            ("reader", Rights::ReadOnly(ads)),
            ("admin", Rights::Admin),
            ("gone", Rights::Deleted),
            ("ops", Rights::Admin),
            ("drill", Rights::Drill(role("canaries"))),
            (
                "web",
                Rights::Framework { roles: [role("shop")].into(), users: ["root".into()].into() },
            ),
            ("both", Rights::Team(role("shop"))),
        ];
        let by_name = all.map(|(name, rights)| {
            let (updated_at, digest, is_restored, file_secret) = Default::default();
            let more_roles = (name == "both").then(|| role("web")).into_iter().collect();
            (
                Principal::new(name),
                Account { rights, digest, updated_at, is_restored, more_roles, file_secret },
            )
        });
        let shop = Team { users: ["games".to_owned()].into(), ..Team::default() };
        let teams = Teams([(role("shop"), shop)].into());
        let accounts = Arc::new(Accounts { by_name: by_name.into(), teams, ..Accounts::default() });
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
                (Action::RunTask, "nobody", "ads", "admin team"),
                (Action::RunTask, "00:7", "ads", "admin"),
                (Action::RunTask, "", "ads", "admin"),
                (Action::RunTask, "holdfast", "ads", "admin"),
                (Action::LaunchSessionAsUser, "nobody:holdfast", "ads", "admin"),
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
    fn a_drill_has_only_its_canaries_and_nothing_on_agents() {
        let (authorizer, drill) = (authorizer(None), Principal::new("drill"));
        let allowed = |name: &str| {
            let may =
                |it: &&Action| authorizer.may_in(Some(&drill), **it, Some(name), Some(&role(name)));
            Vec::from_iter(Action::ALL.iter().filter(may).map(|it| it.key())).join(" ")
        };
        assert_eq!(allowed("ads"), "run_drills");
        assert_eq!(
            allowed("canaries"),
            "register_frameworks reserve_resources unreserve_resources create_volumes view_roles \
             run_drills"
        );
        authorizer.principals.replace(&Arc::new(authorizer.principals.accounts().for_agents()));
        assert_eq!(authorizer.rights(Some(&drill)), Some(Rights::Deleted));
    }

    #[test]
    fn a_framework_has_only_its_roles_users_and_own_resources() {
        let web = Principal::new("web");
        let allowed = |acls, object| {
            let authorizer = authorizer(acls);
            let may = |it: &&Action| authorizer.may(Some(&web), **it, object);
            Vec::from_iter(Action::ALL.iter().filter(may).map(|it| it.key())).join(" ")
        };
        assert_eq!(allowed(None, Some("shop")).split(' ').count(), FRAMEWORK.len());
        assert_eq!(allowed(None, Some("web")), "unreserve_resources destroy_volumes");
        assert_eq!(allowed(None, Some("root")), "run_tasks");
        assert_eq!([None, Some("shop/x"), Some("nobody")].map(|it| allowed(None, it)), [""; 3]);
        let ban = r#"{"run_tasks":[{"principals":{"type":"NONE"},"users":{"values":["root"]}}]}"#;
        assert_eq!(allowed(Some(ban), Some("root")), "");
    }

    #[test]
    fn a_team_runs_only_as_its_own_users() {
        for (name, role, user, expected) in [
            ("both", "shop", "games", true),
            ("both", "shop", "games:staff", true),
            ("both", "shop", "daemon", false),
            ("both", "shop", "5", false),
            ("both", "web", "daemon", true),
            ("both", "web", "games", false),
            ("both", "ads", "daemon", false),
            ("team", "ads", "games", false),
            ("admin", "ads", "games", true),
        ] {
            for action in RUN_AS {
                let (principal, role) = (Principal::new(name), self::role(role));
                let may =
                    authorizer(None).may_in(Some(&principal), *action, Some(user), Some(&role));
                assert_eq!(may, expected, "{name} {action:?} in {role} as {user}");
            }
        }
    }

    #[test]
    fn rules_that_list_a_team_or_a_user_hold_on_masters_and_agents() {
        let listed = r#""principals": {"values": ["team"]}, "users": {"values": ["x"]}"#;
        let banned = r#""principals": {"type": "NONE"}, "users": {"values": ["x"]}"#;
        for (permissive, rule, expected) in [
            (true, banned, [false, false, true]),
            (false, banned, [false, false, true]),
            (false, listed, [true, false, false]),
            (true, listed, [true, true, true]),
        ] {
            let acls = format!(r#"{{"permissive": {permissive}, "run_tasks": [{{{rule}}}]}}"#);
            let agent = authorizer(None);
            agent.principals.replace_run_rules(&Acls::run_rules(&acls));
            for authorizer in [authorizer(Some(&acls)), agent] {
                let (team, action) = (Principal::new("team"), Action::LaunchSessionAsUser);
                let may_run =
                    |user| authorizer.may_in(Some(&team), action, Some(user), Some(&role("ads")));
                assert_eq!(["x", "1000", "nobody"].map(may_run), expected, "{acls}");
            }
        }
    }
}
