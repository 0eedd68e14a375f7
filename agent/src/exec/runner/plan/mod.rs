//! Translates a framework's `TaskInfo` and `ExecutorInfo` into plans for a supervisor. Starts no
//! process. `extras.rs` adds the parts that only the instances of services have.

mod extras;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use proto::convert::task::unsupported::{self, RunBy};
use proto::holdfast::task::Extras;
use proto::mesos::v1;
use proto::mesos::v1::environment::variable;
use proto::mesos::v1::framework_info::capability::Type as Capability;
use resources::resource::Resource;
use resources::task::{Launch, TaskInfo};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;

use super::context::{LaunchContext, decode};
use super::volume_plan::Layout;
use super::{allocation, check};
use crate::core::tasks::event::{ExecutorLaunch, LaunchFacts};
use crate::core::tasks::row::{ExecutorKind, FrameworkTraits};
use crate::exec::isolation::rlimits::Rlimit;
use crate::exec::program::Program;
use crate::exec::protocol::{ContainerPlan, GroupPlan, Job, ProcessPlan, TASKS, TaskPlan};
use crate::exec::run_dir::run_directory;
use crate::exec::system::master_files;
use crate::exec::{fetch, image, script};

/// Mesos' default grace period for a task without a kill policy.
const KILL_GRACE: Duration = Duration::from_secs(3);
/// The value of `MESOS_RECOVERY_TIMEOUT`: how long executors wait for a restarting agent.
const RECOVERY_TIMEOUT: &str = "15mins";
/// The size of a container's `/dev/shm` without `shm_size`, as in Docker.
const SHM_MEGABYTES: u32 = 64;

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
    let parent = match (&row.info, row.kind) {
        (Some(info), ExecutorKind::Default) => Some(planner.group(info)?),
        _ => None,
    };
    let restart = tasks.first().map_or(Ok(None), |task| planner.restart_plan(task))?;
    let tasks = tasks.iter().map(|task| planner.task(task, parent.as_ref()));
    let tasks = tasks.collect::<Result<_, _>>()?;
    let resources = row.info.as_ref().map_or(&[][..], |info| &info.resources[..]);
    Ok(Job {
        run: run_directory(&context.work_dir, &row.container),
        latest: runs.join("latest"),
        boot_id: context.boot_id.clone(),
        executor,
        group: parent.map(|parent| parent.plan),
        tasks,
        sandbox,
        isolation: context.isolation.clone(),
        allocation: allocation::of(context, resources, &BTreeMap::new()),
        logs: context.logs,
        secrets: Default::default(),
        restart,
        executor_grace: row.shutdown_grace.unwrap_or(context.shutdown_grace),
    })
}

/// A DEFAULT executor, with what its tasks take from it.
struct Parent {
    plan: GroupPlan,
    layout: Layout,
    rlimits: Vec<Rlimit>,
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
        let container = wire.container.as_ref();
        let layout = self.layout(&info.resources, self.sandbox)?.with_container(container, None)?;
        let mut plan = self.process(command, container, self.sandbox, layout)?;
        let grace =
            wire.shutdown_grace_period.as_ref().map_or(self.context.shutdown_grace, duration);
        let is_checkpointing = self.framework.checkpoint();
        let mut add = |name: &str, value: String| {
            plan.environment.entry(name.to_owned()).or_insert(value);
        };
        add("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", format_duration(grace));
        add("LIBPROCESS_PORT", "0".to_owned());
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

    fn group(&self, info: &resources::task::ExecutorInfo) -> Result<Parent, String> {
        let wire: v1::ExecutorInfo = decode(&info.wire)?;
        unsupported::executor(&wire).map_err(|error| error.to_string())?;
        let container = wire.container.as_ref();
        let layout = self.layout(&info.resources, self.sandbox)?.with_container(container, None)?;
        let plan = GroupPlan {
            user: Some(self.framework.user.clone()).filter(|user| !user.is_empty()),
            volumes: layout.volumes.clone(),
            shutdown_grace: wire.shutdown_grace_period.as_ref().map(duration),
        };
        Ok(Parent { plan, layout, rlimits: container.into_iter().flat_map(Rlimit::of).collect() })
    }

