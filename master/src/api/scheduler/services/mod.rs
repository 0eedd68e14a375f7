//! Runs the scheduler of services while this master leads. A pass subscribes the frameworks that
//! have no session, plans on one view of the state, and waits for the answer to every call.
//!
//! - `session.rs`: the subscription and calls of one service's framework
//! - `wire.rs`: builds the Mesos messages that an external framework would send
//! - `extras.rs`: adds the parts of a task for which Mesos has no field
//! - `drains.rs`: proposes the steps of drains

mod drains;
pub(in crate::api) mod extras;
mod session;
mod wire;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::future::join_all;
use resources::task::{TaskState, TaskStatus};
use resources::types::id::{AgentId, FrameworkId, LogIndex};
use resources::types::time::Timestamp;
use tokio::time::{Instant, sleep};

use self::session::{Executor, Failure, Session};
use crate::api::app::App;
use crate::auth::Viewer;
use crate::diagnostics::hidden_dependencies;
use crate::leader::{Consistency, Leadership, View};
use crate::services::instance::Context;
use crate::services::memory::Memory;
use crate::services::plan::{Plan, plan};
use crate::services::status::{Condition, ServiceCounts};
use crate::state::services::holdings::Holdings;
use crate::state::services::{Lifecycle, Service};

/// The longest time between passes while a service is not ready or the state changes.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// The longest time between passes otherwise.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest pause between passes. A pass that computed for longer pauses as long.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// The delay after a failed subscription.
const SUBSCRIBE_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Maximum number of subscriptions that one pass opens.
const SUBSCRIPTIONS_PER_PASS_MAX: usize = 256;

/// The scheduler's state for one term.
#[derive(Default)]
struct Driver {
    holdings: Holdings,
    entries: BTreeMap<String, Entry>,
    /// The log position of the last pass, and whether it found anything not ready.
    last_pass: (LogIndex, bool),
    pause: Duration,
}

/// The scheduler's state for one service.
struct Entry {
    framework_id: FrameworkId,
    session: Option<Session>,
    subscribe_at: Timestamp,
    memory: Arc<Memory>,
}

/// Schedules services in every term that this master leads, until the leader's loop exits.
pub(crate) async fn run(app: Arc<App>) {
    let mut leadership = app.handle.leadership_changes();
    loop {
        let led = leadership.borrow_and_update().clone();
        let scheduling = async {
            match led {
                Leadership::Leading { .. } => Driver::default().run(&app).await,
                Leadership::Following { .. } | Leadership::Unknown => std::future::pending().await,
            }
        };
        let has_ended = async { leadership.wait_for(|now| *now != led).await.is_ok() };
        // A pass may be cancelled at any point, since the next term starts with new subscriptions.
        let is_running = tokio::select! {
            biased;
            is_running = has_ended => is_running,
            () = scheduling => true,
        };
        app.services.memories.lock().clear();
        let mut counts = app.services.counts.lock();
        *counts = ServiceCounts { failures: counts.failures, ..ServiceCounts::default() };
        if !is_running {
            return;
        }
    }
}

impl Driver {
    async fn run(mut self, app: &App) {
        loop {
            self.pass(app).await;
            sleep(self.pause.max(PAUSE_MIN)).await;
            self.wait(app).await;
        }
    }

    /// Waits for an event, a request, a change of the state or the next interval.
    async fn wait(&mut self, app: &App) {
        let ((applied, is_busy), has_services) = (self.last_pass, !self.entries.is_empty());
        let timer = async {
            let deadline = Instant::now() + IDLE_INTERVAL;
            sleep(if has_services { BUSY_INTERVAL } else { IDLE_INTERVAL }).await;
            while !is_busy && Instant::now() < deadline {
                let view = app.handle.view(Consistency::Stale).await;
                if view.is_ok_and(|view| view.applied != applied) {
                    return;
                }
                sleep(BUSY_INTERVAL).await;
            }
        };
        let event = poll_fn(|waker| {
            let sessions = self.entries.values_mut().filter_map(|entry| entry.session.as_mut());
            let ready = sessions.map(|session| usize::from(session.poll_events(waker)));
            if ready.sum::<usize>() > 0 { Poll::Ready(()) } else { Poll::Pending }
        });
        // All branches are cancel-safe.
        tokio::select! {
            biased;
            () = event => {}
            () = app.services.changed.notified() => {}
            () = timer => {}
        }
    }

    async fn pass(&mut self, app: &App) {
        let Ok(view) = app.handle.view(Consistency::Stale).await else { return };
        drains::advance(app, &view).await;
        if self.entries.is_empty() && view.state.services().next().is_none() {
            return;
        }
        self.subscribe(app, &view).await;
        // A stale read suffices: the leader applies every write before it responds.
        let Ok(view) = app.handle.view(Consistency::Stale).await else { return };
        self.check_keys(app, &view).await;
        let started = Instant::now();
        let (plans, mut counts) = self.plan(app, &view);
        self.pause = started.elapsed();
        let executions = plans.into_iter().map(|(service, plan, statuses)| {
            let session = self.entries.get(service.name()).and_then(|it| it.session.as_ref());
            let stream_id = session.map(|session| &session.stream_id);
            let executor = Executor { app, state: &view.state, service, stream_id };
            async move { (service, executor.execute(plan, statuses).await) }
        });
        let executions: Vec<_> = executions.collect();
        for (service, failures) in join_all(executions).await {
            let Some(entry) = self.entries.get_mut(service.name()) else { continue };
            entry.record(service, failures, view.now);
        }
        let is_busy = counts.services.keys().any(|condition| *condition != Condition::Ready);
        self.last_pass = (view.applied, is_busy);
        let memories = self.entries.iter().map(|(name, it)| (name.clone(), Arc::clone(&it.memory)));
        *app.services.memories.lock() = memories.collect();
        let mut published = app.services.counts.lock();
        counts.failures += published.failures;
        *published = counts;
    }

