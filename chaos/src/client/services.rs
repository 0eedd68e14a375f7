//! The services API. Calls go to whichever master leads, and are retried through a failover.

use std::time::Duration;

use anyhow::anyhow;
use reqwest::Method;
use serde_json::Value;

use super::{Client, cause, wait};
use crate::outcome::Outcome;

/// The path of the API.
pub const PATH: &str = "/api/v1/services";

impl Client {
    /// Sends a mutating call under one idempotency key until a master decides it, and returns the
    /// response's body.
    ///
    /// # Errors
    /// Fails if the call is refused, or not decided within `deadline`.
    pub async fn change(
        &self,
        masters: &[String],
        (method, path): (Method, &str),
        body: &str,
        deadline: Duration,
    ) -> anyhow::Result<Value> {
        let key = format!("drill-{:032x}", rand::random::<u128>());
        let mut masters = masters.iter().cycle();
        let (status, text) = wait::until(path, deadline, async || {
            let master = masters.next().ok_or("there is no master")?;
            let request = self.http.request(method.clone(), self.url(master, path));
            let request = request.header("idempotency-key", &key).body(body.to_owned());
            let request = self.with_auth(request.header("content-type", "application/json"));
            let response = request.send().await.map_err(|error| cause(&error))?;
            let status = response.status();
            let text = response.text().await.map_err(|error| cause(&error))?;
            if status.is_redirection() || status.is_server_error() {
                return Err(format!("{master} answers {status} {text}"));
            }
            Ok((status, text))
        })
        .await?;
        if !status.is_success() {
            return Err(anyhow!("{method} {path}: {status} {text}"));
        }
        self.record.record_outcome(&Outcome::Accepted);
        Ok(serde_json::from_str(&text).unwrap_or_default())
    }

    /// Returns the service with this name, or `None` if the leader does not list it.
    ///
    /// # Errors
    /// Describes the last failure if no master answers as the leader.
    pub async fn service(&self, masters: &[String], name: &str) -> Result<Option<Value>, String> {
        let mut last = "there is no master".to_owned();
        for master in masters {
            match self.get(master, PATH).await {
                Ok(list) => {
                    let mut services = list["services"].as_array().into_iter().flatten();
                    return Ok(services.find(|service| service["name"] == name).cloned());
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }
}
