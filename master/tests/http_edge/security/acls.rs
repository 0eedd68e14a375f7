//! Tests replacing ACLs at runtime: who may do it, and that new ACLs apply on every master and to
//! open event streams.

use reqwest::Method;
use serde_json::{Value, json};

use crate::operator::events;
use crate::scheduler::EventStream;
use crate::support::calls::{HttpResponse, reservation, send};
use crate::support::{Agent, Cluster, client, until};

const INITIAL_ACLS: &str = r#"{
    "reserve_resources": [
        {"principals": {"values": ["ops", "agent"]}, "roles": {"type": "ANY"}},
        {"principals": {"type": "ANY"}, "roles": {"type": "NONE"}}],
    "manage_acls": [{"principals": {"values": ["ops"]}, "acls": {"type": "ANY"}}]}"#;

struct AuthConfig {
    _folder: tempfile::TempDir,
    flags: [String; 3],
}

impl AuthConfig {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("credentials");
        let entries = ["ops", "other", "agent"];
        let entries = entries.map(|name| json!({"principal": name, "secret": name}));
        std::fs::write(&file, json!({"credentials": entries}).to_string()).unwrap();
        let credentials = format!("--credentials={}", file.display());
        let acls = format!("--acls={INITIAL_ACLS}");
        let flags = [credentials, acls, "--authenticate-http-readwrite".to_owned()];
        Self { _folder: folder, flags }
    }
    fn flags(&self) -> Vec<&str> {
        self.flags.iter().map(String::as_str).collect()
    }
}

async fn request_as(
    address: &str,
    method: Method,
    path: &str,
    user: &str,
    body: &Value,
) -> HttpResponse {
    let request = client().request(method, format!("http://{address}{path}")).json(body);
    send(request.basic_auth(user, Some(user))).await
}

