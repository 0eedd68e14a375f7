//! Removes the volumes and reservations that a drill left behind.

use std::time::Duration;

use serde_json::{Value, json};

use crate::client::{Client, observe, wait};
use crate::cluster::Cluster;

/// Timeout of each cleanup phase.
const DEADLINE: Duration = Duration::from_secs(60);

/// Destroys the volumes and releases the reservations whose labels start with `run`.
pub(super) async fn remove_all(
    client: &Client,
    cluster: &Cluster,
    run: &str,
) -> anyhow::Result<()> {
    remove(client, cluster, run, "DESTROY_VOLUMES").await?;
    remove(client, cluster, run, "UNRESERVE_RESOURCES").await
}

async fn remove(client: &Client, cluster: &Cluster, run: &str, kind: &str) -> anyhow::Result<()> {
    let are_volumes = kind == "DESTROY_VOLUMES";
    let (key, list) = if are_volumes {
        ("destroy_volumes", "volumes")
    } else {
        ("unreserve_resources", "resources")
    };
    wait::until(kind, DEADLINE, async || {
        let leader = observe::leader(client, cluster, DEADLINE).await;
        let leader = leader.map_err(|error| format!("{error:#}"))?;
        let address = &cluster.masters()[leader];
        let groups = observe::master(client, cluster, address, run).await;
        let mut remaining = 0;
        let slaves = client.get(address, "/slaves").await?;
        for (index, groups) in groups.map_err(|error| format!("{error:#}"))?.iter().enumerate() {
            let all = groups.values().flat_map(|group| &group.resources);
            let chosen =
                all.filter(|resource| resource["disk"]["persistence"].is_object() == are_volumes);
            let chosen: Vec<Value> = chosen.cloned().collect();
            if chosen.is_empty() {
                continue;
            }
            remaining += chosen.len();
            let http = &cluster.layout().agents[index].http;
            let agent = observe::slave(&slaves, http).map(|entry| &entry["id"]);
            let call = json!({"type": kind, key: {"agent_id": {"value": agent}, list: chosen}});
            let outcome = client.call(address, &call).await;
            tracing::debug!(kind, ?outcome, "clean-up");
        }
        if remaining == 0 { Ok(()) } else { Err(format!("{remaining} remain")) }
    })
    .await
}
