//! The checks after each round of a storm: all lists agree, metrics match them, counters never
//! decrease, and no process logged an error.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::client::{Client, observe};
use crate::cluster::{Cluster, Member};
use crate::drills::fixture::Fixture;
use crate::report::record::invariant::Invariant;

/// Reserved amounts in thousandths, by agent and reservation identity.
type ReservedAmounts = BTreeMap<(String, String), i64>;

/// Log offsets and counter values from earlier rounds.
#[derive(Debug, Default)]
pub(super) struct Baseline {
    /// Bytes of each log that were read.
    log_offsets: BTreeMap<String, u64>,
    /// Counters of each master, by its process id.
    counters: BTreeMap<(u32, String), f64>,
    /// Processes that have a reason to log errors in this round. They still must not panic.
    pub(super) degraded: Vec<Member>,
}

/// Compares every list of reservations, and the metrics, with `/slaves`.
pub(super) async fn compare(fixture: &Fixture) -> anyhow::Result<Vec<String>> {
    let client = &fixture.workload.client;
    let leader = fixture.leader_address().await?;
    let slaves = get(client, &leader, "/slaves").await?;
    let wanted = reserved_by_agent(&slaves["slaves"], "reserved_resources_full")?;
    let agents = get(client, &leader, "/api/v1/agents").await?;
    let reservations = get(client, &leader, "/api/v1/reservations").await?;
    let volumes = get(client, &leader, "/api/v1/volumes").await?;
    let answer = client.read_call(&leader, &json!({"type": "GET_AGENTS"})).await;
    let answer = answer.map_err(|error| anyhow::anyhow!("{error}"))?;
    let v1 = &answer["get_agents"]["agents"];

    let mut violations = Vec::new();
    let mut count = 0;
    let lists = [
        ("/api/v1/agents", reserved_by_agent(&agents, "total")?),
        ("/api/v1/reservations", reserved_by_agent(&reservations, "resources")?),
        ("GET_AGENTS", reserved_by_agent(v1, "total_resources")?),
    ];
    for (name, found) in &lists {
        count += wanted.len();
        violations.extend(difference("/slaves", &wanted, name, found));
    }
    let is_volume = |key: &&(String, String)| key.1.contains("persistence");
    let of_volumes: ReservedAmounts =
        wanted.iter().filter(|(key, _)| is_volume(key)).map(|(key, n)| (key.clone(), *n)).collect();
    let listed = reserved_by_agent(&volumes, "resource")?;
    count += of_volumes.len();
    violations.extend(difference("/slaves", &of_volumes, "/api/v1/volumes", &listed));
    fixture.record.record_checks(Invariant::ListsAgree, count, &violations);

    let metrics = client.text(&leader, "/metrics").await;
    let metrics = samples(&metrics.map_err(|error| anyhow::anyhow!("{error}"))?);
    let amount = |name: &str| {
        let of_name = format!("\"{name}\"");
        let sums = wanted.iter().filter(|((_, identity), _)| identity.starts_with(&of_name));
        sums.map(|(_, milli)| milli).sum::<i64>()
    };
    let volumes = i64::try_from(of_volumes.len())?;
    let mut mismatches = Vec::new();
    for (name, wanted) in [
        ("master_volumes", volumes * 1_000),
        ("master_resources_reserved{resource=\"disk\"}", amount("disk")),
        ("master_resources_reserved{resource=\"mem\"}", amount("mem")),
        ("master_operations_pending_all", 0),
    ] {
        let found = metrics.get(name).map(|value| observe::thousandths(*value)).transpose()?;
        if found.unwrap_or_default() != wanted {
            mismatches
                .push(format!("{name} is {found:?}, but the lists give {wanted} (thousandths)"));
        }
    }
    fixture.record.record_checks(Invariant::MetricsAgree, 4, &mismatches);
    violations.extend(mismatches);
    Ok(violations)
}

async fn get(client: &Client, address: &str, path: &str) -> anyhow::Result<Value> {
    client.get(address, path).await.map_err(|error| anyhow::anyhow!("{error}"))
}

/// The reserved resources in the field `name` of each entry: a list, one, or lists by role.
fn reserved_by_agent(entries: &Value, name: &str) -> anyhow::Result<ReservedAmounts> {
    let mut amounts = ReservedAmounts::new();
    for entry in entries.as_array().with_context(|| format!("no list with '{name}'"))? {
        let candidates = [&entry["agent_id"], &entry["id"], &entry["agent_info"]["id"]["value"]];
        let agent =
            candidates.into_iter().find_map(Value::as_str).context("an entry without an agent")?;
        let resources: Vec<&Value> = match &entry[name] {
            Value::Array(list) => list.iter().collect(),
            Value::Object(one) if one.contains_key("scalar") => vec![&entry[name]],
            Value::Object(roles) => roles.values().filter_map(Value::as_array).flatten().collect(),
            other => anyhow::bail!("'{name}' is {other}"),
        };
        for resource in resources {
            let reservations = &resource["reservations"];
            if reservations.as_array().is_none_or(Vec::is_empty) || resource["scalar"].is_null() {
                continue;
            }
            let identity = format!("{} {reservations} {}", resource["name"], resource["disk"]);
            let milli = observe::milli(&resource["scalar"]["value"])?;
            *amounts.entry((agent.to_owned(), identity)).or_default() += milli;
        }
    }
    Ok(amounts)
}

