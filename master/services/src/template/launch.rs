//! Renders the launches of one pass over a service, and the inputs of a restore command.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use master_core::state::services::Service;
use master_core::state::services::cycle::StartReason;
use master_core::state::services::definition::Definition;
use master_core::state::services::holdings::Holdings;
use minijinja::Value;
use resources::types::id::AgentId;

use super::{TemplateError, Variables, has_templates, member, members, reads};
use crate::decision::Instance;
use crate::instance::{Context, host};
use crate::memory::Memory;
use crate::names;
use crate::offers::Launch;

/// Maximum number of launches that one pass over a service renders, which bounds its time.
pub(crate) const LAUNCHES_MAX: usize = 16;

/// The agent, host and ports of each placed instance, by index.
pub(crate) type Addresses<'a> = BTreeMap<u32, (&'a AgentId, &'a str, BTreeMap<String, u64>)>;

impl<'a> Context<'a> {
    /// Returns the addresses of the desired instances.
    pub(crate) fn addresses(&self, instances: &[Instance<'a>]) -> Addresses<'a> {
        let desired = instances.iter().filter(|it| it.tenant.index < self.service.desired());
        let addresses = desired.filter_map(|it| {
            let agent_id = &it.home.site()?.agent_id;
            // An instance on a gone agent stays a member until it is replaced.
            let gone = || Some(&self.state.gone_agent(agent_id)?.info);
            let info = it.agent.map(|agent| &agent.info).or_else(gone)?;
            Some((it.tenant.index, (agent_id, host(info), it.layout.ports.clone())))
        });
        addresses.collect()
    }

    /// Replaces the templates of a launch by their text. The services in `hidden` are not read.
    pub(crate) fn render(
        &self,
        launch: &mut Launch,
        addresses: &Addresses<'_>,
        hidden: &BTreeSet<String>,
    ) -> Result<(), String> {
        let start = self.service.start_reason(launch.index);
        let may_differ = start != StartReason::Restart && reads(&launch.definition, "start");
        let later = may_differ.then(|| Box::new(launch.clone()));
        self.render_for(start, launch, addresses, hidden)?;
        if let Some(mut later) = later {
            self.render_for(StartReason::Restart, &mut later, addresses, hidden)?;
            launch.once_ready = (later.definition != launch.definition).then_some(later);
        }
        Ok(())
    }

    fn render_for(
        &self,
        start: StartReason,
        launch: &mut Launch,
        addresses: &Addresses<'_>,
        hidden: &BTreeSet<String>,
    ) -> Result<(), String> {
        if !has_templates(&launch.definition) {
            return Ok(());
        }
        let rendered = self.rendered(
            &launch.definition,
            (launch.index, &launch.ports, start),
            addresses,
            hidden,
        )?;
        let plain = rendered.env.iter().filter_map(|(name, it)| Some((name, it.plain()?)));
        launch.environment.extend(plain.map(|(name, text)| (name.clone(), text.to_owned())));
        launch.definition = Arc::new(rendered);
        Ok(())
    }

    /// Returns an instance's definition with the `env` and `files` of its restore command.
    pub fn render_for_restore(
        &self,
        index: u32,
        hidden: &BTreeSet<String>,
    ) -> Result<Definition, String> {
        let mut definition = Definition::clone(self.service.target(index).1);
        (definition.command, definition.args, definition.init, definition.sidecars) =
            Default::default();
        // The command expects empty volumes, and the start writes these files anyway.
        let Definition { files, volumes, .. } = &mut definition;
        files.retain(|file| {
            !volumes.iter().any(|it| file.path.starts_with(&format!("{}/", it.path)))
        });
        let mut addresses = self.addresses(&self.survey(&Memory::default()));
        let jobs = self
            .state
            .running_jobs()
            .filter(|it| it.kind.switches() && it.service == definition.name);
        for job in jobs {
            let Some(agent) = self.state.agent_by_checkpoint(&job.agent) else { continue };
            let known = addresses.remove(&job.index).map(|(.., ports)| ports).unwrap_or_default();
            let ports = definition.ports.iter().map(|name| {
                let fixed = definition.fixed_ports.get(name).copied().map(u64::from);
                (name.clone(), fixed.or(known.get(name).copied()).unwrap_or(0))
            });
            addresses.insert(job.index, (&agent.id, host(&agent.info), ports.collect()));
        }
        let (.., ports) = addresses.get(&index).ok_or("it has no address yet")?;
        self.rendered(&definition, (index, ports, StartReason::Restart), &addresses, hidden)
    }

    fn rendered(
        &self,
        definition: &Definition,
        (index, ports, start): (u32, &BTreeMap<String, u64>, StartReason),
        addresses: &Addresses<'_>,
        hidden: &BTreeSet<String>,
    ) -> Result<Definition, String> {
        let service = self.service;
        let (agent_id, host, _) = addresses.get(&index).ok_or("it has no address yet")?;
        let uses_names = self.uses_names(agent_id);
        let mut services = Vec::new();
        for name in if reads(definition, "services") { &definition.after[..] } else { &[] } {
            if hidden.contains(name) {
                return Err(format!(
                    "its templates read the service {name}, which its principal may not view"
                ));
            }
            let all = self.state.service(name).map(|service| {
                let holdings = &Holdings::of(self.state, name);
                let other = Context { service, holdings, ..*self };
                list(service, || other.addresses(&other.survey(&Memory::default())), uses_names)
            });
            services.push((name.as_str(), all.unwrap_or_else(|| members(0, Vec::new))));
        }
        let ports = Value::from_pairs(ports.clone());
        let first_host = addresses.values().next().map_or(*host, |(_, host, _)| *host);
        let variables = Variables {
            instances: service.desired(),
            address: if uses_names {
                names::service_name(service.name())
            } else {
                first_host.to_owned()
            },
            instance: member(service.name(), index, host, ports, uses_names),
            peers: list(service, || addresses.clone(), uses_names),
            services: Value::from_pairs(services),
            start: start.as_str(),
        };
        super::render(definition, variables).map_err(|error| {
            let TemplateError { path, line, message } = error;
            format!("line {line} of the template in {}: {message}", path.join("."))
        })
    }
}

fn list<'a>(
    service: &Service,
    addresses: impl FnOnce() -> Addresses<'a>,
    uses_names: bool,
) -> Value {
    members(service.desired(), || {
        let all = addresses().into_iter().map(|(index, (_, host, mut ports))| {
            // An instance reserves a new port only at its turn in an update.
            for (name, number) in &service.definition.fixed_ports {
                ports.entry(name.clone()).or_insert(u64::from(*number));
            }
            member(service.name(), index, host, Value::from_pairs(ports), uses_names)
        });
        all.collect()
    })
}
