//! Tasks run as the right user, with only their own files and environment, and the packaged
//! settings leave no port open.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use reqwest::Method;
use serde_json::{Value, json};
use test_support::authority::{Authority, Validity};

use crate::support::harness::{DEADLINE, DevCluster, assert_success, without_holdfast_env};
use crate::support::request::send_once;
use crate::support::scheduler::{Framework, info, launch, unreserved};
use crate::support::wait;

/// Sends the operation that `build` makes from a LAUNCH of the task `id`, on the next offer.
async fn send(framework: &mut Framework, id: &str, line: &str, build: impl Fn(Value) -> Value) {
    let offer = framework.offers().await.remove(0);
    let mut operation = launch(id, &offer, &[unreserved("cpus", 0.1)], line);
    framework.accept(&[&offer], &[build(operation["launch"]["task_infos"][0].take())]).await;
}

/// Returns a function that builds a LAUNCH with these task fields replaced.
fn launch_with(fields: &Value) -> impl Fn(Value) -> Value {
    move |mut task| {
        task.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        json!({"type": "LAUNCH", "launch": {"task_infos": [task]}})
    }
}

async fn subscribe_as_user(dev: &DevCluster, user: &str) -> Framework {
    let mut info = info("a");
    info["user"] = json!(user);
    Framework::subscribe_as(dev, info).await
}

/// Waits for a file in an executor's latest sandbox and returns its contents.
async fn sandbox_file(
    dev: &DevCluster,
    framework: &Framework,
    executor: &str,
    name: &str,
) -> String {
    let (agent, framework) = (dev.agent_id(0).await, &framework.id);
    let runs = format!("slaves/{agent}/frameworks/{framework}/executors/{executor}/runs");
    let path = dev.work_dir(0).join(runs).join("latest").join(name);
    let read = async || fs::read_to_string(&path).map_err(|error| error.to_string());
    wait::until(name, DEADLINE, read).await.unwrap()
}

/// `nss_wrapper` serves the C library's user lookups from other files, like a directory service.
#[tokio::test]
#[ignore = "system: needs root and libnss-wrapper"]
async fn a_user_that_only_nss_knows_gets_its_ids_and_groups() {
    let library = format!("/usr/lib/{}-linux-gnu/libnss_wrapper.so", std::env::consts::ARCH);
    test_support::require::root();
    test_support::require::programs(&[&library]);
    let folder = tempfile::tempdir().unwrap();
    let [passwd, group] = ["passwd", "group"].map(|name| folder.path().join(name));
    fs::write(&passwd, "remote:x:41001:41002::/:/bin/sh\n").unwrap();
    fs::write(&group, "own:x:41002:\nextra:x:41003:remote\n").unwrap();
    let environment = [
        ("LD_PRELOAD", library.as_str()),
        ("NSS_WRAPPER_PASSWD", passwd.to_str().unwrap()),
        ("NSS_WRAPPER_GROUP", group.to_str().unwrap()),
    ];
    let dev = DevCluster::start_with_env(&environment, 1, 1, &[]);
    let mut framework = subscribe_as_user(&dev, "remote").await;
    let line = "id -u; id -G; echo ${NSS_WRAPPER_GROUP-unset} ${HOME-unset}";
    send(&mut framework, "t", line, launch_with(&json!({}))).await;
    framework.wait_for_state("t", "TASK_FINISHED").await;
    let output = sandbox_file(&dev, &framework, "t", "stdout").await;
    assert_eq!(output, "41001\n41002 41003\nunset unset\n");
}

#[tokio::test]
async fn the_master_refuses_privileged_containers_and_root() {
    let dev = DevCluster::start_with(1, 1, &["--master-flag=root-submissions=false"]);
    let as_root = json!({"value": "true", "user": "root"});
    let image = json!({"type": "DOCKER", "docker": {"image": "redis", "privileged": true}});
    let root_executor = |mut task: Value| {
        task["command"]["user"] = json!("nobody");
        let resources =
            [unreserved("cpus", 0.1), unreserved("mem", 32.0), unreserved("disk", 32.0)];
        let executor = json!({"type": "CUSTOM", "executor_id": {"value": "e"},
            "resources": resources, "command": as_root});
        let group = json!({"executor": executor, "task_group": {"tasks": [task]}});
        json!({"type": "LAUNCH_GROUP", "launch_group": group})
    };
    let (image_fields, root_fields) = (json!({"container": image}), json!({"command": as_root}));
    let cases: [(&dyn Fn(Value) -> Value, &str); 3] = [
        (&launch_with(&image_fields), "'container.docker.privileged' is not supported"),
        (&launch_with(&root_fields), "--root-submissions=false"),
        (&root_executor, "--root-submissions=false"),
    ];
    for (build, text) in cases {
        let mut framework = subscribe_as_user(&dev, "nobody").await;
        send(&mut framework, "t", "true", build).await;
        let status = framework.status("t").await;
        assert_eq!(status["state"], "TASK_ERROR", "{status}");
        assert!(status["message"].as_str().unwrap().contains(text), "{status}");
        framework.call("TEARDOWN", "teardown", Value::Null).await;
    }
}

