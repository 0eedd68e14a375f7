//! Tests the scheduler of services through the API: placement, restarts, rolling updates,
//! replacement, deletion, quota and ACLs.

use std::fs;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::harness::{DEADLINE, DevCluster, assert_success, holdfast};
use crate::support::request::HttpResponse;
use crate::support::wait;

const PATH: &str = "/api/v1/services";
/// Logs each start, with the number of starts that its volume has seen, and each stop. Exits when
/// the test creates its crash file.
const SCRIPT: &str = r#"
echo >> data/starts
echo "start $HOLDFAST_INSTANCE $VERSION $(wc -l < data/starts)" >> $OUT/events
echo "$HOLDFAST_PEERS_MAIN" > $OUT/$HOLDFAST_INSTANCE.peers
[ $VERSION = bad ] && exit 7
trap 'echo "stop $HOLDFAST_INSTANCE" >> $OUT/events; exit' TERM
touch ready
until rm $OUT/$HOLDFAST_INSTANCE.crash 2> /dev/null; do sleep 0.1; done
exit 3"#;

/// A cluster, and the definition of a service `db` that reports to the test through files.
struct Fixture {
    dev: DevCluster,
    out: TempDir,
    definition: Value,
}

impl Fixture {
    fn start(masters: u16, agents: u16, instances: u32, flags: &[&str]) -> Self {
        let out = tempfile::tempdir().unwrap();
        let definition = json!({
            "name": "db",
            "role": "data",
            "instances": instances,
            "command": SCRIPT,
            "env": {"OUT": out.path(), "VERSION": "v1"},
            "resources": {"cpus": 0.5, "mem": "64MiB"},
            "ports": ["main"],
            "volumes": [{"name": "data", "path": "data", "size": "32MiB"}],
            "health": {"command": "test -f ready", "interval": "100ms"},
        });
        Self { dev: DevCluster::start_with(masters, agents, flags), out, definition }
    }

    async fn post(&self, path: &str, body: &Value) -> HttpResponse {
        self.dev.post(&format!("{PATH}{path}"), &[], body).await
    }

    async fn apply(&self, query: &str) -> Value {
        let reply = self.post(query, &self.definition).await;
        reply.expect("apply", 200, "change");
        reply.json()
    }

    /// Waits until the service satisfies a condition, and returns it.
    async fn until(&self, what: &str, is_met: impl Fn(&Value) -> bool) -> Value {
        let probe = async || {
            let service = self.dev.read(&format!("{PATH}/db")).await;
            if is_met(&service) { Ok(service) } else { Err(service.to_string()) }
        };
        wait::until(what, DEADLINE, probe).await.unwrap()
    }

    async fn ready(&self) -> Value {
        self.until("a ready service", |service| service["state"] == "ready").await
    }

    /// Waits until the reason of an instance contains a text.
    async fn reason(&self, index: usize, part: &str) -> Value {
        let has_part = |service: &Value| {
            service["instances"][index]["reason"].as_str().is_some_and(|it| it.contains(part))
        };
        self.until(part, has_part).await
    }

    async fn delete(&self, query: &str) {
        let path = format!("{PATH}/db");
        let reply = self.dev.request(Method::DELETE, &format!("{path}{query}"), &[], "").await;
        reply.expect("delete", 200, "deleted");
        let probe = async || {
            let reply = self.dev.request(Method::GET, &path, &[], "").await;
            if reply.status == 404 { Ok(()) } else { Err(reply.text) }
        };
        wait::until("the deletion", DEADLINE, probe).await.unwrap();
    }

    /// Returns the events since the last call.
    fn take_events(&self) -> Vec<String> {
        let path = self.out.path().join("events");
        let text = fs::read_to_string(&path).unwrap_or_default();
        fs::write(path, "").unwrap();
        text.lines().map(str::to_owned).collect()
    }

    fn crash(&self, instance: &str) {
        fs::write(self.out.path().join(format!("{instance}.crash")), "").unwrap();
    }

