//! Implements `--join`: asks any master of the cluster to add this one as a learner, following
//! redirects and retrying until it is a member. Promotion to voter is left to an operator.

use std::time::Duration;

use raft::Node;
use reqwest::header::LOCATION;
use reqwest::{Client, RequestBuilder, StatusCode, redirect};
use serde_json::{Value, json};

use crate::config::{Config, Join};
use crate::machine::Replica;

/// Initial delay between attempts. It doubles after each one.
const DELAY_INITIAL: Duration = Duration::from_millis(200);
/// Maximum delay between attempts.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// Timeout of one attempt, which includes the leader connecting to this master's peer address.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of redirects per attempt.
const REDIRECTS_MAX: usize = 4;

/// Retries until this master is a member. Returns at once if it already is one.
pub(crate) async fn join_cluster(node: Node<Replica>, join: Join, config: &Config) {
    let id = config.id;
    let is_member = || node.membership().iter().any(|member| member.id == id);
    let peer = config.peer_address().to_string();
    let mut client =
        Client::builder().redirect(redirect::Policy::none()).no_proxy().timeout(ATTEMPT_TIMEOUT);
    if let Some(identity) = &config.identities.public {
        client = client.use_preconfigured_tls(identity.client_config());
    }
    let client = client.build().expect("the TLS configuration was validated at startup");
    let mut delay = DELAY_INITIAL;
    let mut last_reason = None;
    loop {
        // The leader connects to this master while adding it, and peer TLS admits only known
        // masters.
        if config.identities.peer.is_some() {
            node.allow_calls_from([join.address.to_string()]);
            match peer_addresses(&client, &join).await {
                Ok(addresses) => node.allow_calls_from(addresses),
                Err(error) => tracing::debug!(%error, "cannot list the cluster's members"),
            }
        }
        if is_member() {
            return;
        }
        match attempt(&client, &join, &json!({"id": id.0, "peer": peer})).await {
            Ok(()) => {
                tracing::info!(%id, peer, cluster = %join, "the cluster has added this master");
                return;
            }
            Err(reason) if last_reason.as_ref() != Some(&reason) => {
                tracing::warn!(%id, peer, cluster = %join, reason, "cannot join yet; retrying");
                last_reason = Some(reason);
            }
            Err(_) => {}
        }
        tokio::time::sleep(delay).await;
        delay = (delay * 2).min(DELAY_MAX);
    }
}

async fn attempt(client: &Client, join: &Join, body: &Value) -> Result<(), String> {
    let mut url = format!("{join}/api/v1/servers/add");
    let scheme = if join.is_secure == Some(true) { "https" } else { "http" };
    for _ in 0..=REDIRECTS_MAX {
        let request = with_credentials(client.post(&url).json(body), join);
        let response = request.send().await.map_err(|error| error_chain(&error))?;
        let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
        match (response.status(), location) {
            (StatusCode::OK, _) => return Ok(()),
            (StatusCode::TEMPORARY_REDIRECT, Some(location)) => {
                url = format!("{scheme}:{location}")
            }
            (status, _) => {
                let text = response.text().await.unwrap_or_default();
                return Err(format!("{} ({})", text.trim(), status.as_u16()));
            }
        }
    }
    Err("too many redirects".to_owned())
}

/// Fetches the members' peer addresses from the master named by `--join`.
async fn peer_addresses(client: &Client, join: &Join) -> reqwest::Result<Vec<String>> {
    let request = with_credentials(client.get(format!("{join}/api/v1/server")), join);
    let server: Value = request.send().await?.error_for_status()?.json().await?;
    let members = server["members"].as_array().into_iter().flatten();
    Ok(members.filter_map(|member| member["peer"].as_str().map(str::to_owned)).collect())
}

fn with_credentials(request: RequestBuilder, join: &Join) -> RequestBuilder {
    match &join.credential {
        Some((principal, secret)) => request.basic_auth(principal, Some(secret)),
        None => request,
    }
}

/// Formats an error and its sources on one line.
fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}
