//! Translates the `Extras` of a service's task: files, init steps, sidecars and the way to stop.

use std::collections::BTreeMap;
use std::path::Path;

use proto::holdfast::task::{self as wire, Extras, Restartable, file};
use proto::mesos::v1;
use resources::resource::Resource;
use resources::task::TaskInfo;
use resources::types::raw_message::RawMessage;

use super::{Planner, environment, program};
use crate::exec::extras::{ConfigFile, Content, ProcessExtras, log_prefix};
use crate::exec::image::parse_signal;
use crate::exec::isolation::capabilities::Capabilities;
use crate::exec::program::Program;
use crate::exec::protocol::{Companion, Probe, ProcessPlan, TaskExtras, TaskPlan};
use crate::exec::runner::context::decode;
use crate::exec::runner::volume_plan::{
    Layout, fill_paths, is_of_service, is_single_name, normalized,
};
use crate::exec::script;

/// The directory in the sandbox for the files that are mounted into an image.
const IMAGE_FILES: &str = ".files";

impl Planner<'_> {
    /// Completes the plan of a task's process, and returns the plans of its other processes.
    pub(super) fn add_extras(
        &self,
        extras: Extras,
        command: &v1::CommandInfo,
        layout: &Layout,
        main: &mut ProcessPlan,
    ) -> Result<TaskExtras, String> {
        let Extras {
            secret_env,
            files,
            init,
            sidecars,
            stop_signal,
            stop_command,
            capabilities,
            has_placeholders,
            // These become checks.
            ready_failures: _,
            primary: _,
            primary_failures: _,
        } = extras;
        let files = files.into_iter().map(|file| config_file(file, layout, main));
        let files = files.collect::<Result<_, _>>()?;
        let stop_signal = stop_signal.map(|name| {
            parse_signal(&name).ok_or_else(|| format!("the stop signal {name} is not supported"))
        });
        // A check's variables override the task's, and must not hide a secret.
        main.environment.retain(|name, _| !secret_env.contains_key(name));
        main.extras = ProcessExtras {
            secret_env,
            files,
            capabilities: Capabilities::parse(&capabilities)?,
            stop_signal: stop_signal.transpose()?.map(|signal| signal.as_raw()),
            log_prefix: String::new(),
        };
        script::add_parameters(&mut main.program, command);
        let plan_all = |all: Vec<wire::Companion>| -> Result<Vec<Companion>, String> {
            all.into_iter().map(|it| self.companion(it, command, layout, main)).collect()
        };
        let (mut init, mut sidecars) = (plan_all(init)?, plan_all(sidecars)?);
        if has_placeholders {
            let companions = init.iter_mut().chain(&mut sidecars).map(|it| &mut it.process);
            companions.chain([main]).try_for_each(|it| fill_placeholders(it, &layout.paths))?;
        }
        for sidecar in &mut sidecars {
            sidecar.process.extras.log_prefix = log_prefix(&sidecar.name);
        }
        Ok(TaskExtras {
            init,
            sidecars,
            stop_command: stop_command.as_ref().map(program).transpose()?,
        })
    }

    /// Returns the plan for a restart in place after the task has been ready, if it may restart.
    pub(super) fn restart_plan(&self, task: &TaskInfo) -> Result<Option<TaskPlan>, String> {
        let Some(later) = decode::<Restartable>(&task.wire)?.once_ready else { return Ok(None) };
        let wire = if later.is_empty() { task.wire.clone() } else { later.to_vec().into() };
        let mut plan = self.task(&TaskInfo { wire, ..task.clone() }, None)?;
        // The later task is encoded without the mark.
        plan.is_service = true;
        let companions = plan.extras.init.iter_mut().chain(&mut plan.extras.sidecars);
        let processes = companions.map(|it| &mut it.process).chain([&mut plan.process]);
        let of_checks = plan.checks.iter_mut().filter_map(|check| match &mut check.probe {
            Probe::Command(_, environment) => Some(environment),
            Probe::Tcp(_) | Probe::Http { .. } => None,
        });
        for environment in processes.map(|it| &mut it.environment).chain(of_checks) {
            environment.remove("HOLDFAST_RETURNED");
            // Any other value was set by a service file of an earlier release.
            if let Some(start) = environment.get_mut("HOLDFAST_START")
                && matches!(start.as_str(), "bootstrap" | "join" | "replace")
            {
                "restart".clone_into(start);
            }
            if let Some(data) = environment.get_mut("HOLDFAST_DATA")
                && matches!(data.as_str(), "empty" | "restored" | "cloned")
            {
                "kept".clone_into(data);
            }
        }
        Ok(Some(plan))
    }

    fn companion(
        &self,
        wire::Companion { name, command, container, secret_env }: wire::Companion,
        main_command: &v1::CommandInfo,
        layout: &Layout,
        main: &ProcessPlan,
    ) -> Result<Companion, String> {
        if !is_single_name(Path::new(&name)) {
            return Err(format!("{name:?} cannot name an init step or a sidecar"));
        }
        let command = command.unwrap_or_default();
        let own = environment(&command)?;
        let command = v1::CommandInfo { environment: main_command.environment.clone(), ..command };
        let process = self.process(&command, container.as_ref(), &main.directory, layout.clone());
        let mut process = process.map_err(|reason| format!("'{name}': {reason}"))?;
        script::add_parameters(&mut process.program, &command);
        process.extras = ProcessExtras { stop_signal: None, ..main.extras.clone() };
        for (variable, value) in own {
            process.extras.secret_env.remove(&variable);
            process.environment.insert(variable, value);
        }
        process.extras.secret_env.extend(secret_env);
        let task_id = main.environment.get_key_value("MESOS_TASK_ID");
        process.environment.extend(task_id.map(|(name, id)| (name.clone(), id.clone())));
        // The volumes belong to the user of the main process.
        process.volumes.iter_mut().for_each(|volume| volume.changes_owner = false);
        Ok(Companion { name, process })
    }
}

