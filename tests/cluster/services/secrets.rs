//! Secrets reach their instances and nothing else, also through changes of their values and keys.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use chaos::cluster::Member;
use reqwest::Method;
use schema::routes::{Route, encode};
use serde_json::{Value, json};

use super::cli::{apply, failure, inspect, run, stdout};
use crate::support::harness::{DEADLINE, DevCluster};
use crate::support::request::send_once;
use crate::support::wait;

const MARKER: &str = "q7Zk2xW9pLm4";

/// Returns a value in which the marker starts at each of the three offsets of base64.
fn value(suffix: &str) -> String {
    format!("{MARKER}.{MARKER}.{MARKER}.{suffix}")
}

#[track_caller]
fn assert_clean(source: &str, text: &str) {
    let numbers = format!("{:?}", MARKER.as_bytes()).replace(['[', ']'], "");
    for form in [MARKER, &BASE64_STANDARD.encode(MARKER), &numbers, &numbers.replace(' ', "")] {
        assert!(!text.contains(form), "{source} has the value as {form}");
    }
}

fn set(dev: &DevCluster, name: &str, value: &[u8], flags: &[&str]) -> Output {
    let file = dev.dir().with_file_name("value").display().to_string();
    fs::write(&file, value).unwrap();
    run(dev, &[&["secret", "set", name, "--role", "db", "--from-file", &file], flags].concat())
}

/// Returns a service that writes its secrets to a file outside the cluster's directory.
fn definition(dev: &DevCluster) -> String {
    let definition = json!({
        "name": "vault", "role": "db", "resources": {"cpus": 0.1, "mem": "32MiB"},
        "command": r#"{ printf '%s|' "$DSN"; cat conf/pem; } > "$OUT"; touch up; exec sleep 600"#,
        "env": {"DSN": {"secret": "dsn"}, "OUT": dev.dir().with_file_name("seen")},
        "files": [{"path": "conf/pem", "secret": "pem"}],
        "health": {"command": "test -e up", "interval": "100ms"},
    });
    definition.to_string()
}

fn seen(dev: &DevCluster) -> Vec<u8> {
    fs::read(dev.dir().with_file_name("seen")).unwrap()
}

/// Reads a path, and checks the response whatever its status.
async fn search(address: &str, path: &str) -> String {
    let text = send_once(Method::GET, address, path, &[], "").await.unwrap().text;
    assert_clean(path, &text);
    text
}

async fn search_api(address: &str, ids: &[&str]) {
    let own = Route::ALL.iter().map(|it| it.declaration()).filter(|it| it.method == "GET");
    let mesos = "/state /state-summary /frameworks /tasks /slaves /roles /flags /quota /weights \
                 /metrics/snapshot /containers /monitor/statistics";
    for path in own.map(|it| it.path).chain(mesos.split_whitespace()) {
        let fill = |id: &&str| {
            let segments = path.split('/').map(|it| if it.starts_with('{') { *id } else { it });
            segments.collect::<Vec<_>>().join("/")
        };
        for path in ids.iter().map(fill).collect::<BTreeSet<_>>() {
            let query = if path == "/api/v1/events" { "?timeout=0s" } else { "" };
            search(address, &format!("{path}{query}")).await;
        }
    }
    let mut answers = String::new();
    for call in ["STATE", "TASKS", "EXECUTORS", "FRAMEWORKS", "OPERATIONS", "CONTAINERS", "FLAGS"] {
        for media in ["application/json", "application/x-protobuf"] {
            let headers = [("content-type", "application/json"), ("accept", media)];
            let body = json!({"type": format!("GET_{call}")}).to_string();
            answers +=
                &send_once(Method::POST, address, "/api/v1", &headers, &body).await.unwrap().text;
        }
    }
    assert!(answers.contains("vault-0"), "{answers}");
    assert_clean("the operator API", &answers);
}

/// Reads every file that a process serves, and returns the paths.
async fn search_served_files(address: &str) -> Vec<String> {
    let roots: Value = search(address, "/files/debug").await.parse().unwrap();
    let mut left: Vec<String> = roots.as_object().unwrap().keys().cloned().collect();
    let mut visited = Vec::new();
    while let Some(path) = left.pop() {
        let query = format!("path={}", encode(&path));
        search(address, &format!("/files/read?{query}&offset=0")).await;
        search(address, &format!("/files/download?{query}")).await;
        let listing = search(address, &format!("/files/browse?{query}")).await;
        let entries = serde_json::from_str::<Vec<Value>>(&listing).unwrap_or_default();
        let children = entries.iter().map(|it| it["path"].as_str().unwrap().to_owned());
        left.extend(children.filter(|child| *child != path));
        visited.push(path);
    }
    visited
}

