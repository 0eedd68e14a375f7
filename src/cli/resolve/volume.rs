//! Finds a volume by its id alone where that is unique, or else with its agent and role.

use clap::Args;
use schema::mesos::Raw;
use schema::{Volume, routes};

use super::agent;
use crate::cli::client::Client;
use crate::cli::output::abbreviate::shorten;
use crate::exit::Failure;

/// Maximum number of volumes named in the error about an ambiguous id.
const NAMED_MAX: usize = 5;

/// The arguments that identify a volume.
#[derive(Debug, Args)]
pub(crate) struct VolumeSelector {
    /// Id of the volume, or AGENT/ROLE/ID
    #[arg(value_name = "ID", required_unless_present = "id")]
    volume: Option<String>,
    /// Id of the volume, as a flag
    #[arg(long, conflicts_with = "volume")]
    id: Option<String>,
    /// Agent (id, id suffix or hostname), if several have a volume with this id
    #[arg(long)]
    agent: Option<String>,
    /// Role, if several have a volume with this id
    #[arg(long)]
    role: Option<String>,
}

impl VolumeSelector {
    /// Returns the one volume that the arguments match.
    pub(in crate::cli) async fn find(&self, client: &mut Client) -> Result<Raw<Volume>, Failure> {
        find(client, self.name(), self.agent.as_deref(), self.role.as_deref()).await
    }

    /// Like `find`, for a command that may give up data. A volume that somebody has put in the
    /// trash could be the one that is meant, so only the copies of jobs leave an id unambiguous.
    pub(in crate::cli) async fn find_to_give_up(
        &self,
        client: &mut Client,
    ) -> Result<Raw<Volume>, Failure> {
        let (agent, role) = (self.agent.as_deref(), self.role.as_deref());
        let is_copy = |it: &Volume| is_extra(it) || it.move_id.is_some() && is_trashed(it);
        find_preferring(client, self.name(), agent, role, |it| !is_copy(it)).await
    }

    /// Like `find`, but among several volumes it prefers those in the trash.
    pub(in crate::cli) async fn find_trashed(
        &self,
        client: &mut Client,
    ) -> Result<Raw<Volume>, Failure> {
        let (agent, role) = (self.agent.as_deref(), self.role.as_deref());
        find_preferring(client, self.name(), agent, role, is_trashed).await
    }

    /// Returns the role and the agent, as far as flags give them.
    pub(in crate::cli) fn scope(&self) -> (Option<&str>, Option<&str>) {
        (self.role.as_deref(), self.agent.as_deref())
    }

    /// Returns the name as it was typed.
    pub(in crate::cli) fn name(&self) -> &str {
        self.volume.as_deref().or(self.id.as_deref()).unwrap_or_default()
    }
}

/// Returns the one volume with this id, or with this name of the form `AGENT/ROLE/ID`. Copies that
/// no task can use, such as those in the trash, do not make an id ambiguous.
pub(in crate::cli) async fn find(
    client: &mut Client,
    name: &str,
    agent: Option<&str>,
    role: Option<&str>,
) -> Result<Raw<Volume>, Failure> {
    find_preferring(client, name, agent, role, |it| !is_extra(it) && !is_trashed(it)).await
}

fn is_extra(entry: &Volume) -> bool {
    entry.incoming || entry.superseded
}

fn is_trashed(entry: &Volume) -> bool {
    entry.restorable_for.is_some()
}

async fn find_preferring(
    client: &mut Client,
    name: &str,
    agent: Option<&str>,
    role: Option<&str>,
    is_preferred: impl Fn(&Volume) -> bool,
) -> Result<Raw<Volume>, Failure> {
    let (agent, role, id) = split(name, agent, role)?;
    let agent = match agent {
        Some(name) => Some(agent::resolve(client, name).await?),
        None => None,
    };
    let filters = [("id", Some(id)), ("agent_id", agent.as_deref()), ("role", role)];
    let filters = filters.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let entries = client.list(routes::list_volumes().query(filters)).await?.entries();
    let mut matching: Vec<_> =
        entries.into_iter().map(|(value, json)| Raw { value, json }).collect();
    if matching.iter().any(|it| is_preferred(it)) {
        matching.retain(|it| is_preferred(it));
    }
    let found = match matching.as_slice() {
        [entry] => Ok(entry.clone()),
        [] => {
            let role = role.map(|role| format!(" of role '{role}'")).unwrap_or_default();
            let missing = match agent {
                Some(agent) => format!("agent {agent} has no volume '{id}'{role}"),
                None => format!("there is no such volume '{id}'{role}"),
            };
            Err(Failure::Refused(format!("{missing}; see: holdfast volume list")))
        }
        several => Err(ambiguous(id, several)),
    };
    client.recall("volume", found).await
}

type Parts<'a> = (Option<&'a str>, Option<&'a str>, &'a str);

/// Returns the agent, role and id. Of these, only the role can contain a slash.
fn split<'a>(
    name: &'a str,
    agent: Option<&'a str>,
    role: Option<&'a str>,
) -> Result<Parts<'a>, Failure> {
    let Some((owner, id)) = name.rsplit_once('/') else { return Ok((agent, role, name)) };
    match owner.split_once('/') {
        Some((named_agent, named_role)) if agent.is_none() && role.is_none() => {
            Ok((Some(named_agent), Some(named_role), id))
        }
        Some(_) => Err(Failure::Usage(format!(
            "'{name}' already names the agent and the role; remove --agent and --role"
        ))),
        None => Err(Failure::Usage(format!("'{name}': expected a volume's ID or AGENT/ROLE/ID"))),
    }
}

fn ambiguous(id: &str, entries: &[Raw<Volume>]) -> Failure {
    let name = |it: &Raw<Volume>| format!("{}/{}/{id}", shorten(&it.agent_id), it.role);
    let names: Vec<String> = entries.iter().take(NAMED_MAX).map(name).collect();
    let more = if entries.len() > NAMED_MAX { ", …" } else { "" };
    Failure::Usage(format!(
        "{} volumes have the id '{id}'; select one with --agent and --role, or name it in full: \
         {}{more}",
        entries.len(),
        names.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_name_is_split_around_the_role() {
        assert_eq!(split("v1", None, Some("ads")), Ok((None, Some("ads"), "v1")));
        assert_eq!(split("S0/eng/ads/v1", None, None), Ok((Some("S0"), Some("eng/ads"), "v1")));
        assert!(matches!(split("ads/v1", None, None), Err(Failure::Usage(_))));
        assert!(matches!(split("S0/ads/v1", Some("S1"), None), Err(Failure::Usage(_))));
    }
}
