//! Measures two latencies that a framework sees on a local cluster: from an ACCEPT (RESERVE, CREATE
//! and LAUNCH of `true` on the new volume) to TASK_FINISHED, and from the start of an agent to its
//! first offer. As root, `isolation.rs` also measures the cost of isolation.
//!
//! Run with `cargo bench --bench launch`; add `-- isolation` for that part alone.

#[expect(dead_code, reason = "the cluster tests use the rest")]
#[path = "../../cluster/containers/support.rs"]
mod isolated;
mod isolation;
#[expect(dead_code, reason = "the cluster tests use the rest")]
#[path = "../../cluster/containers/registry.rs"]
mod registry;
#[expect(dead_code, reason = "the cluster tests use the rest")]
#[path = "../../cluster/support/mod.rs"]
mod support;

use std::path::Path;
use std::time::{Duration, Instant};

use chaos::client::{Client, Outcome};
use chaos::cluster::process::Signal;
use chaos::cluster::{Cluster, Member};
use scheduler::Subscription;
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster};

/// Number of launches to measure.
const ROUNDS: usize = 200;

/// Number of agent restarts to measure.
const STARTS: usize = 10;

/// The masters' `--allocation-interval`, in milliseconds.
const INTERVAL_MS: u128 = 200;

/// The default, which the test harness would turn off.
const AUDIT_LOG: &str = "--master-flag=audit-trail-mb=64";

const ROLE: &str = "bench";

struct Framework {
    client: Client,
    stream: Subscription<Value>,
    id: Value,
}

impl Framework {
    async fn subscribe(cluster: &Cluster) -> Self {
        let client = Client::new(None).unwrap();
        let call = json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": {
            "user": "root", "name": "bench", "roles": [ROLE], "checkpoint": true,
            "capabilities": [{"type": "MULTI_ROLE"}, {"type": "RESERVATION_REFINEMENT"}],
        }}});
        let (masters, call) = (cluster.masters(), call.to_string());
        let (stream, event) =
            client.subscribe::<Value>(&masters, call.as_bytes(), DEADLINE).await.unwrap();
        Self { client, stream, id: event["subscribed"]["framework_id"].clone() }
    }

    async fn next(&mut self, is_wanted: impl Fn(&Value) -> bool) -> Value {
        loop {
            let event = self.stream.next().await.unwrap().expect("the stream is open");
            if is_wanted(&event) {
                return event;
            }
        }
    }

    async fn call(&self, kind: &str, key: &str, body: Value) {
        let mut call = json!({"type": kind, "framework_id": self.id});
        call[key] = body;
        let outcome =
            self.client.schedule(&self.stream.address, &self.stream.stream_id, &call).await;
        assert_eq!(outcome, Outcome::Accepted, "{kind}");
    }

    async fn offer(&mut self) -> Value {
        let event = self.next(|event| event["type"] == "OFFERS").await;
        event["offers"]["offers"][0].clone()
    }

    async fn accept(&self, offer: &Value, operations: Value) {
        let body = json!({"offer_ids": [offer["id"]], "operations": operations,
            "filters": {"refuse_seconds": 0.0}});
        self.call("ACCEPT", "accept", body).await;
    }

    /// Launches a task on a new volume, releases the volume, and returns the time to TASK_FINISHED.
    async fn launch(&mut self, round: usize) -> Duration {
        let offer = self.offer().await;
        let disk = json!({"name": "disk", "type": "SCALAR", "scalar": {"value": 8.0},
            "reservations": [{"type": "DYNAMIC", "role": ROLE}]});
        let mut volume = disk.clone();
        volume["disk"] = json!({"persistence": {"id": format!("v{round}")},
            "volume": {"container_path": "data", "mode": "RW"}});
        let unreserved = |name: &str, amount: f64| {
            let scalar = json!({"value": amount});
            json!({"name": name, "type": "SCALAR", "scalar": scalar})
        };
        let task_id = format!("t{round}");
        let task = json!({"name": "true", "task_id": {"value": task_id},
            "agent_id": offer["agent_id"],
            "resources": [unreserved("cpus", 0.1), unreserved("mem", 32.0), volume],
            "command": {"value": "true"}});
        let begin = Instant::now();
        let operations = json!([
            {"type": "RESERVE", "reserve": {"resources": [disk]}},
            {"type": "CREATE", "create": {"volumes": [volume]}},
            {"type": "LAUNCH", "launch": {"task_infos": [task]}},
        ]);
        self.accept(&offer, operations).await;
        loop {
            let event = self.next(|event| event["type"] == "UPDATE").await;
            let status = &event["update"]["status"];
            let state = status["state"].as_str().unwrap().to_owned();
            let elapsed = begin.elapsed();
            if status["uuid"].is_string() {
                let body = json!({"agent_id": status["agent_id"], "task_id": status["task_id"],
                    "uuid": status["uuid"]});
                self.call("ACKNOWLEDGE", "acknowledge", body).await;
            }
            match state.as_str() {
                "TASK_STAGING" | "TASK_STARTING" | "TASK_RUNNING" => {}
                "TASK_FINISHED" => {
                    self.release_volume(&volume, &disk).await;
                    return elapsed;
                }
                _ => panic!("{status}"),
            }
        }
    }

    async fn release_volume(&mut self, volume: &Value, disk: &Value) {
        let offer = loop {
            let offer = self.offer().await;
            if offer["resources"].to_string().contains("persistence") {
                break offer;
            }
            let body = json!({"offer_ids": [offer["id"]], "filters": {"refuse_seconds": 0.0}});
            self.call("DECLINE", "decline", body).await;
        };
        let operations = json!([
            {"type": "DESTROY", "destroy": {"volumes": [volume]}},
            {"type": "UNRESERVE", "unreserve": {"resources": [disk]}},
        ]);
        self.accept(&offer, operations).await;
    }
}