/// Follows all links of the web UI, except those that only sort or filter a list.
async fn search_ui(address: &str) -> BTreeSet<String> {
    let (mut left, mut visited) = (vec!["/ui/".to_owned()], BTreeSet::new());
    while let Some(path) = left.pop() {
        let page = search(address, &path).await;
        for rest in page.split("href=\"/ui/").skip(1) {
            let link = format!("/ui/{}", rest.split('"').next().unwrap().replace("&amp;", "&"));
            let is_page = !link.contains('?') || link.contains("?path=") && !link.contains('&');
            if is_page && visited.insert(link.clone()) {
                left.push(link);
            }
        }
    }
    visited
}

fn search_disk(path: &Path) {
    if path.is_dir() {
        fs::read_dir(path).unwrap().for_each(|entry| search_disk(&entry.unwrap().path()));
    } else {
        // Preallocated files are large and mostly zeros.
        let bytes = fs::read(path).unwrap();
        let used: Vec<&[u8]> = bytes.chunks(4096).filter(|it| *it != [0; 4096]).collect();
        assert_clean(&path.display().to_string(), &String::from_utf8_lossy(&used.concat()));
    }
}

#[tokio::test]
async fn a_value_reaches_its_instance_and_appears_nowhere_else() {
    let environment = [("HOLDFAST_LOG", "info,master=debug,agent=debug")];
    let mut dev =
        DevCluster::start_with_env(&environment, 1, 1, &["--master-flag=audit-trail-mb=8"]);
    let binary = [value("").as_bytes(), b"\0\xff\n"].concat();
    stdout(set(&dev, "pem", &binary, &[]));
    assert!(failure(&apply(&dev, &definition(&dev), &[]), 1).contains("no secret 'dsn'"));
    for _ in 0..2 {
        let created = stdout(set(&dev, "dsn", value("1").as_bytes(), &["--key", "k"]));
        assert_eq!(created, "secret dsn of role db created\n");
    }
    stdout(apply(&dev, &definition(&dev), &["--wait"]));
    stdout(set(&dev, "dsn", value("2\n").as_bytes(), &["--wait"]));
    assert_eq!(seen(&dev), [value("2|").as_bytes(), &binary].concat());

    let body = |text: String| json!({"name": "dsn", "role": "db", "value_base64": text});
    for (body, status, part) in [
        (body(BASE64_STANDARD.encode(&binary)), 409, "NUL"),
        (json!({MARKER: 1}), 400, "Expecting a JSON object"),
        (body(value("")), 400, "Expecting base64"),
        (body(BASE64_STANDARD.encode(MARKER.repeat(6_000))), 400, "the limit is 65536"),
        (body(BASE64_STANDARD.encode("\n")), 400, "is empty"),
    ] {
        let reply = dev.post("/api/v1/secrets", &[], &body).await;
        reply.expect("bad input", status, part);
        assert_clean("an error", &reply.text);
    }
    wait::until("the audit records", DEADLINE, async || {
        let audit = dev.read("/api/v1/audit").await.to_string();
        if audit.contains("SET_SECRET") && audit.contains("is empty") { Ok(()) } else { Err(audit) }
    })
    .await
    .unwrap();

    let (master, agent) = (&dev.cluster.layout().masters[0], &dev.cluster.layout().agents[0]);
    let agent_id = dev.agent_id(0).await;
    search_api(&master.http, &["vault", "dsn", &agent_id, "tasks", "operations", "audit"]).await;
    search_api(&agent.http, &["vault"]).await;
    assert_eq!(search_served_files(&master.http).await, ["/master/log"]);
    let served = search_served_files(&agent.http).await;
    assert!(served.iter().any(|path| path.ends_with("/conf/pem")), "{served:?}");
    let pages = search_ui(&master.http).await;
    assert!(pages.contains("/ui/services/vault"), "{pages:?}");
    assert!(pages.iter().any(|path| path.ends_with("pem")), "{pages:?}");

    let [bundle, backup] = ["tar.gz", "snap"].map(|it| format!("{}.{it}", dev.dir().display()));
    stdout(run(&dev, &["debug", "bundle", "--agent", "S0", "--out", &bundle]));
    let bundle = stdout(Command::new("tar").args(["-xzOf", &bundle]).output().unwrap());
    assert_clean("the bundle", &bundle);
    assert!(!bundle.contains(fs::read_to_string(dev.dir().join("secrets.key")).unwrap().trim()));
    stdout(run(&dev, &["snapshot", "save", &backup]));
    dev.cluster.stop_members(&[Member::Master(0)]).await.unwrap();
    for path in [&backup, &master.work_dir, &master.log, &agent.log] {
        search_disk(Path::new(path));
    }
    for kind in ["log", "state"] {
        let dump = stdout(run(&dev, &["debug", kind, "--work-dir", &master.work_dir]));
        assert!(dump.contains("fingerprint"), "the {kind} has no secret");
        assert_clean(kind, &dump);
    }
    // The agent shuts down quickly only if it has a master.
    stdout(dev.resume());
}

