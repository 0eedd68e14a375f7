//! Translates a task's `CheckInfo` and `HealthCheck` into check plans.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::holdfast::task::Extras;
use proto::mesos::v1;
use proto::mesos::v1::{check_info, health_check};

use crate::exec::program::Program;
use crate::exec::protocol::{CheckPlan, HealthPlan, Probe, Purpose};

/// Returns the plans of a task's checks. `command` translates a `CommandInfo`.
pub(super) fn plans(
    health: Option<&v1::HealthCheck>,
    check: Option<&v1::CheckInfo>,
    extras: &Extras,
    command: impl Fn(&v1::CommandInfo) -> Result<(Program, BTreeMap<String, String>), String>,
) -> Result<Vec<CheckPlan>, String> {
    let mut plans = Vec::new();
    if let Some(health) = health {
        let probe = match health.r#type() {
            health_check::Type::Command => {
                let info = health.command.as_ref().ok_or("the health check has no command")?;
                let (program, environment) = command(info)?;
                Probe::Command(program, environment)
            }
            health_check::Type::Tcp => Probe::Tcp(port(health.tcp.as_ref().map(|tcp| tcp.port))?),
            health_check::Type::Http => {
                let http = health.http.as_ref().ok_or("the health check has no 'http'")?;
                Probe::Http {
                    port: port(Some(http.port))?,
                    path: http.path.clone().unwrap_or_default(),
                    statuses: http.statuses.clone(),
                    is_tls: http.scheme() == "https",
                }
            }
            health_check::Type::Unknown => return Err("the health check has no type".to_owned()),
        };
        plans.push(CheckPlan {
            probe,
            delay: seconds(health.delay_seconds()),
            interval: seconds(health.interval_seconds()),
            timeout: timeout(health.timeout_seconds()),
            health: Some(HealthPlan {
                failures_max: health.consecutive_failures(),
                grace: seconds(health.grace_period_seconds()),
            }),
            purpose: Purpose::Condition,
            tolerated_failures: 0,
        });
    }
    let tolerated = |failures: Option<u32>| failures.unwrap_or(1).saturating_sub(1);
    let checks = [
        (check, Purpose::Condition, tolerated(extras.ready_failures)),
        (extras.primary.as_ref(), Purpose::Primary, tolerated(extras.primary_failures)),
    ];
    for (check, purpose, tolerated_failures) in checks {
        let Some(check) = check else { continue };
        let probe = match check.r#type() {
            check_info::Type::Command => {
                let info = check.command.as_ref().ok_or("the check has no command")?;
                let (program, environment) = command(&info.command)?;
                Probe::Command(program, environment)
            }
            check_info::Type::Tcp => Probe::Tcp(port(check.tcp.as_ref().map(|tcp| tcp.port))?),
            check_info::Type::Http => {
                let http = check.http.as_ref().ok_or("the check has no 'http'")?;
                Probe::Http {
                    port: port(Some(http.port))?,
                    path: http.path.clone().unwrap_or_default(),
                    statuses: Vec::new(),
                    is_tls: false,
                }
            }
            check_info::Type::Unknown => return Err("the check has no type".to_owned()),
        };
        plans.push(CheckPlan {
            probe,
            delay: seconds(check.delay_seconds()),
            interval: seconds(check.interval_seconds()),
            timeout: timeout(check.timeout_seconds()),
            health: None,
            purpose,
            tolerated_failures,
        });
    }
    Ok(plans)
}

fn port(port: Option<u32>) -> Result<u16, String> {
    let port = port.ok_or("the check has no port")?;
    u16::try_from(port).map_err(|_| format!("port {port} of the check is beyond 65535"))
}

/// Converts a timeout. As in Mesos, zero means none.
fn timeout(value: f64) -> Duration {
    Some(seconds(value)).filter(|timeout| !timeout.is_zero()).unwrap_or(Duration::MAX)
}

/// Converts seconds to a duration. Negative or non-finite values become zero.
fn seconds(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or_default()
}
