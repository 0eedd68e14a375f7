//! Checks that every subscriber receives each event exactly once and in order across leader
//! failovers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chaos::client::Outcome;
use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use proto::recordio::Decoder;
use serde_json::{Value, json};

use crate::support::harness::{DEADLINE, DevCluster, operator_call, reserved};
use crate::support::load::load;
use crate::support::wait;

const SUBSCRIBERS: usize = 100;
const ROUNDS: usize = 2;
/// The role of the final reservation, whose event stops the readers.
const FINAL_ROLE: &str = "last";

/// An event subscriber that resumes from its cursor on the next leader.
struct Reader {
    http: reqwest::Client,
    masters: Vec<String>,
    cursor: String,
    /// All events received so far.
    received: Vec<Value>,
}

impl Reader {
    fn new(masters: Vec<String>, cursor: &str) -> Self {
        let redirects = reqwest::redirect::Policy::limited(3);
        let http = reqwest::Client::builder().no_proxy().redirect(redirects).build().unwrap();
        Self { http, masters, cursor: cursor.to_owned(), received: Vec::new() }
    }

    /// Reads events until the final reservation.
    async fn read(mut self) -> Vec<Value> {
        for master in self.masters.clone().iter().cycle() {
            let url = format!("http://{master}/api/v1?holdfast_events=true&after={}", self.cursor);
            let call = json!({"type": "SUBSCRIBE"});
            let Ok(stream) = self.http.post(url).json(&call).send().await else { continue };
            match stream.status().as_u16() {
                200 => {
                    if self.read_stream(stream).await {
                        return self.received;
                    }
                }
                503 => {}
                status => panic!("after {}: {status} {:?}", self.cursor, stream.text().await),
            }
            chaos::wait::pause().await;
        }
        unreachable!("there is always a next master")
    }

    /// Reads one stream to its end. Returns whether it contained the final event.
    async fn read_stream(&mut self, mut stream: reqwest::Response) -> bool {
        let mut decoder = Decoder::new(1 << 20);
        while let Ok(Some(bytes)) = stream.chunk().await {
            for record in decoder.push(&bytes).unwrap() {
                let event: Value = serde_json::from_slice(&record).unwrap();
                event["place"].as_str().unwrap().clone_into(&mut self.cursor);
                if event["type"] == "SUBSCRIBED" || event["type"] == "HEARTBEAT" {
                    continue;
                }
                let is_last = event["type"] == "RESERVATION_UPDATED"
                    && event.to_string().contains(&format!("\"role\":\"{FINAL_ROLE}\""));
                self.received.push(event);
                if is_last {
                    return true;
                }
            }
        }
        false
    }
}

/// Returns the ids of the accepted operations, in event order.
fn accepted(events: &[Value]) -> Vec<&str> {
    let operations = events.iter().map(|event| &event["operation_updated"]["operation"]);
    let statuses = operations.map(|operation| &operation["latest_status"]);
    let pending = statuses.filter(|status| status["state"] == "OPERATION_PENDING");
    pending.map(|status| status["operation_id"]["value"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn subscribers_receive_each_event_once_across_failovers() {
    let mut dev = DevCluster::start(3, 1);
    let (masters, agent) = (dev.cluster.masters(), dev.agent_id(0).await);
    // Cursor 0 replays all events since the cluster was created.
    let readers: Vec<_> =
        (0..SUBSCRIBERS).map(|_| tokio::spawn(Reader::new(masters.clone(), "0").read())).collect();
    let stop = Arc::new(AtomicBool::new(false));
    let calls = load(dev.client.clone(), masters.clone(), agent.clone(), Arc::clone(&stop));
    let calls = tokio::spawn(calls);
    for _ in 0..ROUNDS {
        let before = crate::support::load::applied_load_calls(&dev.slave(0).await);
        wait::until("calls are acknowledged", DEADLINE, async || {
            let now = crate::support::load::applied_load_calls(&dev.slave(0).await);
            if now > before + 20 { Ok(()) } else { Err(format!("{now}")) }
        })
        .await
        .unwrap();
        let leader = Member::Master(dev.leader().await);
        dev.cluster.signal(leader, Signal::KILL).unwrap();
        dev.cluster.wait_for_exit(&[leader], DEADLINE).await.unwrap();
        dev.leader().await;
        dev.cluster.start(leader).unwrap();
    }
    stop.store(true, Ordering::Release);
    let acknowledged = calls.await.unwrap();
    let mut last = reserved("cpus", 0.001);
    last["reservations"][0]["role"] = json!(FINAL_ROLE);
    let call = operator_call(&agent, "RESERVE_RESOURCES", &[last]);
    wait::until("the last call", DEADLINE, async || {
        match dev.client.call_keyed(&dev.leader_address().await, FINAL_ROLE, &call).await {
            Outcome::Accepted => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await
    .unwrap();

    let mut received = Vec::new();
    for reader in readers {
        received.push(tokio::time::timeout(DEADLINE, reader).await.unwrap().unwrap());
    }
    let reference = Reader::new(masters, "0").read().await;
    for events in &received {
        assert!(*events == reference, "a subscriber missed an event or received one twice");
    }
    let accepted = accepted(&reference);
    let distinct: BTreeSet<&str> = accepted.iter().copied().collect();
    assert_eq!(distinct.len(), accepted.len(), "each operation is accepted once");
    assert_eq!(u64::try_from(accepted.len()).unwrap(), acknowledged + 1);
}
