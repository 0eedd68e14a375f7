//! Tests pulling, caching and collecting images.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use reqwest::Method;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::fetcher::WebServer;
use super::registry::{LOGIN, Registry};
use super::support::{Isolated, pid_of, task, until_exists, with_image, with_resource};
use crate::support::harness::{DEADLINE, free_port};
use crate::support::request::send_once;
use crate::support::wait;

/// Starts an agent whose default registry is this one.
async fn start(registry: &Registry, flags: &[&str]) -> Isolated {
    let own = ["--isolation=auto", &registry.flag()];
    Isolated::start(&[&own, flags].concat()).await
}

fn in_image(id: &str, image: &str, line: &str) -> Value {
    with_image(task(id, line, 64.0), image)
}

/// Counts the entries of a directory of the image store.
fn count(agent: &Isolated, directory: &str) -> usize {
    fs::read_dir(agent.dev.work_dir(0).join("images").join(directory)).unwrap().count()
}

async fn wait_for_images(agent: &Isolated, expected: usize) {
    let probe = async || match count(agent, "sha256") {
        found if found == expected => Ok(()),
        found => Err(format!("{found} images")),
    };
    wait::until("the collection", DEADLINE, probe).await.unwrap();
}

/// Sends one command to redis, once it accepts connections and has loaded its data. Returns the
/// first line of the reply.
async fn redis(port: u16, command: &str) -> String {
    let send = |command: &str| -> std::io::Result<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.write_all(format!("{command}\r\n").as_bytes())?;
        BufReader::new(stream).lines().next().unwrap_or(Ok(String::new()))
    };
    let is_ready = async || match send("PING") {
        Ok(reply) if reply == "+PONG" => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::until("redis", DEADLINE, is_ready).await.unwrap();
    send(command).unwrap()
}

/// Returns the host's pid of the redis that has this port in its process title.
fn redis_pid(parent: u64, port: u16) -> Pid {
    let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap();
    let pid = children.split_whitespace().next().unwrap();
    let title = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap();
    assert!(title.starts_with("redis-server") && title.contains(&port.to_string()), "{title}");
    Pid::from_raw(pid.parse().unwrap()).unwrap()
}

#[tokio::test]
#[ignore = "system: needs root and a registry"]
async fn redis_from_an_image_keeps_its_data_over_kill_9_of_the_agent_and_of_redis() {
    let registry = Registry::start();
    registry.push_redis("redis:7");
    let mut agent = start(&registry, &[]).await;
    let (volume, port) = (agent.volume("v", 64.0).await, free_port());
    let line = format!(
        "exec redis-server --bind 127.0.0.1 --port {port} --dir data --appendonly yes \
         --appendfsync always"
    );
    let server = |id: &str| {
        let mut task = with_resource(in_image(id, "redis:7", &line), &volume);
        task["command"]["user"] = json!("nobody");
        task
    };
    agent.run(server("first")).await;
    let init = pid_of(&agent.running("first").await);
    assert_eq!(redis(port, "INCRBY counter 41").await, ":41");
    let pid = redis_pid(init, port);

    agent.restart_agent().await;
    assert_eq!(redis(port, "INCR counter").await, ":42");
    assert_eq!(redis_pid(init, port), pid);

    kill_process(pid, Signal::KILL).unwrap();
    assert_eq!(agent.ended("first").await["state"], "TASK_FAILED");
    // The image is in the store, so the restart needs no registry.
    drop(registry);
    agent.run(server("second")).await;
    agent.running("second").await;
    assert_eq!(redis(port, "INCR counter").await, ":43");
    assert!(agent.volume_path("v").join("appendonlydir").exists());
}

#[tokio::test]
#[ignore = "system: needs root and a registry"]
async fn an_image_is_pulled_once_for_each_digest() {
    let registry = Registry::start();
    let config = ["--config.user=app", "--config.env=V=1", "--config.workingdir=/etc"];
    registry.push_busybox("app:stable", &config);
    let mut agent = start(&registry, &[]).await;
    let downloads = || registry.log().matches("\"GET /v2/app/blobs/").count();
    for id in ["a", "b", "c"] {
        agent.run(in_image(id, "app:stable", "echo $V $(id -u) $(id -G) $PWD")).await;
    }
    for id in ["a", "b", "c"] {
        assert_eq!(agent.ended(id).await["state"], "TASK_FINISHED");
        let output = fs::read_to_string(agent.sandbox(id).join("stdout")).unwrap();
        assert_eq!(output, "1 41234 42345 43456 /etc\n");
    }
    assert_eq!(downloads(), 2, "one configuration and one layer");
    let forced = |id: &str| {
        let mut task = task(id, "echo $V", 64.0);
        let docker = json!({"image": "app:stable", "force_pull_image": true});
        task["container"] = json!({"type": "DOCKER", "docker": docker});
        task
    };
    assert_eq!(agent.output_of(forced("unchanged")).await, "1\n");
    assert_eq!(downloads(), 2);
    let mut stored = fs::read_dir(agent.dev.work_dir(0).join("images/sha256")).unwrap();
    let pinned = format!("app@sha256:{}", stored.next().unwrap().unwrap().file_name().display());

    let zstd = ["--dest-compress-format", "zstd"];
    let add_file = |root: &Path| fs::write(root.join("new"), "").unwrap();
    registry.push("app:stable", &["--config.env=V=2"], &zstd, add_file);
    assert_eq!(agent.output_of(in_image("cached", "app:stable", "echo $V")).await, "1\n");
    assert_eq!(agent.output_of(forced("moved")).await, "2\n");
    assert_eq!(agent.output_of(in_image("later", "app:stable", "echo $V")).await, "2\n");
    assert_eq!(agent.output_of(in_image("pinned", &pinned, "echo $V")).await, "1\n");
    assert_eq!([count(&agent, "sha256"), count(&agent, "staging")], [2, 0]);
}