    fn task(&self, task: &TaskInfo, parent: Option<&Parent>) -> Result<TaskPlan, String> {
        let wire: v1::TaskInfo = decode(&task.wire)?;
        unsupported::task(&wire, RunBy::Agent).map_err(|error| error.to_string())?;
        let task_id = task.task_id.as_str();
        let command = wire.command.as_ref().ok_or("the task has no command")?;
        let directory = match parent {
            None => self.sandbox.to_owned(),
            Some(_) => self.sandbox.join(TASKS).join(task_id),
        };
        let container = wire.container.as_ref();
        let layout = self.layout(&task.resources, &directory)?;
        let layout = layout.with_container(container, parent.map(|parent| &parent.layout))?;
        let layout =
            layout.with_lasting_paths(&task.resources, self.context.isolation.hidden.is_some());
        let mut process = self.process(command, container, &directory, layout.clone())?;
        process.environment.entry("MESOS_TASK_ID".to_owned()).or_insert(task_id.to_owned());
        if let Some(address) = parent.and(self.context.address()) {
            let name = "MESOS_CONTAINER_IP".to_owned();
            process.environment.entry(name).or_insert(address.to_string());
        }
        let given = Extras::of(&task.wire).map_err(|error| format!("undecodable: {error}"))?;
        let extras = given.clone().map(|it| self.add_extras(it, command, &layout, &mut process));
        let (extras, given) = (extras.transpose()?.unwrap_or_default(), given.unwrap_or_default());
        for limit in parent.into_iter().flat_map(|parent| &parent.rlimits) {
            if process.rlimits.iter().all(|own| own.kind != limit.kind) {
                process.rlimits.push(*limit);
            }
        }
        let linux = container.and_then(|container| container.linux_info.as_ref());
        let mut allocation = allocation::of(self.context, &task.resources, &wire.limits);
        allocation.is_separate = parent.is_none()
            || !wire.limits.is_empty()
            || linux.is_some_and(|linux| !linux.share_cgroups());
        let grace = wire.kill_policy.and_then(|policy| policy.grace_period);
        let checks =
            check::plans(wire.health_check.as_ref(), wire.check.as_ref(), &given, |command| {
                let environment = environment(command)?;
                let all = process.environment.clone().into_iter().chain(environment).collect();
                Ok((program(command)?, all))
            })?;
        Ok(TaskPlan {
            task_id: task_id.to_owned(),
            is_service: extras::is_service(&task.wire, &task.resources, &process.environment),
            process,
            kill_grace: grace.as_ref().map_or(KILL_GRACE, duration),
            time_max: wire.max_completion_time.as_ref().map(duration),
            reports_killing: has_capability(self.framework, Capability::TaskKillingState),
            checks,
            extras,
            allocation,
        })
    }

    fn process(
        &self,
        command: &v1::CommandInfo,
        container: Option<&v1::ContainerInfo>,
        directory: &Path,
        layout: Layout,
    ) -> Result<ProcessPlan, String> {
        let context = self.context;
        let image = container.map(|info| image::plan(info, &context.images)).transpose()?.flatten();
        // The supervisor completes the environment of a container, once it has the image.
        let mut all = if image.is_some() { BTreeMap::new() } else { context.environment.clone() };
        let mut set = |name: &str, value: &str| all.insert(name.to_owned(), value.to_owned());
        set("MESOS_FRAMEWORK_ID", self.framework_id);
        set("MESOS_EXECUTOR_ID", self.executor_id);
        set("MESOS_CONTAINER_ID", self.container);
        set("MESOS_AGENT_ENDPOINT", &context.endpoint);
        set("MESOS_SLAVE_ID", &context.agent_id);
        set("MESOS_AGENT_ID", &context.agent_id);
        set("MESOS_SLAVE_PID", &format!("slave(1)@{}", context.endpoint));
        set("MESOS_ALLOCATION_ROLE", self.role.as_str());
        let path = directory.to_str().ok_or("the work directory is not UTF-8")?;
        set("MESOS_DIRECTORY", path);
        if image.is_none() {
            set("MESOS_SANDBOX", path);
        }
        all.extend(layout.paths);
        all.extend(environment(command)?);
        let user = command.user.clone().unwrap_or_else(|| self.framework.user.clone());
        let files = command.uris.iter().map(|uri| fetch::plan(uri, &context.fetcher));
        let linux = container.and_then(|container| container.linux_info.as_ref());
        Ok(ProcessPlan {
            program: match container.filter(|_| image.is_some()) {
                Some(container) => image_program(command, container)?,
                None => program(command)?,
            },
            environment: all,
            directory: directory.to_owned(),
            user: (!user.is_empty()).then_some(user),
            foreign_users: context.principals.foreign_users(self.role),
            master_dirs: master_files::directories(
                &context.principals,
                self.role,
                &context.work_dir,
            ),
            volumes: layout.volumes,
            files: files.collect::<Result<_, _>>()?,
            mounts: layout.mounts,
            extras: Default::default(),
            rlimits: container.into_iter().flat_map(Rlimit::of).collect(),
            container: image.map(|image| ContainerPlan {
                image,
                environment: context.environment.clone(),
                takes_image_user: command.user.is_none(),
                shm_megabytes: linux.and_then(|linux| linux.shm_size).unwrap_or(SHM_MEGABYTES),
            }),
        })
    }

    fn layout(&self, resources: &[Resource], directory: &Path) -> Result<Layout, String> {
        Layout::new(self.context, directory, resources, self.unshared)
    }
}

/// Checks a task that a custom executor will run.
pub(super) fn check_forwarded(task: &TaskInfo) -> Result<(), String> {
    unsupported::task(&decode(&task.wire)?, RunBy::Executor).map_err(|error| error.to_string())
}

/// Without a value, the entrypoint of the image runs. In a DOCKER container it also runs before the
/// value of a command without a shell, as with `docker run`.
fn image_program(
    command: &v1::CommandInfo,
    container: &v1::ContainerInfo,
) -> Result<Program, String> {
    if command.value.is_some() && (command.shell() || container.docker.is_none()) {
        return program(command);
    }
    Ok(Program::Entrypoint(command.value.iter().chain(&command.arguments).cloned().collect()))
}

pub(crate) fn program(command: &v1::CommandInfo) -> Result<Program, String> {
    let value = command.value.clone();
    if command.shell() {
        return script::program(value.ok_or("the command has no value")?);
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
}
