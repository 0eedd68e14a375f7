//! Opens streaming responses on the leader.

use reqwest::header::LOCATION;
use reqwest::{Method, Response, StatusCode};
use serde_json::Value;

use super::{Client, PROBE_TIMEOUT, absolute, cause, error};
use crate::exit::Failure;

/// The result of opening a stream on one master.
enum OpenResult {
    Stream(Response),
    /// A redirect to this URL.
    Redirect(String),
    /// The master is unreachable or knows no leader.
    Unavailable(String),
}

impl Client {
    /// POSTs a call with a streaming response. Tries each master once and follows its redirects.
    pub(crate) async fn open(&self, path: &str, body: &Value) -> Result<Response, Failure> {
        let mut reason = String::new();
        for master in &self.masters {
            let mut url = self.url(master, path);
            // The redirect's target may have lost leadership and redirect again.
            for _ in 0..=self.masters.len() {
                match self.open_at(&url, body).await? {
                    OpenResult::Stream(response) => return Ok(response),
                    OpenResult::Redirect(location) => url = location,
                    OpenResult::Unavailable(cause_text) => {
                        reason = cause_text;
                        break;
                    }
                }
            }
        }
        let masters = self.masters.join(",");
        Err(Failure::NoLeader(format!("no leader answers (masters {masters}): {reason}")))
    }

    async fn open_at(&self, url: &str, body: &Value) -> Result<OpenResult, Failure> {
        let sent = self.request(Method::POST, url).json(body).send();
        let response = match tokio::time::timeout(PROBE_TIMEOUT, sent).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) if tls::reason(&error).is_some() => {
                return Err(Failure::Refused(format!("{url}: {}", cause(&error))));
            }
            Ok(Err(error)) => return Ok(OpenResult::Unavailable(cause(&error))),
            Err(_) => {
                let cause_text = format!("{url}: no answer within {} s", PROBE_TIMEOUT.as_secs());
                return Ok(OpenResult::Unavailable(cause_text));
            }
        };
        match response.status() {
            StatusCode::OK => Ok(OpenResult::Stream(response)),
            StatusCode::TEMPORARY_REDIRECT => {
                let location = response.headers().get(LOCATION);
                let location = location.and_then(|location| location.to_str().ok());
                let location = location.and_then(|location| absolute(self.scheme, location));
                Ok(location.map_or_else(
                    || OpenResult::Unavailable(format!("{url} redirects without a valid Location")),
                    OpenResult::Redirect,
                ))
            }
            status => {
                let body = response.bytes().await.unwrap_or_default();
                match status {
                    StatusCode::SERVICE_UNAVAILABLE => {
                        Ok(OpenResult::Unavailable(error::text(status, &body)))
                    }
                    _ => Err(error::failure(status, &body)),
                }
            }
        }
    }
}
