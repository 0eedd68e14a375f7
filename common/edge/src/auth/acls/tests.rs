//! Table tests of ACL matching and of malformed ACLs.

use super::*;

const ROLES: &str = r#"{"reserve_resources":[
    {"principals":{"values":["ops","svc"]},"roles":{"type":"ANY"}},
    {"principals":{"values":["mia"]},"roles":{"values":["ads"]}},
    {"principals":{"values":["queen"]},"roles":{"values":["king/%","king"]}},
    {"principals":{"values":["heir"]},"roles":{"values":["king/%"]}},
    {"principals":{"values":["priest"]},"roles":{"values":["king"]}},
    {"principals":{"type":"ANY"},"roles":{"type":"NONE"}}]}"#;

fn check(acls: &str, action: Action, cases: &[(Option<&str>, Option<&str>, bool)]) {
    let acls = Acls::parse(acls).unwrap_or_else(|error| panic!("{acls}: {error}"));
    for (subject, object, expected) in cases {
        assert_eq!(acls.may(action, *subject, *object), *expected, "{subject:?} {object:?}");
    }
}

#[test]
fn a_rule_on_many_subtrees_stores_its_principals_once() {
    let names = |suffix| (0..300).map(|n| format!("n{n}{suffix}")).collect::<Vec<_>>();
    let rule =
        serde_json::json!({"principals": {"values": names("")}, "roles": {"values": names("/%")}});
    let text = serde_json::json!({"permissive": false, "reserve_resources": [rule]}).to_string();
    assert_eq!(Acls::parse(&text).unwrap().rules[&Action::ReserveResources].len(), 1);
    let cases = [(Some("n7"), Some("n299/a/b"), true), (Some("n7"), Some("n299"), false)];
    check(&text, Action::ReserveResources, &cases);
}

#[test]
fn the_first_rule_that_matches_both_sides_decides() {
    let cases = [
        (Some("ops"), Some("x"), true),
        (Some("svc"), Some("anything"), true),
        (Some("mia"), Some("ads"), true),
        (Some("mia"), Some("web"), false),
        (Some("queen"), Some("king"), true),
        (Some("queen"), Some("king/a/b"), true),
        (Some("queen"), Some("kingdom"), false),
        (Some("heir"), Some("king"), false),
        (Some("heir"), Some("king/a"), true),
        (Some("priest"), Some("king"), true),
        (Some("priest"), Some("king/a"), false),
        (Some("nobody"), Some("x"), false),
        (None, Some("ads"), false),
        (Some("ops"), None, true),
        (Some("mia"), None, false),
    ];
    check(ROLES, Action::ReserveResources, &cases);
}

#[test]
fn absent_subject_or_object_matches_only_any_and_none() {
    let acls = r#"{"unreserve_resources":[
        {"principals":{"values":["mia"]},"reserver_principals":{"values":["mia",""]}},
        {"principals":{"type":"ANY"},"reserver_principals":{"values":["open"]}},
        {"principals":{"values":["root"]},"reserver_principals":{"type":"ANY"}}],
        "permissive":false}"#;
    let cases = [
        (Some("mia"), Some("mia"), true),
        (Some("mia"), Some(""), true),
        (Some("mia"), None, false),
        (None, Some("open"), true),
        (None, Some("mia"), false),
        (None, None, false),
        (Some("root"), None, true),
        (Some("root"), Some("who"), true),
    ];
    check(acls, Action::UnreserveResources, &cases);
}

