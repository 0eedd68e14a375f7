//! Converts stored values back to the shape of the file. No pattern here has `..`, so that a new
//! stored field must be handled.

use std::collections::BTreeMap;

use master_leader::state::services::definition::{
    Content, File, Health, Limits, Members, Placement, Probe, Process, Program, Ready, Spread,
    Stop, Uri, Volume,
};
use resources::resource::value::Scalar;
use schema::{
    HealthCheck, HttpProbe, MemberCommands, PrimaryCheck, ReadyCheck, ServiceFile, ServiceProcess,
    ServiceProgram, ServiceResources, ServiceStop, ServiceUri, ServiceValue, ServiceVolume, build,
};
use serde_json::Number;

use super::units::{format_duration, format_size};

pub(super) fn placement(
    Placement { spread, attributes, hosts: _ }: Placement,
) -> Option<schema::Placement> {
    let spread = spread.map(|spread| match spread {
        Spread::Agent => "agent".to_owned(),
        Spread::Attribute(name) => name,
    });
    Some(build!(schema::Placement { spread, attributes }))
        .filter(|it| *it != schema::Placement::default())
}

pub(super) fn volume(Volume { name, path, size, disk: _ }: Volume) -> ServiceVolume {
    build!(ServiceVolume { name, path: Some(path), size: format_size(size) })
}

pub(super) fn uri(Uri { value, executable, extract, cache, output_file }: Uri) -> ServiceUri {
    let [executable, extract, cache] = [executable, extract, cache].map(Some);
    build!(ServiceUri { value, executable, extract, cache, output_file })
}

pub(super) fn amounts(resources: &BTreeMap<String, Scalar>) -> ServiceResources {
    let mut amounts = ServiceResources::default();
    for (name, amount) in resources {
        let whole = amount.is_whole().then(|| Number::from(amount.milli() / 1000));
        let number = whole.or_else(|| Number::from_f64(amount.to_f64()));
        match name.as_str() {
            "cpus" => amounts.cpus = number,
            "gpus" => amounts.gpus = number,
            "mem" => amounts.mem = Some(format_size(*amount)),
            "disk" => amounts.disk = Some(format_size(*amount)),
            _ => amounts.custom.extend(number.map(|number| (name.clone(), number))),
        }
    }
    amounts
}

pub(super) fn health(health: Health) -> HealthCheck {
    let Health { probe, interval_ms, timeout_ms, grace_ms, failures } = health;
    let [interval, timeout, grace] =
        [interval_ms, timeout_ms, grace_ms].map(|ms| ms.map(format_duration));
    let (tcp, http, command) = probe_keys(probe);
    build!(HealthCheck { tcp, http, command, interval, timeout, grace, failures })
}

pub(super) fn ready(Ready { probe, interval_ms, timeout_ms, failures: _ }: Ready) -> ReadyCheck {
    let [interval, timeout] = [interval_ms, timeout_ms].map(|ms| ms.map(format_duration));
    let (tcp, http, command) = probe_keys(probe);
    build!(ReadyCheck { tcp, http, command, interval, timeout })
}

pub(super) fn primary(check: Ready) -> PrimaryCheck {
    build!(PrimaryCheck { failures: check.failures, check: ready(check) })
}

pub(super) fn members(Members { join, leave, timeout_ms }: Members) -> MemberCommands {
    build!(MemberCommands { join, leave, timeout: timeout_ms.map(format_duration) })
}

fn probe_keys(probe: Probe) -> (Option<String>, Option<HttpProbe>, Option<String>) {
    match probe {
        Probe::Tcp { port } => (Some(port), None, None),
        Probe::Http { port, path } => {
            (None, Some(build!(HttpProbe { port, path: Some(path) })), None)
        }
        Probe::Command(command) => (None, None, Some(command)),
    }
}

fn value(content: Content) -> ServiceValue {
    match content {
        Content::Plain(text) => ServiceValue::Plain(text),
        Content::Template { template } => ServiceValue::Template { template },
        Content::Secret { secret } => ServiceValue::Secret { secret },
    }
}

pub(super) fn words(words: Vec<Content>) -> Vec<ServiceValue> {
    words.into_iter().map(value).collect()
}

pub(super) fn environment(
    env: impl IntoIterator<Item = (String, Content)>,
) -> BTreeMap<String, ServiceValue> {
    env.into_iter().map(|(name, content)| (name, value(content))).collect()
}

pub(super) fn file(File { path, content, mode }: File) -> ServiceFile {
    let [content, template, secret] =
        [content.plain(), content.template(), content.secret()].map(|it| it.map(str::to_owned));
    build!(ServiceFile {
        path,
        content,
        template,
        secret,
        mode: mode.map(|mode| format!("{mode:04o}"))
    })
}

pub(super) fn process(process: Process) -> ServiceProcess {
    let Process { name, command, args, image, env, user, resources } = process;
    let command = command.map(|command| match command {
        Program::Shell(script) => ServiceProgram::Shell(script),
        Program::Exec(all) => ServiceProgram::Exec(words(all)),
    });
    let (name, args, env) = (Some(name), words(args), environment(env));
    let resources = (!resources.is_empty()).then(|| amounts(&resources));
    build!(ServiceProcess { name, command, args, image, env, user, resources })
}

pub(super) fn stop(Stop { signal, command }: Stop) -> Option<ServiceStop> {
    Some(build!(ServiceStop { signal, command })).filter(|it| *it != ServiceStop::default())
}

pub(super) fn limits(Limits { rlimits, shm }: Limits) -> BTreeMap<String, String> {
    let text = |limit: Option<u64>| limit.map_or("unlimited".to_owned(), |it| it.to_string());
    let rlimits = rlimits.into_iter().map(|(name, limit)| (name, text(limit)));
    rlimits.chain(shm.map(|size| ("shm".to_owned(), format_size(size)))).collect()
}
