//! Fetches the agents and finds one by id, id suffix, hostname or address.

use schema::mesos::{Raw, Slave, Slaves};
use schema::{Absence, Agent, AgentPresence, GoneAgent, routes};

use super::{is_suffix, unique};
use crate::cli::client::Client;
use crate::cli::output::{abbreviate, time};
use crate::exit::Failure;

/// Returns the registered and the unreachable agents, with their resources.
pub(crate) async fn all(client: &mut Client) -> Result<Vec<Raw<Slave>>, Failure> {
    let Slaves { mut slaves, unreachable_slaves } = client.get_path(Slaves::PATH).await?;
    slaves.extend(unreachable_slaves);
    Ok(slaves)
}

/// Finds an agent by id, or by a unique id suffix, hostname or address.
pub(crate) fn find<'a>(agents: &'a [Raw<Slave>], name: &str) -> Result<&'a Raw<Slave>, Failure> {
    let matches = |it: &Raw<Slave>| is_named([&it.id, &it.hostname, address(it)], name);
    unique("agent", agents, name, |it| &it.id, matches)
}

/// Like [`find`], in the registry, which also has the agents that have unregistered.
pub(crate) fn find_entry<'a>(agents: &'a [Agent], name: &str) -> Result<&'a Agent, Failure> {
    let matches = |it: &Agent| is_named([&it.id, &it.hostname, &it.address], name);
    unique("agent", agents, name, |it| &it.id, matches)
}

/// Returns the gone agents that match `name`, oldest first.
pub(crate) async fn gone(client: &mut Client, name: &str) -> Result<Vec<GoneAgent>, Failure> {
    let list = routes::list_agents().flag(schema::filters::GONE, true);
    let mut all = client.list(list.returning::<Vec<GoneAgent>>()).await?.value;
    all.retain(|it| it.id == name || is_named([&it.id, &it.hostname, &it.address], name));
    Ok(all)
}

fn is_named([id, hostname, address]: [&str; 3], name: &str) -> bool {
    is_suffix(id, name) || hostname == name || address == name
}

/// Fetches the registry, and returns the entry of one agent.
pub(crate) async fn entry(client: &mut Client, name: &str) -> Result<Agent, Failure> {
    let found = find_entry(&client.list(routes::list_agents()).await?, name).cloned();
    // The lists may not fit into the key's note, and no request depends on them.
    let brief = found.clone().map(|mut it| {
        (it.total, it.unavailable, it.discrepancy) = (Vec::new(), Vec::new(), None);
        it
    });
    let first = client.recall("agent", brief).await?;
    Ok(found.ok().filter(|it| it.id == first.id).unwrap_or(first))
}

/// Resolves `name` to an agent id. An unknown full id passes, since the agent may be gone.
pub(crate) async fn resolve(client: &mut Client, name: &str) -> Result<String, Failure> {
    let agents = client.list(routes::list_agents()).await?.value.into_iter();
    // An agent that has unregistered must not make its successor's host name ambiguous.
    let (unregistered, others): (Vec<_>, Vec<_>) =
        agents.partition(|it| it.presence == AgentPresence::Unregistered);
    let found = match find_entry(&others, name) {
        Err(Failure::Refused(_)) => find_entry(&unregistered, name),
        found => found,
    };
    let found = match found {
        Ok(agent) => Ok(agent.id.clone()),
        Err(Failure::Refused(_)) if abbreviate::short(name).is_some() => Ok(name.to_owned()),
        Err(failure) => Err(failure),
    };
    client.recall(&format!("agent {name}"), found).await
}

/// Names an absent agent's host, and says why it is not serving.
pub(crate) fn describe_absence(absence: &Absence) -> String {
    let (host, id) = (&absence.hostname, abbreviate::shorten(&absence.agent_id));
    format!("{host} ({id}): {}", absence.describe(time::now()))
}

/// Resolves `name` to the id of a gone agent, or else to that of a current one.
pub(crate) async fn resolve_gone(client: &mut Client, name: &str) -> Result<String, Failure> {
    let gone = gone(client, name).await?;
    let found = match unique("agent", &gone, name, |it| &it.id, |_| true) {
        Err(Failure::Refused(_)) => {
            find_entry(&client.list(routes::list_agents()).await?, name).map(|it| it.id.clone())
        }
        found => found.map(|it| it.id.clone()),
    };
    client.recall("agent", found).await
}

pub(crate) fn address(agent: &Slave) -> &str {
    agent.pid.rsplit_once('@').map_or("", |(_, address)| address)
}
