//! Starts a prepared process with its cgroup, volumes and logs, and releases them after its end.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::fchown;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::thread::{self, JoinHandle};

use resources::types::truncate;
use rustix::process::Signal;

use super::instance::files::Files;
use super::prepare::Prepared;
use super::process::{signal_group, watch};
use super::sandbox::SandboxBuilder;
use super::{Input, subreaper};
use crate::config::isolation::Isolator;
use crate::config::logs::LogConfig;
use crate::exec::image::Image;
use crate::exec::isolation::cgroup::Cgroup;
use crate::exec::isolation::dns;
use crate::exec::isolation::enter::{Launch, Streams, View};
use crate::exec::isolation::entry::{Confinement, Entry};
use crate::exec::isolation::host::{Isolation, needs};
use crate::exec::isolation::limits::{Allocation, Limitation, Limits};
use crate::exec::isolation::runtime::{BUNDLES, Container};
use crate::exec::logs::{self, Logs};
use crate::exec::program::{Program, SupervisorCommand};
use crate::exec::protocol::{ContainerPlan, Job, ProcessPlan};
use crate::exec::runner::gc;
use crate::exec::script;
use crate::exec::system::process;

/// Limit for the paths of an image that a status names.
const WARNINGS_MAX: usize = 8;

/// A running task or custom executor.
pub(super) struct Process {
    pub(super) name: String,
    pub(super) entry: Entry,
    /// The process between the supervisor and this one, in a group or a container.
    pub(super) keeper: Option<u32>,
    /// Whether the entry's pid is a container's init, whose child runs the command.
    pub(super) has_init: bool,
    pub(super) stop_signal: Signal,
    pub(super) warnings: Vec<String>,
    logs: Logs,
    /// Keeps the image from being collected.
    image: Option<Arc<Image>>,
}

impl Process {
    /// Sends SIGKILL. Processes that have left the process group are found through the cgroup, or
    /// else once this one has exited.
    pub(super) fn kill(&self) {
        // The pid may have been reused during the grace period.
        if process::start_time(self.entry.pid).is_none_or(|it| it == self.entry.started) {
            signal_group(self.entry.pid, Signal::KILL);
        }
        self.entry.cgroup.iter().for_each(Cgroup::kill);
    }
}

/// A request to start a process.
pub(super) struct Request<'a> {
    /// The name of its cgroup, entry and bundle.
    pub(super) name: &'a str,
    pub(super) task_id: Option<&'a str>,
    pub(super) plan: &'a ProcessPlan,
    pub(super) allocation: &'a Allocation,
    pub(super) prepared: Prepared,
}

/// The isolation of one executor.
pub(super) struct Launcher {
    pub(super) sandboxes: SandboxBuilder,
    pub(super) isolation: Isolation,
    pub(super) run_dir: PathBuf,
    logs: LogConfig,
    /// The executor's cgroup.
    cgroup: Option<Cgroup>,
    /// Whether processes get keepers, because several run side by side.
    has_keepers: bool,
    pub(super) files: Files,
    inputs: Sender<Input>,
    /// Threads that delete the writable layers of containers.
    removals: Vec<JoinHandle<()>>,
}

impl Launcher {
    pub(super) fn new(job: &Job, may_mount: bool, inputs: Sender<Input>) -> Self {
        Self {
            sandboxes: SandboxBuilder::new(may_mount, job),
            isolation: job.isolation.clone(),
            run_dir: job.run.clone(),
            logs: job.logs,
            cgroup: job.isolation.cgroup_of(&job.run),
            has_keepers: job.group.is_some()
                || job.tasks.iter().any(|task| !task.extras.sidecars.is_empty()),
            files: Files::new(job),
            inputs,
            removals: Vec::new(),
        }
    }

    /// Creates the executor's sandbox and cgroup. The error is for the framework.
    pub(super) fn open(&mut self, job: &Job, limits: &Limits) -> Result<(), String> {
        self.sandboxes.make_sandbox(job)?;
        // The record comes first, so that the agent finds the cgroup if this process is killed.
        let recorded = self.isolation.record(&self.run_dir);
        recorded.map_err(|error| format!("cannot write to {}: {error}", self.run_dir.display()))?;
        let Some(cgroup) = &self.cgroup else { return Ok(()) };
        let created = cgroup.create().and_then(|()| cgroup.limit(self.isolation.policy, limits));
        cgroup.protect_through_ancestors();
        created.map_err(|error| error.to_string())
    }

    /// Changes the limits of the executor as a whole.
    pub(super) fn resize(&self, limits: &Limits) -> Result<(), String> {
        let Some(cgroup) = &self.cgroup else { return Ok(()) };
        cgroup.resize(self.isolation.policy, limits).map_err(|error| error.to_string())
    }

    /// Refuses what this executor's isolators cannot provide, before anything is downloaded.
    pub(super) fn check(&self, plan: &ProcessPlan, limits: &Limits) -> Result<(), String> {
        if plan.container.is_some() && self.isolation.runtime.is_none() {
            return Err(needs("an image", Isolator::Runtime));
        }
        self.isolation.check_limits(limits)?;
        if plan.container.is_some() {
            plan.rlimits.iter().try_for_each(|it| it.check()).map_err(|it| it.to_string())?;
        }
        self.sandboxes.check(plan)
    }