#[tokio::test]
async fn an_executor_needs_its_token_and_keeps_it_over_a_restart_of_the_agent() {
    let flags = [
        "--agent-flag=authenticate-http-executors",
        "--agent-flag=executor-reregistration-timeout=15secs",
    ];
    let mut dev = DevCluster::start_with(1, 1, &flags);
    let mut framework = Framework::subscribe(&dev, "a").await;
    let line = "printf %s $MESOS_EXECUTOR_AUTHENTICATION_TOKEN > new; mv new token; sleep 1000";
    let executor = json!({"executor_id": {"value": "e"}, "command": {"value": line}});
    send(&mut framework, "t", "", launch_with(&json!({"command": null, "executor": executor})))
        .await;
    let token = format!("Bearer {}", sandbox_file(&dev, &framework, "e", "token").await);
    let address = dev.cluster.layout().agents[0].http.clone();
    let call = |executor: &str| {
        let call = json!({"type": "SUBSCRIBE", "subscribe": {},
            "framework_id": {"value": framework.id}, "executor_id": {"value": executor}});
        call.to_string()
    };
    let json = ("content-type", "application/json");
    for (authorization, executor, status) in
        [("", "e", 401), ("Bearer a.b.c", "e", 401), (&token, "other", 403)]
    {
        let headers = [json, ("authorization", authorization)];
        let response =
            send_once(Method::POST, &address, "/api/v1/executor", &headers, &call(executor)).await;
        response.unwrap().expect(authorization, status, "token");
    }
    let subscribe = async || {
        let http = reqwest::Client::builder().no_proxy().build().unwrap();
        let request = http.post(format!("http://{address}/api/v1/executor")).body(call("e"));
        let request = request.header(json.0, json.1).header("authorization", &token);
        let mut stream = request.send().await.unwrap();
        assert_eq!(stream.status(), 200);
        let first = stream.chunk().await.unwrap().unwrap();
        assert!(String::from_utf8_lossy(&first).contains("SUBSCRIBED"), "{first:?}");
    };
    subscribe().await;
    dev.cluster.signal(Member::Agent(0), Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[Member::Agent(0)], DEADLINE).await.unwrap();
    assert_success(&dev.resume());
    subscribe().await;
}

/// Converts the commented-out security settings of a packaged configuration to flags that refer to
/// files in `dir`.
fn packaged_flags(process: &str, dir: &Path) -> Vec<String> {
    let path = format!("{}/packaging/{process}.toml", env!("CARGO_MANIFEST_DIR"));
    let text = fs::read_to_string(path).unwrap().replace("/etc/holdfast", dir.to_str().unwrap());
    let lines = text.lines().filter_map(|line| line.strip_prefix("# ")?.split_once(" = "));
    let lines = lines.filter(|(key, _)| !["resources", "attributes", "zk-listen"].contains(key));
    lines.map(|(key, value)| format!("--{key}={}", value.trim_matches('"'))).collect()
}