    /// Waits until the cluster's reservations are exactly these, as `name:amount`.
    async fn expect_reserved(&self, expected: &[&str]) {
        let probe = async || {
            let (slaves, mut found) = (self.dev.read("/slaves").await, Vec::new());
            for slave in slaves["slaves"].as_array().unwrap() {
                let roles = slave["reserved_resources_full"].as_object().unwrap().values();
                for it in roles.flat_map(|list| list.as_array().unwrap()) {
                    let name = it["disk"]["persistence"]["id"].as_str().or(it["name"].as_str());
                    let amount = it["scalar"]["value"].as_f64().unwrap_or(1.0);
                    found.push(format!("{}:{amount}", name.unwrap()));
                }
            }
            found.sort();
            if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
        };
        wait::until("the reservations", DEADLINE, probe).await.unwrap();
    }

    /// Runs a command of the CLI that must succeed, and returns its output.
    fn cli(&self, arguments: &[&str]) -> String {
        let masters = self.dev.cluster.masters().join(",");
        let output = holdfast(&[arguments, &["--master", &masters]].concat());
        assert_success(&output);
        String::from_utf8(output.stdout).unwrap()
    }

    async fn agent_of(&self, instance: &Value) -> Member {
        let is_first = self.dev.agent_id(0).await == instance["agent_id"];
        Member::Agent(usize::from(!is_first))
    }

    async fn kill(&mut self, member: Member) {
        self.dev.cluster.terminate(&[member], &[Signal::KILL]).await.unwrap();
    }
}

fn field(service: &Value, key: &str) -> Vec<Value> {
    service["instances"].as_array().unwrap().iter().map(|it| it[key].clone()).collect()
}

#[tokio::test]
async fn instances_keep_their_place_through_crashes_and_failover() {
    let mut db = Fixture::start(3, 2, 2, &[]);
    db.definition["placement"] = json!({"spread": "agent"});
    db.definition["wait_for_peers"] = true.into();
    assert_eq!(db.apply("?dry_run=true").await["change"], "created");
    assert_eq!(db.dev.read(PATH).await, json!({"services": []}));
    for _ in 0..2 {
        let reply = db.dev.post(PATH, &[("idempotency-key", "k")], &db.definition).await;
        reply.expect("a retry repeats the answer", 200, "created");
    }
    let first = db.ready().await;
    assert_eq!(db.apply("").await["change"], "unchanged");
    let (agents, ports) = (field(&first, "agent_id"), field(&first, "ports"));
    assert!(agents[0] != agents[1] && ports[0] != ports[1], "{first}");
    let peers = fs::read_to_string(db.out.path().join("db-0.peers")).unwrap();
    let (zero, one) = (&ports[0]["main"], &ports[1]["main"]);
    assert_eq!(peers.trim(), format!("db-0=127.0.0.1:{zero},db-1=127.0.0.1:{one}"));
    assert_eq!(db.take_events().len(), 2);

    // The new leader finds the tasks and their health, and restarts nothing.
    let leader = Member::Master(db.dev.leader().await);
    db.kill(leader).await;
    assert_eq!(field(&db.ready().await, "task_id"), field(&first, "task_id"));

    db.crash("db-1");
    db.until("an exit", |it| it["instances"][1]["last_exit"].is_object()).await;
    let restarted = db.ready().await;
    assert_eq!(db.take_events(), ["start db-1 v1 2"]);
    assert_eq!((field(&restarted, "agent_id"), field(&restarted, "ports")), (agents, ports));
    let each = ["cpus:0.5", "cpus:0.5", "db-0-data:32", "db-1-data:32", "mem:64", "mem:64"];
    db.expect_reserved(&[&each[..], &["ports:1", "ports:1"]].concat()).await;
    let metrics = db.dev.request(Method::GET, "/metrics", &[], "").await;
    metrics.expect("metrics", 200, "master_service_failures_total 1");

    let teardown = json!({"framework_id": {"value": first["framework_id"]}});
    let reply =
        db.dev.post("/api/v1", &[], &json!({"type": "TEARDOWN", "teardown": teardown})).await;
    reply.expect("teardown", 409, "delete the service instead");
    db.post("/db/scale", &json!({"instances": 3})).await.expect("scale", 200, "2 -> 3");
    db.reason(2, "each of 2 agents has another instance").await;
}

