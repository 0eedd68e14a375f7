//! Tests every mutating call and process endpoint for every principal and object. Allowed calls
//! pass authorization, and denied calls get 403 and change nothing. The expected results come from
//! `may`, which is independent of the code under test.

use http::Method;
use reqwest::RequestBuilder;
use serde_json::{Value, json};

use crate::security::authz::{request_variants, until_bound};
use crate::support::calls::{leased, reserved_cpus, send, static_disk, volume};
use crate::support::{Agent, Cluster, client, json};

/// `all` may do everything and `none` nothing. The others may act on certain roles or on their own
/// resources.
const PRINCIPALS: [&str; 5] = ["all", "ads", "web", "below", "none"];
const ROLES: [&str; 4] = ["ads", "web", "ads/eu", "other"];
/// The principals that reserve or create resources.
const OWNERS: [&str; 2] = ["ads", "web"];

/// The object of a permission.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Object {
    Role(&'static str),
    Owner(&'static str),
    /// The action has no specific object.
    Global,
}

/// Returns whether `principal` should be allowed to act on `object`.
fn may(principal: &str, object: Object) -> bool {
    match (principal, object) {
        ("all", _) => true,
        ("none", _) | (_, Object::Global) => false,
        ("below", Object::Role(role)) => role.starts_with("ads/"),
        (_, Object::Role(named) | Object::Owner(named)) => principal == named,
    }
}

/// Expresses `may` as Mesos ACLs.
fn acls() -> Value {
    let any = json!({"type": "ANY"});
    let values = |value: &str| json!({"values": [value]});
    let rule = |key: &str, subject: &Value, what: &Value| json!({"principals": subject, key: what});
    let list = |key: &str, grants: &[(&str, &str)]| -> Value {
        let mut rules = vec![rule(key, &values("all"), &any)];
        rules.extend(
            grants.iter().map(|(subject, what)| rule(key, &values(subject), &values(what))),
        );
        rules.push(rule(key, &any, &json!({"type": "NONE"})));
        json!(rules)
    };
    let mut acls = json!({"permissive": false});
    for (action, key) in [
        ("register_agents", "agents"),
        ("view_roles", "roles"),
        ("get_quotas", "roles"),
        ("get_maintenance_schedules", "machines"),
        ("view_flags", "flags"),
    ] {
        acls[action] = json!([rule(key, &any, &any)]);
    }
    let role_grants = [("ads", "ads"), ("web", "web"), ("below", "ads/%")];
    for action in [
        "reserve_resources",
        "create_volumes",
        "resize_volumes",
        "update_quotas",
        "update_weights",
        "guard_roles",
    ] {
        acls[action] = list("roles", &role_grants);
    }
    let owner_grants = [("ads", "ads"), ("web", "web")];
    acls["unreserve_resources"] = list("reserver_principals", &owner_grants);
    acls["destroy_volumes"] = list("creator_principals", &owner_grants);
    for (action, key) in [
        ("update_maintenance_schedules", "machines"),
        ("start_maintenances", "machines"),
        ("stop_maintenances", "machines"),
        ("mark_agents_gone", "agents"),
        ("drain_agents", "agents"),
        ("deactivate_agents", "agents"),
        ("reactivate_agents", "agents"),
        ("manage_servers", "servers"),
        ("manage_acls", "acls"),
        ("manage_settings", "flags"),
        ("set_log_level", "level"),
        ("access_mesos_logs", "logs"),
        ("get_endpoints", "paths"),
    ] {
        acls[action] = list(key, &[]);
    }
    acls
}

async fn secured_cluster() -> (Cluster, String, Agent) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("credentials");
    let entries = PRINCIPALS.map(|name| json!({"principal": name, "secret": name}));
    std::fs::write(&file, json!({"credentials": entries}).to_string()).unwrap();
    let credentials = format!("--credentials={}", file.display());
    let acls = format!("--acls={}", acls());
    // Any existing file will do.
    let log = concat!("--external-log-file=", env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
    let flags = [credentials.as_str(), acls.as_str(), "--authenticate-http-readwrite", log];
    let cluster = Cluster::start(1, 1, &flags).await;
    let leader = cluster.leader().await;
    let resources = "cpus:8;disk(ads):1000;disk(web):1000";
    let agent = Agent::register_as(&leader, Some(("all", "all")), "a1", resources).await;
    until_bound(&leader, "all").await;
    (cluster, leader, agent)
}

/// One request and the object that it acts on.
struct Case {
    name: String,
    object: Object,
    request: RequestBuilder,
}

/// Returns the resource operations, through every endpoint.
fn operations(leader: &str, agent_id: &str, principal: &str) -> Vec<Case> {
    let with_principal = |name: &str, operation: &Value| -> Value {
        serde_json::from_str(&operation.to_string().replace("\"ops\"", &format!("\"{name}\"")))
            .unwrap()
    };
    let mut requested = Vec::new();
    for role in ROLES {
        let grow = json!({"volume": volume(role, "v", 9.0), "addition": static_disk(role, 1.0)});
        let shrink = json!({"volume": volume(role, "v", 9.0), "subtract": {"value": 1.0}});
        for operation in [
            json!({"type": "RESERVE", "reserve": {"resources": [reserved_cpus(role, 1.0)]}}),
            json!({"type": "CREATE", "create": {"volumes": [volume(role, "new", 9.0)]}}),
            json!({"type": "GROW_VOLUME", "grow_volume": grow}),
            json!({"type": "SHRINK_VOLUME", "shrink_volume": shrink}),
        ] {
            requested.push((Object::Role(role), with_principal(principal, &operation)));
        }
    }
    for owner in OWNERS {
        let cpus = json!([reserved_cpus(owner, 1.0)]);
        // The volume is matched by id and size. The principal in the request is ignored.
        let existing = json!([volume(owner, "kept", 9.0)]);
        for operation in [
            json!({"type": "UNRESERVE", "unreserve": {"resources": with_principal(owner, &cpus)}}),
            json!({"type": "DESTROY",
                "destroy": {"volumes": with_principal(principal, &existing)}}),
        ] {
            requested.push((Object::Owner(owner), operation));
        }
    }
    let cases = requested.iter().flat_map(|(object, operation)| {
        request_variants(leader, agent_id, operation).into_iter().map(move |(variant, request)| {
            let name = format!("{} by {variant}", operation["type"].as_str().unwrap());
            Case { name, object: *object, request }
        })
    });
    cases.collect()
}

/// Returns all other mutating calls, and the reads that need `manage_servers`.
fn other_mutations(leader: &str, agent_id: &str) -> Vec<Case> {
    let request_to =
        |method: Method, path: &str| client().request(method, format!("http://{leader}{path}"));
    let v1 = |call: &Value| request_to(Method::POST, "/api/v1").json(call);
    let mut cases = Vec::new();
    let mut add = |name: &str, object: Object, request: RequestBuilder| {
        cases.push(Case { name: name.to_owned(), object, request });
    };
    let one_cpu = json!({"cpus": {"value": 1.0}});
    for role in ROLES {
        let object = Object::Role(role);
        let config = json!({"role": role, "limits": one_cpu});
        let quota = json!({"type": "UPDATE_QUOTA", "update_quota": {"quota_configs": [config]}});
        // Nested roles cannot have a quota, for any caller.
        if !role.contains('/') {
            add("UPDATE_QUOTA", object, v1(&quota));
        }
        let weight = json!([{"role": role, "weight": 2.0}]);
        let weights = json!({"type": "UPDATE_WEIGHTS", "update_weights": {"weight_infos": weight}});
        add("UPDATE_WEIGHTS", object, v1(&weights));
        add("PUT /weights", object, request_to(Method::PUT, "/weights").json(&weight));
        let guard = json!({"type": "GUARD_ROLE", "guard_role": {"role": role, "guarded": true}});
        add("GUARD_ROLE", object, v1(&guard));
        let leased = json!({"agent_id": {"value": agent_id}, "resources": [leased(role, "1h")]});
        let renew = json!({"type": "RENEW_RESERVATIONS", "renew_reservations": leased});
        add("RENEW_RESERVATIONS", object, v1(&renew));
    }
    for owner in OWNERS {
        let existing = json!({"agent_id": {"value": agent_id},
            "volumes": [volume(owner, "kept", 9.0)], "change": "PROTECT"});
        let call = json!({"type": "SAFEGUARD_VOLUMES", "safeguard_volumes": existing});
        add("SAFEGUARD_VOLUMES", Object::Owner(owner), v1(&call));
    }
    let agent = json!({"agent_id": {"value": agent_id}});
    for call in ["DRAIN_AGENT", "DEACTIVATE_AGENT", "REACTIVATE_AGENT", "MARK_AGENT_GONE"] {
        add(call, Object::Global, v1(&json!({"type": call, call.to_lowercase(): agent})));
    }
    let (machines, schedule) = (json!([{"hostname": "h"}]), json!({"windows": []}));
    for (call, body) in [
        ("UPDATE_MAINTENANCE_SCHEDULE", json!({"schedule": schedule})),
        ("START_MAINTENANCE", json!({"machines": machines})),
        ("STOP_MAINTENANCE", json!({"machines": machines})),
    ] {
        add(call, Object::Global, v1(&json!({"type": call, call.to_lowercase(): body})));
    }
    for (path, body) in [
        ("/maintenance/schedule", schedule),
        ("/machine/down", machines.clone()),
        ("/machine/up", machines),
        // Master 99 does not exist, so an authorized caller gets an error that says so.
        ("/api/v1/servers/promote", json!({"id": 99})),
        ("/api/v1/servers/remove", json!({"id": 99})),
        ("/api/v1/servers/transfer-leader", json!({"to": 99})),
        ("/api/v1/upgrade/finish", json!({})),
        ("/api/v1/acls", acls()),
        ("/api/v1/settings/shared", json!({"agent": {"gc-delay": "2days"}})),
        (
            "/api/v1/principals/f/framework",
            json!({"roles": ["ads"], "users": ["nobody"], "secret": "s".repeat(32)}),
        ),
        ("/api/v1/restore", json!({"finish": {}})),
        ("/api/v1/restore/claim", json!({})),
        ("/api/v1/drains", json!({"agent_id": agent_id})),
        ("/api/v1/purges", json!({"role": "ads"})),
    ] {
        add(path, Object::Global, request_to(Method::POST, path).json(&body));
    }
    let cancel = request_to(Method::DELETE, &format!("/api/v1/drains/{agent_id}"));
    add("cancel a drain", Object::Global, cancel);
    for path in ["/api/v1/restore", "/api/v1/snapshot"] {
        add(path, Object::Global, request_to(Method::GET, path));
    }
    cases
}

/// Returns the calls on the master's log file and log level.
fn process_calls(leader: &str) -> Vec<Case> {
    let path = "/master/log";
    let level = json!({"level": 2, "duration": {"nanoseconds": 3_600_000_000_000_u64}});
    let calls = [
        ("SET_LOGGING_LEVEL", level),
        ("LIST_FILES", json!({"path": path})),
        ("READ_FILE", json!({"path": path, "offset": 0})),
    ];
    let case =
        |name: &str, request| Case { name: name.to_owned(), object: Object::Global, request };
    let calls = calls.map(|(kind, requested)| {
        let call = json!({"type": kind, kind.to_lowercase(): requested});
        case(kind, client().post(format!("http://{leader}/api/v1")).json(&call))
    });
    let toggles = ["/logging/toggle", "/logging/toggle?level=2&duration=1hrs"];
    let toggles = toggles.map(|path| case(path, client().get(format!("http://{leader}{path}"))));
    calls.into_iter().chain(toggles).collect()
}

/// Reads all state that a call could have changed.
async fn observable_state(leader: &str) -> Vec<Value> {
    let mut state = Vec::new();
    for path in ["/api/v1/agents", "/api/v1/operations", "/api/v1/servers"] {
        state.push(json(leader, path).await.unwrap());
    }
    for path in [
        "/quota",
        "/weights",
        "/roles",
        "/api/v1/purges",
        "/api/v1/drains",
        "/maintenance/schedule",
        "/api/v1/acls",
    ] {
        let request = client().get(format!("http://{leader}{path}"));
        state.push(send(request.basic_auth("all", Some("all"))).await.json());
    }
    let level = client().post(format!("http://{leader}/api/v1"));
    let level = level.json(&json!({"type": "GET_LOGGING_LEVEL"}));
    state.push(send(level.basic_auth("all", Some("all"))).await.json());
    state
}

#[tokio::test(flavor = "multi_thread")]
async fn z01_every_call_for_every_principal_and_object() {
    let (_cluster, leader, agent) = secured_cluster().await;
    let id = agent.id.as_str();
    for owner in OWNERS {
        let existing =
            volume(owner, "kept", 9.0).to_string().replace("\"ops\"", &format!("\"{owner}\""));
        let existing: Value = serde_json::from_str(&existing).unwrap();
        let create = json!({"type": "CREATE_VOLUMES", "create_volumes":
            {"agent_id": {"value": id}, "volumes": [existing]}});
        let request = client().post(format!("http://{leader}/api/v1?wait=checkpointed"));
        let created = send(request.json(&create).basic_auth(owner, Some(owner))).await;
        assert_eq!(created.status, 202, "{}", created.text);
    }
    let before = observable_state(&leader).await;
    let (mut calls, mut allowed, mut denied) = (0, 0, 0);
    for principal in PRINCIPALS {
        let cases = operations(&leader, id, principal);
        let others = other_mutations(&leader, id).into_iter().chain(process_calls(&leader));
        let cases: Vec<Case> = cases.into_iter().chain(others).collect();
        calls = cases.len();
        for Case { name, object, request } in cases {
            let is_allowed = may(principal, object);
            let request = request.basic_auth(principal, Some(principal));
            // Authorized calls are dry runs, so that the state stays the same.
            let request = if is_allowed { request.query(&[("dry_run", "true")]) } else { request };
            let response = send(request).await;
            let what = format!("{principal}: {name} {object:?}: {}", response.text);
            assert_eq!(response.status == 403, !is_allowed, "{} {what}", response.status);
            // The request must have reached its handler. A 404 is expected only for the unknown
            // master and the drain that was never started.
            let reached_handler = !matches!(response.status, 401 | 404 | 405 | 415 | 500..);
            let is_absent = response.text.contains("is not a member")
                || response.text.contains("No drain found");
            assert!(reached_handler || is_absent, "{what}");
            *(if is_allowed { &mut allowed } else { &mut denied }) += 1;
        }
    }
    assert_eq!(observable_state(&leader).await, before, "a denial left a trace");
    eprintln!(
        "{calls} calls with their objects × {} principals: {allowed} let through, {denied} denied",
        PRINCIPALS.len()
    );
}
