//! `holdfast service apply|list|inspect|scale|restart|replace|delete`.
//!
//! - `activity.rs`: events and usage
//! - `change.rs`: the flags of the mutating subcommands, their call and its result
//! - `file.rs`: reads and checks a definition file
//! - `history.rs`: earlier definitions
//! - `logs.rs`: the output of instances
//! - `show.rs`: the list, and the details of one service
//! - `wait.rs`: `--wait`

pub(super) mod activity;
mod change;
mod file;
mod history;
mod logs;
mod show;
pub(super) mod wait;

use std::path::PathBuf;

use clap::Subcommand;
use schema::{
    InstanceChoice, ReplaceInstance, RestartService, ScaleService, ServiceDefinition, routes,
};

use self::change::Change;
pub(super) use self::wait::CRASH_LOOP_FAILURES;
use self::wait::Goal;
use super::backup::restore::{CloneService, Lost, Recover, Restore};
use crate::cli::client::Client;
use crate::cli::listing::ListFlags;
use crate::cli::output::Output;
use crate::cli::watch::Watch;
use crate::exit::Failure;

const APPLY_HELP: &str = "\
The file, in YAML or JSON (docs/reference/service-keys.md describes all keys):
  name: cache
  role: db
  instances: 2
  command: exec redis-server --port $PORT_MAIN --dir data --appendonly yes
  resources: {cpus: 0.5, mem: 256MiB}
  ports: [main]
  volumes: [{name: data, path: data, size: 1GiB}]
  health: {tcp: main}

Example: holdfast service apply -f cache.yaml --wait";

const HISTORY_HELP: &str = "\
A version is an applied definition; `service revert` takes its number. A revision is what the
instances run; it increases with each change that restarts them, including a changed secret.

