//! Tests authorization of mutating calls on every endpoint, of DESTROY by the stored creator, and
//! of reads.

use reqwest::RequestBuilder;
use serde_json::{Value, json};

use crate::support::calls::{HttpResponse, form_body, reserved_cpus, send, static_disk, volume};
use crate::support::{Agent, Cluster, client, get, json, until};

/// `ops` may do everything for `ads`, and `other` everything for `web`. Other clients may change
/// nothing.
const ACLS: &str = r#"{
    "register_agents": [{"principals": {"values": ["agent"]}, "agents": {"type": "ANY"}}],
    "reserve_resources": [
        {"principals": {"values": ["agent"]}, "roles": {"type": "ANY"}},
        {"principals": {"values": ["ops"]}, "roles": {"values": ["ads"]}},
        {"principals": {"values": ["other"]}, "roles": {"values": ["web"]}},
        {"principals": {"type": "ANY"}, "roles": {"type": "NONE"}}],
    "unreserve_resources": [
        {"principals": {"values": ["ops"]}, "reserver_principals": {"values": ["ops"]}},
        {"principals": {"values": ["other"]}, "reserver_principals": {"values": ["other"]}},
        {"principals": {"type": "ANY"}, "reserver_principals": {"type": "NONE"}}],
    "create_volumes": [
        {"principals": {"values": ["ops"]}, "roles": {"values": ["ads"]}},
        {"principals": {"values": ["other"]}, "roles": {"values": ["web"]}},
        {"principals": {"type": "ANY"}, "roles": {"type": "NONE"}}],
    "destroy_volumes": [
        {"principals": {"values": ["ops"]}, "creator_principals": {"values": ["ops"]}},
        {"principals": {"values": ["other"]}, "creator_principals": {"values": ["other"]}},
        {"principals": {"type": "ANY"}, "creator_principals": {"type": "NONE"}}],
    "resize_volumes": [
        {"principals": {"values": ["ops"]}, "roles": {"values": ["ads"]}},
        {"principals": {"values": ["other"]}, "roles": {"values": ["web"]}},
        {"principals": {"type": "ANY"}, "roles": {"type": "NONE"}}],
    "view_roles": [
        {"principals": {"values": ["ops"]}, "roles": {"type": "ANY"}},
        {"principals": {"values": ["denied"]}, "roles": {"values": ["web"]}},
        {"principals": {"type": "ANY"}, "roles": {"type": "NONE"}}],
    "deactivate_agents": [{"principals": {"values": ["denied"]}, "agents": {"type": "NONE"}}],
    "view_flags": [
        {"principals": {"values": ["ops"]}, "flags": {"type": "ANY"}},
        {"principals": {"type": "ANY"}, "flags": {"type": "NONE"}}],
    "get_endpoints": [{"principals": {"type": "ANY"}, "paths": {"type": "NONE"}}]}"#;

/// Starts a cluster that authenticates mutating calls. Reads are anonymous.
pub(crate) async fn secured_cluster() -> (Cluster, String, Agent) {
    secured_cluster_with(&[]).await
}

/// Like `secured_cluster`, with extra flags.
pub(crate) async fn secured_cluster_with(extra_flags: &[&str]) -> (Cluster, String, Agent) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("credentials");
    let entries =
        ["ops", "other", "denied", "agent"].map(|name| json!({"principal": name, "secret": name}));
    std::fs::write(&file, json!({"credentials": entries}).to_string()).unwrap();
    let credentials = format!("--credentials={}", file.display());
    let acls = format!("--acls={ACLS}");
    let flags = [credentials.as_str(), acls.as_str(), "--authenticate-http-readwrite"];
    let cluster = Cluster::start(1, 1, &[&flags, extra_flags].concat()).await;
    let leader = cluster.leader().await;
    let resources = "cpus:8;disk(ads):1000;disk(web):1000";
    let agent = Agent::register_as(&leader, Some(("agent", "agent")), "a1", resources).await;
    until_bound(&leader, "agent").await;
    (cluster, leader, agent)
}

/// Waits until the only agent is bound to its principal. A new cluster does that after its feature
/// level has risen, and the log entry would look like the trace of a denied call.
pub(crate) async fn until_bound(leader: &str, principal: &str) {
    until("the agent's principal", async || {
        let request = client().get(format!("http://{leader}/api/v1/agents"));
        let agents = send(request.basic_auth(principal, Some(principal))).await.json();
        agents[0]["principal"] == principal
    })
    .await;
}

