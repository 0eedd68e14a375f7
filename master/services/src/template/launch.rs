//! Renders the launches of one pass over a service, and the inputs of a restore command.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use master_leader::state::placement::attribute_text;
use master_leader::state::services::cycle::StartReason;
use master_leader::state::services::definition::Definition;
use master_leader::state::services::holdings::Holdings;
use master_leader::state::services::{Scope, Service};
use minijinja::Value;
use resources::cluster::capability::Features;
use resources::task::volume_paths::has_placeholder;
use resources::types::id::AgentId;

use super::engine::Engine;
use super::{Place, TemplateError, Variables, has_templates, member, members, reads, reads_places};
use crate::instance::{Context, Facts, agent_info, host};
use crate::memory::Memory;
use crate::names;
use crate::offers::Launch;

/// Maximum number of launches that one pass over a service renders, which bounds its time.
pub(crate) const LAUNCHES_MAX: usize = 16;

/// The agent, host and ports of a placed instance.
type Address<'a> = (&'a AgentId, &'a str, BTreeMap<String, u64>);
/// The addresses by index.
pub(crate) type Addresses<'a> = BTreeMap<u32, Address<'a>>;

impl<'a> Context<'a> {
    /// Returns the addresses of the desired instances, and of those that are still members.
    pub(crate) fn addresses(&self) -> Addresses<'a> {
        let all = self.state.sample(self.service, &Scope::All);
        self.addresses_of(self.gather(&Memory::default(), &all).iter())
    }

    /// The same, among some instances.
    pub(crate) fn addresses_of<'i>(
        &self,
        instances: impl Iterator<Item = &'i Facts<'a>>,
    ) -> Addresses<'a>
    where
        'a: 'i,
    {
        let desired =
            instances.filter(|it| it.index() < self.service.desired() || it.awaits_leave());
        let addresses = desired.filter_map(|it| {
            let agent_id = &it.home.site()?.agent_id;
            let info = agent_info(self.state, agent_id)?;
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
        let sources = launch.definition.contents().zip(rendered.contents());
        let mut texts = sources.filter_map(|(source, text)| source.template().and(text.plain()));
        launch.has_placeholders =
            reads(&launch.definition, "volumes") && texts.any(has_placeholder);
        drop(texts);
        let features = addresses.get(&launch.index).and_then(|(id, ..)| (self.features)(id));
        if launch.has_placeholders && features.is_some_and(|it| !it.has(Features::MEMBERS)) {
            return Err(
                "its agent must be upgraded for the paths of volumes in templates".to_owned()
            );
        }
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
        definition.name_secrets_for(index);
        // The command expects empty volumes, and the start writes these files anyway.
        let Definition { files, volumes, .. } = &mut definition;
        files.retain(|file| {
            !volumes.iter().any(|it| file.path.starts_with(&format!("{}/", it.path)))
        });
        let mut addresses = self.addresses();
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
        let has_places = reads_places(definition);
        let describe = |service: &str, index, (agent_id, host, ports): Address<'_>| {
            let place = has_places.then(|| self.place(agent_id));
            member(service, (index, host), Value::from_pairs(ports), uses_names, place)
        };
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
                list(service, || other.addresses(), &describe)
            });
            services.push((name.as_str(), all.unwrap_or_else(|| members(0, Vec::new))));
        }
        let first_host = addresses.values().next().map_or(*host, |(_, host, _)| *host);
        let variables = Variables {
            id: service.framework_id.as_str(),
            instances: service.desired(),
            address: if uses_names {
                names::service_name(service.name())
            } else {
                first_host.to_owned()
            },
            instance: describe(service.name(), index, (agent_id, host, ports.clone())),
            peers: list(service, || addresses.clone(), &describe),
            services: Value::from_pairs(services),
            start: start.as_str(),
        };
        super::render(definition, variables, Engine::new()).map_err(|error| {
            let TemplateError { path, line, message } = error;
            format!("line {line} of the template in {}: {message}", path.join("."))
        })
    }

    fn place(&self, agent_id: &AgentId) -> Place {
        let info = agent_info(self.state, agent_id);
        let attributes = info.into_iter().flat_map(|it| &it.attributes);
        let attributes = attributes.map(|it| (it.name.as_str(), attribute_text(&it.value)));
        let domain = info.and_then(|it| it.domain.as_ref());
        Place {
            domain: domain.map(|it| (it.region.clone(), it.zone.clone())),
            attributes: Value::from_pairs(attributes),
        }
    }
}

/// Adds the fixed ports that an instance reserves only at its turn in an update.
pub(crate) fn with_fixed_ports(
    definition: &Definition,
    mut ports: BTreeMap<String, u64>,
) -> BTreeMap<String, u64> {
    for (name, number) in &definition.fixed_ports {
        ports.entry(name.clone()).or_insert(u64::from(*number));
    }
    ports
}

fn list<'a>(
    service: &Service,
    addresses: impl FnOnce() -> Addresses<'a>,
    describe: &dyn Fn(&str, u32, Address<'_>) -> Value,
) -> Value {
    members(service.desired(), || {
        let all = addresses().into_iter().map(|(index, (agent_id, host, ports))| {
            let ports = with_fixed_ports(&service.definition, ports);
            describe(service.name(), index, (agent_id, host, ports))
        });
        all.collect()
    })
}
