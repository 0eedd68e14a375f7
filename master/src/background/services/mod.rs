//! Runs the scheduler of services while this master leads. A pass takes the services that are due,
//! subscribes those that have no session, plans on one view of the state, and waits for the answer
//! to every call.
//!
//! - `session.rs`: the subscription and calls of one service's framework
//! - `wire.rs`: builds the Mesos messages that an external framework would send
//! - `extras.rs`: adds the parts of a task for which Mesos has no field
//! - `drains.rs`: proposes the steps of drains

mod drains;
mod extras;
mod session;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use resources::task::TaskStatus;
use resources::types::id::FrameworkId;
use resources::types::time::Timestamp;
use tokio::time::{Instant, sleep};

use self::session::{Executor, Failure, Session, Wakeups};
use crate::advice::Memories;
use crate::advice::faults::unauthorized;
use crate::advice::visibility::hidden_dependencies;
use crate::api::App;
use crate::auth::{Action, Viewer};
use crate::keyring::Keyring;
use crate::leader::{Consistency, Leadership, View};
use crate::services::agenda::{Agenda, POLL_INTERVAL};
use crate::services::instance::Context;
use crate::services::memory::Memory;
use crate::services::plan::{Plan, plan};
use crate::services::status::ServiceCounts;
use crate::state::services::holdings::Holdings;
use crate::state::services::{Lifecycle, Service};

/// The longest time between passes while there are no services.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest pause between passes. A pass that computed for longer pauses as long.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// The delay after a failed subscription.
const SUBSCRIBE_RETRY_DELAY: Duration = Duration::from_millis(500);
/// The time between searches for frameworks that compete with the services.
const RIVALS_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of subscriptions that one pass opens.
const SUBSCRIPTIONS_PER_PASS_MAX: usize = 256;

