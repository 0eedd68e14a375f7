//! One subscription of a framework, from SUBSCRIBED until the leader is lost.

use std::time::Duration;
use std::{fmt, io};

use client::{Cause, Client, StatusCode, Transport};
use proto::mesos::v1::scheduler::{Call, Event};
use proto::mesos::v1::{FrameworkId, FrameworkInfo};
use tokio::time::{Instant, sleep};

use crate::{Subscription, calls};

/// Number of missed heartbeats after which the leader counts as lost.
const HEARTBEATS_MISSED_MAX: f64 = 2.0;
const IDLE_TIMEOUT_MIN: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A failure of a [`Session`] or a [`Driver`](crate::Driver).
#[derive(Debug)]
#[non_exhaustive]
pub enum Error {
    /// No leader answers, or it has refused a request.
    Request(client::Error),
    /// The message of an ERROR event: the framework is rejected, removed or subscribed elsewhere.
    Ended(String),
    /// An event cannot be decoded.
    Malformed(io::Error),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request(error) => write!(f, "{error}"),
            Self::Ended(message) => f.write_str(message),
            Self::Malformed(error) => write!(f, "the master sends an unreadable event: {error}"),
        }
    }
}

impl std::error::Error for Error {}

/// The outcome of one attempt at a call that is not refused.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delivery {
    Done,
    /// A timeout, a broken connection or a 5xx, which says nothing about the stream.
    Failed,
    Unsubscribed,
}

/// A subscription that the leader has confirmed, and whose heartbeats are monitored.
#[derive(Debug)]
#[non_exhaustive]
pub struct Session {
    /// The id under which the framework is subscribed.
    pub framework_id: FrameworkId,
    stream: Subscription,
    transport: Transport,
}

impl Session {
    /// Subscribes, and retries for `patience` while there is no leader.
    ///
    /// # Errors
    /// Fails after that time, or if the leader rejects the framework.
    pub async fn open(
        client: &Client,
        info: &FrameworkInfo,
        patience: Duration,
    ) -> Result<Self, Error> {
        let (call, end) = (calls::subscribe(info), Instant::now().checked_add(patience));
        loop {
            match Box::pin(Self::try_open(client, &call)).await {
                Err(Error::Request(client::Error::Unavailable(_)))
                    if end.is_none_or(|end| Instant::now() < end) => {}
                opened => return opened,
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn try_open(client: &Client, call: &[u8]) -> Result<Self, Error> {
        let mut stream = Subscription::<Event>::open(client, call).await.map_err(Error::Request)?;
        stream.idle_timeout = IDLE_TIMEOUT_MIN;
        let transport = client.transport_of(&stream.response);
        let mut this = Self { framework_id: FrameworkId::default(), stream, transport };
        let Some(first @ Event { subscribed: Some(_), .. }) = this.next().await? else {
            let cause = Cause::Connection("the leader closed the stream".to_owned());
            return Err(Error::Request(client::Error::Unavailable(cause)));
        };
        let subscribed = first.subscribed.clone().unwrap_or_default();
        let interval = subscribed.heartbeat_interval_seconds.unwrap_or(15.0);
        let idle_timeout = Duration::try_from_secs_f64(interval * HEARTBEATS_MISSED_MAX);
        this.stream.idle_timeout = idle_timeout.unwrap_or_default().max(IDLE_TIMEOUT_MIN);
        this.stream.events.push_front(first);
        Ok(Self { framework_id: subscribed.framework_id, ..this })
    }

    /// Returns the next event, from SUBSCRIBED on, or `None` if the leader is lost. Cancel-safe.
    ///
    /// # Errors
    /// Fails on an ERROR event or a malformed one.
    pub async fn next(&mut self) -> Result<Option<Event>, Error> {
        match self.stream.next().await.map_err(Error::Malformed)? {
            Some(Event { error: Some(error), .. }) => Err(Error::Ended(error.message)),
            event => Ok(event),
        }
    }

    /// Sends a call. Returns `false` if the leader is lost, so that the outcome is unknown.
    ///
    /// # Errors
    /// Fails if the leader refuses the call.
    pub async fn call(&self, call: Call) -> Result<bool, Error> {
        Ok(self.attempt(call).await? == Delivery::Done)
    }

    /// Like [`Self::call`], but sends a call again that has failed while the stream may be healthy.
    pub(crate) async fn call_or_repeat(&self, call: Call) -> Result<bool, Error> {
        // The masters recognize a repeat of any other call, even while the first is in progress.
        let is_repeatable = !matches!(call.r#type(), calls::Type::Message | calls::Type::Teardown);
        let delivery = Box::pin(self.attempt(call.clone())).await?;
        if delivery != Delivery::Failed || !is_repeatable {
            return Ok(delivery == Delivery::Done);
        }
        tokio::select! {
            () = sleep(RETRY_DELAY) => Box::pin(self.call(call)).await,
            () = self.stream.replaced() => Ok(false),
        }
    }

    async fn attempt(&self, call: Call) -> Result<Delivery, Error> {
        let request = self.stream.request(Some(self.framework_id.clone()), call);
        let sent = tokio::select! {
            sent = self.transport.send(&self.stream.address, &request) => sent,
            () = self.stream.replaced() => return Ok(Delivery::Unsubscribed),
        };
        let Ok(response) = sent else { return Ok(Delivery::Failed) };
        // 403 means that this subscription is not the current one, as after a leader change.
        if response.status.is_client_error() && response.status != StatusCode::FORBIDDEN {
            return Err(Error::Request(client::Error::Refused(Box::new(response))));
        }
        Ok(match response.status {
            status if status.is_success() => Delivery::Done,
            status if status.is_server_error() => Delivery::Failed,
            _ => Delivery::Unsubscribed,
        })
    }
}