#[tokio::test]
async fn the_acls_of_a_role_guard_its_secrets() {
    let rules = json!([{"principals": {"type": "NONE"}, "roles": {"values": ["db"]}}]);
    let admin = json!([{"principals": {"type": "ANY"}, "acls": {"type": "ANY"}}]);
    let acls = json!({"manage_acls": admin, "manage_services": rules, "view_secrets": rules});
    let body = |role: &str| json!({"name": "dsn", "role": role, "value_base64": "cHc="});
    let dev = DevCluster::start(1, 1);
    dev.post("/api/v1/secrets", &[], &body("db")).await.expect("set", 200, "created");
    dev.post("/api/v1/acls", &[], &acls).await.expect("ACLs", 200, "");
    dev.post("/api/v1/secrets", &[], &body("web")).await.expect("set", 200, "created");
    for (method, path, body) in [
        (Method::POST, "/api/v1/secrets", body("db").to_string()),
        (Method::DELETE, "/api/v1/secrets/dsn?role=db", String::new()),
        (Method::POST, "/api/v1/secret-keys/rekey", String::new()),
        (Method::GET, "/api/v1/snapshot", String::new()),
    ] {
        dev.request(method, path, &[], &body).await.expect(path, 403, "secrets");
    }
    let listed = dev.read("/api/v1/secrets").await;
    assert_eq!((&listed[0]["role"], &listed[1]), (&json!("web"), &Value::Null));
}

#[tokio::test]
async fn instances_outlast_a_rotation_and_a_wrong_key() {
    let dev = DevCluster::start(3, 1);
    let file = dev.dir().join("secrets.key");
    let install = |text: &str| {
        fs::write(file.with_extension("new"), text).unwrap();
        fs::rename(file.with_extension("new"), &file).unwrap();
    };
    let (old, new) = (fs::read_to_string(&file).unwrap(), master::keyring::generate());
    stdout(set(&dev, "dsn", b"a", &[]));
    stdout(set(&dev, "pem", b"b", &[]));
    stdout(apply(&dev, &definition(&dev), &["--wait"]));
    let instance = || inspect(&dev, "vault")["instances"][0].clone();
    let task_id = instance()["task_id"].clone();

    install(&format!("{new}{old}"));
    assert!(stdout(set(&dev, "dsn", b"a", &[])).contains("unchanged"));
    stdout(run(&dev, &["secret", "rekey"]));
    assert_eq!(inspect(&dev, "vault")["revision"], 1);

    // After the rotation, the old key is a wrong one.
    install(&old);
    assert!(failure(&set(&dev, "dsn", b"c", &[]), 5).contains("wrong key"));
    let forced = run(&dev, &["service", "restart", "vault-0", "--force"]);
    assert!(failure(&forced, 5).contains("vault-0 would not start again"));
    stdout(run(&dev, &["service", "restart", "vault"]));
    wait::until("every master to report its key", DEADLINE, async || {
        let report = String::from_utf8(run(&dev, &["doctor", "-o", "json"]).stdout).unwrap();
        let log = |index| fs::read_to_string(dev.cluster.log(Member::Master(index))).unwrap();
        let is_reported = report.matches("cannot decrypt secrets").count() == 3
            && (0..3).all(|index| log(index).contains("wrong key"))
            && instance()["reason"].to_string().contains("wrong key");
        if is_reported { Ok(()) } else { Err(format!("{report} {}", instance())) }
    })
    .await
    .unwrap();
    assert_eq!(instance()["task_id"], task_id);

    install(&new);
    stdout(set(&dev, "dsn", b"c", &["--wait"]));
    assert_eq!(seen(&dev), b"c|b");
}