async fn is_allowed(address: &str, user: &str, query: &str) -> bool {
    let path = format!("/api/v1/acls/may?{query}");
    let response = request_as(address, Method::GET, &path, user, &Value::Null).await;
    assert_eq!(response.status, 200, "{}", response.text);
    response.json()["allowed"] == true
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_acls_is_authorized_and_applies_at_once() {
    let auth = AuthConfig::new();
    let cluster = Cluster::start(1, 1, &auth.flags()).await;
    let leader = cluster.leader().await;
    let agent = Agent::register_as(&leader, Some(("agent", "agent")), "a1", "cpus:8").await;
    let reserve = async |user: &str| {
        let call = reservation(&agent, 1.0).to_string().replace("\"ops\"", &format!("\"{user}\""));
        let call: Value = serde_json::from_str(&call).unwrap();
        request_as(&leader, Method::POST, "/api/v1", user, &call).await.status
    };
    assert_eq!((reserve("ops").await, reserve("other").await), (202, 403));
    assert!(is_allowed(&leader, "ops", "action=manage_acls").await);
    assert!(
        !is_allowed(&leader, "other", "action=manage_acls").await,
        "permissive gives no such right"
    );

    let new_acls = json!({
        "reserve_resources": [
            {"principals": {"values": ["other"]}, "roles": {"values": ["ads"]}},
            {"principals": {"type": "ANY"}, "roles": {"type": "NONE"}}],
        "manage_acls": [{"principals": {"values": ["other"]}, "acls": {"type": "ANY"}}]});
    let put = async |user: &str, query: &str, acls: &Value| {
        request_as(&leader, Method::PUT, &format!("/api/v1/acls{query}"), user, acls).await
    };
    assert_eq!(put("other", "", &new_acls).await.status, 403);
    assert_eq!(put("ops", "", &json!({"view_role": []})).await.status, 400);
    let locked_out = put("ops", "", &new_acls).await;
    assert_eq!(locked_out.status, 400);
    assert!(locked_out.text.contains("force=true"), "{}", locked_out.text);
    assert_eq!((reserve("ops").await, reserve("other").await), (202, 403), "nothing has changed");

    let forced = put("ops", "?force=true", &new_acls).await;
    assert_eq!(forced.status, 200, "{}", forced.text);
    assert_eq!((reserve("ops").await, reserve("other").await), (403, 202));
    assert!(is_allowed(&leader, "other", "action=reserve_resources&object=ads").await);
    assert!(!is_allowed(&leader, "other", "action=reserve_resources&object=web").await);
    assert!(
        !is_allowed(&leader, "other", "action=reserve_resources&object=ads&principal=ops").await
    );
    let stored =
        request_as(&leader, Method::GET, "/api/v1/acls", "other", &Value::Null).await.json();
    assert_eq!((&stored["source"], &stored["acls"]), (&json!("cluster"), &new_acls));

    assert_eq!(put("other", "", &Value::Null).await.status, 200);
    assert_eq!((reserve("ops").await, reserve("other").await), (202, 403), "back to --acls");
}

#[tokio::test(flavor = "multi_thread")]
async fn acls_apply_on_every_master() {
    let auth = AuthConfig::new();
    let cluster = Cluster::start(3, 3, &auth.flags()).await;
    let leader = cluster.leader().await;
    let closed = json!({"view_flags": [{"principals": {"type": "ANY"}, "flags": {"type": "NONE"}}],
        "manage_acls": [{"principals": {"values": ["ops"]}, "acls": {"type": "ANY"}}]});
    let response = request_as(&leader, Method::PUT, "/api/v1/acls", "ops", &closed).await;
    assert_eq!(response.status, 200, "{}", response.text);
    for address in &cluster.addresses {
        until("the ACLs apply on this master", async || {
            let flags = client().get(format!("http://{address}/flags"));
            send(flags).await.status == 403
        })
        .await;
    }
}

/// ACL changes apply to open streams, and to cached events that were encoded for other subscribers.
#[tokio::test(flavor = "multi_thread")]
async fn events_are_filtered_by_the_current_acls() {
    let auth = AuthConfig::new();
    let [credentials, _, authenticate] = &auth.flags;
    let cluster = Cluster::start(1, 1, &[credentials, authenticate]).await;
    let leader = cluster.leader().await;
    let agent = Agent::register_as(&leader, Some(("agent", "agent")), "a1", "cpus:8").await;
    let subscribe = async |user: &str, after: &str| {
        let query = format!("?holdfast_events=true&after={after}");
        EventStream::from_request(events::request(&leader, &query).basic_auth(user, Some(user)))
            .await
    };
    // Lets only `name` view the role `ads`, then reserves for `ads` and `web`.
    let grant_view_to = async |name: &str| {
        let acls = json!({
            "view_roles": [{"principals": {"values": [name]}, "roles": {"type": "ANY"}},
                {"principals": {"type": "ANY"}, "roles": {"values": ["web"]}},
                {"principals": {"type": "ANY"}, "roles": {"type": "NONE"}}],
            "manage_acls": [{"principals": {"values": ["ops"]}, "acls": {"type": "ANY"}}]});
        assert_eq!(
            request_as(&leader, Method::PUT, "/api/v1/acls", "ops", &acls).await.status,
            200
        );
        for role in ["\"ads\"", "\"web\""] {
            let call = reservation(&agent, 1.0).to_string().replace("\"ads\"", role);
            let call: Value = serde_json::from_str(&call).unwrap();
            assert_eq!(
                request_as(&leader, Method::POST, "/api/v1", "ops", &call).await.status,
                202
            );
        }
    };
    let sees_ads = async |stream: &mut EventStream| {
        let mut received = String::new();
        while !received.contains("\"web\"") {
            received += &events::next(stream, &["RESERVATION_UPDATED"]).await.to_string();
        }
        received.contains("\"ads\"")
    };

    let (mut ops, mut other) = (subscribe("ops", "now").await, subscribe("other", "now").await);
    let first_cursor = other.event().await.unwrap()["place"].as_str().unwrap().to_owned();
    grant_view_to("ops").await;
    assert_eq!((sees_ads(&mut ops).await, sees_ads(&mut other).await), (true, false));
    grant_view_to("other").await;
    assert_eq!((sees_ads(&mut ops).await, sees_ads(&mut other).await), (false, true));
    for (user, can_view) in [("ops", false), ("other", true)] {
        let mut again = subscribe(user, &first_cursor).await;
        assert_eq!(again.event().await.unwrap()["type"], "SUBSCRIBED");
        assert_eq!(again.event().await.unwrap()["type"], "HEARTBEAT", "at once, and before all");
        assert_eq!(sees_ads(&mut again).await, can_view, "{user}, from the beginning");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_needs_credentials_if_either_realm_does() {
    for flag in ["--authenticate-http-readonly", "--authenticate-http-readwrite"] {
        let auth = AuthConfig::new();
        let cluster = Cluster::start(1, 1, &[&auth.flags[0], flag]).await;
        let url = format!("http://{}/api/v1/snapshot", cluster.addresses[0]);
        assert_eq!(send(client().get(&url)).await.status, 401, "{flag}");
        // `Cluster::leader` sends no credentials, so wait for the election here.
        let save = || send(client().get(&url).basic_auth("ops", Some("ops")));
        until("a backup is served", async || save().await.status == 200).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_needs_the_right_to_view_all_that_it_holds() {
    let auth = AuthConfig::new();
    let cluster = Cluster::start(1, 1, &auth.flags()).await;
    let leader = cluster.leader().await;
    let call =
        async |method, path, body: Value| request_as(&leader, method, path, "ops", &body).await;
    let save_without = async |action: &str, key: &str, objects: Value| {
        let mut acls: Value = serde_json::from_str(INITIAL_ACLS).unwrap();
        acls[action] = json!([{"principals": {"type": "NONE"}, key: objects}]);
        assert_eq!(call(Method::PUT, "/api/v1/acls", acls).await.status, 200);
        let saved = call(Method::GET, "/api/v1/snapshot", Value::Null).await;
        assert!(saved.status == 200 || saved.text.contains(action), "{}", saved.text);
        saved.status
    };
    let one = || json!({"values": ["db"]});
    assert_eq!(save_without("view_roles", "roles", one()).await, 403);
    assert_eq!(save_without("view_flags", "flags", json!({"type": "ANY"})).await, 403);
    assert_eq!(save_without("view_tasks", "users", one()).await, 200, "there are no tasks");

    let service = json!({"name": "db", "role": "db", "command": "true", "resources": {"cpus": 1}});
    assert_eq!(call(Method::POST, "/api/v1/services", service).await.status, 200);
    for action in ["view_frameworks", "view_tasks", "view_executors"] {
        assert_eq!(save_without(action, "users", one()).await, 403, "{action}");
    }
    assert_eq!(save_without("get_quotas", "roles", one()).await, 200, "there are no quotas");
    assert_eq!(send(client().get(format!("http://{leader}/api/v1/services"))).await.status, 401);
}
