//! Tests clients of each release that read, edit and apply a service.

use schema::{released, routes};
use serde_json::{Value, from_value, json};

use crate::support::calls::send;
use crate::support::{Cluster, client, json};

const PATH: &str = "/api/v1/services";
const PLAIN: &str = "\
name: db
role: db
command: sleep 600
resources: {cpus: 1}
volumes: [{name: data, size: 16MiB}]
";
const NEWER: &str = "\
instances: 3
env: {KEY: {secret: key}}
ports: {main: 5432}
ready: {tcp: main}
backup: {to: /mnt/backups, password: {secret: key}}
members: {join: ./join, leave: ./leave}
primary: {command: ./is-primary}
replicated: true
";

#[tokio::test(flavor = "multi_thread")]
async fn old_clients_need_consent_to_remove_keys_that_guard_data() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, master::keyring::generate()).unwrap();
    let cluster = Cluster::start(1, 1, &["--secrets-key", key.path().to_str().unwrap()]).await;
    let leader = cluster.leader().await;
    let post = async |path: &str, body: &str, status: u16| {
        let request = client().post(format!("http://{leader}{path}")).body(body.to_owned());
        let response = send(request.header("content-type", "application/json")).await;
        assert_eq!(response.status, status, "{body}: {}", response.text);
        response.text
    };
    let status = async || json(&leader, "/api/v1/services/db").await.unwrap();
    let stored = async || status().await["definition"].take();
    post("/api/v1/secrets", r#"{"name":"key","role":"db","value_base64":"eA=="}"#, 200).await;
    post(PATH, &format!("{PLAIN}{NEWER}"), 200).await;

    let mut expected = stored().await;
    expected["instances"] = json!(1);
    let mut current = from_value::<schema::ServiceStatus>(status().await).unwrap().definition;
    current.instances = Some(1);
    let apply = routes::apply_service(&current);
    post(&apply.path, &apply.body.unwrap(), 200).await;
    assert_eq!(stored().await, expected);

    let extended: released::ExtendedDefinition = from_value(expected.clone()).unwrap();
    assert!(post(PATH, &json!(extended).to_string(), 200).await.contains("unchanged"));
    let old = released::routes::apply_service(&extended.base);
    let old_body = old.body.unwrap();
    let refusal = post(&old.path, &old_body, 400).await;
    assert!(refusal.contains("'members', 'primary', 'replicated', which"), "{refusal}");
    let basic: released::basic::ServiceDefinition = from_value(expected.clone()).unwrap();
    let refusal = post(PATH, &json!(basic).to_string(), 400).await;
    assert!(refusal.contains("'backup', 'env_from', 'members', 'port_numbers'"), "{refusal}");
    assert_eq!(stored().await, expected);

    // The current type, a file, and JSON with another key of 0.4.0 remove keys on purpose.
    current.members = None;
    for (path, body) in [
        ("/api/v1/services?allow_data_loss=true", &*old_body),
        (&*apply.path, &*old_body),
        (PATH, PLAIN),
        (PATH, &*json!(current).to_string()),
    ] {
        post(PATH, &expected.to_string(), 200).await;
        post(path, body, 200).await;
        assert_eq!(stored().await["members"], Value::Null, "{body}");
    }

    post(PATH, &format!("{PLAIN}ready: {{command: 'true'}}\nmin_ready: 5s\n"), 200).await;
    let mut edited = stored().await;
    edited.as_object_mut().unwrap().remove("min_ready").unwrap();
    post(PATH, &edited.to_string(), 200).await;
    assert_eq!(stored().await, edited);
}