#[tokio::test]
#[ignore = "system: needs root and a registry"]
async fn credentials_come_from_the_task_or_from_the_agent() {
    let registry = Registry::start_private();
    let (team, other) = (registry.push_busybox("team/app", &[]), registry.push_busybox("b", &[]));
    let config = |key: &str, login: &str| {
        json!({"auths": {key: {"auth": BASE64_STANDARD.encode(login)}}}).to_string()
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, config(&format!("{}/team", registry.address()), LOGIN)).unwrap();
    let mut agent =
        start(&registry, &[&format!("--docker-config={}", file.path().display())]).await;
    let with_login = |id: &str, login: &str| {
        let data = BASE64_STANDARD.encode(config(&registry.address(), login));
        let mut task = in_image(id, &other, "echo in");
        task["container"]["mesos"]["image"]["docker"]["config"] =
            json!({"type": "VALUE", "value": {"data": data}});
        task
    };
    agent.assert_launch_fails(in_image("none", &other, "true"), "authentication required").await;
    agent.assert_launch_fails(with_login("wrong", "reader:x"), "authentication required").await;
    assert_eq!(agent.output_of(with_login("own", LOGIN)).await, "in\n");
    assert_eq!(agent.output_of(in_image("default", &team, "echo in")).await, "in\n");
}

#[tokio::test]
#[ignore = "system: needs root and a registry"]
async fn a_missing_image_fails_the_task_and_a_kill_cancels_a_pull() {
    let registry = Registry::start();
    registry.push_busybox("nouser", &["--config.user=ghost"]);
    let mut agent = start(&registry, &[]).await;
    let volume = agent.volume("v", 16.0).await;
    agent.output_of(with_resource(task("write", "echo intact > data/file", 32.0), &volume)).await;
    let closed = format!("127.0.0.1:{}/app", free_port());
    let cases = [
        ("missing:1", "/missing:1: skopeo: reading manifest 1"),
        ("nouser", "ghost"),
        (&closed, "connection refused"),
        ("Upper", "invalid image name 'Upper'"),
    ];
    for (index, (image, text)) in cases.into_iter().enumerate() {
        let task = in_image(&format!("t{index}"), image, "rm data/file");
        agent.assert_launch_fails(with_resource(task, &volume), text).await;
    }
    agent.assert_nothing_is_left();
    assert_eq!([count(&agent, "sha256"), count(&agent, "staging")], [0, 0]);
    assert_eq!(fs::read_to_string(agent.volume_path("v").join("file")).unwrap(), "intact\n");

    let hanging = WebServer::start();
    agent.run(in_image("killed", &format!("{}/app", hanging.address), "true")).await;
    hanging.wait_for("/v2/", 1).await;
    agent.kill("killed").await;
    assert_eq!(agent.ended("killed").await["state"], "TASK_KILLED");
    hanging.wait_for("closed", 1).await;
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn a_registry_that_hangs_fails_the_task() {
    let hanging = WebServer::start();
    let registry = format!("--docker-registry={}", hanging.url(""));
    let flags = ["--isolation=auto", &registry, "--image-pull-timeout=1secs"];
    let mut agent = Isolated::start(&flags).await;
    let text = "timed out after 1s (--image-pull-timeout)";
    agent.assert_launch_fails(in_image("t", "app", "true"), text).await;
    agent.assert_nothing_is_left();
}

#[tokio::test]
#[ignore = "system: needs root and a registry"]
async fn unused_images_are_collected_and_one_in_use_survives_a_restart() {
    let registry = Registry::start();
    let [used, unused] = ["used", "unused"]
        .map(|name| registry.push_busybox(name, &["--config.label", &format!("name={name}")]));
    let mut agent = start(&registry, &["--image-gc-delay=200ms"]).await;
    agent.run(in_image("long", &used, &format!("{}; cat /etc/group", until_exists("end")))).await;
    agent.running("long").await;
    agent.restart_agent().await;
    agent.output_of(in_image("short", &unused, "true")).await;
    wait_for_images(&agent, 1).await;
    fs::write(agent.sandbox("long").join("end"), "").unwrap();
    assert_eq!(agent.ended("long").await["state"], "TASK_FINISHED");
    wait_for_images(&agent, 0).await;
}

#[tokio::test]
#[ignore = "system: needs root and a registry"]
async fn prune_images_spares_used_and_excluded_images() {
    let registry = Registry::start();
    let mut agent = start(&registry, &[]).await;
    for name in ["used", "excluded", "unused"] {
        registry.push_busybox(name, &["--config.label", &format!("name={name}")]);
        agent.output_of(in_image(name, name, "true")).await;
    }
    agent.run(in_image("long", "used", "sleep 1000")).await;
    agent.running("long").await;
    let excluded = json!([{"type": "DOCKER", "docker": {"name": "excluded:latest"}}]);
    let call = json!({"type": "PRUNE_IMAGES", "prune_images": {"excluded_images": excluded}});
    let headers = [("content-type", "application/json")];
    let (address, body) = (agent.agent_address(), call.to_string());
    let response = send_once(Method::POST, &address, "/api/v1", &headers, &body).await;
    response.unwrap().expect("PRUNE_IMAGES", 200, "");
    assert_eq!(count(&agent, "sha256"), 2);
    drop(registry);
    for name in ["used", "excluded"] {
        assert_eq!(agent.output_of(in_image(&format!("{name}2"), name, "echo in")).await, "in\n");
    }
}
