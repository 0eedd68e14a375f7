//! Sends an operator's requests to the leader.

use std::time::Duration;

use hyper::StatusCode;
use rand::rngs::StdRng;
use tokio::time::sleep;

use crate::checks::Violation;
use crate::clients::http::{HttpRequest, HttpResponse, SendResult, send};
use crate::clients::operator::ClientContext;

const TIMEOUT: Duration = Duration::from_millis(700);
const PAUSE: Duration = Duration::from_millis(40);

pub(crate) struct LeaderClient {
    /// The prefix of the idempotency keys.
    name: &'static str,
    shared: ClientContext,
    /// The master to try first.
    target: String,
    requests: u64,
}

impl LeaderClient {
    pub(crate) fn new(name: &'static str, shared: ClientContext, random: &mut StdRng) -> Self {
        Self { name, target: shared.any_master(random), shared, requests: 0 }
    }

    /// Repeats a request under one idempotency key until the leader has decided it.
    pub(crate) async fn send(
        &mut self,
        mut request: HttpRequest,
        random: &mut StdRng,
    ) -> Result<HttpResponse, Violation> {
        self.requests += 1;
        request.key = Some(format!("{}-{}", self.name, self.requests));
        loop {
            let leader = match send(&self.target, &request, TIMEOUT).await {
                SendResult::Response(it) if it.status == StatusCode::INTERNAL_SERVER_ERROR => {
                    return Err(format!("{} failed: {}", request.path, it.text()));
                }
                SendResult::Response(it)
                    if it.status.is_success() || it.status.is_client_error() =>
                {
                    return Ok(it);
                }
                SendResult::Response(response) => response.leader,
                SendResult::NotSent | SendResult::NoResponse => None,
            };
            self.target = leader.unwrap_or_else(|| self.shared.any_master(random));
            sleep(PAUSE).await;
        }
    }
}
