//! ACCEPT: converts, validates and authorizes each operation in order. A failed operation is passed
//! on as rejected, so that the framework receives the reason. The leader and the state machine
//! check the offers and their resources. See docs/reference/operations.md.
//!
//! A framework may omit `allocation_info`; otherwise it must name the role of the offers. An ACCEPT
//! without operations is a DECLINE. CREATE_DISK and DESTROY_DISK yield OPERATION_ERROR. The
//! framework's own offers in a void call are released without a filter. Only the resources that the
//! operations use must still be free, and only those enter the log, so an offer of any size can be
//! accepted.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::convert;
use proto::convert::InvalidWire;
use proto::convert::scheduler as parts;
use proto::convert::task::unsupported::RunBy;
use proto::convert::task::{InvalidTask, LaunchContext, RequestedExecutor, RequestedTask};
use proto::mesos::v1::offer;
use proto::mesos::v1::offer::operation::Type;
use proto::mesos::v1::scheduler::call;
use resources::operation::validate::FrameworkCaller;
use resources::operation::{Operation, validate};
use resources::resource::{Resource, lease};
use resources::task::framework::FrameworkInfo;
use resources::task::{StatusReason, TaskInfo};
use resources::types::id::{AgentId, FrameworkId, Principal};
use resources::types::role::Role;

use super::outdated;
use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::auth::Authorizer;
use crate::leader::Consistency;
use crate::leader::types::scheduler::{Offer, SchedulerRequest};
use crate::metrics::Counters;
use crate::state::StateSnapshot;
use crate::state::command::accept::{LaunchedTask, RejectedOperation, Step, TaskRefusal};
use crate::state::command::level;
use crate::state::reservations::safeguards::{VolumeName, volume_name};
use crate::state::services::holdings::owner;

/// Converts an ACCEPT into a request for the leader.
pub(super) async fn to_request(
    app: &App,
    request: &ApiRequest,
    framework_id: &FrameworkId,
    accept: call::Accept,
) -> Result<SchedulerRequest, ApiError> {
    // A stale read suffices: the leader applies every write before it responds.
    let state = app.view(request, Consistency::Stale).await?.state;
    Ok(validate_accept(app, state, framework_id, accept, None).await?)
}

/// Validates and authorizes each operation of an ACCEPT, as the framework's principal.
/// `reserved_on` is the agent and role of a service's call that uses no offers.
pub(crate) async fn validate_accept(
    app: &App,
    state: Arc<StateSnapshot>,
    framework_id: &FrameworkId,
    accept: call::Accept,
    reserved_on: Option<(AgentId, Role)>,
) -> Result<SchedulerRequest, InvalidWire> {
    let offer_ids = parts::offer_ids(&accept.offer_ids);
    let refuse = parts::refuse_duration(accept.filters.as_ref());
    // The leader rejects an unknown framework regardless of the operations.
    let Some(framework) = state.framework(framework_id) else {
        return Ok(SchedulerRequest::Accept { offer_ids, steps: Vec::new(), refuse });
    };
    let info = Arc::clone(&framework.info);
    let target = match reserved_on {
        Some((agent_id, role)) => OfferTarget { agent_id, role, is_known: true },
        None => OfferTarget::of(framework_id, &app.handle.offers(offer_ids.clone()).await),
    };
    let mut validator = AcceptValidator {
        authorizer: &app.config.authorizer,
        counters: &app.counters,
        admits_root: app.config.allows_root,
        is_agent_outdated: app.handle.is_outdated(&target.agent_id),
        target,
        created: BTreeMap::new(),
        framework_id,
        state,
        info,
    };
    let steps = accept.operations.into_iter().map(|operation| validator.step(operation));
    let steps = steps.filter_map(Result::transpose).collect::<Result<Vec<Step>, InvalidWire>>()?;
    Ok(SchedulerRequest::Accept { offer_ids, steps, refuse })
}

/// The agent and role of the accepted offers.
struct OfferTarget {
    agent_id: AgentId,
    role: Role,
    /// Whether such an offer exists. If not, every operation is rejected. The leader normally
    /// reports the offers as invalid, but an offer made just now under a guessed id must not carry
    /// unchecked operations.
    is_known: bool,
}

/// The reason given for every operation of an ACCEPT without a known offer.
const UNKNOWN_OFFERS: &str = "the offers were not outstanding";