/// The scheduler's state for one term.
#[derive(Default)]
struct Driver {
    entries: BTreeMap<String, Entry>,
    agenda: Agenda,
    /// The view that the agenda has last seen.
    seen: Option<View>,
    wakeups: Arc<Wakeups>,
    /// The sum of the counts in all entries, and the failures that are not published yet.
    counts: ServiceCounts,
    pause: Duration,
    /// Whether a framework that is no service is subscribed, and when to look again.
    has_rivals: bool,
    rivals_at: Timestamp,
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
        *app.services.memories.lock() = Memories::default();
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
            let interval = if self.entries.is_empty() { IDLE_INTERVAL } else { POLL_INTERVAL };
            // All branches are cancel-safe.
            tokio::select! {
                biased;
                () = self.wakeups.wait() => {}
                () = app.services.changed.notified() => {}
                () = sleep(interval) => {}
            }
        }
    }

    /// Takes the events of sessions. This precedes the view, so that none is newer than the state.
    fn receive(&mut self) {
        for name in self.wakeups.take() {
            let session = self.entries.get_mut(&name).and_then(|it| it.session.as_mut());
            if session.is_some_and(Session::take_events) {
                self.agenda.wake_at(&name, Timestamp::default());
            }
        }
    }

    fn take_due(&mut self, view: &View) -> BTreeSet<String> {
        let seen = self.seen.replace(view.clone());
        let sessions = seen.iter().flat_map(|seen| view.sessions_changed_since(seen));
        let mut names = BTreeSet::new();
        for (name, changed) in self.agenda.take_due(&view.state, sessions, view.now).0 {
            if let Some(entry) = self.entries.get_mut(&name) {
                Arc::make_mut(&mut entry.memory).unsettled.include(changed);
            }
            names.insert(name);
        }
        names
    }

    async fn pass(&mut self, app: &App) {
        self.pause = Duration::ZERO;
        self.receive();
        let Ok(view) = app.handle.view(Consistency::Stale).await else { return };
        drains::advance(app, &view).await;
        if self.entries.is_empty() && view.state.services().next().is_none() {
            (self.agenda, self.seen) = (Agenda::default(), None);
            return;
        }
        let due = self.take_due(&view);
        if due.is_empty() {
            return;
        }
        self.subscribe(app, &view, &due).await;
        let keys = app.keyring().await;
        // A stale read suffices: the leader applies every write before it responds.
        let Ok(view) = app.handle.view(Consistency::Stale).await else {
            return due.iter().for_each(|name| self.agenda.wake_at(name, view.now));
        };
        // Later changes must be measured from the view that the plans are made on.
        for name in self.take_due(&view) {
            self.agenda.wake_at(&name, view.now);
        }
        let started = Instant::now();
        if view.now >= self.rivals_at {
            let mut subscribed = view.state.frameworks().filter(|it| it.is_subscribed());
            self.has_rivals = subscribed.any(|it| view.state.service_of(&it.id).is_none());
            self.rivals_at = view.now + RIVALS_INTERVAL;
        }
        let plans: Vec<_> =
            due.iter().filter_map(|name| self.plan(app, &view, &keys, name)).collect();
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
            let subscribes = entry.session.is_none() && service.lifecycle != Lifecycle::Deleted;
            for at in
                entry.memory.next_pass.into_iter().chain(subscribes.then_some(entry.subscribe_at))
            {
                self.agenda.wake_at(service.name(), at);
            }
        }
        self.publish(app, due);
    }

    fn publish(&mut self, app: &App, names: BTreeSet<String>) {
        for name in names {
            let mut memories = app.services.memories.lock();
            match self.entries.get(&name) {
                Some(entry) => memories.insert_mut(name, Arc::clone(&entry.memory)),
                None => _ = memories.remove_mut(&name),
            }
        }
        let mut published = app.services.counts.lock();
        let failures = published.failures + std::mem::take(&mut self.counts.failures);
        *published = ServiceCounts { failures, ..self.counts.clone() };
    }

    /// Gives each of these services an entry, and a session that matches its roles and principal.
    async fn subscribe(&mut self, app: &App, view: &View, names: &BTreeSet<String>) {
        let mut opening = Vec::new();
        for name in names {
            let service = view.state.service(name);
            if let Some(entry) = self.entries.get(name)
                && service.is_none_or(|it| it.framework_id != entry.framework_id)
            {
                self.counts.replace(&entry.memory.counts, &ServiceCounts::default());
                self.entries.remove(name);
            }
            let Some(service) = service else { continue };
            let entry = self.entries.entry(name.clone()).or_insert_with(|| Entry {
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
                let waker = self.wakeups.waker(name);
                opening.push(async move { (service, Session::open(app, service, waker).await) });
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

    /// Returns a service with its plan and the statuses to acknowledge.
    fn plan<'a>(
        &mut self,
        app: &App,
        view: &'a View,
        keys: &Keyring,
        name: &str,
    ) -> Option<Planned<'a>> {
        let service = view.state.service(name)?;
        let entry =
            self.entries.get_mut(name).filter(|it| it.framework_id == service.framework_id)?;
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
        memory.may_demand = self.has_rivals && could_accept(app, &viewer, service);
        statuses.iter().for_each(|status| memory.record_status(service, status));
        let key_errors = service.active_revisions().filter_map(|revision| {
            let secrets = view.state.secrets_of_revision(service, revision, None);
            let secrets = Some(secrets).filter(|it| !it.is_empty())?;
            Some((revision.0, keys.check(secrets).err()?))
        });
        memory.key_errors = key_errors.collect();
        let context = Context {
            state: &view.state,
            holdings: &Holdings::of(&view.state, name),
            service,
            is_connected: &|id| view.is_connected(id),
            has_registered: &|id| view.has_registered(id),
            lapse: &|task| view.lapse(task),
            is_outdated: &|id| view.is_outdated(id),
            features: &|id| view.features(id),
            disks: &|agent| view.disks(agent),
            now: view.now,
        };
        let counted = std::mem::take(&mut memory.counts);
        let plan = plan(&context, memory, &offers, view.applied.0);
        self.counts.replace(&counted, &memory.counts);
        self.counts.failures += std::mem::take(&mut memory.new_failures);
        Some((service, plan, statuses))
    }
}

/// Returns whether the ACCEPT of a new instance would be permitted. If not, rescinding the offers
/// of others cannot help.
fn could_accept(app: &App, viewer: &Viewer<'_>, service: &Service) -> bool {
    let role = &service.definition.role;
    let may = |action| viewer.may_in(action, Some(role.as_str()), Some(role));
    may(Action::ReserveResources)
        && (service.definition.volumes.is_empty() || may(Action::CreateVolume))
        && unauthorized(&app.config.authorizer, service).is_none()
        && !app.handle.is_disk_full()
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
                Failure::Rejected(indexes, error) => {
                    indexes.into_iter().for_each(|index| memory.record_drop(index, &error));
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
