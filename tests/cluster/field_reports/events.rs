//! Field reports about event streams: subscribers that do not read cost no memory (H05), and the
//! events are enough to reconstruct the state (H07).

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use proto::recordio::Decoder;
use resources::format::wire::ResourceForm;
use resources::resource::Resource;
use resources::set::Resources;
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster};
use crate::support::scheduler::{Framework, launch, reserved_for, unreserved, volume_for};
use crate::support::wait;

/// The state that a subscriber builds from the initial snapshot and all later events.
#[derive(Debug, Default, PartialEq, Eq)]
struct Mirror {
    agents: BTreeMap<String, Resources>,
    /// Whether each framework is connected.
    frameworks: BTreeMap<String, bool>,
    tasks: BTreeMap<(String, String), String>,
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("no text: {value}")).to_owned()
}

fn parse_resources(list: &Value) -> Resources {
    let resources = list.as_array().into_iter().flatten().map(|json| {
        let form: ResourceForm = serde_json::from_value(json.clone()).unwrap();
        Resource::try_from(form).unwrap()
    });
    resources.collect()
}

impl Mirror {
    fn from_state(state: &Value) -> Self {
        let mut mirror = Self::default();
        for agent in state["get_agents"]["agents"].as_array().unwrap() {
            mirror.upsert_agent(agent);
        }
        for framework in state["get_frameworks"]["frameworks"].as_array().unwrap() {
            mirror.upsert_framework(framework);
        }
        for list in ["tasks", "unreachable_tasks", "completed_tasks"] {
            for task in state["get_tasks"][list].as_array().unwrap() {
                mirror.upsert_task(task);
            }
        }
        mirror
    }

    fn upsert_agent(&mut self, agent: &Value) {
        let id = text(&agent["agent_info"]["id"]["value"]);
        self.agents.insert(id, parse_resources(&agent["total_resources"]));
    }

    fn upsert_framework(&mut self, framework: &Value) {
        let id = text(&framework["framework_info"]["id"]["value"]);
        self.frameworks.insert(id, framework["connected"] == true);
    }

    fn upsert_task(&mut self, task: &Value) {
        let name = (text(&task["framework_id"]["value"]), text(&task["task_id"]["value"]));
        self.tasks.insert(name, text(&task["state"]));
    }

    fn apply(&mut self, event: &Value) {
        let kind = text(&event["type"]);
        let body = &event[kind.to_lowercase()];
        match kind.as_str() {
            "AGENT_ADDED" | "AGENT_UPDATED" => self.upsert_agent(&body["agent"]),
            "AGENT_REMOVED" => {
                self.agents.remove(&text(&body["agent_id"]["value"]));
            }
            "FRAMEWORK_ADDED" | "FRAMEWORK_UPDATED" => self.upsert_framework(&body["framework"]),
            "FRAMEWORK_REMOVED" => {
                self.frameworks.remove(&text(&body["framework_info"]["id"]["value"]));
            }
            "TASK_ADDED" => self.upsert_task(&body["task"]),
            "TASK_UPDATED" => {
                let task_id = text(&body["status"]["task_id"]["value"]);
                let name = (text(&body["framework_id"]["value"]), task_id);
                self.tasks.insert(name, text(&body["state"]));
            }
            "RESERVATION_UPDATED" | "VOLUME_UPDATED" => {
                let total = self.agents.get_mut(&text(&body["agent_id"]["value"]));
                if let Some(total) = total {
                    total.subtract_all(&parse_resources(&body["removed"]));
                    total.add_all(&parse_resources(&body["added"]));
                }
            }
            _ => {}
        }
    }
}

/// A mirror and its event stream, which resumes on the next leader after a failover.
struct MirrorSubscriber {
    mirror: Mirror,
    cursor: Option<String>,
    stream: Option<(reqwest::Response, Decoder)>,
}

impl MirrorSubscriber {
    /// Applies events until the mirror equals the response to GET_STATE.
    async fn wait_until_in_sync(&mut self, dev: &DevCluster, step: &str) {
        let in_sync = wait::until(step, DEADLINE, async || {
            let state = dev.post("/api/v1", &[], &json!({"type": "GET_STATE"})).await.json();
            let expected = Mirror::from_state(&state["get_state"]);
            while self.mirror != expected {
                let next = tokio::time::timeout(event_timeout(), self.receive(dev)).await;
                if next.is_err() {
                    return Err(format!("{:#?}\nis not\n{expected:#?}", self.mirror));
                }
            }
            Ok(())
        });
        in_sync.await.unwrap();
    }

