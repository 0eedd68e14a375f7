//! Reads a drill's objects from masters and agents through the public API.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;

use crate::client::{Client, wait};
use crate::cluster::Cluster;

/// Key of the label under which every object of a drill is reserved.
pub const LABEL_KEY: &str = "drill";

/// The resources under one label on one agent, as sorted `(name, thousandths)` pairs. Equality
/// ignores the original JSON.
#[derive(Debug, Clone, Default)]
pub struct Group {
    /// Resources other than volumes.
    pub plain: Vec<(String, i64)>,
    /// Volumes by id.
    pub volumes: Vec<(String, i64)>,
    /// The original JSON, which can be posted back.
    pub resources: Vec<Value>,
}

impl PartialEq for Group {
    fn eq(&self, other: &Self) -> bool {
        (&self.plain, &self.volumes) == (&other.plain, &other.volumes)
    }
}

/// Groups by label.
pub type Groups = BTreeMap<String, Group>;

/// Groups a `reserved_resources_full` by label, keeping the labels that start with `run`.
///
/// # Errors
/// Fails if the JSON does not have the shape of the Mesos API.
pub fn groups(reserved_full: &Value, run: &str) -> anyhow::Result<Groups> {
    let mut groups = Groups::new();
    let roles = reserved_full.as_object().context("reserved_resources_full is not an object")?;
    let resources = roles.values().filter_map(Value::as_array).flatten();
    for resource in resources {
        let Some(label) = label(resource).filter(|label| label.starts_with(run)) else {
            continue;
        };
        let group = groups.entry(label.to_owned()).or_default();
        let name = resource["name"].as_str().context("a resource without name")?;
        let amount = milli(&resource["scalar"]["value"])?;
        match resource["disk"]["persistence"]["id"].as_str() {
            Some(id) => group.volumes.push((id.to_owned(), amount)),
            None => group.plain.push((name.to_owned(), amount)),
        }
        group.resources.push(resource.clone());
    }
    for group in groups.values_mut() {
        group.plain.sort();
        group.volumes.sort();
    }
    Ok(groups)
}

/// Value of our label on the top reservation.
fn label(resource: &Value) -> Option<&str> {
    let top = resource["reservations"].as_array()?.last()?;
    let labels = top["labels"]["labels"].as_array()?;
    labels.iter().find(|label| label["key"] == LABEL_KEY)?["value"].as_str()
}

/// Thousandths of a number in JSON.
pub(crate) fn milli(value: &Value) -> anyhow::Result<i64> {
    thousandths(value.as_f64().context("a scalar without value")?)
}

/// Converts to thousandths through the decimal text, which avoids float rounding errors.
pub(crate) fn thousandths(number: f64) -> anyhow::Result<i64> {
    let text = format!("{number:.3}").replace('.', "");
    text.parse().with_context(|| format!("{number} is not a valid amount"))
}

/// Returns each agent's groups, by agent index, from a stale read of the master at `address`.
///
/// # Errors
/// Fails if the master does not respond or an agent is missing.
pub async fn master(
    client: &Client,
    cluster: &Cluster,
    address: &str,
    run: &str,
) -> anyhow::Result<Vec<Groups>> {
    let slaves = client
        .get(address, "/slaves?consistency=stale")
        .await
        .map_err(|error| anyhow::anyhow!("{error}"))?;
    let mut all = Vec::new();
    for agent in &cluster.layout().agents {
        let entry = slave(&slaves, &agent.http)
            .with_context(|| format!("{address} does not list {}", agent.name))?;
        all.push(groups(&entry["reserved_resources_full"], run)?);
    }
    Ok(all)
}

/// The entry of `/slaves` for the agent that listens on `http`.
#[must_use]
pub fn slave<'a>(slaves: &'a Value, http: &str) -> Option<&'a Value> {
    find_by_address(&slaves["slaves"], http)
}

/// Like [`slave`], for unreachable agents.
#[must_use]
pub fn unreachable<'a>(slaves: &'a Value, http: &str) -> Option<&'a Value> {
    find_by_address(&slaves["unreachable_slaves"], http)
}

