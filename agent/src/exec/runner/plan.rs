//! Translates a framework's `TaskInfo` and `ExecutorInfo` into plans for a supervisor. Starts no
//! process.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use proto::convert::task::unsupported::{self, RunBy};
use proto::mesos::v1;
use proto::mesos::v1::environment::variable;
use proto::mesos::v1::framework_info::capability::Type as Capability;
use resources::resource::{Resource, VolumeMode};
use resources::task::{Launch, TaskInfo};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;

use super::check;
use super::protocol::{
    FilePlan, GroupPlan, Job, ProcessPlan, Program, TASKS, TaskPlan, VolumePlan,
};
use super::volume::group_of;
use crate::config::token::Tokens;
use crate::core::tasks::event::{ExecutorLaunch, LaunchFacts};
use crate::core::tasks::row::{ExecutorKind, FrameworkTraits};
use crate::storage::volumes::Volumes;

/// Mesos' default grace period for a task without a kill policy.
const KILL_GRACE: Duration = Duration::from_secs(3);
/// The value of `MESOS_RECOVERY_TIMEOUT`: how long executors wait for a restarting agent.
const RECOVERY_TIMEOUT: &str = "15mins";

/// The agent-wide inputs of all plans.
#[derive(Debug, Clone)]
pub(crate) struct LaunchContext {
    /// The work directory.
    pub(crate) work_dir: PathBuf,
    /// The host's boot id.
    pub(crate) boot_id: String,
    /// `host:port` of the executor API.
    pub(crate) endpoint: String,
    /// The agent's id.
    pub(crate) agent_id: String,
    /// The default shutdown grace period of executors.
    pub(crate) shutdown_grace: Duration,
    /// Time for executors to resubscribe after an agent restart.
    pub(crate) reregistration_timeout: Duration,
    /// The volume directories.
    pub(crate) volumes: Volumes,
    /// Variables that every process starts with.
    pub(crate) environment: BTreeMap<String, String>,
    /// Set when custom executors have to authenticate.
    pub(crate) tokens: Option<Arc<Tokens>>,
}

/// Returns the directory that holds a run's claim, event log and socket.
pub(crate) fn run_directory(work_dir: &Path, container: &str) -> PathBuf {
    work_dir.join("meta/runs").join(container)
}

/// Returns the directory that holds the sandboxes of an executor's runs.
pub(crate) fn runs_directory(
    work_dir: &Path,
    agent_id: &str,
    framework_id: &str,
    executor_id: &str,
) -> PathBuf {
    let slaves = work_dir.join("slaves").join(agent_id);
    slaves.join("frameworks").join(framework_id).join("executors").join(executor_id).join("runs")
}

/// Decodes the fields of a launch that the core needs.
pub(crate) fn facts(launch: &Launch) -> LaunchFacts {
    let executor = launch.executor.as_ref();
    let executor = executor.map(|info| decode::<v1::ExecutorInfo>(&info.wire).unwrap_or_default());
    let kind = match &executor {
        None => ExecutorKind::Command,
        Some(info) if info.r#type() == v1::executor_info::Type::Default => ExecutorKind::Default,
        Some(_) => ExecutorKind::Custom,
    };
    let grace = executor.and_then(|info| info.shutdown_grace_period);
    LaunchFacts {
        traits: traits(&launch.framework),
        kind,
        shutdown_grace: grace.map(|g| duration(&g)),
    }
}

/// Decodes the fields of a `FrameworkInfo` that the core needs.
pub(crate) fn traits(framework: &RawMessage) -> FrameworkTraits {
    let info = decode::<v1::FrameworkInfo>(framework).unwrap_or_default();
    FrameworkTraits {
        is_partition_aware: has_capability(&info, Capability::PartitionAware),
        is_checkpointing: info.checkpoint(),
    }
}