    /// Finds the revisions that could not start, because this master cannot decrypt their secrets.
    async fn check_keys(&mut self, app: &App, view: &View) {
        let (keys, state) = (app.keyring().await, &view.state);
        let has_all = keys.check(state.secrets().versions()).is_ok();
        for service in state.services() {
            let Some(entry) = self.entries.get_mut(service.name()) else { continue };
            let errors = service.active_revisions().filter(|_| !has_all).filter_map(|revision| {
                let secrets = state.secrets_of_revision(service, revision);
                let secrets = Some(secrets).filter(|it| !it.is_empty())?;
                Some((revision.0, keys.check(secrets).err()?))
            });
            Arc::make_mut(&mut entry.memory).key_errors = errors.collect();
        }
    }

    /// Gives every service an entry, and a session that matches its roles and principal.
    async fn subscribe(&mut self, app: &App, view: &View) {
        let state = &view.state;
        self.entries.retain(|name, entry| {
            state.service(name).is_some_and(|service| service.framework_id == entry.framework_id)
        });
        let mut opening = Vec::new();
        for service in state.services() {
            let entry = self.entries.entry(service.name().to_owned()).or_insert_with(|| Entry {
                framework_id: service.framework_id.clone(),
                session: None,
                subscribe_at: Timestamp::default(),
                memory: Arc::default(),
            });
            entry.session.take_if(|it| it.is_closed || it.info != wire::framework_info(service));
            let is_due = entry.session.is_none() && view.now >= entry.subscribe_at;
            if is_due
                && service.lifecycle != Lifecycle::Deleted
                && opening.len() < SUBSCRIPTIONS_PER_PASS_MAX
            {
                opening.push(async move { (service, Session::open(app, service).await) });
            }
        }
        for (service, opened) in join_all(opening).await {
            let Some(entry) = self.entries.get_mut(service.name()) else { continue };
            let error = opened.as_ref().err().map(|it| format!("cannot subscribe: {it}"));
            if let Some(error) = &error {
                entry.subscribe_at = view.now + SUBSCRIBE_RETRY_DELAY;
                if entry.memory.subscribe_error.as_ref() != Some(error) {
                    tracing::warn!(service = service.name(), "{error}");
                }
            }
            Arc::make_mut(&mut entry.memory).subscribe_error = error;
            entry.session = opened.ok();
        }
    }

    /// Plans all services. Returns each with its plan and the statuses to acknowledge.
    fn plan<'a>(&mut self, app: &App, view: &'a View) -> (Vec<Planned<'a>>, ServiceCounts) {
        self.holdings.refresh(&view.state);
        let is_connected = |agent_id: &AgentId| view.is_connected(agent_id);
        let is_outdated = |agent_id: &AgentId| view.is_outdated(agent_id);
        let features = |id: &AgentId| view.features(id);
        let has_registered = |agent_id: &AgentId| view.has_registered(agent_id);
        let (mut plans, mut counts) = (Vec::new(), ServiceCounts::default());
        for service in view.state.services() {
            let entry = self.entries.get_mut(service.name());
            let Some(entry) = entry.filter(|it| it.framework_id == service.framework_id) else {
                continue;
            };
            let events = entry.session.as_mut().map(|session| {
                (std::mem::take(&mut session.offers), std::mem::take(&mut session.statuses))
            });
            let (offers, statuses) = events.unwrap_or_default();
            let memory = Arc::make_mut(&mut entry.memory);
            let viewer = Viewer::new(&app.config.authorizer, service.principal.as_ref());
            let earlier = service.rollout.iter().flat_map(|rollout| rollout.definitions.values());
            let hidden = earlier
                .chain([&service.definition])
                .flat_map(|it| hidden_dependencies(&viewer, &view.state, it));
            memory.hidden_services = hidden.cloned().collect();
            // A launch that the state refuses leaves no task, only this status.
            for status in statuses.iter().filter(|it| it.state == TaskState::Error) {
                let instance = service.parse_task_id(&status.task_id);
                if let Some(((index, _), message)) = instance.zip(status.message.as_ref()) {
                    memory.record_error(index, message);
                }
            }
            let (state, holdings, now) = (&*view.state, &self.holdings, view.now);
            let context = Context {
                state,
                holdings,
                service,
                is_connected: &is_connected,
                has_registered: &has_registered,
                is_outdated: &is_outdated,
                features: &features,
                now,
            };
            let plan = plan(&context, memory, &offers, view.applied.0, &mut counts);
            counts.failures += std::mem::take(&mut memory.new_failures);
            plans.push((service, plan, statuses));
        }
        (plans, counts)
    }
}

type Planned<'a> = (&'a Service, Plan, Vec<TaskStatus>);

impl Entry {
    fn record(&mut self, service: &Service, failures: Vec<Failure>, now: Timestamp) {
        for failure in failures {
            let memory = Arc::make_mut(&mut self.memory);
            match failure {
                Failure::Session => self.session = None,
                Failure::Refused(indexes, error) => {
                    tracing::warn!(service = service.name(), error, "cannot start instances");
                    indexes.into_iter().for_each(|index| memory.record_error(index, &error));
                }
                Failure::Release(error) => {
                    if memory.release_error.as_ref().is_none_or(|(known, _)| *known != error) {
                        tracing::warn!(service = service.name(), "{error}");
                    }
                    memory.release_error = Some((error, now));
                }
            }
        }
    }
}