/// As in Mesos, an agent with static reservations needs the reserve permission for each of their
/// roles, and for `*` if it also has unreserved resources. `ops` has it only for `ads`. A rejected
/// registration leaves no state.
#[tokio::test(flavor = "multi_thread")]
async fn agents_need_permissions_to_register() {
    let (_cluster, leader, _agent) = secured_cluster().await;
    for (principal, resources, is_admitted) in [
        ("ops", "cpus:1", true),
        ("ops", "cpus(ads):1", true),
        ("ops", "cpus(ads):1;mem:1", false),
        ("denied", "cpus(ads):1", false),
    ] {
        let name = format!("{principal}-{}", resources.len());
        let credential = Some((principal, principal));
        let registered = Agent::try_register_as(&leader, credential, &name, resources).await;
        let rejection = registered.err().map(|status| status.code());
        let expected = (!is_admitted).then_some(tonic::Code::PermissionDenied);
        assert_eq!(rejection, expected, "{principal} {resources}");
    }
    let agents = json(&leader, "/api/v1/agents").await.unwrap();
    assert_eq!(agents.as_array().unwrap().len(), 3);
}

/// Builds an `Offer.Operation` of this kind.
fn operation(kind: &str) -> Value {
    match kind {
        "RESERVE" => {
            json!({"type": kind, "reserve": {"resources": [reserved_cpus("ads", 1.0)]}})
        }
        "UNRESERVE" => {
            json!({"type": kind, "unreserve": {"resources": [reserved_cpus("ads", 1.0)]}})
        }
        "CREATE" => json!({"type": kind, "create": {"volumes": [volume("ads", "v1", 100.0)]}}),
        "DESTROY" => json!({"type": kind, "destroy": {"volumes": [volume("ads", "v1", 100.0)]}}),
        "GROW_VOLUME" => json!({"type": kind, "grow_volume":
            {"volume": volume("ads", "v1", 100.0), "addition": static_disk("ads", 50.0)}}),
        "SHRINK_VOLUME" => json!({"type": kind, "shrink_volume":
            {"volume": volume("ads", "v1", 150.0), "subtract": {"value": 50.0}}}),
        other => panic!("{other}"),
    }
}

/// Builds every request that can carry `operation`: `/api/v1`, the unversioned endpoint, a
/// transaction, dry runs, and a call with an idempotency key.
pub(crate) fn request_variants(
    leader: &str,
    agent_id: &str,
    operation: &Value,
) -> Vec<(&'static str, RequestBuilder)> {
    let kind = operation["type"].as_str().unwrap();
    let (call, member, endpoint) = match kind {
        "RESERVE" => ("RESERVE_RESOURCES", "reserve", Some(("reserve", "resources"))),
        "UNRESERVE" => ("UNRESERVE_RESOURCES", "unreserve", Some(("unreserve", "resources"))),
        "CREATE" => ("CREATE_VOLUMES", "create", Some(("create-volumes", "volumes"))),
        "DESTROY" => ("DESTROY_VOLUMES", "destroy", Some(("destroy-volumes", "volumes"))),
        "GROW_VOLUME" => ("GROW_VOLUME", "grow_volume", None),
        "SHRINK_VOLUME" => ("SHRINK_VOLUME", "shrink_volume", None),
        other => panic!("{other}"),
    };
    let mut arguments = operation[member].clone();
    arguments["agent_id"] = json!({"value": agent_id});
    let v1 = json!({"type": call, call.to_lowercase(): arguments});
    let mut first = operation.clone();
    first["agent_id"] = json!(agent_id);
    let transaction = json!({"operations": [first]});
    let post = |path: &str| client().post(format!("http://{leader}{path}"));
    let mut variants = vec![
        ("dry run", post("/api/v1?dry_run=true").json(&v1)),
        ("transaction, dry run", post("/api/v1/transaction?dry_run=true").json(&transaction)),
        ("key", post("/api/v1").json(&v1).header("Idempotency-Key", "k")),
        ("transaction", post("/api/v1/transaction").json(&transaction)),
    ];
    if let Some((path, field)) = endpoint {
        let list = operation[member][field].to_string();
        let body = form_body(&[("slaveId", agent_id), (field, list.as_str())]);
        variants.push(("endpoint", post(&format!("/{path}")).body(body)));
    }
    // Wait for the checkpoint, so that no log entry follows the response.
    variants.push(("v1", post("/api/v1?wait=checkpointed").json(&v1)));
    variants
}

