//! The task of one driver: handles its messages in order, and forwards the events of its
//! subscription over the link. The framework is disconnected when the link closes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use edge::auth::{REVOKED, Realm, Revocation};
use edge::libprocess::{Link, log_refusal};
use futures::future::OptionFuture;
use http::StatusCode;
use proto::convert::scheduler::framework_id;
use proto::mesos::v1;
use proto::mesos::v1::scheduler::call::Type;
use proto::mesos::v1::scheduler::{Call, Event};
use proto::v0::Message;
use proto::v0::scheduler::{self, Request, call_of};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::authentication::Authentication;
use super::subscription::{Subscription, launch_statuses};
use super::table::{Input, Key};
use super::{DETECTION_TIME, DISCONNECTED, Drivers, api_request, not_leader};
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::request::redirect::LeaderLocation;
use crate::api::scheduler::{decode, framework, subscribe};
use crate::leader::Consistency;

/// Interval between the checks of a session that has no event stream.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Idle timeout of a session without a subscription. Drivers repeat SUBSCRIBE within a minute.
const IDLE_TIME_MAX: Duration = Duration::from_secs(90);
/// Time for a subscribed driver to move to a new leader before it is aborted.
const MOVE_TIME_MAX: Duration = Duration::from_secs(60);
/// How long calls are still taken after the link has closed. The TEARDOWN of an exiting process
/// travels on the other connection and may arrive later.
const LAST_CALLS_TIME: Duration = Duration::from_millis(250);

/// The reason why a session ends.
enum End {
    /// The driver needs no further message.
    Finished,
    /// The driver is aborted with this error.
    Error(String),
    Unreachable(io::Error),
}

struct Session<'a> {
    drivers: &'a Drivers,
    key: &'a Key,
    link: Link,
    authentication: Authentication,
    /// Ends the session when the secret with which it has authenticated is revoked.
    revocation: Option<Revocation>,
    subscription: Option<Box<Subscription>>,
    /// The time of the reply to SUBSCRIBE, until a call shows that the driver accepted it.
    unconfirmed_since: Option<Instant>,
    last_message_at: Instant,
}

/// Runs a session and removes it from the table.
pub(super) async fn run(drivers: Arc<Drivers>, key: Key, inbox: mpsc::Receiver<Input>) {
    let pid = &key.1;
    let link = match Link::open(&drivers.pid, pid.address, drivers.tls()).await {
        Ok(link) => link,
        Err(error) => {
            drivers.table.lock().remove(&key);
            let reason = match tls::reason(&error) {
                Some(reason) => format!(
                    "Cannot connect to the driver: {reason}; it needs a certificate for its \
                     LIBPROCESS_IP, as `holdfast ca issue` writes"
                ),
                None => format!(
                    "Cannot connect to the driver: {error}; masters must be able to reach its \
                     LIBPROCESS_IP and LIBPROCESS_PORT"
                ),
            };
            return log_refusal(pid.address, &reason);
        }
    };
    let mut session = Session {
        drivers: &drivers,
        key: &key,
        link,
        authentication: Authentication::default(),
        revocation: None,
        subscription: None,
        unconfirmed_since: None,
        last_message_at: Instant::now(),
    };
    let end = Box::pin(session.serve(inbox)).await;
    drivers.table.lock().remove(&key);
    let had_stream = session.subscription.take().is_some_and(|it| it.has_stream());
    match end {
        End::Error(reason) => {
            log_refusal(pid.address, &reason);
            // The error is logged, and there is no other way to deliver it.
            let _ = session.send(&scheduler::error(reason)).await;
        }
        // Without a stream here, the driver may be subscribed at another master.
        End::Unreachable(error) if had_stream => {
            tracing::info!(driver = %pid.address, %error, "v0 driver disconnected");
            let message = scheduler::error(DISCONNECTED.to_owned());
            Link::notify(&drivers.pid, pid, drivers.tls(), &message).await;
        }
        End::Unreachable(_) | End::Finished => {}
    }
    session.link.close().await;
}