    async fn receive(&mut self, dev: &DevCluster) {
        let Some((stream, decoder)) = &mut self.stream else {
            let cursor = self.cursor.as_ref().map(|cursor| format!("&after={cursor}"));
            let address = dev.leader_address().await;
            let query = format!("?holdfast_events=true{}", cursor.unwrap_or_default());
            let call = json!({"type": "SUBSCRIBE"});
            let http = reqwest::Client::builder().no_proxy().build().unwrap();
            let url = format!("http://{address}/api/v1{query}");
            if let Ok(stream) = http.post(url).json(&call).send().await
                && stream.status() == 200
            {
                self.stream = Some((stream, Decoder::new(64 << 20)));
            }
            return;
        };
        let Ok(Some(bytes)) = stream.chunk().await else {
            self.stream = None;
            return;
        };
        for record in decoder.push(&bytes).unwrap() {
            let event: Value = serde_json::from_slice(&record).unwrap();
            self.cursor = Some(text(&event["place"]));
            match &event["subscribed"]["get_state"] {
                Value::Null => self.mirror.apply(&event),
                state => self.mirror = Mirror::from_state(state),
            }
        }
    }
}

/// Returns how long to wait for an event before fetching the state again.
fn event_timeout() -> std::time::Duration {
    std::time::Duration::from_millis(300)
}

/// H07: the state that a subscriber builds from events equals the masters' state after every kind
/// of change.
#[tokio::test(flavor = "multi_thread")]
async fn h07_events_reconstruct_the_state() {
    let mut flags = vec!["--agent-resources", "cpus:4;mem:1024;disk:1024"];
    for flag in ["allocation-interval=50ms", "agent-ping-timeout=1secs"] {
        flags.extend(["--master-flag", flag]);
    }
    flags.extend(["--master-flag", "max-agent-ping-timeouts=2"]);
    let mut dev = DevCluster::start_with(3, 2, &flags);
    let mut subscriber = MirrorSubscriber { mirror: Mirror::default(), cursor: None, stream: None };
    subscriber.wait_until_in_sync(&dev, "the first state").await;

    let disk = reserved_for("r", "disk", 100.0);
    let (volume, larger) = (volume_for("r", "v1", 60.0), volume_for("r", "v1", 80.0));
    dev.call(0, "RESERVE_RESOURCES", std::slice::from_ref(&disk)).await.expect("", 202, "");
    dev.call(0, "CREATE_VOLUMES", std::slice::from_ref(&volume)).await.expect("", 202, "");
    let grow = json!({"type": "GROW_VOLUME", "grow_volume": {
        "agent_id": {"value": dev.agent_id(0).await}, "volume": volume,
        "addition": reserved_for("r", "disk", 20.0)}});
    dev.post("/api/v1?wait=checkpointed", &[], &grow).await.expect("grow", 202, "");
    subscriber.wait_until_in_sync(&dev, "after reservations").await;
    dev.call(0, "DESTROY_VOLUMES", std::slice::from_ref(&larger)).await.expect("", 202, "");
    subscriber.wait_until_in_sync(&dev, "after a volume is destroyed").await;

    let mut framework = Framework::subscribe(&dev, "r").await;
    let offer = framework.offers().await[0].clone();
    let used = [unreserved("cpus", 0.5), unreserved("mem", 32.0)];
    framework.accept(&[&offer], &[launch("t1", &offer, &used, "sleep 1000")]).await;
    framework.wait_for_state("t1", "TASK_RUNNING").await;
    subscriber.wait_until_in_sync(&dev, "with a task").await;

    let leader = Member::Master(dev.leader().await);
    dev.cluster.signal(leader, Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[leader], DEADLINE).await.unwrap();
    subscriber.wait_until_in_sync(&dev, "under another leader").await;
    dev.cluster.start(leader).unwrap();

    let agent = Member::Agent(1);
    dev.cluster.signal(agent, Signal::STOP).unwrap();
    wait::until("the agent is given up", DEADLINE, async || {
        let slaves = dev.read("/slaves").await;
        let unreachable = slaves["unreachable_slaves"].as_array().unwrap().len();
        if unreachable == 1 { Ok(()) } else { Err(format!("{unreachable}")) }
    })
    .await
    .unwrap();
    subscriber.wait_until_in_sync(&dev, "without an agent").await;
    dev.cluster.signal(agent, Signal::CONT).unwrap();
    wait::until("the agent is back", DEADLINE, async || {
        let slaves = dev.read("/slaves").await;
        let count = slaves["slaves"].as_array().unwrap().len();
        if count == 2 { Ok(()) } else { Err(format!("{count}")) }
    })
    .await
    .unwrap();
    subscriber.wait_until_in_sync(&dev, "with the agent again").await;
    let teardown =
        json!({"type": "TEARDOWN", "teardown": {"framework_id": {"value": framework.id}}});
    for step in ["teardown", "its repeat"] {
        dev.post("/api/v1", &[("Idempotency-Key", "end")], &teardown).await.expect(step, 200, "");
    }
    subscriber.wait_until_in_sync(&dev, "without the framework").await;
}