/// Recognizes an instance of a service by the mark that the masters append to its task. Masters
/// from before restarts in place only label its reservations and set a variable.
pub(super) fn is_service(
    task: &RawMessage,
    resources: &[Resource],
    environment: &BTreeMap<String, String>,
) -> bool {
    decode::<Restartable>(task).is_ok_and(|it| it.once_ready.is_some())
        || resources.iter().any(is_of_service) && environment.contains_key("HOLDFAST_INSTANCE")
}

fn fill_placeholders(
    plan: &mut ProcessPlan,
    paths: &BTreeMap<String, String>,
) -> Result<(), String> {
    let words: Vec<&mut String> = match &mut plan.program {
        Program::Shell(_) => Vec::new(),
        Program::Exec(path, words) => words.iter_mut().chain([path]).collect(),
        Program::Entrypoint(words) => words.iter_mut().collect(),
    };
    let files = plan.extras.files.iter_mut().filter_map(|file| match &mut file.content {
        Content::Text(text) => Some(text),
        Content::Secret(_) => None,
    });
    let mut texts = plan.environment.values_mut().chain(words).chain(files);
    texts.try_for_each(|text| fill_paths(text, paths))
}

fn config_file(
    file: wire::File,
    layout: &Layout,
    main: &ProcessPlan,
) -> Result<ConfigFile, String> {
    let wire::File { path, mode, source } = file;
    let target = normalized(&path)?;
    let (content, default_mode) = match source {
        Some(file::Source::Content(text)) => (Content::Text(text), 0o644),
        Some(file::Source::Secret(name)) => (Content::Secret(name), 0o600),
        None => return Err(format!("file '{path}' has no content that this agent supports")),
    };
    let in_volume = layout.in_volume(&target);
    let is_in_image = in_volume.is_none() && target.is_absolute();
    if is_in_image && main.container.is_none() {
        return Err(format!("file '{path}': an absolute path needs an image"));
    }
    let (base, beneath) = in_volume.unwrap_or_else(|| {
        let mounted = target.strip_prefix("/").map(|rest| Path::new(IMAGE_FILES).join(rest));
        (main.directory.clone(), mounted.unwrap_or_else(|_| target.clone()))
    });
    let mode = mode.unwrap_or(default_mode) & 0o777;
    Ok(ConfigFile { target, base, beneath, is_in_image, mode, content })
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn a_variable_alone_does_not_make_a_service() {
        let marked = Restartable { once_ready: Some(Default::default()) }.encode_to_vec();
        assert!(is_service(&marked.into(), &[], &BTreeMap::new()));
        let environment = [("HOLDFAST_INSTANCE".to_owned(), "db-0".to_owned())].into();
        assert!(!is_service(&Vec::new().into(), &[], &environment));
    }
}