fn has_capability(info: &v1::FrameworkInfo, capability: Capability) -> bool {
    info.capabilities.iter().any(|declared| declared.r#type() == capability)
}

pub(super) fn decode<T: prost::Message + Default>(bytes: &RawMessage) -> Result<T, String> {
    T::decode(bytes.as_bytes()).map_err(|error| format!("undecodable: {error}"))
}

pub(super) fn duration(info: &v1::DurationInfo) -> Duration {
    Duration::from_nanos(u64::try_from(info.nanoseconds).unwrap_or_default())
}

/// Builds the plan of an executor and its initial tasks.
pub(crate) fn job(context: &LaunchContext, launch: &ExecutorLaunch) -> Result<Job, String> {
    let ExecutorLaunch { name, row, framework, tasks, unshared } = launch;
    let framework: v1::FrameworkInfo = decode(framework)?;
    let runs = runs_directory(
        &context.work_dir,
        &context.agent_id,
        name.framework_id.as_str(),
        name.executor_id.as_str(),
    );
    let sandbox = runs.join(&row.container);
    let planner = Planner {
        context,
        framework: &framework,
        framework_id: name.framework_id.as_str(),
        executor_id: name.executor_id.as_str(),
        container: &row.container,
        role: &row.role,
        sandbox: &sandbox,
        unshared,
    };
    let executor = match (&row.info, row.kind) {
        (Some(info), ExecutorKind::Custom) => Some(planner.custom(info)?),
        _ => None,
    };
    let group = match (&row.info, row.kind) {
        (Some(info), ExecutorKind::Default) => Some(planner.group(info)?),
        _ => None,
    };
    let tasks = tasks.iter().map(|task| planner.task(task, row.kind));
    Ok(Job {
        run: run_directory(&context.work_dir, &row.container),
        latest: runs.join("latest"),
        boot_id: context.boot_id.clone(),
        executor,
        group,
        tasks: tasks.collect::<Result<_, _>>()?,
        sandbox,
    })
}

/// Makes plans for one executor.
struct Planner<'a> {
    context: &'a LaunchContext,
    framework: &'a v1::FrameworkInfo,
    framework_id: &'a str,
    executor_id: &'a str,
    container: &'a str,
    role: &'a Role,
    sandbox: &'a Path,
    /// Volumes that may change their owner.
    unshared: &'a [Resource],
}