impl OfferTarget {
    /// Takes the target from the framework's first own offer. The leader rejects the call if the
    /// others have a different agent or role.
    fn of(framework_id: &FrameworkId, offers: &[Option<Offer>]) -> Self {
        let own = offers.iter().flatten().find(|offer| offer.framework_id == *framework_id);
        match own {
            Some(Offer { agent_id, role, .. }) => {
                Self { agent_id: agent_id.clone(), role: role.clone(), is_known: true }
            }
            None => Self {
                agent_id: AgentId::parse("no agent").expect("a constant of the form of an id"),
                role: Role::star(),
                is_known: false,
            },
        }
    }
}

/// Validates the operations of one ACCEPT, in order.
struct AcceptValidator<'a> {
    authorizer: &'a Authorizer,
    counters: &'a Counters,
    /// `--root-submissions`.
    admits_root: bool,
    framework_id: &'a FrameworkId,
    info: Arc<FrameworkInfo>,
    state: Arc<StateSnapshot>,
    target: OfferTarget,
    /// Whether the agent runs a release that ignores containers and limits.
    is_agent_outdated: bool,
    /// Volumes created by earlier operations of this call, which are not in the state yet.
    created: BTreeMap<VolumeName, Resource>,
}

impl AcceptValidator<'_> {
    /// Converts an operation into a step, or `None` if it launches nothing. A malformed id fails
    /// the whole call, since a status update could not refer to it.
    fn step(&mut self, wire: offer::Operation) -> Result<Option<Step>, InvalidWire> {
        let framework_operation_id = convert::operation::id_from_wire(&wire)?;
        match wire.r#type.and_then(|kind| Type::try_from(kind).ok()) {
            Some(Type::Launch) => {
                let tasks = wire.launch.map(|launch| launch.task_infos).unwrap_or_default();
                let id_error = framework_operation_id
                    .is_some()
                    .then(|| operation_id_error(StatusReason::TaskInvalid));
                self.launch(tasks, id_error.as_ref())
            }
            Some(Type::LaunchGroup) => {
                let refused = framework_operation_id
                    .is_some()
                    .then(|| operation_id_error(StatusReason::TaskGroupInvalid));
                match wire.launch_group {
                    Some(group) => self.launch_group(group, refused),
                    None => Ok(None),
                }
            }
            _ => {
                let name = wire.r#type().as_str_name();
                let converted = convert::operation::from_wire(wire);
                let operation = converted.map_err(|error| malformed(&error));
                let operation = operation.and_then(|operation| self.check_operation(operation));
                let mut rejected = RejectedOperation::Invalid(name.to_owned());
                let operation = operation.and_then(|operation| match self.authorize(&operation) {
                    Ok(()) => Ok(self.admit(operation)),
                    Err(forbidden) => {
                        rejected = RejectedOperation::Denied(operation.unallocated());
                        Err(forbidden)
                    }
                });
                let is_kept = operation.is_err() && self.state.level() >= level::REFUSALS;
                let rejected = is_kept.then(|| Box::new(rejected));
                // A retry finds its offers used, but is answered with the operation's status.
                let is_retry = framework_operation_id.as_ref().is_some_and(|id| {
                    !self.target.is_known
                        && self.state.framework_operation(self.framework_id, id).is_some()
                });
                if operation.is_err() && !is_retry {
                    self.counters.invalid_operation(name);
                }
                Ok(Some(Step::Operate { framework_operation_id, operation, rejected }))
            }
        }
    }

    fn check_operation(&self, operation: Operation) -> Result<Operation, String> {
        if !self.target.is_known {
            return Err(UNKNOWN_OFFERS.to_owned());
        }
        let operation = operation.allocated_to(&self.target.role);
        let caller = FrameworkCaller {
            principal: self.info.principal.as_ref().filter(|_| !self.extends_volumes(&operation)),
            roles: &self.info.roles,
            allocation_role: &self.target.role,
            capabilities: &self.info.capabilities,
        };
        validate::framework_operation(&operation, &caller).map_err(|error| error.to_string())?;
        let has_ttl = lease::is_requested_by(&operation).map_err(|error| error.to_string())?;
        if has_ttl && self.state.level() < level::OWNERSHIP {
            return Err("leases need `holdfast upgrade finish`".to_owned());
        }
        Ok(operation)
    }

    fn authorize(&self, operation: &Operation) -> Result<(), String> {
        self.authorizer
            .operation(self.info.principal.as_ref(), operation, |volume| self.creator(volume))
            .map_err(|forbidden| forbidden.to_string())
    }

    /// Returns an operation as the log has it, and notes the volumes that it creates.
    fn admit(&mut self, operation: Operation) -> Operation {
        let operation = operation.unallocated();
        if let Operation::Create { volumes } = &operation {
            for volume in volumes {
                if let Some(name) = volume_name(volume) {
                    self.created.entry(name).or_insert_with(|| volume.clone());
                }
            }
        }
        operation
    }

    /// Returns whether a service names other principals in a RESERVE only to add disk to its own
    /// volumes. A volume grows within its reservation, which names the service's first
    /// principal. The ACLs are still checked for the current principal.
    fn extends_volumes(&self, operation: &Operation) -> bool {
        let Operation::Reserve { resources, .. } = operation else { return false };
        let Some(service) = self.state.service_of(self.framework_id) else { return false };
        let Some(agent) = self.state.agent(&self.target.agent_id) else { return false };
        resources.iter().all(|it| {
            it.reservations.last().is_some_and(|top| top.principal == self.info.principal)
                || owner(it).is_some_and(|owner| owner.service == service.name())
                    && agent.total.volumes().any(|volume| volume.reservations == it.reservations)
        })
    }

    /// Returns the creator of the volume that a request refers to.
    fn creator(&self, volume: &Resource) -> Option<Option<Principal>> {
        let (role, id) = (volume.reservation_role()?, volume.volume_id()?);
        let agent = self.state.agent(&self.target.agent_id);
        let stored = agent.and_then(|agent| agent.total.find_volume(role, id));
        let found = stored.or_else(|| self.created.get(&volume_name(volume)?))?;
        Some(found.disk.as_ref()?.persistence.as_ref()?.principal.clone())
    }

    fn launch(
        &self,
        tasks: Vec<proto::mesos::v1::TaskInfo>,
        id_error: Option<&TaskRefusal>,
    ) -> Result<Option<Step>, InvalidWire> {
        if tasks.is_empty() {
            return Ok(None);
        }
        tasks.iter().try_for_each(|task| convert::task::id_from_wire(task).map(|_| ()))?;
        let context = self.target();
        let parsed = tasks.iter().map(|task| RequestedTask::from_wire(task.clone(), &context));
        let parsed: Vec<RequestedTask> = match parsed.collect() {
            Ok(parsed) => parsed,
            Err(error) => {
                let refusal =
                    TaskRefusal { reason: StatusReason::TaskInvalid, message: malformed(&error) };
                return Ok(Some(Step::Launch { tasks: reject_all(tasks, &refusal)? }));
            }
        };
        let tasks = parsed.into_iter().map(|parsed| {
            let refused = id_error.cloned().or_else(|| self.check_task(&parsed));
            let (task, executor) = parsed.into_domain();
            LaunchedTask { task, executor, refused }
        });
        Ok(Some(Step::Launch { tasks: tasks.collect() }))
    }

    /// Checks one task. Authorization comes before validation, as in Mesos.
    fn check_task(&self, parsed: &RequestedTask) -> Option<TaskRefusal> {
        if !self.target.is_known {
            let (reason, message) = (StatusReason::TaskInvalid, UNKNOWN_OFFERS.to_owned());
            return Some(TaskRefusal { reason, message });
        }
        if let Err(message) = self.may_run(parsed.user()) {
            return Some(TaskRefusal { reason: StatusReason::TaskUnauthorized, message });
        }
        let message = parsed.check(&self.target()).err().map(|invalid| invalid.to_string());
        let (executor, tasks) = (parsed.executor.as_ref(), std::slice::from_ref(parsed));
        let message = message.or_else(|| self.check_release(executor, tasks))?;
        Some(TaskRefusal { reason: StatusReason::TaskInvalid, message })
    }

    /// Returns the error for a launch with a field that the agent's release would ignore.
    fn check_release(
        &self,
        executor: Option<&RequestedExecutor>,
        tasks: &[RequestedTask],
    ) -> Option<String> {
        if !self.is_agent_outdated {
            return None;
        }
        let is_custom = executor.is_some_and(|it| it.message.command.is_some());
        let run_by = if is_custom { RunBy::Executor } else { RunBy::Agent };
        let of_tasks = tasks.iter().find_map(|task| outdated::task_field(task, run_by));
        let field = of_tasks.or_else(|| executor.and_then(outdated::executor_field))?;
        let agent_id = &self.target.agent_id;
        Some(format!("agent {agent_id} runs a release that ignores '{field}'; upgrade the agent"))
    }

    fn may_run(&self, user: Option<&str>) -> Result<(), String> {
        let user = user.unwrap_or(&self.info.user);
        let principal = self.info.principal.as_ref();
        may_run(self.authorizer, self.admits_root, principal, &self.target.role, user)
    }

    fn launch_group(
        &self,
        group: offer::operation::LaunchGroup,
        id_error: Option<TaskRefusal>,
    ) -> Result<Option<Step>, InvalidWire> {
        let tasks = group.task_group.tasks;
        if tasks.is_empty() {
            return Ok(None);
        }
        tasks.iter().try_for_each(|task| convert::task::id_from_wire(task).map(|_| ()))?;
        let invalid = |message| TaskRefusal { reason: StatusReason::TaskGroupInvalid, message };
        let context = self.target();
        let parsed = tasks.iter().map(|task| RequestedTask::from_wire(task.clone(), &context));
        let parsed = parsed.collect::<Result<Vec<RequestedTask>, InvalidWire>>();
        let executor = RequestedExecutor::from_wire(group.executor, &context);
        let (parsed, executor) = match parsed.and_then(|parsed| Ok((parsed, executor?))) {
            Ok(both) => both,
            Err(error) => {
                let tasks = reject_all(tasks, &invalid(malformed(&error)))?;
                return Ok(Some(Step::Launch { tasks }));
            }
        };
        let refused = id_error.or_else(|| self.check_group(&executor, &parsed));
        let tasks_of = |parsed: Vec<RequestedTask>| -> Vec<TaskInfo> {
            parsed.into_iter().map(|parsed| parsed.into_domain().0).collect()
        };
        match executor.into_domain() {
            Some(executor) => {
                Ok(Some(Step::LaunchGroup { executor, tasks: tasks_of(parsed), refused }))
            }
            // Without a valid executor id the group cannot be represented, so reject each task
            // separately.
            None => {
                let unnamed = || invalid("Executor has an invalid ID".to_owned());
                let refusal = refused.unwrap_or_else(unnamed);
                Ok(Some(Step::Launch { tasks: reject_all(tasks, &refusal)? }))
            }
        }
    }

    fn check_group(
        &self,
        executor: &RequestedExecutor,
        tasks: &[RequestedTask],
    ) -> Option<TaskRefusal> {
        if !self.target.is_known {
            let (reason, message) = (StatusReason::TaskGroupInvalid, UNKNOWN_OFFERS.to_owned());
            return Some(TaskRefusal { reason, message });
        }
        // A custom executor is a process too, and its user may differ from those of its tasks.
        let own = executor.message.command.is_some().then(|| executor.user());
        let mut users = tasks.iter().map(|task| task.user().or_else(|| executor.user())).chain(own);
        if let Err(message) = users.try_for_each(|user| self.may_run(user)) {
            return Some(TaskRefusal { reason: StatusReason::TaskGroupUnauthorized, message });
        }
        let invalid: Option<InvalidTask> = executor.check_group(tasks, &self.target()).err();
        let message = invalid.map(|invalid| invalid.to_string());
        let message = message.or_else(|| self.check_release(Some(executor), tasks))?;
        Some(TaskRefusal { reason: StatusReason::TaskGroupInvalid, message })
    }

    fn target(&self) -> LaunchContext<'_> {
        LaunchContext {
            framework_id: self.framework_id,
            agent_id: &self.target.agent_id,
            role: &self.target.role,
        }
    }
}

