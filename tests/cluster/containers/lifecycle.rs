//! What a task takes from its image, which rights its mounts give it, and how it is stopped.

use std::fs::{self, Permissions};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::process::Stdio;
use std::thread;

use rustix::fs::Mode;
use serde_json::{Value, json};

use super::registry::Registry;
use super::support::{
    Isolated, read_when_written, sandbox_volume, task, with_image, with_resource, with_volumes,
};
use crate::support::harness::{DEADLINE, command, free_port};

const IDLE: &str = "echo > $MESOS_SANDBOX/up; while :; do sleep 0.02; done";

async fn start(agent: &mut Isolated, id: &str, mut task: Value) {
    task["kill_policy"] = json!({"grace_period": {"nanoseconds": 1_u64 << 42}});
    agent.run(task).await;
    read_when_written(&agent.sandbox(id).join("up")).await;
}

/// Kills a task and returns its output.
async fn stop(agent: &mut Isolated, id: &str) -> String {
    agent.kill(id).await;
    assert_eq!(agent.ended(id).await["state"], "TASK_KILLED");
    fs::read_to_string(agent.sandbox(id).join("stdout")).unwrap()
}

/// Starts a proxy for the registry that answers the first request for a manifest, and the first
/// for a blob, with 503. Returns its address.
fn unreliable(registry: &Registry) -> String {
    let (address, upstream) = (format!("127.0.0.1:{}", free_port()), registry.address());
    let listener = TcpListener::bind(&address).unwrap();
    thread::spawn(move || {
        let mut failing = vec!["/blobs/", "/manifests/"];
        for mut client in listener.incoming().flatten() {
            let mut request = [0; 4096];
            let length = client.read(&mut request).unwrap_or_default();
            if failing.pop_if(|it| String::from_utf8_lossy(&request).contains(*it)).is_some() {
                client.write_all(b"HTTP/1.0 503 Service Unavailable\r\n\r\n").unwrap();
                continue;
            }
            let mut server = TcpStream::connect(&upstream).unwrap();
            server.write_all(&request[..length]).unwrap();
            let back = (server.try_clone().unwrap(), client.try_clone().unwrap());
            for (mut from, mut to) in [(client, server), back] {
                thread::spawn(move || {
                    io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Write))
                });
            }
        }
    });
    address
}

