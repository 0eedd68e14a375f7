//! A framework's connection to the v1 scheduler API. It resubscribes after a leader change.

use std::time::{Duration, Instant};

use ::client::StatusCode;
use ::scheduler::calls;
use proto::mesos::v1::scheduler::{Call, Event};
use proto::mesos::v1::{FrameworkId, FrameworkInfo};

use crate::cli::client::{Client, error};
use crate::exit::Failure;

/// Time that the masters keep the task after this command has vanished.
pub(super) const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of missed heartbeats after which the leader counts as lost.
const HEARTBEATS_MISSED_MAX: f64 = 2.0;
const IDLE_TIMEOUT_MIN: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// One subscription of the framework.
pub(super) struct Subscription {
    pub(super) framework_id: FrameworkId,
    stream: ::scheduler::Subscription,
}

impl Subscription {
    /// Subscribes, and retries for `patience` while there is no leader.
    pub(super) async fn open(
        client: &Client,
        info: &FrameworkInfo,
        patience: Duration,
    ) -> Result<Self, Failure> {
        let (call, start) = (calls::subscribe(info), Instant::now());
        loop {
            match Self::try_open(client, &call).await {
                Err(Failure::NoLeader(_)) if start.elapsed() < patience => {}
                opened => return opened,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn try_open(client: &Client, call: &[u8]) -> Result<Self, Failure> {
        let opened = ::scheduler::Subscription::open(client.api(), call).await;
        let mut stream = opened.map_err(|error| client.stream_failure(error))?;
        stream.idle_timeout = IDLE_TIMEOUT_MIN;
        let mut this = Self { framework_id: FrameworkId::default(), stream };
        let Some(subscribed) = this.next().await?.and_then(|first| first.subscribed) else {
            return Err(Failure::NoLeader("the leader closed the stream".into()));
        };
        let interval = subscribed.heartbeat_interval_seconds.unwrap_or(15.0);
        let idle_timeout = Duration::try_from_secs_f64(interval * HEARTBEATS_MISSED_MAX);
        this.stream.idle_timeout = idle_timeout.unwrap_or_default().max(IDLE_TIMEOUT_MIN);
        Ok(Self { framework_id: subscribed.framework_id, ..this })
    }

    /// Returns the next event, or `None` if the leader is lost. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Option<Event>, Failure> {
        match self.stream.next().await {
            Ok(Some(Event { error: Some(error), .. })) => Err(Failure::Refused(error.message)),
            Ok(event) => Ok(event),
            Err(it) => Err(Failure::Refused(format!("the master sends an unreadable event: {it}"))),
        }
    }

    /// Sends a call. Returns `false` if the leader is lost, so that the outcome is unknown.
    pub(super) async fn call(&self, client: &Client, call: Call) -> Result<bool, Failure> {
        let request = self.stream.request(Some(self.framework_id.clone()), call);
        let sent = tokio::select! {
            sent = client.api().transport().send(&self.stream.address, &request) => sent,
            () = self.stream.replaced() => return Ok(false),
        };
        let Ok(response) = sent else { return Ok(false) };
        // 403 means that this subscription is not the current one, as after a leader change.
        if response.status.is_client_error() && response.status != StatusCode::FORBIDDEN {
            return Err(error::failure(response.status, &response.body));
        }
        Ok(response.status.is_success())
    }
}