impl Planner<'_> {
    fn custom(&self, info: &resources::task::ExecutorInfo) -> Result<ProcessPlan, String> {
        let wire: v1::ExecutorInfo = decode(&info.wire)?;
        unsupported::executor(&wire).map_err(|error| error.to_string())?;
        let command = wire.command.as_ref().ok_or("the executor has no command")?;
        let mut plan = self.process(command, None, self.sandbox)?;
        plan.volumes = self.volumes(&info.resources, wire.container.as_ref(), self.sandbox)?;
        let grace =
            wire.shutdown_grace_period.as_ref().map_or(self.context.shutdown_grace, duration);
        let is_checkpointing = self.framework.checkpoint();
        let mut add = |name: &str, value: String| {
            plan.environment.entry(name.to_owned()).or_insert(value);
        };
        add("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", format_duration(grace));
        add("MESOS_CHECKPOINT", u8::from(is_checkpointing).to_string());
        if is_checkpointing {
            add("MESOS_RECOVERY_TIMEOUT", RECOVERY_TIMEOUT.to_owned());
            // An executor with a longer backoff would miss the reregistration timeout.
            add(
                "MESOS_SUBSCRIPTION_BACKOFF_MAX",
                format_duration(self.context.reregistration_timeout),
            );
        }
        if let Some(tokens) = &self.context.tokens {
            let token = tokens.issue(self.framework_id, self.executor_id, self.container);
            let token = token.ok_or("the agent has no key for executor tokens")?;
            plan.environment.insert("MESOS_EXECUTOR_AUTHENTICATION_TOKEN".to_owned(), token);
        }
        Ok(plan)
    }

    fn group(&self, info: &resources::task::ExecutorInfo) -> Result<GroupPlan, String> {
        let wire: v1::ExecutorInfo = decode(&info.wire)?;
        unsupported::executor(&wire).map_err(|error| error.to_string())?;
        Ok(GroupPlan {
            user: Some(self.framework.user.clone()).filter(|user| !user.is_empty()),
            volumes: self.volumes(&info.resources, wire.container.as_ref(), self.sandbox)?,
            shutdown_grace: wire.shutdown_grace_period.as_ref().map(duration),
        })
    }

    fn task(&self, task: &TaskInfo, kind: ExecutorKind) -> Result<TaskPlan, String> {
        let wire: v1::TaskInfo = decode(&task.wire)?;
        unsupported::task(&wire, RunBy::Agent).map_err(|error| error.to_string())?;
        let task_id = task.task_id.as_str();
        let command = wire.command.as_ref().ok_or("the task has no command")?;
        let directory = match kind {
            ExecutorKind::Command | ExecutorKind::Custom => self.sandbox.to_owned(),
            ExecutorKind::Default => self.sandbox.join(TASKS).join(task_id),
        };
        let mut process = self.process(command, Some(task_id), &directory)?;
        process.volumes = self.volumes(&task.resources, wire.container.as_ref(), &directory)?;
        let grace = wire.kill_policy.and_then(|policy| policy.grace_period);
        let checks = check::plans(wire.health_check.as_ref(), wire.check.as_ref(), |command| {
            let environment = environment(command)?;
            let all = process.environment.clone().into_iter().chain(environment).collect();
            Ok((program(command)?, all))
        })?;
        Ok(TaskPlan {
            task_id: task_id.to_owned(),
            process,
            kill_grace: grace.as_ref().map_or(KILL_GRACE, duration),
            time_max: wire.max_completion_time.as_ref().map(duration),
            reports_killing: has_capability(self.framework, Capability::TaskKillingState),
            checks,
        })
    }

    fn process(
        &self,
        command: &v1::CommandInfo,
        task_id: Option<&str>,
        directory: &Path,
    ) -> Result<ProcessPlan, String> {
        let context = self.context;
        let mut all = context.environment.clone();
        let mut set = |name: &str, value: &str| all.insert(name.to_owned(), value.to_owned());
        set("MESOS_FRAMEWORK_ID", self.framework_id);
        set("MESOS_EXECUTOR_ID", self.executor_id);
        set("MESOS_CONTAINER_ID", self.container);
        set("MESOS_AGENT_ENDPOINT", &context.endpoint);
        set("MESOS_SLAVE_ID", &context.agent_id);
        set("MESOS_AGENT_ID", &context.agent_id);
        set("MESOS_SLAVE_PID", &format!("slave(1)@{}", context.endpoint));
        set("MESOS_ALLOCATION_ROLE", self.role.as_str());
        if let Some(task_id) = task_id {
            set("MESOS_TASK_ID", task_id);
        }
        let path = directory.to_str().ok_or("the work directory is not UTF-8")?;
        set("MESOS_DIRECTORY", path);
        set("MESOS_SANDBOX", path);
        all.extend(environment(command)?);
        let user = command.user.clone().unwrap_or_else(|| self.framework.user.clone());
        Ok(ProcessPlan {
            program: program(command)?,
            environment: all,
            directory: directory.to_owned(),
            user: (!user.is_empty()).then_some(user),
            volumes: Vec::new(),
            files: command.uris.iter().map(file).collect::<Result<_, _>>()?,
        })
    }

    fn volumes(
        &self,
        resources: &[Resource],
        container: Option<&v1::ContainerInfo>,
        directory: &Path,
    ) -> Result<Vec<VolumePlan>, String> {
        let mut plans = Vec::new();
        for resource in resources.iter().filter(|resource| resource.is_persistent_volume()) {
            plans.extend(volume(
                self.context,
                resource,
                directory,
                self.unshared.contains(resource),
            )?);
        }
        let Some(container) = container else { return Ok(plans) };
        for volume in &container.volumes {
            let source = volume.host_path.as_ref().filter(|path| path.starts_with('/'));
            let source = source.ok_or_else(|| {
                format!("volume {}: only host paths are supported", volume.container_path)
            })?;
            plans.push(VolumePlan {
                source: PathBuf::from(source),
                target: join_name(directory, &volume.container_path)?,
                is_read_only: volume.mode() == v1::volume::Mode::Ro,
                changes_owner: false,
                group: None,
            });
        }
        Ok(plans)
    }
}

/// The plan of a persistent volume; none if it has no container path.
pub(super) fn volume(
    context: &LaunchContext,
    resource: &Resource,
    directory: &Path,
    changes_owner: bool,
) -> Result<Option<VolumePlan>, String> {
    let Some(mount) = resource.disk.as_ref().and_then(|disk| disk.volume.as_ref()) else {
        return Ok(None);
    };
    let source = context.volumes.path_of(resource)?;
    Ok(Some(VolumePlan {
        target: join_name(directory, &mount.container_path)?,
        is_read_only: mount.mode == VolumeMode::Ro,
        changes_owner,
        group: resource.shared.then(|| group_of(&source)),
        source,
    }))
}

/// Checks a task that a custom executor will run.
pub(super) fn check_forwarded(task: &TaskInfo) -> Result<(), String> {
    unsupported::task(&decode(&task.wire)?, RunBy::Executor).map_err(|error| error.to_string())
}

