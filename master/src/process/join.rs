//! Implements `--join`: asks any master of the cluster to add this one as a learner, following
//! redirects and retrying until it is a member. Without `--replaces`, an operator promotes it.
//! A master from `holdfast join` has no credential, and the leader chooses its steps.

use std::time::Duration;

use client::{Client, ConfigError, Credential};
use raft::{Node, Role};
use schema::{AddMember, JoinProgress, MemberId, MemberRole, ReplaceMember, routes};

use crate::config::{Config, Join};
use crate::machine::Replica;

/// Initial delay between attempts. It doubles after each one.
const DELAY_INITIAL: Duration = Duration::from_millis(200);
/// Maximum delay between attempts.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// Maximum delay while the leader answers.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time that an attempt allows for getting past one silent master.
const SEARCH_PER_MASTER: Duration = Duration::from_secs(4);

/// Retries until this master is a member. Returns at once if it already is one.
pub(crate) async fn join_cluster(node: Node<Replica>, join: Join, config: &Config) {
    if config.identities.is_self_managed && join.credential.is_none() {
        return Box::pin(join_by_token(node, join, config)).await;
    }
    let id = config.id;
    let is_member = || node.membership().iter().any(|member| member.id == id);
    let is_voter = || node.membership().iter().any(|it| it.id == id && it.role == Role::Voter);
    let peer = config.peer_address().to_string();
    let mut delay = DELAY_INITIAL;
    let mut last_reason = None;
    loop {
        // A new client starts at the addresses of `--join` again, and has the current certificates.
        let attempt = async {
            let client = client(&join, config).map_err(|error| error.to_string())?;
            // The leader connects to this master while adding it, and peer TLS admits only known
            // masters.
            if config.identities.peer.is_some() {
                node.allow_calls_from(join.masters());
                match client.server().await {
                    Ok(it) => node.allow_calls_from(it.members.into_iter().map(|it| it.peer)),
                    Err(error) => tracing::debug!(%error, "cannot list the cluster's members"),
                }
            }
            if let Some(old) = config.replaces.filter(|_| !is_voter()) {
                let change = ReplaceMember { old: old.0, new: id.0, peer: peer.clone() };
                replace(&client, change).await.map_err(|error| error.to_string())?;
                tracing::info!(%id, %old, "this master has replaced another");
            } else if !is_member() {
                let add = routes::add_server(&AddMember { id: id.0, peer: peer.clone() });
                client.call(add).send().await.map_err(|error| error.to_string())?;
                tracing::info!(%id, peer, cluster = %join, "the cluster has added this master");
            }
            Ok::<(), String>(())
        };
        match attempt.await {
            Ok(()) => return,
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

/// Asks the leader for each step. A voter asks too, because its predecessor may be left to remove.
async fn join_by_token(node: Node<Replica>, join: Join, config: &Config) {
    let body = AddMember { id: config.id.0, peer: config.peer_address().to_string() };
    if node.membership().is_empty() {
        node.allow_calls_from(join.masters());
    }
    let (mut delay, mut last_reason) = (DELAY_INITIAL, None);
    loop {
        let (members, mut join) = (node.membership(), join.clone());
        // The masters of `--join` may all have been replaced since.
        let current = members.iter().filter_map(|it| it.advertise.as_ref()?.parse().ok());
        join.addresses.splice(..0, current);
        let attempt = async {
            let client = client(&join, config).map_err(|error| error.to_string())?;
            client.call(routes::advance_join(&body)).send().await.map_err(|it| it.to_string())
        };
        let reason = match attempt.await {
            Ok(JoinProgress { waiting_for: None, .. }) => return,
            Ok(JoinProgress { waiting_for: Some(reason), peers, .. }) => {
                node.allow_calls_from(peers);
                delay = delay.min(POLL_INTERVAL);
                reason
            }
            Err(reason) => reason,
        };
        let is_voter = members.iter().any(|it| it.id == config.id && it.role == Role::Voter);
        if last_reason.replace(reason.clone()).as_ref() != Some(&reason) && !is_voter {
            tracing::info!(id = %config.id, waiting_for = reason, "this master does not vote yet");
        }
        tokio::time::sleep(delay).await;
        delay = (delay * 2).min(DELAY_MAX);
    }
}

/// Takes the place of a member. Each step is safe to repeat.
async fn replace(client: &Client, change: ReplaceMember) -> Result<(), client::Error> {
    let members = client.call(routes::list_servers()).send().await?;
    // Two members cannot have one address, so on the same host the old one leaves first. It has an
    // even earlier id if the master to replace was configured but never started.
    let is_older = |id: u64| id == change.old || id < change.old.min(change.new);
    if let Some(old) = members.iter().find(|it| it.peer == change.peer && is_older(it.id)) {
        client.call(routes::remove_server(&MemberId { id: old.id })).send().await?;
    }
    if members.iter().any(|it| it.id == change.old && it.peer != change.peer) {
        // The only voter stays, because agents and clients learn the new address from it.
        if members.iter().any(|it| it.id != change.old && it.role == MemberRole::Voter) {
            client.call(routes::replace_server(&change)).send().await?;
        } else {
            tracing::warn!("once this master votes, run `holdfast server remove {}`", change.old);
        }
    }
    let ReplaceMember { new: id, peer, .. } = change;
    client.call(routes::add_server(&AddMember { id, peer })).send().await?;
    client.call(routes::promote_server(&MemberId { id })).send().await.map(drop)
}

fn client(join: &Join, config: &Config) -> Result<Client, ConfigError> {
    let tls = config.identities.public.as_ref().filter(|_| join.is_secure == Some(true));
    let login = join.credential.clone().map(|(principal, secret)| Credential { principal, secret });
    let deadline = join.addresses.iter().skip(1).map(|_| SEARCH_PER_MASTER).sum();
    let client = Client::new(join.masters(), login, tls)?;
    Ok(client.with_deadline(deadline).with_retry_delay(DELAY_INITIAL))
}
