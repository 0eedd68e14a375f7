//! Removes the links to persistent volumes from a sandbox when their task or executor ends. The
//! agent does this, because the supervisor may be lost and does not know a custom executor's tasks.

use std::fs;
use std::path::{Path, PathBuf};

use proto::mesos::v1;
use resources::resource::Resource;
use resources::task::{ExecutorName, TaskInfo};
use tracing::warn;

use super::context::decode;
use super::volume_plan::is_single_name;
use super::{Runner, find_executor, live_tasks};
use crate::core::Core;
use crate::core::event::Write;
use crate::core::tasks::event::TaskWrite;
use crate::core::tasks::row::{ExecutorKind, ExecutorRow, TaskName};
use crate::exec::protocol::TASKS;
use crate::storage::volumes::enforcement::possible_paths;

impl Runner {
    /// Removes the links of the task or executor whose end this write records.
    pub(crate) fn unlink_ended(&self, write: &Write, core: &Core) {
        let Write::Tasks(write) = write else { return };
        match write {
            TaskWrite::Status(name, row) if row.state.is_terminal() => self.unlink_task(name, core),
            // A task of a removed framework ends without a stored status.
            TaskWrite::Task(name, None) => self.unlink_task(name, core),
            TaskWrite::Executor(name, None) => self.unlink(name, None, core),
            _ => {}
        }
    }

    fn unlink_task(&self, name: &TaskName, core: &Core) {
        let Some(row) = core.task_row(name) else { return };
        let (framework_id, executor_id) = (name.framework_id.clone(), row.executor_id.clone());
        self.unlink(&ExecutorName { framework_id, executor_id }, Some(&row.info), core);
    }

    /// Removes the links of a task, or else the executor's own.
    fn unlink(&self, name: &ExecutorName, task: Option<&TaskInfo>, core: &Core) {
        let Some(row) = core.executor_row(name) else { return };
        let resources = row.info.iter().flat_map(|info| &info.resources);
        let resources = resources.chain(task.iter().flat_map(|task| &task.resources));
        let volumes = resources.filter(|resource| resource.is_persistent_volume());
        let volumes: Vec<PathBuf> =
            volumes.flat_map(|volume| possible_paths(&self.context.work_dir, volume)).collect();
        if volumes.is_empty() {
            return;
        }
        let sandbox = self.sandbox(name, row);
        let users = live_tasks(core, name).map(Some).chain(find_executor(core, name).map(|_| None));
        let in_use: Vec<PathBuf> = users.flat_map(|user| link_paths(&sandbox, row, user)).collect();
        for link in link_paths(&sandbox, row, task).iter().filter(|it| !in_use.contains(it)) {
            let is_volume = |target: PathBuf| volumes.iter().any(|it| target.starts_with(it));
            if fs::read_link(link).is_ok_and(is_volume)
                && let Err(error) = fs::remove_file(link)
            {
                warn!(path = %link.display(), %error, "cannot remove the link to a volume");
            }
        }
    }
}

/// Returns the paths at which a task, or else the executor, may have links to volumes.
fn link_paths(sandbox: &Path, executor: &ExecutorRow, task: Option<&TaskInfo>) -> Vec<PathBuf> {
    let (resources, container): (&[Resource], _) = match (task, &executor.info) {
        (Some(task), _) => {
            (&task.resources, decode::<v1::TaskInfo>(&task.wire).unwrap_or_default().container)
        }
        (None, Some(info)) => {
            (&info.resources, decode::<v1::ExecutorInfo>(&info.wire).unwrap_or_default().container)
        }
        (None, None) => return Vec::new(),
    };
    let directory = match task.filter(|_| executor.kind == ExecutorKind::Default) {
        Some(task) => sandbox.join(TASKS).join(task.task_id.as_str()),
        None => sandbox.to_owned(),
    };
    let persistent = resources.iter().filter_map(|it| it.disk.as_ref()?.volume.as_ref());
    let others = container.iter().flat_map(|it| &it.volumes).map(|it| &it.container_path);
    let names = persistent.map(|it| &it.container_path).chain(others);
    let names = names.map(|name| Path::new(name.trim_start_matches("./").trim_end_matches('/')));
    names.filter(|name| is_single_name(name)).map(|name| directory.join(name)).collect()
}
