//! How a master that was started with `--join` gets into a cluster: it asks any master of it to
//! be added as a learner, again until it finds itself among the members. Promotion is an
//! operator's choice. Must not know who leads: a redirect says it. Next: `lib.rs`.

use std::time::Duration;

use raft::Node;
use reqwest::header::LOCATION;
use reqwest::{Client, RequestBuilder, StatusCode, redirect};
use serde_json::{Value, json};

use crate::config::{Config, Join};
use crate::machine::Replica;

/// First pause between two attempts; each is twice the one before.
const PAUSE: Duration = Duration::from_millis(200);
/// Longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long one attempt may take: the leader looks for this master at its peer address.
const ATTEMPT: Duration = Duration::from_secs(30);
/// Redirects that one attempt follows.
const REDIRECTS_MAX: usize = 4;

/// Asks until this master is a member. Ends at once for a directory that is one already.
pub(crate) async fn ask(node: Node<Replica>, join: Join, config: &Config) {
    let id = config.id;
    let is_member = || node.membership().iter().any(|member| member.id == id);
    let peer = config.peer_address().to_string();
    let mut client =
        Client::builder().redirect(redirect::Policy::none()).no_proxy().timeout(ATTEMPT);
    if let Some(identity) = &config.identities.public {
        client = client.use_preconfigured_tls(identity.client_config());
    }
    let client = client.build().expect("its certificates were checked before");
    let mut pause = PAUSE;
    let mut told = None;
    loop {
        // The leader calls this master while it adds it, and TLS lets only known masters in.
        if config.identities.peer.is_some() {
            node.expect_calls_from([join.address.to_string()]);
            match peer_addresses(&client, &join).await {
                Ok(addresses) => node.expect_calls_from(addresses),
                Err(error) => tracing::debug!(%error, "the members were not listed"),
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
            Err(reason) if told.as_ref() != Some(&reason) => {
                tracing::warn!(%id, peer, cluster = %join, reason, "not added yet");
                told = Some(reason);
            }
            Err(_) => {}
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

async fn attempt(client: &Client, join: &Join, body: &Value) -> Result<(), String> {
    let mut url = format!("{join}/api/v1/servers/add");
    let scheme = if join.is_secure == Some(true) { "https" } else { "http" };
    for _ in 0..=REDIRECTS_MAX {
        let request = signed(client.post(&url).json(body), join);
        let answer = request.send().await.map_err(|error| chain(&error))?;
        let location = answer.headers().get(LOCATION).and_then(|value| value.to_str().ok());
        match (answer.status(), location) {
            (StatusCode::OK, _) => return Ok(()),
            (StatusCode::TEMPORARY_REDIRECT, Some(location)) => {
                url = format!("{scheme}:{location}")
            }
            (status, _) => {
                let text = answer.text().await.unwrap_or_default();
                return Err(format!("{} ({})", text.trim(), status.as_u16()));
            }
        }
    }
    Err("too many redirects".to_owned())
}

/// The peer addresses of the members, as the master of `--join` knows them.
async fn peer_addresses(client: &Client, join: &Join) -> reqwest::Result<Vec<String>> {
    let request = signed(client.get(format!("{join}/api/v1/server")), join);
    let server: Value = request.send().await?.error_for_status()?.json().await?;
    let members = server["members"].as_array().into_iter().flatten();
    Ok(members.filter_map(|member| member["peer"].as_str().map(str::to_owned)).collect())
}

fn signed(request: RequestBuilder, join: &Join) -> RequestBuilder {
    match &join.credential {
        Some((principal, secret)) => request.basic_auth(principal, Some(secret)),
        None => request,
    }
}

/// An error with all that is below it, in one line.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}
