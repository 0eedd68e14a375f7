//! The cluster under test: its addresses, credentials and local process ids. Unmeasured setup calls
//! go through here.

use std::path::PathBuf;
use std::time::Duration;

use chaos::client::{credential_of_master, trusted_file};
use chaos::cluster::{Cluster, Member};
use client::{Client, Credential, Request};
use serde_json::Value;

use super::connection::Identity;
use crate::cli::Output;

/// The default master address.
const MASTER_DEFAULT: &str = "127.0.0.1:5050";
/// Timeout of a setup call, including retries.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);

/// Flags that select the cluster under test.
#[derive(Debug, clap::Args)]
pub(super) struct Target {
    /// Public addresses of the masters, separated by commas [default: 127.0.0.1:5050]
    #[arg(long, value_name = "H:P,…", value_delimiter = ',')]
    master: Vec<String>,
    /// Directory of a `holdfast dev` cluster; gives the masters' addresses and enables CPU
    /// measurement
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Principal to authenticate as
    #[arg(long, value_name = "NAME")]
    principal: Option<String>,
    /// Secret of the principal
    #[arg(long, value_name = "TEXT", requires = "principal")]
    secret: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value = "table")]
    pub(super) output: Output,
}

/// The API of the cluster under test.
pub(super) struct ClusterApi {
    /// The client for unmeasured calls.
    pub(super) client: Client,
    /// Public addresses of all masters that are known.
    pub(super) masters: Vec<String>,
    /// Process ids of all masters; empty when they run elsewhere.
    pub(super) pids: Vec<u32>,
    /// The caller's credentials.
    pub(super) identity: Identity,
    /// The principal recorded in reservations.
    pub(super) principal: Option<String>,
}

impl Target {
    /// Resolves the flags to the cluster's API.
    pub(super) fn api(&self) -> Result<ClusterApi, String> {
        ClusterApi::new(self.cluster()?.as_ref(), self)
    }

    /// Opens the local cluster, if `--dir` is given.
    pub(super) fn cluster(&self) -> Result<Option<Cluster>, String> {
        let open = |dir| {
            let dir = std::path::absolute(dir).map_err(|error| error.to_string())?;
            Cluster::open(&dir).map_err(|error| format!("{error:#}"))
        };
        self.dir.as_ref().map(open).transpose()
    }
}

impl ClusterApi {
    /// Combines the flags with the local cluster's configuration.
    pub(super) fn new(cluster: Option<&Cluster>, target: &Target) -> Result<Self, String> {
        let given = match (&target.principal, &target.secret) {
            (Some(principal), Some(secret)) => {
                let (principal, secret) = (principal.clone(), secret.clone());
                Some(Credential { principal, secret })
            }
            _ => None,
        };
        let credential = match (given, cluster) {
            (None, Some(cluster)) => credential_of_master(cluster.argv(Member::Master(0)))
                .map_err(|error| format!("{error:#}"))?,
            (given, _) => given,
        };
        if cluster.is_some_and(|c| trusted_file(c.argv(Member::Master(0))).is_some()) {
            return Err("the cluster uses TLS, which benchmarks do not support".to_owned());
        }
        let masters = match cluster {
            Some(cluster) if target.master.is_empty() => cluster.masters(),
            _ if target.master.is_empty() => vec![MASTER_DEFAULT.to_owned()],
            _ => target.master.clone(),
        };
        let is_master = |member: &Member| matches!(member, Member::Master(_));
        let pids = cluster.map(|cluster| {
            let masters = cluster.members().filter(is_master);
            masters.map(|member| cluster.pid(member)).collect()
        });
        let authorization = credential.as_ref().map(Credential::header);
        let client = Client::new(&masters, credential.clone(), None);
        let client = client.map_err(|error| format!("--master {error}"))?;
        let principal = credential.map(|credential| credential.principal);
        Ok(Self {
            masters: client.masters().to_vec(),
            client: client.with_deadline(RETRY_TIMEOUT),
            pids: pids.unwrap_or_default(),
            identity: Identity { authorization },
            principal: principal.or_else(|| target.principal.clone()),
        })
    }

    /// Returns the leader's address.
    pub(super) async fn leader(&self) -> Result<String, String> {
        self.client.servers().await.map_err(|error| error.to_string())?;
        self.client.leader().ok_or_else(|| "no leader".to_owned())
    }

    /// POSTs `body` to the leader with a random idempotency key, so that retries are safe.
    pub(super) async fn post(&self, path: &str, body: &Value) -> Result<(), String> {
        self.post_keyed(path, &format!("bench-{:032x}", rand::random::<u128>()), body).await
    }

    /// Like `post`, with the caller's key.
    pub(super) async fn post_keyed(
        &self,
        path: &str,
        key: &str,
        body: &Value,
    ) -> Result<(), String> {
        let sent = self.client.send(Request::post(path, body).key(key)).await;
        sent.map(drop).map_err(|error| format!("{path}: {error}"))
    }

    /// Ids of `count` agents that are connected, and the leader's address.
    pub(super) async fn agents(&self, count: usize) -> Result<(Vec<String>, String), String> {
        let agents = self.client.agents(&[("connected", "true")]).await;
        let ids = agents.map_err(|error| error.to_string())?.into_iter().map(|agent| agent.id);
        let ids: Vec<String> = ids.take(count).collect();
        match ids.len() {
            enough if enough == count => Ok((ids, self.leader().await?)),
            found => Err(format!("{count} agents are needed, and {found} are connected")),
        }
    }
}