/// Joins `path` to the directory. It must be a single name, so that it cannot escape.
fn join_name(directory: &Path, path: &str) -> Result<PathBuf, String> {
    let is_plain = !path.is_empty() && !path.contains('/') && path != "." && path != "..";
    if is_plain {
        Ok(directory.join(path))
    } else {
        Err(format!("container path '{path}' must be a single name"))
    }
}

pub(crate) fn program(command: &v1::CommandInfo) -> Result<Program, String> {
    let value = command.value.clone();
    if command.shell() {
        return value.map(Program::Shell).ok_or_else(|| "the command has no value".to_owned());
    }
    let mut arguments = command.arguments.clone();
    let path = match value {
        Some(path) => path,
        None => arguments.first().cloned().ok_or("the command has neither value nor arguments")?,
    };
    if arguments.is_empty() {
        arguments.push(path.clone());
    }
    Ok(Program::Exec(path, arguments))
}

pub(crate) fn environment(command: &v1::CommandInfo) -> Result<Vec<(String, String)>, String> {
    let variables = command.environment.iter().flat_map(|environment| &environment.variables);
    let value = |variable: &v1::environment::Variable| {
        let name = variable.name.clone();
        if variable.r#type() != variable::Type::Secret {
            return Ok((name, variable.value.clone().unwrap_or_default()));
        }
        let secret = variable.secret.as_ref().and_then(|secret| secret.value.as_ref());
        let data = secret.and_then(|value| String::from_utf8(value.data.to_vec()).ok());
        let value = data.ok_or_else(|| format!("variable {name}: only secrets by value"))?;
        Ok((name, value))
    };
    let all: Result<Vec<_>, String> = variables.map(value).collect();
    let is_invalid = |(name, value): &&(String, String)| {
        name.is_empty() || name.contains(['=', '\0']) || value.contains('\0')
    };
    match all.as_ref().ok().and_then(|all| all.iter().find(is_invalid)) {
        Some((name, _)) => Err(format!("environment variable {name:?} cannot be set")),
        None => all,
    }
}

fn file(uri: &v1::command_info::Uri) -> Result<FilePlan, String> {
    let path = uri.value.strip_prefix("file://").unwrap_or(&uri.value);
    if !path.starts_with('/') {
        return Err(format!(
            "cannot fetch {}: only file:///path and /path are supported",
            uri.value
        ));
    }
    let source = PathBuf::from(path);
    let source_name = source.file_name().and_then(|name| name.to_str()).map(str::to_owned);
    let name = uri.output_file.clone().or(source_name).filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| format!("cannot fetch {}: it names no file", uri.value))?;
    join_name(Path::new(""), &name)
        .map_err(|reason| format!("cannot fetch {}: {reason}", uri.value))?;
    let is_executable = uri.executable();
    Ok(FilePlan { source, name, is_executable, is_extracted: uri.extract() && !is_executable })
}

/// Formats a duration as Mesos does.
fn format_duration(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    for (unit, nanos_each) in [("secs", 1_000_000_000), ("ms", 1_000_000), ("us", 1_000)] {
        if nanos.is_multiple_of(nanos_each) {
            return format!("{}{unit}", nanos / nanos_each);
        }
    }
    format!("{nanos}ns")
}

/// Builds the plans of an additional task group.
pub(crate) fn group_plans(
    context: &LaunchContext,
    launch: &ExecutorLaunch,
) -> Result<Vec<TaskPlan>, String> {
    job(context, launch).map(|job| job.tasks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_written_as_mesos_does() {
        for (millis, expected) in [(5_000, "5secs"), (90_000, "90secs"), (1_500, "1500ms")] {
            assert_eq!(format_duration(Duration::from_millis(millis)), expected);
        }
    }

    #[test]
    fn container_paths_stay_in_the_sandbox() {
        for bad in ["", ".", "..", "/abs", "a/b"] {
            assert!(join_name(Path::new("/s"), bad).is_err(), "{bad}");
        }
        assert_eq!(join_name(Path::new("/s"), "data"), Ok(PathBuf::from("/s/data")));
    }

    #[test]
    fn only_local_files_are_fetched() {
        let uri =
            |value: &str| v1::command_info::Uri { value: value.to_owned(), ..Default::default() };
        assert_eq!(file(&uri("file:///a/b.tgz")).unwrap().name, "b.tgz");
        assert!(file(&uri("/a/b.tgz")).unwrap().is_extracted);
        for bad in ["http://h/x", "hdfs://h/x", "x", "/", "file:///"] {
            assert!(file(&uri(bad)).unwrap_err().contains("cannot fetch"), "{bad}");
        }
    }
}
