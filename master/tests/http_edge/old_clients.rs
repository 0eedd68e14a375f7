//! Tests a client of release 0.2.0 that reads, edits and applies a service with newer keys.

use serde_json::{Value, json};

use crate::support::calls::send;
use crate::support::{Cluster, client, json};

#[tokio::test(flavor = "multi_thread")]
async fn an_old_client_removes_backups_only_with_consent() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, master::keyring::generate()).unwrap();
    let cluster = Cluster::start(1, 1, &["--secrets-key", key.path().to_str().unwrap()]).await;
    let leader = cluster.leader().await;
    let post = async |path: &str, body: &str, status: u16| {
        let request = client().post(format!("http://{leader}/api/v1/{path}")).body(body.to_owned());
        let response = send(request.header("content-type", "application/json")).await;
        assert_eq!(response.status, status, "{body}: {}", response.text);
        response.text
    };
    let stored = async || json(&leader, "/api/v1/services/db").await.unwrap()["definition"].take();
    post("secrets", r#"{"name":"key","role":"db","value_base64":"eA=="}"#, 200).await;
    let plain = "name: db\nrole: db\ncommand: sleep 600\nresources: {cpus: 1}\n\
                 volumes: [{name: data, size: 16MiB}]\n";
    let newer = format!("{plain}env: {{KEY: {{secret: key}}}}\nports: {{main: 5432}}\n");
    let full = format!("{newer}backup: {{to: /mnt/backups, password: {{secret: key}}}}\n");
    post("services", &full, 200).await;

    let before = stored().await;
    let read = serde_json::from_value(before.clone()).unwrap();
    let edited = json!(schema::basic::ServiceDefinition { instances: Some(2), ..read }).to_string();
    let refusal = post("services", &edited, 400).await;
    assert!(refusal.contains("'backup', 'env_from', 'port_numbers'"), "{refusal}");
    assert_eq!(stored().await, before);

    // A file, and JSON with a newer key, do not come from an old client's types.
    let mut deliberate = before;
    deliberate.as_object_mut().unwrap().remove("backup");
    for (path, body) in [
        ("services?allow_data_loss=true", &*edited),
        ("services", plain),
        ("services", &deliberate.to_string()),
    ] {
        post("services", &full, 200).await;
        post(path, body, 200).await;
        assert_eq!(stored().await["backup"], Value::Null, "{body}");
    }

    // Programs of 0.3.0 remove the other keys with this request.
    let response = post("services", &edited, 200).await;
    assert!(response.contains("env") && response.contains("5432"), "{response}");
}