#[tokio::test]
async fn an_update_goes_one_at_a_time_and_halts_on_a_failure() {
    let mut db = Fixture::start(1, 1, 2, &[]);
    db.apply("").await;
    db.ready().await;
    db.take_events();

    db.definition["env"]["VERSION"] = "v2".into();
    db.definition["resources"] = json!({"cpus": 0.25, "mem": "96MiB"});
    db.definition["volumes"][0]["size"] = "48MiB".into();
    assert_eq!(db.apply("").await["revision"], 2);
    db.ready().await;
    assert_eq!(db.take_events(), ["stop db-0", "start db-0 v2 2", "stop db-1", "start db-1 v2 2"]);
    let each = ["cpus:0.25", "cpus:0.25", "db-0-data:48", "db-1-data:48", "mem:96", "mem:96"];
    db.expect_reserved(&[&each[..], &["ports:1", "ports:1"]].concat()).await;

    // An update that does not fit stops nothing.
    db.definition["resources"]["cpus"] = 64.into();
    db.apply("").await;
    db.reason(0, "has too little free for cpus:63.75").await;
    assert_eq!(db.take_events(), [""; 0]);

    db.definition["resources"]["cpus"] = 0.25.into();
    db.definition["env"]["VERSION"] = "bad".into();
    db.apply("").await;
    db.until("a halt", |it| it["state"] == "halted").await;
    db.reason(0, "status 7").await;
    // The other instance restarts on the revision that worked.
    db.crash("db-1");
    let has_restarted = |it: &Value| it["last_exit"].is_object() && it["healthy"] == true;
    db.until("a restart", |it| has_restarted(&it["instances"][1])).await;
    let events = db.take_events().into_iter().filter(|event| event.contains("db-1"));
    assert_eq!(events.collect::<Vec<_>>(), ["start db-1 v2 3"]);

    db.definition["env"]["VERSION"] = "v3".into();
    db.apply("").await;
    db.ready().await;
    assert_eq!(db.take_events().last().unwrap(), "start db-1 v3 4");
    db.dev.assert_no_errors();
}

#[tokio::test]
async fn data_is_lost_only_on_request() {
    let mut db = Fixture::start(1, 1, 2, &[]);
    db.apply("").await;
    db.ready().await;
    for (pointer, value, loss) in [
        ("/volumes/0/size", json!("16MiB"), "shrinks from 32 MB to 16 MB"),
        ("/volumes", json!([]), "volume data is removed"),
        ("/role", json!("other"), "from role data to other"),
    ] {
        let mut changed = db.definition.clone();
        *changed.pointer_mut(pointer).unwrap() = value;
        db.post("", &changed).await.expect(pointer, 409, loss);
    }
    db.post("/db/scale", &json!({"instances": 1})).await.expect("scale", 200, "updated");
    assert_eq!(db.ready().await["kept_volumes"][0]["id"], "db-1-data");
    db.expect_reserved(&["cpus:0.5", "db-0-data:32", "db-1-data:32", "mem:64", "ports:1"]).await;
    db.delete("").await;
    db.expect_reserved(&["db-0-data:32", "db-1-data:32"]).await;
    db.take_events();

    // The kept volumes are found again, and are still guarded against a smaller size.
    db.definition["volumes"][0]["size"] = "16MiB".into();
    db.post("", &db.definition).await.expect("after the deletion", 409, "shrinks");
    assert_eq!(db.apply("?allow_data_loss=true").await["change"], "created");
    db.ready().await;
    let mut events = db.take_events();
    events.sort();
    assert_eq!(events, ["start db-0 v1 2", "start db-1 v1 2"]);

    db.delete("?delete_volumes=true").await;
    db.expect_reserved(&["db-0-data:16", "db-1-data:16"]).await;
    db.take_events();
    db.definition["instances"] = 1.into();
    db.apply("").await;
    assert_eq!(db.ready().await["instances"][0]["volumes"], json!(["db-0-data.2"]));
    assert_eq!(db.take_events(), ["start db-0 v1 1"]);

    // Once the volumes are destroyed, nothing stays reserved.
    db.delete("?delete_volumes=true").await;
    for id in ["db-0-data", "db-1-data", "db-0-data.2"] {
        db.cli(&["volume", "restore", id]);
        db.cli(&["volume", "destroy", id, "--yes"]);
    }
    db.expect_reserved(&[]).await;
    db.dev.assert_no_errors();
}