#[tokio::test]
#[ignore = "system: needs root and a registry"]
async fn a_container_starts_and_stops_as_its_image_says() {
    let registry = Registry::start();
    let config = "--config.stopsignal SIGINT --config.user 0:4400 --config.workingdir / \
                  --config.volume /db";
    registry.push("db:1", &config.split(' ').collect::<Vec<_>>(), &[], |root| {
        fs::create_dir(root.join("db")).unwrap();
        chown(root.join("db"), Some(41_234), None).unwrap();
        fs::set_permissions(root.join("db"), Permissions::from_mode(0o1777)).unwrap();
        let server = format!("trap \"sleep 0.1; echo $1; exit\" $1; {IDLE}");
        fs::write(root.join("etc/server"), server).unwrap();
    });
    let image = format!("{}/db:1", unreliable(&registry));
    let mut agent = Isolated::start(&["--isolation=auto"]).await;
    let volume = agent.volume("v", 8.0).await;
    let line = "echo $(id -g) $PWD $(stat -c '%u %a' /db) $(ulimit -n)";
    let first = with_resource(with_image(task("first", line, 32.0), &image), &volume);
    let output =
        agent.output_of(with_volumes(first, &[sandbox_volume("/db", "SELF", "data")])).await;
    let open_files = agent.output_of(task("plain", "ulimit -n", 32.0)).await;
    assert_eq!(output, format!("4400 / 41234 1777 {open_files}"));
    assert_eq!(agent.running("first").await["message"], Value::Null);

    // Release 604c3a8e stored images without these keys.
    let mut images = fs::read_dir(agent.dev.work_dir(0).join("images/sha256")).unwrap();
    let stored = images.next().unwrap().unwrap().path().join("defaults.json");
    let mut defaults: Value = serde_json::from_slice(&fs::read(&stored).unwrap()).unwrap();
    defaults.as_object_mut().unwrap().retain(|key, _| key != "stop_signal" && key != "volumes");
    fs::write(stored, defaults.to_string()).unwrap();
    let ordered = "trap 'sleep 0.2; echo drained; kill $!; wait' INT; sh /etc/server TERM & wait";
    for (id, line, expected) in [
        ("piped", "sh /etc/server INT | cat", "INT\n"),
        ("ordered", ordered, "drained\nTERM\n"),
        ("orphan", "trap exit INT; sh /etc/server TERM & wait", "TERM\n"),
    ] {
        start(&mut agent, id, with_image(task(id, line, 32.0), &image)).await;
        assert!(agent.running(id).await["message"].as_str().unwrap().contains("VOLUME /db"));
        assert_eq!(stop(&mut agent, id).await, expected);
    }
    agent.assert_nothing_is_left();
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn a_stop_thaws_the_task_and_fails_the_export() {
    let mut agent = Isolated::start(&["--isolation=auto"]).await;
    let volume = agent.volume("v", 64.0).await;
    // More than the sockets hold, so that the export waits for its reader.
    fs::write(agent.volume_path("v").join("large"), vec![1; 48 << 20]).unwrap();
    // Without a place for a capture, the task stays frozen.
    fs::write(agent.dev.work_dir(0).join(".staging"), "").unwrap();
    let line = format!("trap 'echo saved; exit' TERM; {IDLE}");
    start(&mut agent, "t", with_resource(task("t", &line, 32.0), &volume)).await;
    let mut export = command(&["--master", &agent.dev.leader_address().await]);
    export.args("volume export v -f - --freeze".split(' '));
    let mut export = export.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    export.stdout.as_mut().unwrap().read_exact(&mut [0; 512]).unwrap();
    assert_eq!(stop(&mut agent, "t").await, "saved\n");
    assert!(!export.wait_with_output().unwrap().status.success());
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn mounts_give_a_task_no_rights_that_its_user_lacks() {
    let host = tempfile::tempdir().unwrap();
    let path = |name: &str| host.path().join(name);
    fs::create_dir_all(path("open/closed/inner")).unwrap();
    fs::set_permissions(path("open/closed"), Permissions::from_mode(0o700)).unwrap();
    symlink(host.path(), path("open/link")).unwrap();
    let allowed = format!("--allowed-host-paths={}", path("open").display());
    let mut agent = Isolated::start(&["--isolation=auto", &allowed]).await;
    let from_host = |name| json!({"container_path": "h", "host_path": path(name), "mode": "RW"});
    let as_nobody = |id, volumes: &[Value]| {
        let mut task = with_volumes(task(id, "grep NoNewPrivs /proc/self/status", 32.0), volumes);
        task["command"]["user"] = json!("65534");
        task
    };
    let over_host = sandbox_volume(path("open").to_str().unwrap(), "SELF", "own");
    let output = agent.output_of(as_nobody("over", &[from_host("open"), over_host])).await;
    assert_eq!(output, "NoNewPrivs:\t1\n");
    for (id, volumes, text) in [
        ("unlisted", vec![from_host(".")], "--allowed-host-paths"),
        ("linked", vec![from_host("open/link")], "--allowed-host-paths"),
        ("closed", vec![from_host("open/closed/inner")], "Permission denied"),
        ("nested", vec![from_host("open"), sandbox_volume("h/new", "SELF", "a")], "No such file"),
    ] {
        agent.assert_launch_fails(as_nobody(id, &volumes), text).await;
    }
    assert!(!path("open/new").exists());
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn modes_do_not_depend_on_the_umask_of_the_agent() {
    let mut agent = Isolated::start(&[]).await;
    // This gives the thread a umask of its own.
    #[expect(deprecated, reason = "it is unsafe for file descriptors only, which stay shared")]
    let unshared = rustix::thread::unshare(rustix::thread::UnshareFlags::FS);
    unshared.unwrap();
    let usual = rustix::process::umask(Mode::from_raw_mode(0o077));
    fs::create_dir(agent.dev.work_dir(0).join("slaves")).unwrap();
    agent.restart_agent().await;
    rustix::process::umask(usual);
    let mut task = task("t", "umask", 32.0);
    task["command"]["user"] = json!("nobody");
    assert_eq!(agent.output_of(task).await, "0022\n");
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn stop_tasks_removes_the_cgroup_of_a_killed_supervisor() {
    let mut agent = Isolated::start(&["--isolation=auto"]).await;
    start(&mut agent, "t", task("t", IDLE, 32.0)).await;
    agent.kill_agent().await;
    let work_dir = agent.dev.work_dir(0).canonicalize().unwrap();
    chaos::cluster::process::kill_all_in(&work_dir.join("meta/runs"), DEADLINE).await.unwrap();
    assert_ne!(agent.cgroups.executors().len(), 0);
    assert!(command(&["stop-tasks", "--work-dir"]).arg(work_dir).status().unwrap().success());
    assert_eq!(agent.cgroups.executors().len(), 0);
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn stop_tasks_needs_only_the_work_directory_from_the_config_file() {
    let mut agent = Isolated::start(&[]).await;
    for (id, mistake) in
        [("a", "isolaton = 'auto'"), ("b", "listen = "), ("c", "cgroups-enable-cfs = 7")]
    {
        start(&mut agent, id, task(id, IDLE, 32.0)).await;
        let config = agent.dev.dir().join("agent.toml");
        let work_dir = agent.dev.work_dir(0).display();
        fs::write(&config, format!("{mistake}\nwork_dir = '{work_dir}'\n")).unwrap();
        let output = command(&["stop-tasks", "--config"]).arg(config).output().unwrap();
        let log = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success() && log.contains("with 'work-dir' alone"), "{log}");
        assert_eq!(agent.ended(id).await["state"], "TASK_KILLED");
    }
}