Example: holdfast service history cache";

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a service from a file, or update it one instance at a time
    #[command(after_help = APPLY_HELP)]
    Apply {
        /// The definition in YAML or JSON, or several separated by ---; - reads standard input
        #[arg(short = 'f', long = "file", value_name = "FILE")]
        file: PathBuf,
        /// Confirm a change that can lose data: a smaller or removed volume, or another role
        #[arg(long)]
        allow_data_loss: bool,
        /// Stop instances although the service's disruption budget is used up
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        change: Change,
    },
    /// List the services
    #[command(after_help = "Example: holdfast service list")]
    List(ListFlags),
    /// Show a service's instances, their usage, and why any of them is not running
    #[command(after_help = "Example: holdfast service inspect cache")]
    Inspect {
        /// Name of the service or of one of its instances
        #[arg(value_parser = name)]
        service: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Print the output of one instance or of all, also after a crash
    #[command(after_help = "Example: holdfast service logs cache -f")]
    Logs(logs::Logs),
    /// List what happened to a service and why: starts, crashes, stops, moves and backups
    #[command(after_help = "Example: holdfast service events cache")]
    Events {
        /// Name of the service or of one instance
        #[arg(value_parser = name, value_name = "NAME")]
        service: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// List the last definitions of a service, and what each changed
    #[command(after_help = HISTORY_HELP)]
    History {
        /// Name of the service
        #[arg(value_parser = name)]
        service: String,
        #[command(flatten)]
        view: ListFlags,
    },
    /// Apply an earlier definition again
    #[command(after_help = "Example: holdfast service revert cache --wait")]
    Revert(history::Revert),
    /// Set the number of instances; surplus instances stop and keep their volumes
    #[command(after_help = "Example: holdfast service scale cache 3 --wait")]
    Scale {
        /// Name of the service
        #[arg(value_parser = name)]
        service: String,
        /// Number of instances
        instances: u32,
        /// Skip the `members` commands that have yet to succeed
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        change: Change,
    },
    /// Stop a service or one instance; its reservations, ports and volumes stay
    #[command(after_help = "Example: holdfast service stop cache --wait")]
    Stop {
        /// Name of the service or of one instance
        #[arg(value_parser = name, value_name = "NAME")]
        service: String,
        /// Stop one instance although the service's disruption budget is used up
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        change: Change,
    },
    /// Start a stopped service or instance
    #[command(after_help = "Example: holdfast service start cache --wait")]
    Start {
        /// Name of the service or of one instance
        #[arg(value_parser = name, value_name = "NAME")]
        service: String,
        /// Start without waiting for the service's `order`, `after` and `members`
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        change: Change,
    },
    /// Restart one instance, or all instances one at a time
    #[command(after_help = "Example: holdfast service restart cache --wait")]
    Restart {
        /// Name of the service or of one instance
        #[arg(value_parser = name, value_name = "NAME")]
        service: String,
        /// Stop instances although the service's disruption budget is used up
        #[arg(long)]
        force: bool,
        /// Withdraw the restarts that have not begun
        #[arg(long, conflicts_with = "force")]
        cancel: bool,
        #[command(flatten)]
        change: Change,
    },
    /// Give up an instance's agent and volumes, and place it again with empty volumes
    #[command(after_help = "Example: holdfast service replace cache-1 --wait")]
    Replace {
        /// Name of the instance
        #[arg(value_parser = name)]
        instance: String,
        /// Replace it although its agent is unreachable and its task may still be running, or
        /// although the disruption budget is used up
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        lost: Lost,
        #[command(flatten)]
        change: Change,
    },
    /// Move an instance with its volumes to another agent; it runs during most of the copy
    #[command(after_help = "Example: holdfast service move cache-1 --to S1 --wait")]
    Move(super::volume::moves::MoveInstance),
    /// Put an instance or a service back to a backup or an export, also in a new cluster
    #[command(after_help = "Example: holdfast service restore db-0 --backup 7 --wait")]
    Restore(Box<Restore>),
    /// Bring back an instance from its backup after the loss of its agent or disk
    #[command(after_help = "Example: holdfast service recover db-0 --wait")]
    Recover(Box<Recover>),
    /// Create a copy of a service from its backups
    #[command(after_help = "Example: holdfast service clone db staging --wait")]
    Clone(CloneService),
    /// Stop and delete a service; its volumes are kept
    #[command(after_help = "Example: holdfast service delete cache --delete-volumes")]
    Delete {
        /// Name of the service
        #[arg(value_parser = name)]
        service: String,
        /// Also send its volumes to the trash
        #[arg(long)]
        delete_volumes: bool,
        #[command(flatten)]
        change: Change,
    },
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    principal: Option<&str>,
    command: Command,
) -> Result<(), Failure> {
    let (change, request) = match command {
        Command::List(view) => return view.show(client, output, show::list).await,
        Command::Logs(command) => return command.run(client).await,
        Command::Restore(command) => return command.run(client, output).await,
        Command::Recover(command) => return command.run(client, output).await,
        Command::Clone(command) => return command.run(client, output).await,
        Command::Move(command) => return command.run(client, output).await,
        Command::Revert(command) => return command.run(client, output).await,
        Command::Events { service, watch } => {
            // A watched screen drops the last lines.
            let fetch = async |client: &mut Client| {
                activity::events(client, output, &service, watch.is_set()).await
            };
            return watch.show(client, fetch).await;
        }
        Command::History { service, view } => {
            let fetch = async |client: &mut Client| history::list(client, &service).await;
            return view.show(client, output, fetch).await;
        }
        Command::Inspect { service, watch } => {
            let fetch = async |client: &mut Client| show::inspect(client, output, &service).await;
            return watch.show(client, fetch).await;
        }
        Command::Apply { file, allow_data_loss, force, change } => {
            let text = file::read(client, principal, &file).await?;
            let request = routes::apply_service(&ServiceDefinition::default()).text(text);
            (change, request.flag("allow_data_loss", allow_data_loss).flag("force", force))
        }
        Command::Scale { service, instances, force, change } => (
            change,
            routes::scale_service(&service, &ScaleService { instances }).flag("force", force),
        ),
        Command::Stop { service: name, force, change } => {
            let (service, instance) = resolve(client, &name).await?;
            let change = change.until(Goal::Stopped(instance.clone()));
            (
                change,
                routes::stop_service(service, &InstanceChoice { instance }).flag("force", force),
            )
        }
        Command::Start { service: name, force, change } => {
            let (service, instance) = resolve(client, &name).await?;
            let change = change.until(instance.clone().map_or(Goal::Settled, Goal::Healthy));
            (
                change,
                routes::start_service(service, &InstanceChoice { instance }).flag("force", force),
            )
        }
        Command::Restart { service: name, force, cancel, change } => {
            let (service, instance) = resolve(client, &name).await?;
            let request = routes::restart_service(service, &RestartService { instance });
            (change, request.flag("force", force).flag("cancel", cancel))
        }
        Command::Replace { instance, force, lost, change } => {
            let service = service_of(&instance).ok_or_else(|| {
                Failure::Usage(format!(
                    "'{instance}' is not an instance; did you mean {instance}-0?"
                ))
            })?;
            let body = ReplaceInstance { instance: instance.clone() };
            let request = routes::replace_instance(service, &body).flag("force", force);
            (change, request.query(lost.query()))
        }
        Command::Delete { service, delete_volumes, change } => {
            (change, routes::delete_service(&service).flag("delete_volumes", delete_volumes))
        }
    };
    change.send(client, output, request).await
}

/// Returns the service that a name refers to, and the instance if it names one. A service may
/// itself have a name like `cache-1`, and then takes precedence.
async fn resolve<'a>(
    client: &mut Client,
    name: &'a str,
) -> Result<(&'a str, Option<String>), Failure> {
    Ok(match service_of(name) {
        Some(service) if client.find(routes::get_service(name)).await?.is_none() => {
            (service, Some(name.to_owned()))
        }
        Some(_) | None => (name, None),
    })
}