#[test]
fn permissive_decides_if_no_rule_matches() {
    for (acls, expected) in
        [("{}", true), (r#"{"permissive":true}"#, true), (r#"{"permissive":false}"#, false)]
    {
        check(
            acls,
            Action::CreateVolume,
            &[(Some("a"), Some("r"), expected), (None, None, expected)],
        );
    }
    let elsewhere =
        r#"{"create_volumes":[{"principals":{"values":["a"]},"roles":{"type":"NONE"}}]}"#;
    let cases = [(Some("a"), Some("r"), false), (Some("b"), Some("r"), true), (None, None, true)];
    check(elsewhere, Action::CreateVolume, &cases);
    check(elsewhere, Action::DestroyVolume, &[(Some("a"), Some("a"), true)]);
}

#[test]
fn none_as_subject_denies_all() {
    let acls = r#"{"register_agents":[{"principals":{"type":"NONE"},"agents":{"type":"ANY"}}]}"#;
    check(acls, Action::RegisterAgent, &[(Some("a"), None, false), (None, None, false)]);
}

#[test]
fn subtrees_come_before_the_single_roles_of_their_rule() {
    let acls = r#"{"view_roles":[
        {"principals":{"values":["a"]},"roles":{"values":["x","x/%","x/y"]}},
        {"principals":{"values":["a"]},"roles":{"values":["%","z%"]}}],"permissive":false}"#;
    let cases = [
        (Some("a"), Some("x"), true),
        (Some("a"), Some("x/y"), true),
        (Some("a"), Some("x/y/z"), true),
        (Some("a"), Some("%"), true),
        (Some("a"), Some("z%"), true),
        (Some("a"), Some("zz"), false),
        (Some("a"), Some("w"), false),
    ];
    check(acls, Action::ViewRole, &cases);
    // Only roles support the subtree syntax.
    let names = r#"{"run_tasks":[{"principals":{"type":"ANY"},"users":{"values":["a/%"]}}],
        "permissive":false}"#;
    check(names, Action::RunTask, &[(Some("p"), Some("a/b"), false), (None, Some("a/%"), true)]);
}

