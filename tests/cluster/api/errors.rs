//! Field report U02: error responses are actionable. The JSON form names the object, the requested
//! and available resources, any blockers, and a next step. The plain form keeps Mesos' message.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::harness::{DevCluster, operator_call, reserved, volume};

struct ErrorCase {
    name: &'static str,
    path: &'static str,
    headers: Vec<(&'static str, &'static str)>,
    body: Value,
    status: u16,
}

fn error_case(name: &'static str, status: u16, body: Value) -> ErrorCase {
    ErrorCase { name, path: "/api/v1", headers: Vec::new(), body, status }
}

fn with_field(mut resource: Value, pointer: &str, value: Value) -> Value {
    *resource.pointer_mut(pointer).unwrap() = value;
    resource
}

/// Returns requests that fail validation regardless of the state.
fn invalid_requests(agent: &str) -> Vec<ErrorCase> {
    let reserve = |resource| operator_call(agent, "RESERVE_RESOURCES", &[resource]);
    let create = |volume| operator_call(agent, "CREATE_VOLUMES", &[volume]);
    let cpus = || reserved("cpus", 1.0);
    let role = "/reservations/0/role";
    let path = "/disk/volume/container_path";
    let unreserved = json!({"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}});
    vec![
        error_case("no such call", 400, json!({"type": "MAKE_COFFEE"})),
        error_case("no member", 400, json!({"type": "RESERVE_RESOURCES"})),
        error_case("empty list", 400, operator_call(agent, "RESERVE_RESOURCES", &[])),
        error_case("negative", 400, reserve(reserved("cpus", -1.0))),
        error_case("rounds to nothing", 400, reserve(reserved("cpus", 0.0001))),
        error_case("no number can hold it", 400, reserve(reserved("cpus", 1e300))),
        error_case("role *", 400, reserve(with_field(cpus(), role, json!("*")))),
        error_case("role ..", 400, reserve(with_field(cpus(), role, json!("..")))),
        error_case("unreserved", 400, reserve(unreserved)),
        error_case("reserve a volume", 400, reserve(volume("v1", 1.0))),
        error_case("id with a slash", 400, create(volume("a/b", 1.0))),
        error_case("id of dots", 400, create(volume("..", 1.0))),
        error_case("absolute path", 400, create(with_field(volume("v9", 1.0), path, json!("/x")))),
        error_case("path upwards", 400, create(with_field(volume("v9", 1.0), path, json!("..")))),
        error_case(
            "id twice",
            400,
            operator_call(agent, "CREATE_VOLUMES", &[volume("v9", 1.0), volume("v9", 2.0)]),
        ),
        ErrorCase {
            headers: vec![("idempotency-key", "")],
            ..error_case("an empty key", 400, reserve(cpus()))
        },
        ErrorCase {
            headers: vec![("if-match", "soon")],
            ..error_case("no version", 400, reserve(cpus()))
        },
        ErrorCase {
            path: "/api/v1?wait=maybe",
            ..error_case("no such wait", 400, reserve(cpus()))
        },
        ErrorCase {
            path: "/api/v1?dry_run=maybe",
            ..error_case("no such run", 400, reserve(cpus()))
        },
        ErrorCase { path: "/api/v1/transaction", ..error_case("no operations", 400, json!({})) },
        ErrorCase { path: "/no/such/path", ..error_case("no such path", 404, json!({})) },
    ]
}

/// Returns requests that conflict with the state: an agent with a 64 MB volume `v1` and another 64
/// MB of reserved disk.
fn conflicting_requests(agent: &str) -> Vec<ErrorCase> {
    let call = |kind: &str, resources: &[Value]| operator_call(agent, kind, resources);
    let disk = |amount| reserved("disk", amount);
    let resize = |kind: &str, member: &str, size: f64, part: Value| {
        let mut body = json!({"agent_id": {"value": agent}, "volume": volume("v1", size)});
        body[member] = part;
        json!({"type": kind, kind.to_lowercase(): body})
    };
    let grow = |size, by| resize("GROW_VOLUME", "addition", size, disk(by));
    let shrink = |size, by: f64| resize("SHRINK_VOLUME", "subtract", size, json!({"value": by}));
    let member = json!({"agent_id": agent, "type": "RESERVE",
                        "reserve": {"resources": [reserved("cpus", 1e6)]}});
    let valid = call("RESERVE_RESOURCES", &[reserved("cpus", 1.0)]);
    vec![
        error_case("too much", 409, call("RESERVE_RESOURCES", &[reserved("cpus", 1e6)])),
        error_case("not reserved", 409, call("UNRESERVE_RESOURCES", &[reserved("cpus", 1.0)])),
        error_case("under a volume", 409, call("UNRESERVE_RESOURCES", &[disk(128.0)])),
        error_case("no such disk", 409, call("CREATE_VOLUMES", &[volume("v9", 1e6)])),
        error_case("id in use", 400, call("CREATE_VOLUMES", &[volume("v1", 1.0)])),
        error_case("no such volume", 400, call("DESTROY_VOLUMES", &[volume("v9", 1.0)])),
        error_case("grow by too much", 409, grow(64.0, 1e6)),
        error_case("grow another size", 409, grow(63.0, 1.0)),
        error_case("shrink by too much", 400, shrink(64.0, 64.0)),
        error_case("shrink another size", 409, shrink(63.0, 1.0)),
        ErrorCase { headers: vec![("if-match", "999999")], ..error_case("moved", 412, valid) },
        ErrorCase {
            path: "/api/v1/transaction",
            ..error_case("a member", 409, json!({"operations": [member]}))
        },
    ]
}

#[tokio::test]
async fn u02_every_error_is_actionable() {
    let dev = DevCluster::start(1, 1);
    let agent = dev.agent_id(0).await;
    dev.call(0, "RESERVE_RESOURCES", &[reserved("disk", 128.0)]).await.expect("disk", 202, "");
    dev.call(0, "CREATE_VOLUMES", &[volume("v1", 64.0)]).await.expect("volume", 202, "");
    let unknown = operator_call("nobody-S9", "RESERVE_RESOURCES", &[reserved("cpus", 1.0)]);
    let unknown = error_case("an unknown agent", 400, unknown);
    let (invalid, conflicting) = (invalid_requests(&agent), conflicting_requests(&agent));
    assert!(invalid.len() + conflicting.len() >= 30);
    let index = dev.last_log_index().await;
    let mut failures = Vec::new();
    for (is_conflict, case) in invalid
        .into_iter()
        .chain([unknown])
        .map(|case| (false, case))
        .chain(conflicting.into_iter().map(|case| (true, case)))
    {
        if let Err(reason) = check(&dev, &agent, is_conflict, &case).await {
            failures.push(format!("{}: {reason}", case.name));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
    assert_eq!(dev.last_log_index().await, index, "a rejected request reached the log");
    dev.assert_no_errors();
}

async fn check(
    dev: &DevCluster,
    agent: &str,
    is_conflict: bool,
    case: &ErrorCase,
) -> Result<(), String> {
    let body = case.body.to_string();
    let mut headers = vec![("content-type", "application/json")];
    headers.extend(&case.headers);
    let plain = dev.request(Method::POST, case.path, &headers, &body).await;
    headers.push(("holdfast-errors", "json"));
    let response = dev.request(Method::POST, case.path, &headers, &body).await;
    let text = format!("{} {}", response.status, response.text);
    if (plain.status, response.status) != (case.status, case.status) {
        return Err(format!("{} and {text}, expected {}", plain.status, case.status));
    }
    if plain.text.trim_start().starts_with('{') || plain.text.is_empty() {
        return Err(format!("the plain form is '{}'", plain.text));
    }
    let error: Value = serde_json::from_str(&response.text).map_err(|e| format!("{e}: {text}"))?;
    let is_text = |key: &str| error[key].as_str().is_some_and(|text| !text.trim().is_empty());
    let is_nonempty = |key: &str| error[key].as_array().is_some_and(|list| !list.is_empty());
    for key in ["code", "message", "hint"] {
        if !is_text(key) || error[key].to_string().to_lowercase().contains("internal") {
            return Err(format!("'{key}' is empty or unhelpful: {text}"));
        }
    }
    if is_conflict && error["agent_id"] != agent {
        return Err(format!("does not name the agent: {text}"));
    }
    // An empty list is valid: it means that nothing is available or blocking.
    let has_lists = error["available"].is_array() && error["blocked_by"].is_array();
    if is_conflict && case.status == 409 && !(is_nonempty("wanted") && has_lists) {
        return Err(format!("lacks the quantities: {text}"));
    }
    Ok(())
}
