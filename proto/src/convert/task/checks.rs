//! Validates the structure of checks, commands and containers: each type requires its matching
//! field. `unsupported.rs` refuses features that agents lack.

use crate::mesos::v1;
use crate::mesos::v1::environment::variable;
use crate::mesos::v1::volume::source::{self, sandbox_path};
use crate::mesos::v1::{check_info, container_info, health_check, r_limit_info, secret, volume};

use super::InvalidTask;

pub(super) fn check(check: &v1::CheckInfo) -> Result<(), InvalidTask> {
    let kind = check.r#type.and_then(|kind| check_info::Type::try_from(kind).ok());
    match kind {
        None => return Err(InvalidTask::Missing("check.type")),
        Some(check_info::Type::Unknown) => return Err(unknown_type("check.type")),
        Some(check_info::Type::Command) => {
            let info = check.command.as_ref().ok_or(InvalidTask::Missing("check.command"))?;
            check_probe_command("check.command.command.value", &info.command)?;
        }
        Some(check_info::Type::Http) => {
            let http = check.http.as_ref().ok_or(InvalidTask::Missing("check.http"))?;
            check_absolute_path("check.http.path", http.path.as_deref())?;
        }
        Some(check_info::Type::Tcp) => {
            check.tcp.as_ref().ok_or(InvalidTask::Missing("check.tcp"))?;
        }
    }
    check_seconds("check.delay_seconds", check.delay_seconds())?;
    check_seconds("check.interval_seconds", check.interval_seconds())?;
    check_seconds("check.timeout_seconds", check.timeout_seconds())
}

pub(super) fn health_check(check: &v1::HealthCheck) -> Result<(), InvalidTask> {
    let kind = check.r#type.and_then(|kind| health_check::Type::try_from(kind).ok());
    match kind {
        None => return Err(InvalidTask::Missing("health_check.type")),
        Some(health_check::Type::Unknown) => return Err(unknown_type("health_check.type")),
        Some(health_check::Type::Command) => {
            let info = check.command.as_ref();
            check_probe_command(
                "health_check.command.value",
                info.ok_or(InvalidTask::Missing("health_check.command"))?,
            )?;
        }
        Some(health_check::Type::Http) => {
            let http = check.http.as_ref().ok_or(InvalidTask::Missing("health_check.http"))?;
            check_absolute_path("health_check.http.path", http.path.as_deref())?;
            match http.scheme.as_deref() {
                None | Some("http" | "https") => {}
                Some(other) => {
                    let (field, value) = ("health_check.http.scheme", other.to_owned());
                    return Err(InvalidTask::Value { field, value });
                }
            }
        }
        Some(health_check::Type::Tcp) => {
            check.tcp.as_ref().ok_or(InvalidTask::Missing("health_check.tcp"))?;
        }
    }
    check_seconds("health_check.delay_seconds", check.delay_seconds())?;
    check_seconds("health_check.grace_period_seconds", check.grace_period_seconds())?;
    check_seconds("health_check.interval_seconds", check.interval_seconds())?;
    check_seconds("health_check.timeout_seconds", check.timeout_seconds())
}

pub(super) fn command(command: &v1::CommandInfo) -> Result<(), InvalidTask> {
    let mut variables = command.environment.iter().flat_map(|environment| &environment.variables);
    variables.try_for_each(variable)
}

fn variable(variable: &v1::environment::Variable) -> Result<(), InvalidTask> {
    match variable.r#type() {
        variable::Type::Unknown => Err(unknown_type("environment.variables.type")),
        variable::Type::Value => match (&variable.value, &variable.secret) {
            (None, _) => Err(InvalidTask::Missing("environment.variables.value")),
            (Some(_), Some(_)) => Err(InvalidTask::Forbidden {
                field: "environment.variables.secret",
                why: "beside a type of VALUE",
            }),
            (Some(value), None) => reject_nul("environment.variables.value", value),
        },
        variable::Type::Secret => match (&variable.value, &variable.secret) {
            (_, None) => Err(InvalidTask::Missing("environment.variables.secret")),
            (Some(_), Some(_)) => Err(InvalidTask::Forbidden {
                field: "environment.variables.value",
                why: "beside a type of SECRET",
            }),
            (None, Some(secret)) => self::secret(secret),
        },
    }?;
    match variable.name.as_str() {
        name if name.is_empty() || name.contains('=') => {
            let (field, value) = ("environment.variables.name", name.to_owned());
            Err(InvalidTask::Value { field, value })
        }
        name => reject_nul("environment.variables.name", name),
    }
}

/// Rejects NUL, which a process environment cannot contain.
fn reject_nul(field: &'static str, value: &str) -> Result<(), InvalidTask> {
    if value.contains('\0') {
        Err(InvalidTask::Value { field, value: value.to_owned() })
    } else {
        Ok(())
    }
}