#[test]
fn parse_errors_name_the_rule() {
    for (text, expected) in [
        ("", "expected a JSON object"),
        ("[]", "expected a JSON object"),
        (r#"{"permissive":"no"}"#, "'permissive'"),
        (r#"{"reserve_resource":[]}"#, "'reserve_resource' is not an ACL action"),
        (r#"{"resize_volume":[]}"#, "'resize_volume' is replaced by 'resize_volumes'"),
        (r#"{"set_quotas":[]}"#, "replaced by 'update_quotas'"),
        (r#"{"set_quotas":[],"update_quotas":[]}"#, "which is also set"),
        (r#"{"view_roles":{}}"#, "'view_roles': expected a list"),
        (r#"{"view_roles":[{"principals":{"type":"ANY"}}]}"#, "'view_roles', rule 0"),
        (r#"{"view_roles":[{"principals":{"type":"ANY"},"users":{"type":"ANY"}}]}"#, "and 'roles'"),
        (
            r#"{"view_roles":[{"principals":{"type":"admin"},"roles":{"type":"ANY"}}]}"#,
            "rule 0, 'principals'",
        ),
        (r#"{"view_roles":[{"principals":{},"roles":{"type":"ANY"}}]}"#, "rule 0, 'principals'"),
        (
            r#"{"view_roles":[{"principals":{"values":[1]},"roles":{"type":"ANY"}}]}"#,
            "rule 0, 'principals'",
        ),
        (
            r#"{"view_flags":[{"principals":{"type":"ANY"},"flags":{"values":["x"]}}]}"#,
            "'flags' can only be ANY or NONE",
        ),
        (
            r#"{"register_agents":[{"principals":{"type":"ANY"},"agents":{"values":["x"]}}]}"#,
            "'agents' can only be ANY or NONE",
        ),
        (
            r#"{"get_endpoints":[{"principals":{"type":"ANY"},"paths":{"values":["/slaves"]}}]}"#,
            "found '/slaves'",
        ),
        (
            r#"{"get_endpoints":[{"principals":{"type":"ANY"},
                "paths":{"values":["/slave(1)/monitor/statistics"]}}]}"#,
            "rule 0: expected one of /containers",
        ),
    ] {
        let error = Acls::parse(text).expect_err(text).to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn only_its_own_rule_grants_a_drill() {
    let rule = r#"[{"principals":{"values":["ops"]},"servers":{"type":"ANY"}}]"#;
    for (key, may) in [("manage_servers", false), ("run_drills", true)] {
        let acls = format!(r#"{{"permissive":true,"{key}":{rule}}}"#);
        check(&acls, Action::RunDrill, &[(Some("ops"), None, may), (Some("mia"), None, false)]);
        assert_eq!(Acls::parse(&acls).unwrap().has_key_unknown_to_0_2(), may);
    }
}

#[test]
fn every_action_of_mesos_is_known() {
    for action in Action::ALL {
        let text = format!(
            r#"{{"{}":[{{"principals":{{"type":"ANY","values":["x"]}},"{}":{{"type":"NONE"}}}}]}}"#,
            action.key(),
            action.object_key()
        );
        check(&text, *action, &[(Some("x"), Some("y"), false)]);
    }
    assert!(Acls::parse(r#"{"prune_images":[1],"view_containers":[]}"#).is_ok());
}

#[test]
fn permissive_does_not_undo_the_restrictions_of_prerequisites() {
    let acls = r#"{
        "access_sandboxes":[{"principals":{"values":["ops"]},"users":{"type":"ANY"}},
            {"principals":{"type":"NONE"},"users":{"values":["root"]}}],
        "export_volumes":[{"principals":{"values":["backup"]},"roles":{"values":["db"]}}]}"#;
    let users = [("ops", "root", true), ("mia", "root", false), ("mia", "nobody", true)];
    check(acls, Action::LaunchSession, &users.map(|(a, b, may)| (Some(a), Some(b), may)));
    let roles =
        [("ops", "db", true), ("mia", "db", false), ("backup", "db", true), ("backup", "x", false)];
    check(acls, Action::ExportVolume, &roles.map(|(a, b, may)| (Some(a), Some(b), may)));
    check(acls, Action::KillTask, &[(Some("mia"), Some("root"), true)]);
}

#[test]
fn rules_that_the_previous_release_ignored_still_parse() {
    let acls = r#"{"prune_images":[1],"launch_nested_containers":[
        {"principals":{"values":["mia"]},"users":{"type":"NONE"}}]}"#;
    check(acls, Action::PruneImages, &[(Some("ops"), None, false)]);
    check(acls, Action::LaunchNested, &[(Some("mia"), None, false), (Some("ops"), None, true)]);
    assert_eq!(Acls::parse(acls).unwrap().new_key(), None);
    let error = Acls::parse_strictly(acls).unwrap_err().to_string();
    assert!(error.contains("'prune_images', rule 0"), "{error}");
    assert_eq!(Acls::parse(r#"{"kill_tasks":[]}"#).unwrap().new_key(), Some("kill_tasks"));
}

#[test]
fn secrets_follow_services_unless_they_have_rules() {
    let only = |name: &str| {
        serde_json::json!([{"principals": {"values": [name]}, "roles": {"values": ["db"]}},
            {"principals": {"type": "ANY"}, "roles": {"type": "NONE"}}])
    };
    let allowed = |lists: &serde_json::Value, role| {
        let acls = Acls::parse(&lists.to_string()).unwrap();
        ["ann", "bob"].map(|name| acls.may(Action::ManageSecret, Some(name), Some(role)))
    };
    for permissive in [true, false] {
        let mut lists =
            serde_json::json!({"permissive": permissive, "manage_services": only("ann")});
        assert_eq!([allowed(&lists, "db"), allowed(&lists, "web")], [[true, false], [false; 2]]);
        lists["manage_secrets"] = serde_json::json!([]);
        assert_eq!(allowed(&lists, "db"), [permissive, false]);
        lists["manage_secrets"] = only("bob");
        assert_eq!(allowed(&lists, "db"), [false, true]);
    }
}
