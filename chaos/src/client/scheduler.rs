//! The drills' use of the `scheduler` crate.

use std::time::{Duration, Instant};

use anyhow::bail;
use scheduler::{EventFormat, Subscription};
use serde_json::Value;

use crate::client::{Client, Outcome, wait};

impl Client {
    /// Sends a SUBSCRIBE call in JSON until a leader takes it. Returns the stream and its first
    /// event.
    ///
    /// # Errors
    /// Fails if the call is refused, or there is no leader within `deadline`.
    pub async fn subscribe<E: EventFormat>(
        &self,
        masters: &[String],
        call: &[u8],
        deadline: Duration,
    ) -> anyhow::Result<(Subscription<E>, E)> {
        // An attempt that is given up early on a busy machine could leave a second framework.
        let transport = self.transport.clone().with_timeout(deadline);
        let (api, begin) = (client::Client::with_transport(masters, transport)?, Instant::now());
        while begin.elapsed() < deadline {
            match Subscription::open(&api, call).await {
                Ok(mut stream) => {
                    if let Some(first) = tokio::time::timeout(deadline, stream.next()).await?? {
                        return Ok((stream, first));
                    }
                }
                Err(client::Error::Unavailable(_)) => {}
                Err(error) => bail!("SUBSCRIBE: {error}"),
            }
            wait::pause().await;
        }
        bail!("no master accepted SUBSCRIBE for {} s", deadline.as_secs())
    }

    /// Sends any other scheduler call to the master that serves the stream.
    pub async fn schedule(&self, address: &str, stream_id: &str, call: &Value) -> Outcome {
        self.reply(address, &scheduler::request(stream_id, call.to_string())).await.outcome
    }
}
