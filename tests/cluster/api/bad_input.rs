//! Checks that invalid input gets the right status and message, changes nothing and crashes no
//! process.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster, operator_call, reserved, volume};

const JSON: &str = "application/json";
const FORM: &str = "application/x-www-form-urlencoded";

struct Case {
    name: &'static str,
    method: Method,
    path: &'static str,
    content_type: Option<&'static str>,
    body: Vec<u8>,
    status: u16,
    message: &'static str,
}

fn v1(name: &'static str, body: impl ToString, status: u16, message: &'static str) -> Case {
    Case {
        name,
        method: Method::POST,
        path: "/api/v1",
        content_type: Some(JSON),
        body: body.to_string().into_bytes(),
        status,
        message,
    }
}

fn cases(agent: &str) -> Vec<Case> {
    let call = |kind: &str, resources: &[Value]| operator_call(agent, kind, resources);
    let reserve = |resource: Value| call("RESERVE_RESOURCES", &[resource]);
    let with_field = |path: &[&str], value: Value| {
        let mut resource = reserved("cpus", 1.0);
        let (last, parents) = path.split_last().unwrap();
        let mut node = &mut resource["reservations"][0];
        for key in parents {
            node = &mut node[*key];
        }
        node[*last] = value;
        resource
    };
    let mut nameless = reserved("cpus", 1.0);
    nameless.as_object_mut().unwrap().remove("name");
    let unknown_agent = operator_call("nobody-S9", "RESERVE_RESOURCES", &[reserved("cpus", 1.0)]);
    let unreserved = json!({"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}});
    let mut unreserved_volume = volume("v9", 1.0);
    unreserved_volume.as_object_mut().unwrap().remove("reservations");
    let form = |name, path, body: String, message| Case {
        content_type: Some(FORM),
        path,
        ..v1(name, body, 400, message)
    };
    let mut cases = vec![
        v1("broken JSON", "{\"type\":", 400, "JSON"),
        v1("no object", "[]", 400, ""),
        v1("empty body", "", 400, ""),
        v1("no type", "{}", 400, "Expecting 'type' to be present"),
        v1("unknown type", json!({"type": "MAKE_COFFEE"}), 400, "Expecting 'type'"),
        v1("no member", json!({"type": "RESERVE_RESOURCES"}), 400, "reserve_resources"),
        v1("missing field", reserve(nameless), 400, "name"),
        v1("unknown agent", unknown_agent, 400, "No agent found with specified ID"),
        v1("reserve what is no reservation", reserve(unreserved), 400, "Invalid RESERVE operation"),
        v1("empty list", call("RESERVE_RESOURCES", &[]), 400, ""),
        v1("role *", reserve(with_field(&["role"], json!("*"))), 400, ""),
        v1("role with a blank", reserve(with_field(&["role"], json!("a b"))), 400, ""),
        v1("role ..", reserve(with_field(&["role"], json!(".."))), 400, ""),
        v1("negative", reserve(reserved("cpus", -1.0)), 400, ""),
        v1("too much", reserve(reserved("cpus", 1e6)), 409, ""),
        v1("unreserved volume", call("CREATE_VOLUMES", &[unreserved_volume]), 400, ""),
        v1("volume on nothing", call("CREATE_VOLUMES", &[volume("v9", 1.0)]), 409, ""),
        v1("volume id with a slash", call("CREATE_VOLUMES", &[volume("a/b", 1.0)]), 400, ""),
        v1("unknown volume", call("DESTROY_VOLUMES", &[volume("v9", 1.0)]), 400, "not found"),
        v1("nothing to give back", call("UNRESERVE_RESOURCES", &[reserved("cpus", 1.0)]), 409, ""),
        form("no agent", "/reserve", "resources=[]".into(), "slaveId"),
        form("no resources", "/master/reserve", format!("slaveId={agent}"), "resources"),
        form("no JSON", "/unreserve", format!("slaveId={agent}&resources=%7B"), ""),
        form("no volumes", "/create-volumes", format!("slaveId={agent}"), "volumes"),
    ];
    let valid = call("RESERVE_RESOURCES", &[reserved("cpus", 1.0)]);
    cases.extend([
        Case {
            content_type: Some("text/plain"),
            ..v1("content type", &valid, 415, "Content-Type")
        },
        Case { content_type: None, ..v1("no content type", &valid, 400, "Content-Type") },
        Case { method: Method::PUT, ..v1("method", &valid, 405, "405 Method Not Allowed") },
        Case { path: "/no/such/path", ..v1("path", &valid, 404, "") },
        Case { body: vec![b' '; (8 << 20) + 1], ..v1("8 MiB and a byte", "", 413, "") },
        Case {
            content_type: Some("application/x-protobuf"),
            ..v1("no protobuf", "\u{7f}\u{7f}\u{7f}", 400, "")
        },
    ]);
    cases
}

/// Sends the request and returns its status and body. Retries on 503, which is unrelated to the
/// input.
async fn send(request: &reqwest::RequestBuilder) -> (u16, String) {
    crate::support::wait::until("an answer", DEADLINE, async || {
        let request = request.try_clone().expect("the body is in memory");
        let response = request.send().await.map_err(|error| error.to_string())?;
        let status = response.status().as_u16();
        let text = response.text().await.map_err(|error| error.to_string())?;
        if status == 503 { Err(text) } else { Ok((status, text)) }
    })
    .await
    .unwrap()
}

#[tokio::test]
async fn bad_input_is_rejected_and_changes_nothing() {
    let dev = DevCluster::start(1, 1);
    let address = dev.leader_address().await;
    let agent = dev.agent_id(0).await;
    let http = reqwest::Client::builder().no_proxy().timeout(DEADLINE).build().unwrap();
    let before = dev.slave(0).await;
    let mut failures = Vec::new();
    for case in cases(&agent) {
        let mut request =
            http.request(case.method, format!("http://{address}{}", case.path)).body(case.body);
        if let Some(content_type) = case.content_type {
            request = request.header("content-type", content_type);
        }
        let (status, text) = send(&request).await;
        if status != case.status || !text.contains(case.message) {
            failures.push(format!(
                "{}: {status} '{text}', expected {} with '{}'",
                case.name, case.status, case.message
            ));
        }
    }
    let request = http.post(format!("http://{address}/api/v1"));
    let request = request.header("content-type", JSON).header("accept", "text/html");
    let (status, text) = send(&request.body(r#"{"type":"GET_HEALTH"}"#)).await;
    assert_eq!(status, 406, "{text}");

    assert!(failures.is_empty(), "{failures:#?}");
    let after = dev.slave(0).await;
    assert_eq!(after["resources"], before["resources"]);
    assert_eq!(after["reserved_resources_full"], before["reserved_resources_full"]);
    assert_eq!(after["resource_version"], before["resource_version"]);
    for member in dev.cluster.members() {
        assert!(dev.cluster.is_alive(member), "{}", dev.cluster.name(member));
    }
    dev.assert_no_errors();
}