#[tokio::test]
async fn an_instance_waits_for_its_agent_until_it_is_replaced() {
    let mut db = Fixture::start(1, 2, 1, &[]);
    db.apply("").await;
    let first = db.ready().await["instances"][0].clone();
    let (agent, agent_id) = (db.agent_of(&first).await, first["agent_id"].as_str().unwrap());
    let target = json!({"instance": "db-0"});

    db.cli(&["agent", "drain", agent_id, "--yes"]);
    assert_eq!(db.reason(0, "is drained").await["state"], "degraded");
    let reactivate = json!({"agent_id": {"value": agent_id}});
    let reactivate = json!({"type": "REACTIVATE_AGENT", "reactivate_agent": reactivate});
    let probe = async || {
        let reply = db.dev.post("/api/v1", &[], &reactivate).await;
        if reply.status == 200 { Ok(()) } else { Err(reply.text) }
    };
    wait::until("the end of the drain", DEADLINE, probe).await.unwrap();
    db.ready().await;
    assert_eq!(db.take_events(), ["start db-0 v1 1", "stop db-0", "start db-0 v1 2"]);

    // The task outlives its agent, so only an operator can say that it is harmless.
    db.kill(agent).await;
    assert_eq!(db.reason(0, "is disconnected").await["instances"][0]["state"], "waiting");
    db.post("/db/replace", &target).await.expect("replace", 409, "--force");
    db.post("/db/replace?force=true", &target).await.expect("replace", 200, "goes to the trash");
    assert_ne!(db.ready().await["instances"][0]["agent_id"], agent_id);
    assert_eq!(db.take_events(), ["start db-0 v1 1"]);
    db.dev.cluster.start(agent).unwrap();
    db.expect_reserved(&["cpus:0.5", "db-0-data:32", "db-0-data:32", "mem:64", "ports:1"]).await;
    assert_eq!(db.take_events(), ["stop db-0"]);

    // With both agents connected, the old task ends before the new one starts.
    db.post("/db/replace", &target).await.expect("replace", 200, "updated");
    db.ready().await;
    assert_eq!(db.take_events(), ["stop db-0", "start db-0 v1 1"]);
}

#[tokio::test]
async fn an_instance_without_volumes_leaves_a_drained_agent() {
    let mut db = Fixture::start(1, 2, 1, &[]);
    db.definition["volumes"] = json!([]);
    db.definition["command"] = format!("mkdir data{SCRIPT}").into();
    db.apply("").await;
    let agent_id = db.ready().await["instances"][0]["agent_id"].clone();
    db.cli(&["agent", "drain", agent_id.as_str().unwrap(), "--yes"]);
    let has_moved =
        |it: &Value| it["state"] == "ready" && it["instances"][0]["agent_id"] != agent_id;
    db.until("a move", has_moved).await;
    assert_eq!(db.take_events(), ["start db-0 v1 1", "stop db-0", "start db-0 v1 1"]);
    db.expect_reserved(&["cpus:0.5", "mem:64", "ports:1"]).await;
}

#[tokio::test]
async fn quota_and_acls_hold() {
    let mut db = Fixture::start(1, 1, 2, &["--master-flag=audit-trail-mb=8"]);
    let quota = json!({"role": "data", "limits": {"cpus": {"value": 0.75}}});
    let quota = json!({"type": "UPDATE_QUOTA", "update_quota": {"quota_configs": [quota]}});
    db.dev.post("/api/v1", &[], &quota).await.expect("quota", 200, "");
    db.apply("").await;
    db.until("one instance", |it| it["ready"] == 1).await;
    db.reason(1, "quota allows too little").await;
    db.expect_reserved(&["cpus:0.5", "db-0-data:32", "mem:64", "ports:1"]).await;
    let audit = db.dev.request(Method::GET, "/api/v1/audit", &[], "").await;
    audit.expect("audit", 200, "APPLY_SERVICE");

    // A permission that is withdrawn later stops the scheduler too.
    let acls = json!({
        "run_tasks": [{"principals": {"type": "ANY"}, "users": {"type": "NONE"}}],
        "manage_services": [
            {"principals": {"type": "ANY"}, "roles": {"values": ["data"]}},
            {"principals": {"type": "ANY"}, "roles": {"type": "NONE"}},
        ],
    });
    let reply =
        db.dev.request(Method::PUT, "/api/v1/acls?force=true", &[], &acls.to_string()).await;
    reply.expect("acls", 200, "");
    db.post("", &db.definition).await.expect("apply", 403, "run tasks");
    db.cli(&["task", "kill", "db-0"]);
    db.reason(0, "run tasks").await;
    (db.definition["name"], db.definition["role"]) = ("other".into(), "other".into());
    db.post("", &db.definition).await.expect("apply", 403, "manage services");
}
