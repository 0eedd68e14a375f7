//! Builds the Mesos messages of a service's framework. They pass the same validation as those of
//! any other framework.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::convert;
use proto::mesos::v1;
use proto::mesos::v1::check_info;
use proto::mesos::v1::framework_info::{Capability, capability};
use proto::mesos::v1::offer::operation;
use proto::mesos::v1::r_limit_info::{RLimit, r_limit};
use proto::mesos::v1::scheduler::call;
use proto::mesos::v1::volume::source;
use resources::format::wire::Format;

use crate::services::memory::HEALTH_GRACE_MS;
use crate::services::offers::{Acceptance, Launch};
use crate::state::services::definition::{
    Content, Definition, Health, Limits, Probe, Program, Ready, Uri,
};
use crate::state::services::{FAILOVER_TIMEOUT, Service, framework_name};

const STOP_GRACE_MS: u64 = 30_000;
const HEALTH_INTERVAL_MS: u64 = 1_000;
const HEALTH_TIMEOUT_MS: u64 = 5_000;
const HEALTH_FAILURES: u32 = 10;
/// The delay before the first check, so that a quick server is healthy within one interval.
const HEALTH_DELAY_MS: u64 = 200;

pub(super) fn framework_info(service: &Service) -> v1::FrameworkInfo {
    let roles: Vec<String> = service.active_roles().iter().map(ToString::to_string).collect();
    let mut capabilities = vec![
        capability::Type::MultiRole,
        capability::Type::PartitionAware,
        capability::Type::ReservationRefinement,
        capability::Type::TaskKillingState,
    ];
    let earlier = service.rollout.iter().flat_map(|rollout| rollout.definitions.values());
    if earlier.chain([&service.definition]).any(|it| it.total_resources().contains_key("gpus")) {
        capabilities.push(capability::Type::GpuResources);
    }
    // An offer of nothing but disk lets a volume grow.
    let no_minimum = v1::OfferFilters { min_allocatable_resources: Some(Default::default()) };
    v1::FrameworkInfo {
        name: framework_name(service.name()),
        // The tasks' default user stays the one that the framework was added with. This one is
        // checked, and decides who may view the framework (`Viewer::can_view_framework`).
        user: service.definition.acl_user().to_owned(),
        principal: service.principal.as_ref().map(ToString::to_string),
        failover_timeout: Some(FAILOVER_TIMEOUT.as_secs_f64()),
        checkpoint: Some(true),
        capabilities: capabilities
            .iter()
            .map(|it| Capability { r#type: Some((*it).into()) })
            .collect(),
        offer_filters: roles.iter().map(|role| (role.clone(), no_minimum.clone())).collect(),
        roles,
        ..v1::FrameworkInfo::default()
    }
}

pub(super) fn accept(call: &Acceptance) -> call::Accept {
    let operations = call.operations.iter();
    let mut operations: Vec<v1::offer::Operation> =
        operations.map(|it| convert::operation::to_wire(it, None, Format::Post)).collect();
    let task_infos = call.launches.iter().map(|launch| task_info(call, launch)).collect();
    operations.push(v1::offer::Operation {
        r#type: Some(operation::Type::Launch.into()),
        launch: Some(operation::Launch { task_infos }),
        ..Default::default()
    });
    call::Accept {
        offer_ids: call.offer_ids.iter().map(|id| v1::OfferId { value: id.to_string() }).collect(),
        operations,
        filters: Some(v1::Filters { refuse_seconds: Some(0.0) }),
    }
}

#[expect(clippy::too_many_lines, reason = "it names each key")]
pub(super) fn task_info(call: &Acceptance, launch: &Launch) -> v1::TaskInfo {
    // No `..`, so that a new key must be passed on or listed as one that the scheduler handles.
    let Definition {
        name,
        command: program,
        args,
        user,
        image,
        uris,
        health,
        ready,
        stop_grace_ms,
        // `container` and `extras::of` pass these on.
        limits: _,
        env: _,
        files: _,
        init: _,
        sidecars: _,
        stop: _,
        capabilities: _,
        primary: _,
        scratch: _,
        // The scheduler handles these.
        role: _,
        instances: _,
        resources: _,
        ports: _,
        fixed_ports: _,
        volumes: _,
        placement: _,
        wait_for_peers: _,
        max_unavailable: _,
        order: _,
        after: _,
        backup: _,
        min_ready_ms: _,
        members: _,
        replicated: _,
    } = &*launch.definition;
    let resources = launch.resources.iter().map(|resource| {
        convert::resource::to_wire(&resource.clone().allocated_to(&call.role), Format::Post)
    });
    let uris =
        uris.iter().cloned().map(|Uri { value, executable, extract, cache, output_file }| {
            let [executable, extract, cache] = [executable, extract, cache].map(Some);
            v1::command_info::Uri { value, executable, extract, cache, output_file }
        });
    let ports = launch.ports.iter().map(|(name, number)| v1::Port {
        number: port_number(*number),
        name: Some(name.clone()),
        ..v1::Port::default()
    });
    let grace = stop_grace_ms.unwrap_or(STOP_GRACE_MS).saturating_mul(1_000_000);
    let grace = v1::DurationInfo { nanoseconds: i64::try_from(grace).unwrap_or(i64::MAX) };
    v1::TaskInfo {
        name: launch.definition.instance_name(launch.index),
        task_id: v1::TaskId { value: launch.task_id.to_string() },
        agent_id: v1::AgentId { value: call.agent_id.to_string() },
        resources: resources.collect(),
        command: Some(v1::CommandInfo {
            uris: uris.collect(),
            user: user.clone(),
            ..command(program.as_ref(), args, &launch.environment)
        }),
        container: container(image.as_ref(), launch),
        health_check: health.as_ref().map(|health| health_check(health, launch)),
        check: ready.as_ref().map(|ready| check(ready, launch)),
        kill_policy: Some(v1::KillPolicy { grace_period: Some(grace) }),
        discovery: Some(v1::DiscoveryInfo {
            visibility: v1::discovery_info::Visibility::Cluster.into(),
            name: Some(name.clone()),
            ports: Some(v1::Ports { ports: ports.collect() }),
            ..v1::DiscoveryInfo::default()
        }),
        ..v1::TaskInfo::default()
    }
}

fn port_number(port: u64) -> u32 {
    u32::try_from(port).unwrap_or(u32::MAX)
}

/// Builds a command that runs with the variables of its task.
pub(super) fn shell(script: &str) -> v1::CommandInfo {
    v1::CommandInfo { value: Some(script.to_owned()), shell: Some(true), ..Default::default() }
}

/// Builds a command whose templates have been rendered.
pub(super) fn command(
    program: Option<&Program>,
    args: &[Content],
    environment: &BTreeMap<String, String>,
) -> v1::CommandInfo {
    let words = program.into_iter().flat_map(Program::words).chain(args);
    let arguments: Vec<String> = words.filter_map(Content::plain).map(str::to_owned).collect();
    let variables = environment.iter().map(|(name, value)| v1::environment::Variable {
        name: name.clone(),
        value: Some(value.clone()),
        ..Default::default()
    });
    v1::CommandInfo {
        value: program.and_then(|program| match program {
            Program::Shell(script) => Some(script.clone()),
            Program::Exec(_) => arguments.first().cloned(),
        }),
        shell: Some(matches!(program, Some(Program::Shell(_)))),
        arguments,
        environment: Some(v1::Environment { variables: variables.collect() }),
        ..v1::CommandInfo::default()
    }
}

pub(super) fn container(image: Option<&String>, launch: &Launch) -> Option<v1::ContainerInfo> {
    let image = image.map(|name| v1::Image {
        r#type: v1::image::Type::Docker.into(),
        docker: Some(v1::image::Docker { name: name.clone(), ..Default::default() }),
        ..v1::Image::default()
    });
    let volumes = launch.mounts.iter().map(|(name, path)| v1::Volume {
        container_path: path.clone(),
        mode: v1::volume::Mode::Rw.into(),
        source: Some(v1::volume::Source {
            r#type: Some(source::Type::SandboxPath.into()),
            sandbox_path: Some(source::SandboxPath {
                r#type: Some(source::sandbox_path::Type::Self_.into()),
                path: name.clone(),
            }),
            ..Default::default()
        }),
        ..v1::Volume::default()
    });
    let Limits { rlimits, shm } = &launch.definition.limits;
    let rlimits: Vec<RLimit> = rlimits.iter().map(|(name, limit)| rlimit(name, *limit)).collect();
    let shm_size =
        shm.map(|size| u32::try_from(size.milli().saturating_add(999) / 1000).unwrap_or(u32::MAX));
    let is_needed = image.is_some()
        || !launch.mounts.is_empty()
        || launch.definition.limits != Limits::default();
    is_needed.then(|| v1::ContainerInfo {
        linux_info: shm_size.map(|_| v1::LinuxInfo { shm_size, ..Default::default() }),
        rlimit_info: (!rlimits.is_empty()).then_some(v1::RLimitInfo { rlimits }),
        r#type: v1::container_info::Type::Mesos.into(),
        mesos: image.map(|image| v1::container_info::MesosInfo { image: Some(image.into()) }),
        volumes: volumes.collect(),
        ..v1::ContainerInfo::default()
    })
}

fn rlimit(name: &str, limit: Option<u64>) -> RLimit {
    let kind = r_limit::Type::from_str_name(&format!("RLMT_{}", name.to_ascii_uppercase()));
    RLimit { r#type: kind.map(Into::into), hard: limit, soft: limit }
}

pub(super) fn check(ready: &Ready, launch: &Launch) -> v1::CheckInfo {
    let Ready { probe, interval_ms, timeout_ms, failures: _ } = ready.clone();
    let kind = match probe {
        Probe::Tcp { .. } => check_info::Type::Tcp,
        Probe::Http { .. } => check_info::Type::Http,
        Probe::Command(_) => check_info::Type::Command,
    };
    let health = Health { probe, interval_ms, timeout_ms, grace_ms: None, failures: None };
    let same = health_check(&health, launch);
    v1::CheckInfo {
        r#type: Some(kind.into()),
        command: same.command.map(|command| check_info::Command { command }),
        http: same.http.map(|http| check_info::Http { port: http.port, path: http.path }),
        tcp: same.tcp.map(|tcp| check_info::Tcp { port: tcp.port }),
        delay_seconds: same.delay_seconds,
        interval_seconds: same.interval_seconds,
        timeout_seconds: same.timeout_seconds,
    }
}

fn health_check(health: &Health, launch: &Launch) -> v1::HealthCheck {
    let Health { probe, interval_ms, timeout_ms, grace_ms, failures } = health;
    let seconds = |ms: u64| Some(Duration::from_millis(ms).as_secs_f64());
    let port = |name: &String| port_number(launch.ports.get(name).copied().unwrap_or_default());
    let mut check = v1::HealthCheck {
        delay_seconds: seconds(HEALTH_DELAY_MS),
        interval_seconds: seconds(interval_ms.unwrap_or(HEALTH_INTERVAL_MS)),
        timeout_seconds: seconds(timeout_ms.unwrap_or(HEALTH_TIMEOUT_MS)),
        grace_period_seconds: seconds(grace_ms.unwrap_or(HEALTH_GRACE_MS)),
        consecutive_failures: Some(failures.unwrap_or(HEALTH_FAILURES)),
        ..v1::HealthCheck::default()
    };
    let kind = match probe {
        Probe::Tcp { port: name } => {
            check.tcp = Some(v1::health_check::TcpCheckInfo { port: port(name), protocol: None });
            v1::health_check::Type::Tcp
        }
        Probe::Http { port: name, path } => {
            let (port, path) = (port(name), Some(path.clone()));
            check.http = Some(v1::health_check::HttpCheckInfo { port, path, ..Default::default() });
            v1::health_check::Type::Http
        }
        Probe::Command(script) => {
            check.command = Some(shell(script));
            v1::health_check::Type::Command
        }
    };
    v1::HealthCheck { r#type: Some(kind.into()), ..check }
}