fn difference(
    left: &str,
    wanted: &ReservedAmounts,
    right: &str,
    found: &ReservedAmounts,
) -> Vec<String> {
    let keys = wanted.keys().chain(found.keys().filter(|key| !wanted.contains_key(*key)));
    let differing = keys.filter(|key| wanted.get(*key) != found.get(*key));
    let describe = |key: &(String, String)| {
        let (wanted, found) = (wanted.get(key), found.get(key));
        format!("{left} has {wanted:?} of {key:?}, and {right} has {found:?}")
    };
    differing.map(describe).collect()
}

/// Samples of Prometheus' text format by name and labels.
fn samples(text: &str) -> BTreeMap<String, f64> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let parse = |line: &str| {
        let (name, value) = line.rsplit_once(' ')?;
        Some((name.to_owned(), value.parse().ok()?))
    };
    lines.filter_map(parse).collect()
}

/// Returns the names of the metrics that are declared as counters.
fn counters(text: &str) -> BTreeSet<&str> {
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    types.filter_map(|declared| declared.strip_suffix(" counter")).collect()
}

impl Baseline {
    /// Starts at the current end of each log.
    pub(super) fn begin(cluster: &Cluster) -> Self {
        let mut baseline = Self::default();
        for member in cluster.members() {
            let log = cluster.log(member);
            let length = log.metadata().map(|file| file.len()).unwrap_or_default();
            baseline.log_offsets.insert(log.display().to_string(), length);
        }
        baseline
    }

    /// Reports counters that decreased within one process, and newly logged errors.
    pub(super) async fn check(&mut self, fixture: &Fixture) -> anyhow::Result<Vec<String>> {
        let mut violations = self.decreased_counters(fixture).await?;
        violations.extend(self.errors(fixture)?);
        Ok(violations)
    }

    async fn decreased_counters(&mut self, fixture: &Fixture) -> anyhow::Result<Vec<String>> {
        let mut decreased = Vec::new();
        let mut count = 0;
        for (index, master) in fixture.cluster.layout().masters.iter().enumerate() {
            let pid = fixture.cluster.pid(Member::Master(index));
            let text = fixture.workload.client.text(&master.http, "/metrics").await;
            let text = text.map_err(|error| anyhow::anyhow!("{error}"))?;
            let counters = counters(&text);
            let is_counter = |name: &str| counters.contains(name.split('{').next().unwrap_or(""));
            for (name, value) in samples(&text).into_iter().filter(|(name, _)| is_counter(name)) {
                count += 1;
                let before = self.counters.insert((pid, name.clone()), value);
                if let Some(before) = before.filter(|before| *before > value) {
                    let id = master.id;
                    decreased.push(format!("{name} of master {id} fell from {before} to {value}"));
                }
            }
        }
        fixture.record.record_checks(Invariant::CountersMonotonic, count, &decreased);
        Ok(decreased)
    }

    fn errors(&mut self, fixture: &Fixture) -> anyhow::Result<Vec<String>> {
        let mut errors = Vec::new();
        let mut count = 0;
        for member in fixture.cluster.members() {
            let path = fixture.cluster.log(member);
            let read = self.log_offsets.entry(path.display().to_string()).or_default();
            let mut file = File::open(path).with_context(|| path.display().to_string())?;
            file.seek(SeekFrom::Start(*read))?;
            let mut bytes = Vec::new();
            *read += file.read_to_end(&mut bytes)? as u64;
            let text = String::from_utf8_lossy(&bytes);
            count += text.lines().count();
            let is_healthy = !self.degraded.contains(&member);
            let is_error = |line: &&str| {
                (is_healthy && line.contains("ERROR")) || line.contains("panicked at")
            };
            let name = fixture.cluster.name(member);
            errors.extend(text.lines().filter(is_error).map(|line| format!("{name}: {line}")));
        }
        fixture.record.record_checks(Invariant::NoErrors, count, &errors);
        Ok(errors)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_list_shapes_give_the_same_amounts() {
        let disk =
            json!({"name": "disk", "scalar": {"value": 1.5}, "reservations": [{"role": "r"}]});
        let free = json!({"name": "disk", "scalar": {"value": 9}});
        let by_role = json!([{"id": "S0", "held": {"r": [disk]}}]);
        let listed = json!([{"agent_id": "S0", "held": [disk, free]}]);
        let single = json!([{"agent_id": "S0", "id": "v", "held": disk}]);
        let amounts = reserved_by_agent(&by_role, "held").unwrap();
        assert_eq!(amounts.values().copied().collect::<Vec<_>>(), [1_500]);
        assert_eq!(reserved_by_agent(&listed, "held").unwrap(), amounts);
        assert_eq!(reserved_by_agent(&single, "held").unwrap(), amounts);
        assert_eq!(difference("a", &amounts, "b", &amounts), Vec::<String>::new());
        assert_eq!(difference("a", &amounts, "b", &ReservedAmounts::new()).len(), 1);
        assert_eq!(difference("a", &ReservedAmounts::new(), "b", &amounts).len(), 1);
    }

    #[test]
    fn samples_are_read() {
        let text = "# HELP a b\n# TYPE a counter\na{x=\"y z\"} 2\n# TYPE b gauge\nb 0.5\n";
        assert_eq!(counters(text), BTreeSet::from(["a"]));
        assert_eq!(
            samples(text),
            BTreeMap::from([("a{x=\"y z\"}".into(), 2.0), ("b".into(), 0.5)])
        );
    }
}