    /// Starts a process. After an error, the caller must kill what is left of it.
    pub(super) fn start(&mut self, mut request: Request<'_>) -> Result<Process, String> {
        let name = request.name;
        // Volumes come after the fetcher, so that no archive can write to them.
        let plan = &self.files.complete(request.plan, request.prepared.owner.owner())?;
        let groups = self.sandboxes.share_parent_paths(plan, &request.prepared)?;
        request.prepared.user.add_groups(groups.into_iter());
        let view = self.sandboxes.place_volumes(plan, &request.prepared)?;
        let Request { task_id, allocation, prepared, .. } = request;
        self.spawn(Request { name, task_id, plan, allocation, prepared }, view).map_err(|error| {
            self.discard(name);
            match &plan.program {
                Program::Exec(path, _) => {
                    format!("cannot start the command: {}: {error}", truncate::text(path))
                }
                Program::Shell(_) | Program::Entrypoint(_) => {
                    format!("cannot start the command: {error}")
                }
            }
        })
    }

    fn spawn(&self, request: Request<'_>, view: View) -> io::Result<Process> {
        let Request { name, task_id, plan, allocation, prepared } = request;
        let cgroup = self.create_leaf(name, allocation)?;
        let (logs, streams) = self.open_streams(plan, &prepared)?;
        let Prepared { user, image, .. } = prepared;
        let mut launch = Launch {
            program: plan.program.clone(),
            environment: plan.environment.clone(),
            directory: plan.directory.clone(),
            user,
            cgroup,
            rlimits: plan.rlimits.clone(),
            capabilities: plan.extras.capabilities,
            view,
            has_terminal: false,
        };
        let container = match plan.container.as_ref().zip(image.as_ref()) {
            Some((own, image)) => {
                Some(self.containerize(name, &mut launch, own, image, relies_on_sandbox(plan))?)
            }
            None => None,
        };
        if let Some(resolver) = &self.isolation.resolver {
            let bundle = container.as_ref().map(|it| &*it.bundle);
            dns::configure(resolver, &mut launch, &self.run_dir, bundle)?;
        }
        let root = image.as_ref().map_or(Path::new("/"), |image| &image.rootfs);
        let dropped = script::keep_variables(&mut launch.program, &launch.environment, root);
        let of_image = image.iter().flat_map(|image| image_warnings(image, plan));
        let warnings = of_image.chain(dropped).collect();
        let stop_signal = stop_signal(plan, image.as_deref());
        let has_init = container.as_ref().is_some_and(|it| it.runtime.init.is_some());
        let (pid, keeper) = if self.has_keepers || container.is_some() {
            let (pid, keeper) =
                subreaper::start(&launch, container.as_ref(), &streams, &self.inputs)?;
            (pid, Some(keeper))
        } else {
            let starting = launch.spawn(&SupervisorCommand::of_this_process(), streams)?;
            let mut child = starting.wait_until_started()?;
            (watch(child.id(), move || child.wait(), &self.inputs)?, None)
        };
        let (sandbox, confinement) = match (container, &launch.view) {
            (Some(container), _) => (container.runtime.sandbox_directory, Confinement::Container),
            (None, View::New(_)) => (plan.directory.clone(), Confinement::Mounts),
            (None, _) => (plan.directory.clone(), self.sandboxes.confinement()),
        };
        let Launch { environment, directory, user, cgroup, rlimits, .. } = launch;
        let entry = Entry {
            file: Entry::file_of(&self.run_dir, name),
            task_id: task_id.map(str::to_owned),
            pid,
            started: process::start_time(pid).unwrap_or_default(),
            user,
            environment,
            directory,
            sandbox,
            cgroup,
            rlimits,
            confinement,
            capabilities: plan.extras.capabilities,
        };
        // On a full disk the task still runs, but cannot be entered or frozen.
        let _written = entry.write();
        let name = name.to_owned();
        Ok(Process { name, entry, keeper, has_init, stop_signal, warnings, logs, image })
    }

    fn open_streams(&self, plan: &ProcessPlan, prepared: &Prepared) -> io::Result<(Logs, Streams)> {
        let Prepared { user, owner, .. } = prepared;
        let (logs, output) =
            logs::start(&plan.directory, &plan.extras.log_prefix, owner, self.logs)?;
        // The files belong to the owner of the sandbox, but the process may reopen its pipes.
        if user != owner && self.logs.max_size > 0 {
            for pipe in [&output.stdout, &output.stderr] {
                fchown(pipe, Some(user.owner().uid), None)?;
            }
        }
        Ok((logs, [File::open("/dev/null")?.into(), output.stdout, output.stderr]))
    }

    fn create_leaf(&self, name: &str, allocation: &Allocation) -> io::Result<Option<Cgroup>> {
        let Some(cgroup) = self.cgroup.as_ref().map(|it| it.child(name)) else { return Ok(None) };
        cgroup.create()?;
        if self.isolation.policy.memory {
            cgroup.kill_together();
            cgroup.inherit_protection();
        }
        if allocation.is_separate {
            cgroup.limit(self.isolation.policy, &allocation.limits)?;
        }
        Ok(Some(cgroup))
    }