fn find_by_address<'a>(entries: &'a Value, http: &str) -> Option<&'a Value> {
    let entries = entries.as_array()?;
    entries.iter().find(|entry| {
        entry["pid"]
            .as_str()
            .and_then(|pid| pid.rsplit_once('@'))
            .is_some_and(|(_, address)| address == http)
    })
}

/// Returns the groups that the agent at `address` has checkpointed.
///
/// # Errors
/// Fails if the agent does not respond.
pub async fn agent(client: &Client, address: &str, run: &str) -> anyhow::Result<Groups> {
    let state = client.get(address, "/state").await.map_err(|error| anyhow::anyhow!("{error}"))?;
    groups(&state["reserved_resources_full"], run)
}

/// Waits for a serving leader and returns its index.
///
/// # Errors
/// Fails if there is none within `deadline`.
pub async fn leader(
    client: &Client,
    cluster: &Cluster,
    deadline: Duration,
) -> anyhow::Result<usize> {
    wait::until("a leader", deadline, async || {
        let mut last = "no master".to_owned();
        for (index, master) in cluster.layout().masters.iter().enumerate() {
            let status = async {
                // This read needs a quorum. Filter out all agents, since the list may be gigabytes.
                client.get(&master.http, "/slaves?slave_id=none").await?;
                // A follower may have forwarded it.
                client.get(&master.http, "/api/v1/server").await
            };
            match status.await {
                Ok(status) if status["role"] == "leader" => return Ok(index),
                Ok(_) => last = format!("{} does not lead", master.http),
                Err(error) => last = error,
            }
        }
        Err(last)
    })
    .await
}

/// Waits until all `masters` have applied the same index, compares their digests and returns the
/// index.
///
/// # Errors
/// Fails at once if the digests differ, or if the indexes do not converge within `deadline`.
pub async fn digests_agree(
    client: &Client,
    masters: &[String],
    deadline: Duration,
) -> anyhow::Result<u64> {
    let seen = wait::until("digests agree", deadline, async || {
        let mut seen: Vec<(u64, String)> = Vec::new();
        for address in masters {
            let server = client.get(address, "/api/v1/server").await?;
            let index = server["digest"]["index"].as_u64();
            let index = index.ok_or_else(|| format!("{address} reports no digest: {server}"))?;
            if server["applied"].as_u64() != Some(index) {
                return Err(format!("{address} is still applying: {server}"));
            }
            seen.push((index, server["digest"]["sha256"].to_string()));
        }
        let indices: Vec<u64> = seen.iter().map(|(index, _)| *index).collect();
        if indices.windows(2).all(|pair| pair[0] == pair[1]) {
            Ok(seen)
        } else {
            Err(format!("applied indices are {indices:?}"))
        }
    })
    .await?;
    let (index, first) = seen.first().context("no masters")?;
    anyhow::ensure!(
        seen.iter().all(|(_, digest)| digest == first),
        "digests differ at index {index}: {seen:?}"
    );
    Ok(*index)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn groups_by_label() {
        let reservation = |label: &str| {
            json!([{"type": "DYNAMIC", "role": "drill",
                    "labels": {"labels": [{"key": "drill", "value": label}]}}])
        };
        let full = json!({"drill": [
            {"name": "mem", "scalar": {"value": 0.001}, "reservations": reservation("run-1")},
            {"name": "disk", "scalar": {"value": 8.5}, "reservations": reservation("run-2"),
             "disk": {"persistence": {"id": "v"}}},
            {"name": "mem", "scalar": {"value": 1}, "reservations": reservation("other-1")},
            {"name": "mem", "scalar": {"value": 1}, "reservations": [{"role": "drill"}]},
        ]});
        let groups = groups(&full, "run-").unwrap();
        assert_eq!(groups.len(), 2);
        assert_eq!(groups["run-1"].plain, [("mem".to_owned(), 1)]);
        assert_eq!(groups["run-2"].volumes, [("v".to_owned(), 8500)]);
    }
}
