//! Tests task groups as Marathon and the DC/OS SDK define them.

use std::fs;

use serde_json::json;

use super::fetcher::WebServer;
use super::registry::Registry;
use super::support::{
    Isolated, default_executor, sandbox_volume, task, until_exists, with_image, with_volumes,
};

#[tokio::test]
#[ignore = "system: needs root and a registry"]
async fn a_pod_with_a_shared_parent_volume_a_tmp_volume_and_an_http_uri_runs() {
    let registry = Registry::start();
    let image = registry.push_busybox("sidecar:1", &[]);
    let mut agent = Isolated::start(&["--isolation=auto", &registry.flag()]).await;
    let server = WebServer::start();
    let scratch = format!("/tmp/holdfast-pod-{}", std::process::id());
    let volumes = |shared: &str| {
        [sandbox_volume(shared, "PARENT", "shared"), sandbox_volume("/tmp", "SELF", "tmp")]
    };
    let line = format!(
        "cp app/version {scratch} && cp {scratch} shared/new && mv shared/new shared/version"
    );
    let mut producer = with_volumes(task("producer", &line, 32.0), &volumes("shared"));
    producer["command"]["uris"] = json!([{"value": server.url("/app.tgz")}]);
    let line = format!("{}; cat /shared/version; ls /tmp", until_exists("/shared/version"));
    let consumer =
        with_volumes(with_image(task("consumer", &line, 32.0), &image), &volumes("/shared"));
    let mut tasks = vec![producer, consumer];
    tasks.iter_mut().for_each(|task| task["command"]["user"] = json!("nobody"));
    agent.run_group(default_executor("pod"), tasks).await;
    for id in ["producer", "consumer"] {
        let status = agent.ended(id).await;
        assert_eq!(status["state"], "TASK_FINISHED", "{status}");
    }

    let read = |path: &str| fs::read_to_string(agent.sandbox("pod").join(path)).unwrap();
    assert_eq!(read("tasks/consumer/stdout"), "1.4\n");
    assert_eq!(read(&format!("tasks/producer{scratch}")), "1.4\n");
    assert!(!fs::exists(&scratch).unwrap(), "the host's /tmp is hidden");
}