/// Parses the name of a service or instance, which becomes part of a URL.
pub(super) fn name(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if text.is_empty() || !text.chars().all(is_plain) {
        return Err("expected a name of letters, digits, '-' and '_'".to_owned());
    }
    Ok(text.to_owned())
}

/// Returns `cache` for the instance `cache-1`.
pub(super) fn service_of(instance: &str) -> Option<&str> {
    let (service, index) = instance.rsplit_once('-')?;
    (!service.is_empty() && index.parse::<u32>().is_ok()).then_some(service)
}

#[cfg(test)]
mod tests {
    use schema::ServiceStatus;
    use serde_json::{Value, json};

    use super::*;
    use crate::cli::tests::parsed;

    /// Returns a service whose instances have the given fields, and are otherwise in backoff.
    pub(super) fn service(state: &str, revision: u64, mut instances: Value) -> ServiceStatus {
        for (index, given) in instances.as_array_mut().unwrap().iter_mut().enumerate() {
            let mut all = json!({"name": format!("s-{index}"), "index": index, "state": "backoff",
                "healthy": false, "up_to_date": true, "ports": {}, "volumes": [],
                "last_exit": {"task_id": format!("s-{index}.{}", given["failures"]),
                    "agent_id": "S0", "state": "TASK_FAILED", "message": "status 3"}});
            all.as_object_mut().unwrap().append(given.as_object_mut().unwrap());
            *given = all;
        }
        parsed(json!({"name": "s", "role": "r", "revision": revision, "framework_id": "f",
            "state": state, "desired": 1, "running": 0, "ready": 0, "kept_volumes": [],
            "definition": ServiceDefinition::default(), "instances": instances}))
    }

    #[test]
    fn instance_names_end_with_their_index() {
        assert_eq!(service_of("my-cache-12"), Some("my-cache"));
        for other in ["cache", "my-cache", "-1", "cache-"] {
            assert_eq!(service_of(other), None, "{other}");
        }
        assert!(name("a/../b").is_err());
    }
}