    /// Fills in what a launch takes from its image.
    fn containerize(
        &self,
        name: &str,
        launch: &mut Launch,
        plan: &ContainerPlan,
        image: &Image,
        relies_on_sandbox: bool,
    ) -> io::Result<Container> {
        let runtime = self.isolation.runtime.clone();
        let runtime =
            runtime.ok_or_else(|| io::Error::other(needs("an image", Isolator::Runtime)))?;
        let (defaults, sandbox) = (&image.defaults, &runtime.sandbox_directory);
        if let Program::Entrypoint(arguments) = &mut launch.program {
            let rest = if arguments.is_empty() { &defaults.cmd } else { &*arguments };
            *arguments = defaults.entrypoint.iter().chain(rest).cloned().collect();
            if arguments.is_empty() {
                let digest = &image.digest;
                let reason = format!("it has no value, and the image {digest} has no entrypoint");
                return Err(io::Error::other(reason));
            }
        }
        let own = std::mem::take(&mut launch.environment);
        let inherited = plan.environment.clone().into_iter().chain(defaults.environment.clone());
        let sandbox_variable = ("MESOS_SANDBOX".to_owned(), sandbox.display().to_string());
        launch.environment = inherited.chain([sandbox_variable]).chain(own).collect();
        let directory =
            defaults.working_dir.as_deref().filter(|it| *it != "/" || !relies_on_sandbox);
        launch.directory = directory.map_or_else(|| sandbox.clone(), |it| Path::new("/").join(it));
        let (bundle, shm_megabytes) = (self.bundle(name), plan.shm_megabytes);
        Ok(Container { runtime, bundle, image: image.rootfs.clone(), shm_megabytes })
    }

    pub(super) fn bundle(&self, name: &str) -> PathBuf {
        self.run_dir.join(BUNDLES).join(name)
    }

    /// Reports whether the kernel has killed one of a task's processes for lack of memory.
    pub(super) fn memory_breach(&self, process: &Process) -> Option<Limitation> {
        process.entry.cgroup.as_ref().filter(|_| self.isolation.policy.memory)?.memory_breach()
    }

    /// Releases what belonged to a process, all of whose descendants are gone.
    pub(super) fn release(&mut self, process: Process) {
        let Process { name, entry, logs, image, .. } = process;
        let _removed = fs::remove_file(&entry.file);
        // The output is complete before the end is reported.
        drop(logs);
        self.discard(&name);
        drop(image);
    }

    fn discard(&mut self, name: &str) {
        if let Some(cgroup) = &self.cgroup {
            cgroup.child(name).destroy();
        }
        let bundle = self.bundle(name);
        if bundle.exists() {
            self.removals.retain(|removal| !removal.is_finished());
            // What stays behind is removed with the sandbox.
            let removal = thread::Builder::new().spawn(move || drop(gc::remove_tree(&bundle)));
            self.removals.extend(removal);
        }
    }

    /// Kills every process of the executor and removes its cgroup.
    pub(super) fn close(&mut self) {
        if let Some(cgroup) = self.cgroup.take() {
            cgroup.destroy();
            cgroup.protect_through_ancestors();
        }
    }

    /// Waits until the writable layers are deleted.
    pub(super) fn finish(&mut self) {
        for removal in self.removals.drain(..) {
            let _joined = removal.join();
        }
    }
}

fn stop_signal(plan: &ProcessPlan, image: Option<&Image>) -> Signal {
    let own = plan.extras.stop_signal.and_then(Signal::from_named_raw);
    own.or_else(|| image?.defaults.stop_signal().ok()).unwrap_or(Signal::TERM)
}

/// Returns whether a task's own command has files or volumes that are only in the sandbox. Many
/// base images set `WORKDIR /`, where a relative path to a volume would lead to discarded files.
fn relies_on_sandbox(plan: &ProcessPlan) -> bool {
    let has_volume = plan.volumes.iter().any(|volume| plan.absolute_path_of(volume).is_none());
    let has_file =
        !plan.files.is_empty() || plan.extras.files.iter().any(|it| it.target.is_relative());
    !matches!(plan.program, Program::Entrypoint(_)) && (has_volume || has_file)
}

fn image_warnings(image: &Image, plan: &ProcessPlan) -> Vec<String> {
    let is_covered =
        |path: &str| plan.mounts.iter().any(|it| Path::new("/").join(path).starts_with(&it.target));
    let uncovered = image.defaults.volumes.iter().flatten().filter(|path| !is_covered(path));
    let uncovered = uncovered.take(WARNINGS_MAX).map(|path| {
        let path = truncate::text(path);
        format!("no volume covers the image's VOLUME {path}, so a restart discards its data")
    });
    let signal = image.defaults.stop_signal().err().filter(|_| plan.extras.stop_signal.is_none());
    uncovered.chain(signal.map(|reason| format!("{reason}, so it gets SIGTERM"))).collect()
}
