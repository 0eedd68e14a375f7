//! Adds the parts of an instance's task for which Mesos has no field. They are appended after
//! validation, which drops them from the task of any framework.

use prost::Message as _;
use proto::holdfast::task::{Companion, Extended, Extras, Restartable};
use proto::mesos::v1;

use super::wire;
use crate::api::App;
use crate::api::render::task_contents::{files, variables};
use crate::api::scheduler::accept::may_run;
use crate::leader::types::scheduler::SchedulerRequest;
use crate::services::offers::{Acceptance, Launch};
use crate::state::command::accept::Step;
use crate::state::command::level;
use crate::state::services::Service;
use crate::state::services::definition::{Content, Process};

/// Authorizes the extras of the launches, and appends them to the tasks of a validated ACCEPT.
pub(super) fn attach(
    app: &App,
    service: &Service,
    feature_level: u32,
    call: &Acceptance,
    mut request: SchedulerRequest,
) -> Result<SchedulerRequest, String> {
    let SchedulerRequest::Accept { steps, .. } = &mut request else { return Ok(request) };
    let Some(Step::Launch { tasks }) = steps.last_mut() else { return Ok(request) };
    for (launched, launch) in tasks.iter_mut().zip(&call.launches) {
        if feature_level >= level::RESTARTS_IN_PLACE {
            let appended = restartable(call, launch).encode_to_vec();
            launched.task.wire = [launched.task.wire.as_bytes(), &appended].concat().into();
        }
        let Some(extras) = of(launch) else { continue };
        for user in launch.definition.acl_users() {
            may_run(
                &app.config.authorizer,
                app.config.allows_root,
                service.principal.as_ref(),
                &launch.definition.role,
                user,
            )?;
        }
        launched.task.wire = extras.appended_to(&launched.task.wire);
    }
    Ok(request)
}

fn restartable(call: &Acceptance, launch: &Launch) -> Restartable {
    let once_ready = launch.once_ready.as_ref().map(|later| {
        let task = v1::TaskInfo { resources: Vec::new(), ..wire::task_info(call, later) };
        [task.encode_to_vec(), Extended { extras: of(later) }.encode_to_vec()].concat()
    });
    Restartable { once_ready: Some(once_ready.unwrap_or_default().into()) }
}

/// Returns the extras of a launch, unless its Mesos task says everything.
pub(super) fn of(launch: &Launch) -> Option<Extras> {
    let definition = &launch.definition;
    (definition.has_task_extras() || launch.has_placeholders).then(|| Extras {
        secret_env: variables(&definition.env, Content::secret),
        files: files(definition),
        init: definition.init.iter().map(|it| companion(it, launch)).collect(),
        sidecars: definition.sidecars.iter().map(|it| companion(it, launch)).collect(),
        stop_signal: definition.stop.signal.clone(),
        stop_command: definition.stop.command.as_deref().map(wire::shell),
        capabilities: definition.capabilities.clone(),
        ready_failures: definition.ready.as_ref().and_then(|it| it.failures),
        primary: definition.primary.as_ref().map(|it| wire::check(it, launch)),
        primary_failures: definition.primary.as_ref().and_then(|it| it.failures),
        has_placeholders: launch.has_placeholders,
    })
}

fn companion(process: &Process, launch: &Launch) -> Companion {
    let Process { name, command, args, image, env, user, resources: _ } = process;
    Companion {
        name: name.clone(),
        command: Some(v1::CommandInfo {
            user: user.as_ref().or(launch.definition.user.as_ref()).cloned(),
            ..wire::command(command.as_ref(), args, &variables(env, Content::plain))
        }),
        container: wire::container(image.as_ref().or(launch.definition.image.as_ref()), launch),
        secret_env: variables(env, Content::secret),
    }
}
