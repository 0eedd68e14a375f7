//! Tests task groups as Marathon and the DC/OS SDK define them.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use serde_json::json;

use super::fetcher::WebServer;
use super::registry::Registry;
use super::support::{
    Isolated, assert_exceeded, default_executor, sandbox_volume, task, until_exists, with_image,
    with_resource, with_volumes,
};
use crate::support::scheduler::unreserved;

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

async fn assert_finishes(agent: &mut Isolated, executor: &str, id: &str) {
    let status = agent.ended(id).await;
    let errors = fs::read_to_string(agent.sandbox(executor).join(format!("tasks/{id}/stderr")));
    assert_eq!(status["state"], "TASK_FINISHED", "{status}: {errors:?}");
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn each_user_of_a_pod_writes_to_the_parent_paths_that_it_mounts() {
    for flags in [&["--isolation=filesystem/linux"][..], &[]] {
        let mut agent = Isolated::start(flags).await;
        let searchable = fs::Permissions::from_mode(0o711);
        fs::set_permissions(agent.dev.dir().parent().unwrap(), searchable).unwrap();
        let volume = agent.volume("v", 8.0).await;
        let paths = [
            ("all", "data"),
            ("part", "data/part"),
            ("box", "box"),
            ("top", "."),
            ("tasks", "tasks"),
        ];
        let volumes = paths.map(|(target, path)| sandbox_volume(target, "PARENT", path));
        // The second pod finds the files of the first, and its users start in the other order.
        for (pod, users) in [("a", ["nobody", "daemon"]), ("b", ["daemon", "nobody"])] {
            let tasks = users.map(|user| {
                let line = format!(
                    "echo {pod} | tee -a all/{user} part/{user} box/{user} \
                     && ! touch top/new && ! touch tasks/new"
                );
                let mut task = with_volumes(task(&format!("{pod}-{user}"), &line, 32.0), &volumes);
                task["command"]["user"] = json!(user);
                task
            });
            agent.run_group(with_resource(default_executor(pod), &volume), tasks.into()).await;
            for user in users {
                assert_finishes(&mut agent, pod, &format!("{pod}-{user}")).await;
            }
        }
        let path = agent.volume_path("v");
        for file in ["nobody", "daemon", "part/nobody", "part/daemon"] {
            assert_eq!(fs::read_to_string(path.join(file)).unwrap(), "a\nb\n", "{file}");
        }
        assert_eq!(fs::metadata(path).unwrap().mode() & 0o7777, 0o2770);
    }
}

#[tokio::test]
#[ignore = "system: needs root and a registry"]
async fn the_user_of_an_image_owns_the_volume_of_its_pod() {
    let registry = Registry::start();
    let image = registry.push_busybox("db:1", &["--config.user", "app"]);
    let mut agent = Isolated::start(&["--isolation=auto", &registry.flag()]).await;
    let volume = agent.volume("v", 8.0).await;
    for pod in ["a", "b"] {
        let (id, mut mount) = (format!("{pod}-reader"), sandbox_volume("/db", "PARENT", "data"));
        let line =
            format!("[ $(id -u) != 0 ] && [ -O /db ] && echo row | tee -a /db/table /db/{pod}");
        let writer =
            with_volumes(with_image(task(pod, &line, 32.0), &image), std::slice::from_ref(&mount));
        (mount["container_path"], mount["mode"]) = (json!("db"), json!("RO"));
        let mut reader =
            with_volumes(task(&id, &until_exists(&format!("db/{pod}")), 32.0), &[mount]);
        reader["command"]["user"] = json!("daemon");
        agent.run_group(with_resource(default_executor(pod), &volume), vec![reader, writer]).await;
        assert_finishes(&mut agent, pod, pod).await;
        assert_finishes(&mut agent, pod, &id).await;
    }
    assert_eq!(fs::metadata(agent.volume_path("v")).unwrap().mode() & 0o7777, 0o750);
    assert_eq!(fs::read_to_string(agent.volume_path("v").join("table")).unwrap(), "row\nrow\n");
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn the_logs_of_a_pod_count_against_the_disk_of_its_executor_and_tasks() {
    let flags = ["--isolation=auto", "--container-disk-watch-interval=100ms"];
    let mut agent = Isolated::start(&flags).await;
    let logger = |id: &str| task(id, "head -c 5M /dev/zero; sleep 1000", 32.0);
    let larger = with_resource(logger("b"), &unreserved("disk", 2.0));
    for (pod, task, limit) in [("a", logger("a"), "of 1 MiB"), ("b", larger, "of 3 MiB")] {
        let mut executor = default_executor(pod);
        executor["resources"][2] = unreserved("disk", 1.0);
        agent.run_group(executor, vec![task]).await;
        assert_exceeded(&agent.ended(pod).await, "disk", limit);
    }
}