/// Checks that a principal may run processes as a user.
pub(crate) fn may_run(
    authorizer: &Authorizer,
    admits_root: bool,
    principal: Option<&Principal>,
    role: &Role,
    user: &str,
) -> Result<(), String> {
    if edge::auth::user::is_root(user) && !admits_root {
        let text = "user 'root' may not run tasks with --root-submissions=false";
        return Err(format!("{text}; name another user in 'command.user'"));
    }
    authorizer.task(principal, role, user).map_err(|forbidden| forbidden.to_string())
}

/// Formats a conversion error, with Mesos' prefix for invalid resources.
fn malformed(error: &InvalidWire) -> String {
    match error {
        InvalidWire::Element { .. } | InvalidWire::Resource { .. } => {
            format!("Operation attempted with invalid resources: {error}")
        }
        other => other.to_string(),
    }
}

/// Returns the error for a launch that has an operation id. Launches are identified by their task
/// ids.
fn operation_id_error(reason: StatusReason) -> TaskRefusal {
    let message = "The 'id' field was set in an operation that launches tasks".to_owned();
    TaskRefusal { reason, message }
}

/// Rejects all tasks of an operation whose resources cannot be decoded.
fn reject_all(
    tasks: Vec<proto::mesos::v1::TaskInfo>,
    refusal: &TaskRefusal,
) -> Result<Vec<LaunchedTask>, InvalidWire> {
    let refused = |task| {
        let task = convert::task::without_resources(task)?;
        Ok(LaunchedTask { task, executor: None, refused: Some(refusal.clone()) })
    };
    tasks.into_iter().map(refused).collect()
}
