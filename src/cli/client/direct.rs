//! Requests to one specific master or agent, without following redirects.

use reqwest::StatusCode;
use serde_json::Value;

use super::{Attempt, Client, PROBE_TIMEOUT, Request, error};

impl Client {
    /// Adds these members to the masters to try.
    pub(crate) fn add_members(&mut self, members: &Value) {
        let members = members.as_array().into_iter().flatten();
        for address in members.filter_map(|member| member["advertise"].as_str()) {
            if !self.masters.iter().any(|known| known == address) {
                self.masters.push(address.to_owned());
            }
        }
    }

    /// GET of `path` from one master or agent.
    pub(crate) async fn get_at(&self, address: &str, path: &str) -> Result<Value, String> {
        let body = self.read_at(address, path).await?;
        serde_json::from_slice(&body).map_err(|error| error.to_string())
    }

    /// Like `get_at`, but returns the raw body.
    pub(crate) async fn read_at(&self, address: &str, path: &str) -> Result<Vec<u8>, String> {
        let url = self.url(address, path);
        match self.attempt(&url, &Request::get(path), Some(PROBE_TIMEOUT)).await {
            Attempt::Response(response) if response.status == StatusCode::OK => Ok(response.body),
            Attempt::Response(response) => Err(error::text(response.status, &response.body)),
            Attempt::Redirected(to) => Err(format!("redirects to {to}")),
            Attempt::NoLeader(text)
            | Attempt::Busy(text)
            | Attempt::NoResponse(text)
            | Attempt::TlsFailed(text) => Err(text),
        }
    }
}