fn print_percentiles(label: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    let percentile_ms =
        |percent: usize| times[(times.len() - 1) * percent / 100].as_secs_f64() * 1e3;
    println!(
        "{label}: p50 {:.1} ms, p95 {:.1} ms, worst {:.1} ms ({} times)",
        percentile_ms(50),
        percentile_ms(95),
        percentile_ms(100),
        times.len()
    );
}

/// Measures the time from the start of the agent process to its first offer, including
/// registration.
async fn first_offers(cluster: &mut Cluster, framework: &mut Framework) -> Vec<Duration> {
    let mut times = Vec::new();
    for _ in 0..STARTS {
        let offer = framework.offer().await;
        let agent = Member::Agent(0);
        cluster.signal(agent, Signal::KILL).unwrap();
        cluster.wait_for_exit(&[agent], Duration::from_secs(10)).await.unwrap();
        let id = offer["id"].clone();
        framework.next(|event| event["rescind"]["offer_id"] == id).await;
        let begin = Instant::now();
        cluster.start(agent).unwrap();
        let new_offer = framework.offer().await;
        times.push(begin.elapsed());
        framework.accept(&new_offer, json!([])).await;
    }
    times
}

async fn measure(dir: &Path) {
    let mut cluster = Cluster::open(dir).unwrap();
    let mut framework = Framework::subscribe(&cluster).await;
    let mut launches = Vec::new();
    for round in 0..ROUNDS {
        launches.push(framework.launch(round).await);
    }
    print_percentiles("ACCEPT (RESERVE, CREATE, LAUNCH `true`) to TASK_FINISHED", launches);
    let starts = first_offers(&mut cluster, &mut framework).await;
    print_percentiles(
        &format!("start of an agent to its offer, interval {INTERVAL_MS} ms"),
        starts,
    );
    framework.call("TEARDOWN", "teardown", json!({})).await;
}

fn main() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    if std::env::args().all(|argument| argument != "isolation") {
        let interval = format!("--master-flag=allocation-interval={INTERVAL_MS}ms");
        let dev = DevCluster::start_with(3, 1, &[&interval, AUDIT_LOG]);
        runtime.block_on(measure(&dev.dir()));
    }
    runtime.block_on(isolation::measure());
}