async fn state(leader: &str, agent: &Agent) -> (Value, Value) {
    let server = json(leader, "/api/v1/server").await.unwrap();
    let call = json!({"type": "GET_AGENTS"});
    let request = client().post(format!("http://{leader}/api/v1")).json(&call);
    let agents = send(request.basic_auth("ops", Some("ops"))).await.json();
    assert!(agents.to_string().contains(agent.id.as_str()), "{agents}");
    (agents, server["last_log"].clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn z01_every_endpoint_authorizes_and_denial_leaves_no_trace() {
    let (_cluster, leader, agent) = secured_cluster().await;
    let id = agent.id.as_str();
    for kind in ["RESERVE", "UNRESERVE", "CREATE", "GROW_VOLUME", "SHRINK_VOLUME", "DESTROY"] {
        let operation = operation(kind);
        let before = state(&leader, &agent).await;
        for principal in ["denied", "other"] {
            // Validation requires RESERVE and CREATE to carry the caller's principal.
            let rewritten = operation.to_string().replace("\"ops\"", &format!("\"{principal}\""));
            let attempt: Value = match kind {
                "RESERVE" | "CREATE" => serde_json::from_str(&rewritten).unwrap(),
                _ => operation.clone(),
            };
            for (variant, request) in request_variants(&leader, id, &attempt) {
                let response = send(request.basic_auth(principal, Some(principal))).await;
                assert_eq!(response.status, 403, "{kind} {principal} {variant}: {}", response.text);
                assert!(response.text.contains("may not"), "{}", response.text);
            }
        }
        for (variant, request) in request_variants(&leader, id, &operation) {
            assert_eq!(send(request).await.status, 401, "{kind} nobody {variant}");
        }
        assert_eq!(state(&leader, &agent).await, before, "{kind} left a trace");
        let (_, v1) = request_variants(&leader, id, &operation).pop().unwrap();
        let allowed = send(v1.basic_auth("ops", Some("ops"))).await;
        assert_eq!(allowed.status, 202, "{kind}: {}", allowed.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn destroy_is_authorized_by_the_stored_creator() {
    let (_cluster, leader, agent) = secured_cluster().await;
    let id = agent.id.as_str();
    let send_as = |principal: &'static str, operation: &Value| {
        let (_, v1) = request_variants(&leader, id, operation).pop().unwrap();
        send(v1.basic_auth(principal, Some(principal)))
    };
    assert_eq!(send_as("ops", &operation("CREATE")).await.status, 202);
    let forged = operation("DESTROY").to_string().replace("\"ops\"", "\"other\"");
    let forged: Value = serde_json::from_str(&forged).unwrap();
    let denied = send_as("other", &forged).await;
    assert_eq!(denied.status, 403, "{}", denied.text);
    assert!(!denied.text.contains("ops"), "the error leaks the creator: {}", denied.text);
    assert_eq!(send_as("ops", &forged).await.status, 202, "the stored creator decides");
    let gone = send_as("other", &forged).await;
    assert_eq!(gone.status, 400, "the volume must not be found: {}", gone.text);
}

/// The error gives the index of the forbidden operation.
#[tokio::test(flavor = "multi_thread")]
async fn one_forbidden_operation_forbids_its_transaction() {
    let (_cluster, leader, agent) = secured_cluster().await;
    let mut operations = vec![operation("RESERVE"), operation("CREATE")];
    operations.push(json!({"type": "CREATE",
        "create": {"volumes": [volume("web", "v2", 10.0)]}}));
    for operation in &mut operations {
        operation["agent_id"] = json!(agent.id.as_str());
    }
    let before = state(&leader, &agent).await;
    let request = client()
        .post(format!("http://{leader}/api/v1/transaction"))
        .json(&json!({"operations": operations}))
        .header("Holdfast-Errors", "json")
        .basic_auth("ops", Some("ops"));
    let response = send(request).await;
    assert_eq!(response.status, 403, "{}", response.text);
    let report = response.json();
    assert_eq!((&report["code"], &report["index"]), (&json!("PermissionDenied"), &json!(2)));
    assert_eq!(state(&leader, &agent).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn z03_secrets_of_unseen_roles_leak_nowhere() {
    let (_cluster, leader, agent) = secured_cluster().await;
    let secret =
        json!({"type": "CREATE", "create": {"volumes": [volume("ads", "topsecret", 77.0)]}});
    let (_, v1) = request_variants(&leader, agent.id.as_str(), &secret).pop().unwrap();
    let accepted = send(v1.basic_auth("ops", Some("ops"))).await;
    assert_eq!(accepted.status, 202, "{}", accepted.text);
    let operation_id = accepted.header("holdfast-operation-id").unwrap().to_owned();
    let assert_hidden = |what: &str, text: &str| {
        for word in ["topsecret", "\"ads\"", "(ads)"] {
            assert!(!text.contains(word), "{what} leaks {word}: {text}");
        }
    };
    for path in [
        "/slaves",
        "/state",
        "/roles",
        "/api/v1/agents",
        "/api/v1/operations",
        "/api/v1/reservations",
        "/api/v1/volumes",
    ] {
        let (status, text) = get(&leader, path).await.unwrap();
        assert_eq!(status, 200, "{path}: {text}");
        assert_hidden(path, &text);
    }
    let one = get(&leader, &format!("/api/v1/operations/{operation_id}")).await.unwrap();
    assert_eq!(one.0, 404);
    assert_hidden("the operation", &one.1);
    for kind in ["GET_AGENTS", "GET_STATE", "GET_OPERATIONS", "GET_ROLES", "GET_VERSION"] {
        let read_as = |principal: &'static str| {
            let request = client().post(format!("http://{leader}/api/v1"));
            send(request.json(&json!({"type": kind})).basic_auth(principal, Some(principal)))
        };
        let response = read_as("denied").await;
        assert_eq!(response.status, 200);
        assert_hidden(kind, &response.text);
        let unfiltered = read_as("ops").await;
        let is_secret = ["GET_AGENTS", "GET_STATE", "GET_ROLES"].contains(&kind);
        assert!(!is_secret || unfiltered.text.contains("\"ads\""), "{kind}: {}", unfiltered.text);
    }
    // Totals still include the resources of hidden roles.
    let slaves = json(&leader, "/slaves").await.unwrap();
    assert_eq!(slaves["slaves"][0]["resources"]["disk"], 2000.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_desired_state_needs_the_permissions_of_its_operations() {
    let (_cluster, leader, agent) = secured_cluster().await;
    let create = json!({"type": "CREATE_VOLUMES", "create_volumes": {
        "agent_id": {"value": agent.id.as_str()}, "volumes": [{
            "name": "disk", "type": "SCALAR", "scalar": {"value": 64}, "role": "web",
            "disk": {"persistence": {"id": "v", "principal": "other"},
                "volume": {"container_path": "v", "mode": "RW"}}}]}});
    assert_eq!(call_as(&leader, "other", &create).await.status, 202);
    for (name, file, status) in [
        ("denied", "volumes: [{id: v, role: ads, absent: true}]", 403),
        ("denied", "volumes: [{id: v, role: web, size: 64}]", 200),
        ("ops", "volumes: [{id: v, role: web, size: 96}]", 403),
        ("ops", "volumes: [{id: v, role: web, size: 64, protected: true}]", 403),
        ("ops", "volumes: [{id: v, role: web, absent: true}]", 403),
        ("ops", "reservations: [{name: r, role: web, resources: {cpus: 1}}]", 403),
        ("ops", "reservations: [{name: r, role: ads, resources: {cpus: 1}}]", 200),
    ] {
        for dry_run in [true, false] {
            let url =
                format!("http://{leader}/api/v1/apply?allow_data_loss=true&dry_run={dry_run}");
            let request = client().post(url).body(file).basic_auth(name, Some(name));
            assert_eq!(send(request).await.status, status, "{name}: {file}");
        }
    }
}

/// Posts an operator call as `principal`.
async fn call_as(leader: &str, principal: &'static str, body: &Value) -> HttpResponse {
    let request = client().post(format!("http://{leader}/api/v1")).json(body);
    send(request.basic_auth(principal, Some(principal))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn flags_and_metrics_are_authorized() {
    let (_cluster, leader, _agent) = secured_cluster().await;
    for path in ["/flags", "/metrics", "/metrics/snapshot"] {
        let (status, text) = get(&leader, path).await.unwrap();
        assert_eq!(status, 403, "{path}");
        assert!(text.starts_with("403 Forbidden"), "{text}");
    }
    let state = json(&leader, "/state").await.unwrap();
    assert!(state.get("flags").is_none());
    let flags = json!({"type": "GET_FLAGS"});
    assert_eq!(call_as(&leader, "denied", &flags).await.status, 403);
    let allowed = call_as(&leader, "ops", &flags).await;
    assert!(allowed.text.contains("register_agents"), "{}", allowed.text);
    // Mesos does not authorize GET_METRICS.
    assert_eq!(call_as(&leader, "denied", &json!({"type": "GET_METRICS"})).await.status, 200);
}
