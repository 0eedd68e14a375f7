//! Sends single HTTP requests to the leading master, on connections of their own.

use std::time::Duration;

use client::{Client, Error, Request, Response, Transport};
use tls::Tls;

use crate::config::{Address, Config};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The time to look for the leader, and the timeout of its response.
const TIMEOUT: Duration = Duration::from_secs(7);
/// The maximum size of a response.
const BODY_BYTES_MAX: usize = 64 << 10;

/// The addresses and the TLS settings with which the agent reaches its masters.
#[derive(Debug, Clone, Default)]
pub(crate) struct MasterClient {
    configured: Vec<Address>,
    tls: Option<Tls>,
}

impl MasterClient {
    pub(crate) fn new(config: &Config) -> Self {
        let tls = config.identity.as_ref().map(|identity| identity.tls.clone());
        Self { configured: config.masters.clone(), tls }
    }

    pub(crate) const fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    pub(super) fn with_tls(self, tls: Tls) -> Self {
        Self { tls: Some(tls), ..self }
    }

    /// Returns the leader's response, which may be a refusal. `learned` are the masters that the
    /// cluster has listed.
    pub(crate) async fn send(
        &self,
        learned: &[String],
        request: Request,
    ) -> Result<Response, String> {
        let learned = learned.iter().filter_map(|address| address.parse::<Address>().ok());
        let all: Vec<_> = learned.chain(self.configured.clone()).map(|it| it.to_string()).collect();
        let transport = Transport::bounded(self.tls.as_ref(), CONNECT_TIMEOUT, BODY_BYTES_MAX);
        let transport = transport.map_err(|error| error.to_string())?.with_timeout(TIMEOUT);
        let client = Client::with_transport(&all, transport).map_err(|error| error.to_string())?;
        match client.with_deadline(TIMEOUT).send(request).await {
            Err(Error::Refused(response)) if response.status.is_client_error() => Ok(*response),
            answer => answer.map_err(|error| error.to_string()),
        }
    }
}
