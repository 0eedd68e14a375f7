//! `holdfast agent wait`.

use clap::Args;
use schema::{Agent, AgentActivation, AgentPresence, InstanceStatus, WithAttributes, routes};
use serde_json::{Value, json};

use super::{Check, Common, add_settings, shared_settings};
use crate::cli::client::Client;
use crate::cli::output::abbreviate::shorten;
use crate::cli::output::human::count;
use crate::cli::output::{Output, print_result};
use crate::cli::resolve::agent::find_entry;
use crate::exit::Failure;

/// Flags of `agent wait`.
#[derive(Debug, Args)]
pub(crate) struct Wait {
    /// Agent (id, id suffix or hostname), which need not have registered yet
    agent: String,
    /// Also wait until its volumes are available and, if it is active, its instances are healthy
    #[arg(long)]
    ready: bool,
    #[command(flatten)]
    common: Common,
}

impl Wait {
    pub(crate) async fn run(&self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let check = async |client: &mut Client| self.check(client).await;
        let (data, line) = self.common.until(client, check).await?;
        print_result(output, &data, &line)
    }

    async fn check(&self, client: &mut Client) -> Result<Check<(Value, String)>, Failure> {
        // Other agents may have had this host's name, as before a reinstallation.
        let (name, connected) = (&self.agent, routes::list_agents().flag("connected", true));
        let id = match find_entry(&client.list(connected).await?, name) {
            Err(Failure::Refused(_)) => {
                return Ok(Err(format!("no connected agent matches '{name}'")));
            }
            found => found?.id.clone(),
        };
        // Read in between, so that an agent that an election disconnects does not pass for one
        // without pending settings.
        let settings = shared_settings(client).await?;
        let route = routes::get_agent(&id).returning::<WithAttributes<Agent>>();
        let agent = client.get(route).await?.value;
        let services = if self.ready {
            client.get(routes::list_services()).await?.value.services
        } else {
            vec![]
        };
        let instances = services.iter().flat_map(|it| &it.instances);
        let verdict = judge(&agent, self.ready, instances).and_then(|()| match &agent.release {
            Some(version) => self.common.check_release(version),
            None if self.common.release.is_none() => Ok(()),
            None => Err("has no known release; upgrade the masters first".to_owned()),
        });
        let (short, host) = (shorten(&id), &agent.hostname);
        if let Err(missing) = verdict {
            return Ok(Err(format!("agent {short} on {host} {missing}")));
        }
        if settings.as_ref().is_some_and(|it| it.unreported_agents.contains(host)) {
            return Ok(Err(format!("agent {short} on {host} has not reported its settings yet")));
        }
        let pending = settings.as_ref().and_then(|it| it.pending_agents.get(host));
        let mut data = json!({"agent_id": id, "host": host, "address": agent.address,
            "version": agent.release, "activation": agent.activation});
        let rest = add_settings(&mut data, settings.is_some(), pending);
        let state = agent.activation.as_str().to_lowercase();
        Ok(Ok((data, format!("agent {short} on {host} is connected and {state}{rest}"))))
    }
}

fn judge<'a>(
    agent: &Agent,
    must_be_ready: bool,
    mut instances: impl Iterator<Item = &'a InstanceStatus>,
) -> Check<()> {
    // An agent that is out of use starts no instance.
    let is_awaited = |it: &&InstanceStatus| {
        let is_here = it.agent_id.as_ref() == Some(&agent.id);
        is_here && agent.activation == AgentActivation::Active && !it.healthy && !it.stopped
    };
    Err(if !agent.connected || agent.presence != AgentPresence::Here {
        "is not connected".to_owned()
    } else if agent.discrepancy.is_some() {
        format!("differs from the masters; see: holdfast agent reconcile {}", shorten(&agent.id))
    } else if !must_be_ready {
        return Ok(());
    } else if !agent.unavailable.is_empty() {
        format!(
            "has {}; see: holdfast doctor",
            count(agent.unavailable.len(), "unavailable volume")
        )
    } else if let Some(it) = instances.find(is_awaited) {
        let reason = it.reason.as_deref().unwrap_or(it.state.as_str());
        format!("has the instance {}, which is not healthy: {reason}", it.name)
    } else {
        return Ok(());
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn ready_covers_the_volumes_and_the_instances_that_should_run() {
        let volume = json!([{"name": "disk", "type": "SCALAR", "scalar": {"value": 1.0}}]);
        for (pointer, value, is_back, is_ready) in [
            ("/instance/healthy", json!(false), true, false),
            ("/instance/healthy", json!(true), true, true),
            ("/instance/stopped", json!(true), true, true),
            ("/instance/agent_id", json!("c-S1"), true, true),
            ("/agent/activation", json!("DRAINED"), true, true),
            ("/agent/unavailable", volume, true, false),
            ("/agent/connected", json!(false), false, false),
            ("/agent/presence", json!("UNREACHABLE"), false, false),
        ] {
            let mut all = json!({
                "agent": {"presence": "HERE", "connected": true, "activation": "ACTIVE",
                    "id": "c-S0", "checkpoint_id": "", "hostname": "", "address": "", "version": "",
                    "status": "", "tasks": 0, "resource_version": 0, "confirmed_seq": 0,
                    "last_seq": 0, "pending": 0, "unavailable": [], "total": []},
                "instance": {"name": "db-0", "index": 0, "state": "starting", "stopped": false,
                    "healthy": pointer == "/agent/unavailable", "up_to_date": true,
                    "agent_id": "c-S0", "ports": {}, "volumes": [], "failures": 0},
            });
            *all.pointer_mut(pointer).unwrap() = value;
            let (agent, instance) = (parsed(all["agent"].take()), parsed(all["instance"].take()));
            let passes = |ready| judge(&agent, ready, [&instance].into_iter()).is_ok();
            assert_eq!([false, true].map(passes), [is_back, is_ready], "{pointer}");
        }
    }
}