/// Number of subscribers that never read. Per-subscriber queues would be visible in memory at this
/// count.
const STALLED_COUNT: usize = 30;
/// Number of operations, with three events each. They overflow the socket buffers of an unread
/// connection.
const OPERATIONS: usize = 2_500;
/// Allowed growth of the leader's memory, in kB. Per-subscriber queues would need several times as
/// much.
const GROWTH_MAX_KB: u64 = 50_000;

fn resident_kb(pid: u32) -> u64 {
    procfs::process::Process::new(pid.cast_signed()).unwrap().status().unwrap().vmrss.unwrap()
}

fn open_files(pid: u32) -> usize {
    std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap().count()
}

async fn make_events(dev: &DevCluster, leader: &str) {
    let agent = dev.agent_id(0).await;
    let mut labelled = reserved_for("r", "cpus", 0.01);
    // Large events fill the socket buffers sooner.
    labelled["reservations"][0]["labels"] =
        json!({"labels": [{"key": "k", "value": "x".repeat(1000)}]});
    for index in 0..OPERATIONS {
        let kind = if index % 2 == 0 { "RESERVE_RESOURCES" } else { "UNRESERVE_RESOURCES" };
        let call =
            crate::support::harness::operator_call(&agent, kind, std::slice::from_ref(&labelled));
        let outcome = dev.client.call(leader, &call).await;
        assert_eq!(outcome, chaos::client::Outcome::Accepted);
    }
}

/// H05: subscribers that do not read are disconnected, use no memory and block no calls.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: a long run that loads the machine"]
async fn h05_stalled_subscribers_are_dropped_and_use_no_memory() {
    // Transparent huge pages would add tens of megabytes at unpredictable times.
    let small_pages = [("MIMALLOC_ALLOW_THP", "0")];
    let dev =
        DevCluster::start_with_env(&small_pages, 1, 1, &["--agent-resources", "cpus:100;mem:1024"]);
    let (leader, pid) = (dev.leader_address().await, dev.cluster.pid(Member::Master(0)));
    let call = r#"{"type":"SUBSCRIBE"}"#;
    let head = format!(
        "POST /api/v1?holdfast_events=true HTTP/1.1\r\nHost: {leader}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{call}",
        call.len()
    );
    // Warm up first, so that one-time allocations are not attributed to the subscribers.
    make_events(&dev, &leader).await;
    let (files, resident) = (open_files(pid), resident_kb(pid));
    let stalled: Vec<TcpStream> = (0..STALLED_COUNT)
        .map(|_| {
            let mut stream = TcpStream::connect(&leader).unwrap();
            stream.write_all(head.as_bytes()).unwrap();
            // Read only the status line, and then stop reading.
            let mut first = [0; 12];
            stream.read_exact(&mut first).unwrap();
            assert_eq!(&first, b"HTTP/1.1 200");
            stream
        })
        .collect();
    assert!(open_files(pid) >= files + STALLED_COUNT);
    make_events(&dev, &leader).await;
    let growth = resident_kb(pid).saturating_sub(resident);
    assert!(growth < GROWTH_MAX_KB, "{growth} kB for {STALLED_COUNT} subscribers that do not read");
    wait::until("their connections are closed", DEADLINE, async || {
        let now = open_files(pid);
        if now < files + STALLED_COUNT / 2 {
            Ok(())
        } else {
            Err(format!("{now} of {files} + {STALLED_COUNT}"))
        }
    })
    .await
    .unwrap();
    drop(stalled);
}
