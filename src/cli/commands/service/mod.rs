//! `holdfast service apply|list|inspect|scale|restart|replace|delete`.
//!
//! - `change.rs`: the flags of the mutating subcommands, their call and its result
//! - `file.rs`: reads and checks a definition file
//! - `show.rs`: the list, and the details of one service
//! - `wait.rs`: `--wait`

mod change;
mod file;
mod show;
mod wait;

use std::path::PathBuf;

use clap::Subcommand;
use schema::{ReplaceInstance, RestartService, ScaleService, ServiceDefinition, routes};

use self::change::Change;
pub(super) use self::wait::CRASH_LOOP_FAILURES;
use crate::cli::client::Client;
use crate::cli::listing::ListFlags;
use crate::cli::output::Output;
use crate::cli::watch::Watch;
use crate::exit::Failure;

const APPLY_HELP: &str = "\
The file, in YAML or JSON (docs/services.md describes all keys):
  name: cache
  role: db
  instances: 2
  command: exec redis-server --port $PORT_MAIN --dir data --appendonly yes
  resources: {cpus: 0.5, mem: 256MiB}
  ports: [main]
  volumes: [{name: data, path: data, size: 1GiB}]
  health: {tcp: main}

Example: holdfast service apply -f cache.yaml --wait";

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a service from a file, or update it one instance at a time
    #[command(after_help = APPLY_HELP)]
    Apply {
        /// The definition in YAML or JSON; - reads standard input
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
    /// Show a service's instances, and why any of them is not running
    #[command(after_help = "Example: holdfast service inspect cache")]
    Inspect {
        /// Name of the service or of one of its instances
        #[arg(value_parser = name)]
        service: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Set the number of instances; surplus instances stop and keep their volumes
    #[command(after_help = "Example: holdfast service scale cache 3 --wait")]
    Scale {
        /// Name of the service
        #[arg(value_parser = name)]
        service: String,
        /// Number of instances
        instances: u32,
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
        change: Change,
    },
    /// Move an instance with its volumes to another agent; it runs during most of the copy
    #[command(after_help = "Example: holdfast service move cache-1 --to S1 --wait")]
    Move(super::volume::moves::MoveInstance),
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
    command: Command,
) -> Result<(), Failure> {
    let (change, request) = match command {
        Command::List(view) => return view.show(client, output, show::list).await,
        Command::Move(command) => return command.run(client, output).await,
        Command::Inspect { service, watch } => {
            let fetch = async |client: &mut Client| show::inspect(client, output, &service).await;
            return watch.show(client, fetch).await;
        }
        Command::Apply { file, allow_data_loss, force, change } => {
            let request =
                routes::apply_service(&ServiceDefinition::default()).text(file::read(&file)?);
            (change, request.flag("allow_data_loss", allow_data_loss).flag("force", force))
        }
        Command::Scale { service, instances, change } => {
            (change, routes::scale_service(&service, &ScaleService { instances }))
        }
        Command::Restart { service: name, force, cancel, change } => {
            // A service may itself have a name like `cache-1`, and then takes precedence.
            let (service, instance) = match service_of(&name) {
                Some(service) if client.find(routes::get_service(&name)).await?.is_none() => {
                    (service, Some(name.clone()))
                }
                Some(_) | None => (name.as_str(), None),
            };
            let request = routes::restart_service(service, &RestartService { instance });
            (change, request.flag("force", force).flag("cancel", cancel))
        }
        Command::Replace { instance, force, change } => {
            let service = service_of(&instance).ok_or_else(|| {
                Failure::Usage(format!(
                    "'{instance}' is not an instance; did you mean {instance}-0?"
                ))
            })?;
            let body = ReplaceInstance { instance: instance.clone() };
            (change, routes::replace_instance(service, &body).flag("force", force))
        }
        Command::Delete { service, delete_volumes, change } => {
            (change, routes::delete_service(&service).flag("delete_volumes", delete_volumes))
        }
    };
    change.send(client, output, request).await
}

/// Parses the name of a service or instance, which becomes part of a URL.
fn name(text: &str) -> Result<String, String> {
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