impl Session<'_> {
    async fn serve(&mut self, mut inbox: mpsc::Receiver<Input>) -> End {
        let mut checks = interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let end = loop {
            let has_stream = self.subscription.as_ref().is_some_and(|it| it.has_stream());
            let revoked = OptionFuture::from(self.revocation.clone().map(Revocation::wait));
            // All branches are cancel-safe.
            let outcome = tokio::select! {
                input = inbox.recv() => match input {
                    Some(input) => Box::pin(self.handle(input)).await,
                    None => Err(End::Finished),
                },
                event = async { self.subscription.as_mut()?.next().await }, if has_stream => {
                    self.forward(event).await
                }
                _ = checks.tick(), if !has_stream => self.resume().await,
                Some(()) = revoked => Err(End::Error(REVOKED.to_owned())),
                () = self.link.closed() => {
                    Err(End::Unreachable(io::Error::other("the driver closed the connection")))
                }
            };
            if let Err(end) = outcome {
                break end;
            }
        };
        if matches!(end, End::Unreachable(_)) {
            sleep(LAST_CALLS_TIME).await;
            inbox.close();
            while let Some(input) = inbox.recv().await {
                if let Request::Call(call) = input.request
                    && let Err(end) = self.call(call).await
                {
                    return end;
                }
            }
        }
        end
    }

    async fn handle(&mut self, input: Input) -> Result<(), End> {
        self.last_message_at = Instant::now();
        let reply = match input.request {
            Request::Subscribe { call, force } => return self.subscribe(call, force).await,
            Request::Call(call) => return self.call(call).await,
            Request::Deactivate => return self.deactivate().await,
            Request::Authenticate(_) => self.authentication.begin(),
            Request::AuthenticationStart(name) => self.authentication.challenge(self.key, &name),
            Request::AuthenticationStep(response) => {
                let app = &self.drivers.app;
                let reply = self.authentication.verify(app, self.key, &response).await;
                // A subscription keeps its principal if the driver authenticates again.
                if let (Authentication::Completed(Some(name)), None) =
                    (&self.authentication, &self.subscription)
                {
                    self.revocation =
                        Some(app.config.authenticator.principals().revocation_of(name));
                }
                reply
            }
        };
        self.link.send(&input.sender, &reply).await.map_err(End::Unreachable)?;
        match self.authentication {
            Authentication::Failed => Err(End::Finished),
            _ => Ok(()),
        }
    }

    async fn subscribe(&mut self, call: Box<Call>, force: bool) -> Result<(), End> {
        let app = &self.drivers.app;
        let mut request = api_request(self.key);
        request.principal = match &self.authentication {
            Authentication::Completed(principal) => principal.clone(),
            Authentication::NotRequested => {
                match app.authenticate(&request, Realm::Scheduler).await {
                    Ok(principal) => principal,
                    Err(failure) => {
                        app.audit_buffer.record_call(&request, "SUBSCRIBE", &failure);
                        let reason = "Framework is not authenticated; give its driver a principal \
                                  and a secret";
                        return Err(End::Error(reason.to_owned()));
                    }
                }
            }
            // The driver subscribes again when the exchange is complete.
            _ => return Ok(()),
        };
        let is_new_driver = force || call.framework_id.is_none();
        if let Some(current) = &self.subscription {
            if call.framework_id.as_ref().is_some_and(|id| *id != current.wire_id()) {
                let id = &current.framework_id;
                return Err(End::Error(format!("The driver is subscribed as framework {id}")));
            }
            if is_new_driver {
                return self.confirm_again().await;
            }
        }
        match Box::pin(self.open(&request, call, force)).await {
            Ok(subscription) => self.attach(subscription, is_new_driver).await,
            Err(failure) if failure.status().is_client_error() => {
                app.audit_buffer.record_call(&request, "SUBSCRIBE", &failure);
                Err(End::Error(failure.to_body().message))
            }
            Err(failure) => self.drop_call(Type::Subscribe, &failure),
        }
    }

    async fn open(
        &self,
        request: &ApiRequest,
        call: Box<Call>,
        force: bool,
    ) -> Result<Box<Subscription>, ApiError> {
        let Drivers { app, table, subscribing, .. } = self.drivers;
        if !matches!(app.leader_watch.leader_location(), LeaderLocation::Local(_)) {
            return Err(app.not_leader_error(request));
        }
        decode::check(Type::Subscribe, &call, request.principal.as_ref())?;
        let _exclusive = subscribing.lock().await;
        let id = framework_id(&call).filter(|_| !force);
        if id.is_some_and(|id| table.lock().has_other_driver(self.key, &id)) {
            return Err(ApiError::bad_request("Framework failed over"));
        }
        let admitted = subscribe::admit(app, request, *call, subscribe::fresh_stream_id()).await?;
        Subscription::open(app, self.key, admitted.map_err(ApiError::bad_request)?).await
    }

    /// Replaces the subscription. The previous one is dropped only now, so that the framework is
    /// never disconnected in between.
    async fn attach(&mut self, new: Box<Subscription>, is_new_driver: bool) -> Result<(), End> {
        self.drivers.table.lock().set_framework(self.key, Some(new.framework_id.clone()));
        let (driver, framework) = (self.key.1.address, &new.framework_id);
        tracing::info!(%driver, %framework, "v0 driver subscribed");
        self.unconfirmed_since = Some(Instant::now());
        // The confirmation goes first, because a driver ignores all else until it is subscribed.
        self.send(&new.confirmation(is_new_driver)).await?;
        self.rescind_offers().await?;
        self.subscription = Some(new);
        Ok(())
    }

    /// Answers a repeated first SUBSCRIBE, which must not create a second framework.
    async fn confirm_again(&mut self) -> Result<(), End> {
        let Some(current) = self.subscription.as_ref().filter(|it| it.has_stream()) else {
            return Ok(());
        };
        if self.unconfirmed_since.is_some_and(|since| since.elapsed() >= DETECTION_TIME) {
            return Err(End::Error(format!(
                "The driver ignores the replies of this master; connect to its advertised \
                 address, {}, and not through a proxy",
                self.drivers.app.config.advertise
            )));
        }
        let confirmation = current.confirmation(true);
        self.send(&confirmation).await
    }

    async fn call(&mut self, call: Box<Call>) -> Result<(), End> {
        let (app, kind) = (&self.drivers.app, call.r#type());
        let Some(subscription) = &mut self.subscription else {
            log_refusal(self.key.1.address, "The driver is not subscribed at this master");
            return self.drivers.unsubscribed_error().map_or(Ok(()), |it| Err(End::Error(it)));
        };
        self.unconfirmed_since = None;
        let accept = call.accept.as_ref();
        if accept.is_some_and(|accept| accept.operations.iter().any(|it| it.id.is_some())) {
            let reason = "An operation has an 'id', but operation feedback needs the v1 API";
            return Err(End::Error(reason.to_owned()));
        }
        let accepted = accept.map(|accept| (accept.offer_ids.clone(), launch_statuses(accept)));
        let failure = match subscription.call(app, call).await {
            Ok(()) if kind == Type::Teardown => return Err(End::Finished),
            Ok(()) => return Ok(()),
            Err(failure) => failure,
        };
        let (status, reason) = (failure.status(), failure.to_body().message);
        if kind == Type::UpdateFramework && status.is_client_error() && subscription.has_stream() {
            return Err(End::Error(reason));
        }
        // The driver sees no status code, so it would wait for these tasks and hold the offers.
        if let Some((offer_ids, tasks)) = accepted
            && !matches!(failure, ApiError::OutcomeUnknown { .. } | ApiError::Internal(_))
        {
            subscription.decline(app, offer_ids).await;
            let id = subscription.wire_id();
            let state = match status {
                StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE => v1::TaskState::TaskError,
                _ => v1::TaskState::TaskLost,
            };
            for mut task in tasks {
                (task.state, task.message) = (state.into(), Some(reason.clone()));
                self.send(&scheduler::update(task, id.clone(), &self.drivers.pid)).await?;
            }
        }
        self.drop_call(kind, &failure)
    }

    /// Logs a call that failed. Aborts the driver if it keeps calling a follower.
    fn drop_call(&self, kind: Type, failure: &ApiError) -> Result<(), End> {
        if let LeaderLocation::Remote(leader) = self.drivers.stable_leader(DETECTION_TIME) {
            return Err(End::Error(not_leader(&leader)));
        }
        let reason = match failure {
            ApiError::Redirect { .. } => "This master is not the leader".to_owned(),
            _ => failure.to_body().message,
        };
        log_refusal(self.key.1.address, &format!("{} failed: {reason}", kind.as_str_name()));
        Ok(())
    }

    /// Stops the offers to an aborted driver. Its framework stays connected.
    async fn deactivate(&mut self) -> Result<(), End> {
        let Some(subscription) = &mut self.subscription else { return Ok(()) };
        subscription.is_deactivated = true;
        let suppress = Box::new(call_of(Type::Suppress, subscription.wire_id()));
        self.call(suppress).await?;
        self.rescind_offers().await
    }

    async fn rescind_offers(&mut self) -> Result<(), End> {
        let Some(subscription) = &mut self.subscription else { return Ok(()) };
        let offer_ids = subscription.take_offers();
        if subscription.is_deactivated {
            subscription.decline(&self.drivers.app, offer_ids.clone()).await;
        }
        for offer_id in offer_ids {
            self.send(&scheduler::rescind(offer_id)).await?;
        }
        Ok(())
    }

    /// Sends an event to the driver. `None` is the end of the stream.
    async fn forward(&mut self, event: Option<Box<Event>>) -> Result<(), End> {
        let (Some(mut event), Some(subscription)) = (event, &self.subscription) else {
            self.drivers.table.lock().set_framework(self.key, None);
            return self.rescind_offers().await;
        };
        if let Some(error) = event.error.take() {
            return Err(End::Error(error.message));
        }
        if subscription.is_deactivated && event.offers.is_some() {
            return self.rescind_offers().await;
        }
        match scheduler::encode(*event, subscription.wire_id(), &self.drivers.pid) {
            Some(message) => self.send(&message).await,
            None => Ok(()),
        }
    }

    /// Reopens a stream that ended with the leadership or the quorum. A v1 scheduler would do that
    /// itself, but a driver does so only if it detects another leader.
    async fn resume(&mut self) -> Result<(), End> {
        let Drivers { app, subscribing, .. } = self.drivers;
        let Some(previous) = &self.subscription else {
            let is_idle = self.last_message_at.elapsed() >= IDLE_TIME_MAX;
            return if is_idle { Err(End::Finished) } else { Ok(()) };
        };
        let exclusive = subscribing.lock().await;
        let is_leader = matches!(app.leader_watch.leader_location(), LeaderLocation::Local(_));
        let consistency = if is_leader { Consistency::Linearizable } else { Consistency::Stale };
        let Ok(view) = app.handle.view(consistency).await else { return Ok(()) };
        let Some(framework) = view.state.framework(&previous.framework_id) else {
            return Err(End::Error("Framework has been removed".to_owned()));
        };
        if framework.epoch != previous.epoch {
            // This driver has moved to another master, or another driver has replaced it.
            self.subscription = None;
            return Ok(());
        }
        if !is_leader {
            return match self.drivers.stable_leader(MOVE_TIME_MAX) {
                LeaderLocation::Remote(leader) => Err(End::Error(not_leader(&leader))),
                LeaderLocation::Local(_) | LeaderLocation::Unknown => Ok(()),
            };
        }
        let renewal = previous.renewal(framework);
        framework::authorize(app, &renewal.subscription)
            .map_err(|forbidden| End::Error(forbidden.to_string()))?;
        let opened = Subscription::open(app, self.key, renewal).await;
        drop(exclusive);
        match opened {
            Ok(subscription) => self.attach(subscription, false).await,
            Err(failure) if failure.status().is_client_error() => {
                Err(End::Error(failure.to_body().message))
            }
            Err(failure) => self.drop_call(Type::Subscribe, &failure),
        }
    }

    async fn send(&mut self, message: &Message) -> Result<(), End> {
        self.link.send(&self.key.1, message).await.map_err(End::Unreachable)
    }
}
