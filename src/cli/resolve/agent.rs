//! Fetches the agents and finds one by id, id suffix or hostname.

use serde_json::{Value, json};

use super::{is_suffix, unique};
use crate::cli::client::Client;
use crate::cli::output::abbreviate;
use crate::exit::Failure;

/// The agent registry endpoint.
pub(crate) const PATH: &str = "/api/v1/agents";

/// Every agent that the leader knows, with a key `state` added.
pub(crate) async fn all(client: &mut Client) -> Result<Vec<Value>, Failure> {
    let mut response = client.get("/slaves").await?;
    let mut agents = Vec::new();
    for (key, unlisted) in [("slaves", None), ("unreachable_slaves", Some("unreachable"))] {
        let Some(list) = response[key].as_array_mut() else { continue };
        for mut agent in list.drain(..) {
            let state = unlisted.unwrap_or_else(|| match agent["active"].as_bool() {
                Some(true) => "active",
                _ if agent["deactivated"] == true => "deactivated",
                _ => "away",
            });
            agent["state"] = json!(state);
            agents.push(agent);
        }
    }
    Ok(agents)
}

/// Finds an agent by id, unique id suffix or unique hostname.
pub(crate) fn find<'a>(agents: &'a [Value], name: &str) -> Result<&'a Value, Failure> {
    unique("agent", agents, "id", name, |id, agent| {
        is_suffix(id, name) || agent["hostname"] == name
    })
}

/// Resolves `name` to an agent id. An unknown full id passes, since the agent may be gone.
pub(crate) async fn resolve(client: &mut Client, name: &str) -> Result<String, Failure> {
    match find(&all(client).await?, name) {
        Ok(agent) => Ok(id(agent)?.to_owned()),
        Err(Failure::Refused(_)) if abbreviate::short(name).is_some() => Ok(name.to_owned()),
        Err(failure) => Err(failure),
    }
}

/// The id of an agent.
pub(crate) fn id(agent: &Value) -> Result<&str, Failure> {
    agent["id"]
        .as_str()
        .ok_or_else(|| Failure::Refused("the master lists an agent without an id".to_owned()))
}
