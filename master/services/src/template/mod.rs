//! Templates in arguments, variables and files. The leader renders them for each launch, from the
//! addresses of instances alone, so they cannot read a secret. See docs/services/service-file.md.
//!
//! - `guard.rs`, `engine.rs`: minijinja, with limits on work, memory and output
//! - `launch.rs`: renders the launches of a pass
//! - `trial.rs`: renders a definition with sample addresses, before it is applied

mod engine;
mod guard;
pub(super) mod launch;
#[cfg(test)]
mod tests;
pub(super) mod trial;

use std::collections::BTreeMap;

use master_leader::state::services::definition::{Content, Definition, PEERS_MAX, Program};
use minijinja::{Error, ErrorKind, Value, context};
use resources::resource::value::Scalar;
use resources::task::volume_paths::placeholder;

use self::engine::Engine;
use super::names;

/// Maximum output of all templates of one start. It is part of a log entry.
pub(super) const OUTPUT_BYTES_MAX: usize = 64 * 1024;

/// A template that cannot be rendered.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TemplateError {
    /// The keys and indexes that lead to it in the file, without the final `template`.
    pub(super) path: Vec<String>,
    /// The line in the template, counted from 1.
    pub(super) line: usize,
    pub(super) message: String,
}

/// The inputs of one start's templates.
struct Variables<'a> {
    /// The id of the service's framework.
    id: &'a str,
    instances: u32,
    /// The address of the service.
    address: String,
    instance: Value,
    peers: Value,
    services: Value,
    start: &'a str,
}

pub(super) fn has_templates(definition: &Definition) -> bool {
    definition.contents().any(|it| it.template().is_some())
}

/// Returns whether any template reads this variable.
pub(super) fn reads(definition: &Definition, variable: &str) -> bool {
    let sources = definition.contents().filter_map(Content::template);
    let guarded = sources.filter(|it| it.contains(variable)).filter_map(|it| guard::guard(it).ok());
    guarded.flat_map(|it| it.reads).any(|(_, path)| path.split('.').next() == Some(variable))
}

/// Returns whether the instances need their [`Place`]. Other templates are spared its cost, and
/// print an instance as they always have.
fn reads_places(definition: &Definition) -> bool {
    let mut sources = definition.contents().filter_map(Content::template);
    sources.any(|source| ["zone", "region", "attributes"].iter().any(|key| source.contains(key)))
}

/// The region and zone of an instance's agent, and its attributes.
struct Place {
    domain: Option<(String, String)>,
    attributes: Value,
}

/// Returns an instance as templates see it.
fn member(
    service: &str,
    (index, host): (u32, &str),
    ports: Value,
    uses_names: bool,
    place: Option<Place>,
) -> Value {
    let address = if uses_names { names::instance_name(service, index) } else { host.to_owned() };
    let name = format!("{service}-{index}");
    match place {
        None => context! { name, index, address, host, ports },
        Some(Place { domain: None, attributes }) => {
            context! { name, index, address, host, ports, attributes }
        }
        Some(Place { domain: Some((region, zone)), attributes }) => {
            context! { name, index, address, host, ports, attributes, region, zone }
        }
    }
}

/// Returns an amount as a whole number if it is one, so that it prints without a fraction.
fn amount(amount: Scalar) -> Value {
    if amount.is_whole() { (amount.milli() / 1000).into() } else { amount.to_f64().into() }
}

/// Returns the instances of a service that has `count`, or a value that fails when it is read.
fn members(count: u32, all: impl FnOnce() -> Vec<Value>) -> Value {
    if count > PEERS_MAX {
        let text = format!("a template can list at most {PEERS_MAX} instances, not {count}");
        return Error::new(ErrorKind::InvalidOperation, text).into();
    }
    all().into()
}

/// Returns the definition with plain text in place of each template.
fn render(
    definition: &Definition,
    variables: Variables<'_>,
    engine: Engine,
) -> Result<Definition, TemplateError> {
    let Variables { id, instances, address, instance, peers, services, start } = variables;
    let (name, role) = (definition.name.as_str(), definition.role.as_str());
    let service = context! { id, name, role, instances, address };
    let resources = definition.resources.iter().map(|(name, it)| (name.as_str(), amount(*it)));
    let volumes = definition.volumes.iter().map(|it| {
        let path = if it.path.starts_with('/') { it.path.clone() } else { placeholder(&it.name) };
        (it.name.as_str(), context! { path, size => amount(it.size) })
    });
    let (resources, volumes) = (Value::from_pairs(resources), Value::from_pairs(volumes));
    let variables = context! { service, instance, peers, services, start, resources, volumes };
    let (mut renderer, mut new) = (Renderer { engine, variables }, definition.clone());
    renderer.process(&[], &mut new.command, &mut new.args, &mut new.env)?;
    for (index, file) in new.files.iter_mut().enumerate() {
        renderer.content(&[], ["files", &index.to_string()], &mut file.content)?;
    }
    for (key, processes) in [("init", &mut new.init), ("sidecars", &mut new.sidecars)] {
        for (index, it) in processes.iter_mut().enumerate() {
            renderer.process(
                &[key, &index.to_string()],
                &mut it.command,
                &mut it.args,
                &mut it.env,
            )?;
        }
    }
    Ok(new)
}

struct Renderer {
    engine: Engine,
    variables: Value,
}

impl Renderer {
    fn process(
        &mut self,
        parent: &[&str],
        command: &mut Option<Program>,
        args: &mut [Content],
        env: &mut BTreeMap<String, Content>,
    ) -> Result<(), TemplateError> {
        let words = if let Some(Program::Exec(words)) = command { &mut words[..] } else { &mut [] };
        for (key, words) in [("command", words), ("args", args)] {
            for (index, word) in words.iter_mut().enumerate() {
                self.content(parent, [key, &index.to_string()], word)?;
            }
        }
        env.iter_mut().try_for_each(|(name, value)| self.content(parent, ["env", name], value))
    }

    fn content(
        &mut self,
        parent: &[&str],
        keys: [&str; 2],
        content: &mut Content,
    ) -> Result<(), TemplateError> {
        let Some(source) = content.template() else { return Ok(()) };
        let text = self.engine.render(source, &self.variables).map_err(|(line, message)| {
            let path = parent.iter().chain(&keys).map(ToString::to_string).collect();
            TemplateError { path, line, message }
        })?;
        *content = Content::Plain(text);
        Ok(())
    }
}
