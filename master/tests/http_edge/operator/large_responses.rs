//! Tests responses that are large enough to be streamed in chunks.

use prost::Message as _;
use proto::mesos::v1::master::Response;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::support::calls::{call, reservation};
use crate::support::{Agent, Cluster, client, json};

/// Enough agents to need more than one chunk.
const AGENTS: usize = 600;
const SLOW_READERS: usize = 20;

/// S04: slow readers block neither writes nor other readers.
#[tokio::test(flavor = "multi_thread")]
async fn s04_slow_readers_of_a_large_state_do_not_block() {
    let cluster = Cluster::start(1, 1, &[]).await;
    let leader = cluster.leader().await;
    let mut registering = JoinSet::new();
    for number in 0..AGENTS {
        let leader = leader.clone();
        registering.spawn(async move {
            Agent::register(&leader, &format!("a{number}"), "cpus:8;disk(ads):10").await
        });
    }
    let agents = registering.join_all().await;

    let mut slow_readers = Vec::new();
    for _ in 0..SLOW_READERS {
        let mut reader = TcpStream::connect(&leader).await.unwrap();
        let request = format!("GET /state HTTP/1.1\r\nHost: {leader}\r\n\r\n");
        reader.write_all(request.as_bytes()).await.unwrap();
        let mut first = [0; 12];
        reader.read_exact(&mut first).await.unwrap();
        assert_eq!(&first, b"HTTP/1.1 200");
        slow_readers.push(reader);
    }
    assert_eq!(
        call(&leader, "?wait=checkpointed", &reservation(&agents[0], 1.0)).await.status,
        202
    );

    let state = json(&leader, "/state").await.unwrap();
    assert_eq!(state["slaves"].as_array().unwrap().len(), AGENTS);
    assert_eq!(state["activated_slaves"], 600.0);
    assert_eq!((&state["frameworks"], &state["orphan_tasks"]), (&json!([]), &json!([])));
    let slaves = json(&leader, "/slaves").await.unwrap();
    assert_eq!(slaves["slaves"].as_array().unwrap().len(), AGENTS);
    let get = json!({"type": "GET_STATE"});
    let state = call(&leader, "", &get).await.json();
    let listed = &state["get_state"]["get_agents"]["agents"];
    assert_eq!(listed.as_array().unwrap().len(), AGENTS);

    let binary = "application/x-protobuf";
    let request = client().post(format!("http://{leader}/api/v1")).header("accept", binary);
    let body = request.json(&get).send().await.unwrap().bytes().await.unwrap();
    let decoded = Response::decode(body).unwrap().get_state.unwrap().get_agents.unwrap();
    assert_eq!(decoded.agents.len(), AGENTS);
    let total = decoded.agents.iter().map(|agent| agent.total_resources.len()).sum::<usize>();
    // Each agent has two resources, and one agent also has a reservation.
    assert_eq!(total, 2 * AGENTS + 1);
}