fn secret(secret: &v1::Secret) -> Result<(), InvalidTask> {
    let kind = secret.r#type.and_then(|kind| secret::Type::try_from(kind).ok());
    let (is_present, field) = match kind {
        None => (false, "secret.type"),
        Some(secret::Type::Unknown) => return Err(unknown_type("secret.type")),
        Some(secret::Type::Reference) => (secret.reference.is_some(), "secret.reference"),
        Some(secret::Type::Value) => (secret.value.is_some(), "secret.value"),
    };
    if is_present { Ok(()) } else { Err(InvalidTask::Missing(field)) }
}

pub(super) fn container(container: &v1::ContainerInfo) -> Result<(), InvalidTask> {
    if container.r#type == i32::from(container_info::Type::Docker) && container.docker.is_none() {
        return Err(InvalidTask::Missing("container.docker"));
    }
    container.rlimit_info.iter().flat_map(|info| &info.rlimits).try_for_each(rlimit)?;
    container.volumes.iter().try_for_each(volume)
}

fn rlimit(limit: &r_limit_info::RLimit) -> Result<(), InvalidTask> {
    if limit.r#type() == r_limit_info::r_limit::Type::Unknown {
        return Err(unknown_type("container.rlimit_info.rlimits.type"));
    }
    match (limit.soft, limit.hard) {
        (None, Some(_)) => Err(InvalidTask::Missing("container.rlimit_info.rlimits.soft")),
        (Some(_), None) => Err(InvalidTask::Missing("container.rlimit_info.rlimits.hard")),
        (Some(soft), Some(hard)) if soft > hard => Err(InvalidTask::Forbidden {
            field: "container.rlimit_info.rlimits.soft",
            why: "above 'hard'",
        }),
        (Some(_), Some(_)) | (None, None) => Ok(()),
    }
}

/// Checks that a volume has exactly one of `host_path` and `source`.
fn volume(volume: &v1::Volume) -> Result<(), InvalidTask> {
    match (&volume.host_path, &volume.source) {
        (Some(_), Some(_)) => {
            let why = "beside 'host_path'";
            Err(InvalidTask::Forbidden { field: "container.volumes.source", why })
        }
        (None, None) => Err(InvalidTask::Missing("container.volumes.source")),
        (Some(_), None) => Ok(()),
        (None, Some(source)) => volume_source(source),
    }
}

fn volume_source(config: &volume::Source) -> Result<(), InvalidTask> {
    let kind = config.r#type.and_then(|kind| source::Type::try_from(kind).ok());
    match kind {
        None => Err(InvalidTask::Missing("container.volumes.source.type")),
        Some(source::Type::Unknown) => Err(unknown_type("container.volumes.source.type")),
        Some(source::Type::SandboxPath) => {
            let field = "container.volumes.source.sandbox_path";
            sandbox_path(config.sandbox_path.as_ref().ok_or(InvalidTask::Missing(field))?)
        }
        Some(source::Type::Secret) => {
            let field = "container.volumes.source.secret";
            secret(config.secret.as_ref().ok_or(InvalidTask::Missing(field))?)
        }
        Some(source::Type::HostPath) if config.host_path.is_none() => {
            Err(InvalidTask::Missing("container.volumes.source.host_path"))
        }
        // The fields of the last two sources are not decoded.
        Some(source::Type::HostPath | source::Type::DockerVolume | source::Type::CsiVolume) => {
            Ok(())
        }
    }
}

fn sandbox_path(config: &source::SandboxPath) -> Result<(), InvalidTask> {
    let kind = config.r#type.and_then(|kind| sandbox_path::Type::try_from(kind).ok());
    match kind {
        None => Err(InvalidTask::Missing("sandbox_path.type")),
        Some(sandbox_path::Type::Unknown) => Err(unknown_type("sandbox_path.type")),
        Some(sandbox_path::Type::Self_ | sandbox_path::Type::Parent) => {
            let escapes = config.path.starts_with('/') || config.path.split('/').any(|p| p == "..");
            if escapes {
                let (field, value) = ("sandbox_path.path", config.path.clone());
                Err(InvalidTask::Value { field, value })
            } else {
                Ok(())
            }
        }
    }
}

fn check_probe_command(field: &'static str, info: &v1::CommandInfo) -> Result<(), InvalidTask> {
    if info.value.is_none() {
        return Err(InvalidTask::Missing(field));
    }
    command(info)
}

fn check_absolute_path(field: &'static str, path: Option<&str>) -> Result<(), InvalidTask> {
    match path {
        Some(path) if !path.starts_with('/') => {
            Err(InvalidTask::Value { field, value: path.to_owned() })
        }
        Some(_) | None => Ok(()),
    }
}

fn check_seconds(field: &'static str, value: f64) -> Result<(), InvalidTask> {
    if value >= 0.0 { Ok(()) } else { Err(InvalidTask::Negative(field)) }
}

fn unknown_type(field: &'static str) -> InvalidTask {
    InvalidTask::Value { field, value: "UNKNOWN".to_owned() }
}