/// Writes the files that the packaged configurations name.
fn write_packaged_files(dir: &Path) {
    for (authority, name) in [("ca", "host"), ("peer-ca", "peer")] {
        let pair = Authority::new(dir, authority).issue(dir, name, Validity::Valid);
        fs::rename(pair.cert, dir.join(format!("{name}.pem"))).unwrap();
        fs::rename(pair.key, dir.join(format!("{name}-key.pem"))).unwrap();
    }
    let credential = json!({"principal": "ops", "secret": "s"});
    let credentials = json!({"credentials": [credential]});
    for (name, content) in [
        ("agent.json", &credential),
        ("credentials.json", &credentials),
        ("agent-http-credentials.json", &credentials),
        ("acls.json", &json!({})),
        ("agent-acls.json", &json!({})),
    ] {
        fs::write(dir.join(name), content.to_string()).unwrap();
    }
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn the_packaged_settings_close_every_port() {
    test_support::require::root();
    let folder = tempfile::tempdir().unwrap();
    write_packaged_files(folder.path());
    let flags = ["master", "agent"].map(|process| {
        let flags = packaged_flags(process, folder.path());
        flags.iter().map(|flag| format!("--{process}-flag={flag}")).collect::<Vec<_>>()
    });
    let dev = DevCluster::start_with(
        1,
        1,
        &flags.iter().flatten().map(String::as_str).collect::<Vec<_>>(),
    );
    let ca = reqwest::Certificate::from_pem(&fs::read(folder.path().join("ca.pem")).unwrap());
    let http = reqwest::Client::builder().no_proxy().add_root_certificate(ca.unwrap());
    let http = http.build().unwrap();
    let (master, agent) = (dev.leader_address().await, &dev.cluster.layout().agents[0].http);
    let common =
        ["/state", "/flags", "/metrics", "/files/download", "/files/read", "/logging/toggle"];
    let master_paths = (&master, &["/api/v1", "/api/v1/scheduler", "/reserve"][..]);
    for (address, post_paths) in [master_paths, (agent, &["/api/v1", "/api/v1/executor"])] {
        let requests = common.iter().map(|path| (Method::GET, path));
        for (method, path) in requests.chain(post_paths.iter().map(|path| (Method::POST, path))) {
            let response = http.request(method, format!("https://{address}{path}")).send().await;
            assert_eq!(response.unwrap().status(), 401, "{address}{path}");
        }
    }
}

/// Starts a process on `host` in a network namespace without interfaces, and returns its warnings
/// about open endpoints.
fn open_endpoint_warnings(process: &str, host: &str, extra_flags: &[String]) -> Vec<String> {
    let folder = tempfile::tempdir().unwrap();
    let (specific, ready): (&[&str], _) = match process {
        "master" => (&["--id=1", "--peers=1=127.0.0.1:6050"], "master is listening"),
        _ => (&["--master=127.0.0.1:5051"], "checkpoint read"),
    };
    let mut command = Command::new("unshare");
    without_holdfast_env(&mut command)
        .args(["--net", env!("CARGO_BIN_EXE_holdfast"), process])
        .args(specific);
    command.args([&format!("--listen={host}:5050"), "--advertise=127.0.0.1:5050", "--work-dir"]);
    let mut child =
        command.arg(folder.path()).args(extra_flags).stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let (mut before, mut is_ready) = (Vec::new(), false);
    for line in lines {
        is_ready = line.contains(ready);
        if is_ready {
            break;
        }
        before.push(line);
    }
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(is_ready, "{before:#?}");
    before.into_iter().filter(|line| line.contains("open to the network")).collect()
}

#[test]
#[ignore = "system: needs root"]
fn process_on_a_public_address_warns_about_open_endpoints() {
    test_support::require::root();
    test_support::require::programs(&["unshare"]);
    let folder = tempfile::tempdir().unwrap();
    write_packaged_files(folder.path());
    let common = ["--authenticate-http-readonly", "--authenticate-http-readwrite", "--tls-cert"];
    for (process, specific) in [
        (
            "master",
            &["--authenticate-http-frameworks", "--authenticate-agents", "--peer-tls-cert"][..],
        ),
        ("agent", &["--authenticate-http-executors"]),
    ] {
        let open = open_endpoint_warnings(process, "0.0.0.0", &[]);
        assert_eq!(open.len(), common.len() + specific.len(), "{open:#?}");
        for flag in common.iter().chain(specific) {
            assert!(open.iter().any(|line| line.contains(flag)), "{flag}: {open:#?}");
        }
        let closed =
            open_endpoint_warnings(process, "0.0.0.0", &packaged_flags(process, folder.path()));
        assert_eq!(closed, [""; 0]);
        assert_eq!(open_endpoint_warnings(process, "127.0.0.1", &[]), [""; 0]);
    }
}

/// The UI reads sandboxes on behalf of callers that cannot reach the agents.
#[tokio::test]
async fn the_web_ui_can_be_turned_off() {
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    for (flags, status) in [(&[][..], 200), (&["--master-flag=web-ui=false"], 404)] {
        let dev = DevCluster::start_with(1, 1, flags);
        let page = format!("http://{}/ui/tasks", dev.leader_address().await);
        assert_eq!(http.get(page).send().await.unwrap().status(), status);
    }
}
