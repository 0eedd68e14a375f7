//! The agent's side of `holdfast/principals.proto`. The principals and the unsent audit records are
//! kept in a file, so that logs and exec work without a leader, also after a restart.
//!
//! The file also has the last 1,000 revocations, from which restored masters learn of those since
//! their backup. After the agent restarts, a team can read the logs of earlier tasks only while
//! their service still runs on this agent.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use agent_protocol::account::Accounts;
use agent_protocol::rotated::AcceptedSecrets;
use agent_protocol::settings::Applied;
use edge::auth::Principals;
use proto::holdfast::agent::access_report::Exec;
use proto::holdfast::agent::principal_service_client::PrincipalServiceClient;
use proto::holdfast::agent::{AccessReport, PrincipalsRequest};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tonic::{Code, Request, Status};
use tracing::{debug, warn};

use crate::secrets::Link;

const FILE: &str = "meta/principals.json";
/// Maximum number of unsent audit records. Further ones are only counted.
const EXECS_MAX: usize = 1_024;
/// Maximum number of records in one report.
const BATCH_MAX: usize = 64;
/// Maximum number of entries of the credentials file that the leader compares with its own.
const FINGERPRINTS_MAX: usize = 64;
/// The minimum time between reports, so that clients cannot flood the masters' log.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A request to run a command in a task.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ExecRecord {
    pub(crate) unix_nanos: u64,
    pub(crate) principal: Option<String>,
    pub(crate) source: String,
    pub(crate) description: String,
    pub(crate) is_refused: bool,
}

/// The content of the file.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Stored {
    accounts: Accounts,
    /// The masters' rules on who may run as which user.
    #[serde(default)]
    run_rules: String,
    /// The revoked secrets that the masters' accounts still have.
    lost_revocations: Vec<String>,
    execs: Vec<ExecRecord>,
    omitted: u64,
}

impl Stored {
    /// Takes the masters' accounts, but keeps the revocations and rotations that a restore has made
    /// them lose.
    fn update(&mut self, new: Accounts) {
        let old = std::mem::replace(&mut self.accounts, new);
        self.accounts.rotated.merge(&old.rotated);
        // The masters' entries go last, so that the oldest are dropped when the list is full.
        let theirs = std::mem::replace(&mut self.accounts.revoked, old.revoked.clone());
        self.lost_revocations = old.revoked;
        self.lost_revocations
            .retain(|it| !theirs.contains(it) && self.accounts.revoke(it).is_some());
        let missing: Vec<_> =
            theirs.iter().filter(|it| !self.accounts.revoked.contains(it)).collect();
        for digest in missing {
            self.accounts.revoke(digest);
        }
    }

    fn publish(&self, principals: &Principals) {
        principals.replace_run_rules(&self.run_rules);
        principals.replace(&Arc::new(self.accounts.clone()));
    }

    fn report(&self) -> AccessReport {
        let execs = self.execs.iter().take(BATCH_MAX).cloned().map(|record| {
            let ExecRecord { unix_nanos, principal, source, description, is_refused } = record;
            Exec { unix_nanos, principal, source, description, is_refused }
        });
        let revoked = self.lost_revocations.clone();
        AccessReport { revoked, execs: execs.collect(), omitted: self.omitted }
    }

    fn acknowledge(&mut self, report: &AccessReport) {
        self.lost_revocations.retain(|it| !report.revoked.contains(it));
        self.execs.drain(..report.execs.len().min(self.execs.len()));
        self.omitted = self.omitted.saturating_sub(report.omitted);
    }
}

/// Keeps the principals of the HTTP server up to date.
#[derive(Debug)]
pub(crate) struct PrincipalSync {
    principals: Principals,
    stored: watch::Sender<Stored>,
    /// The agent's shared settings as JSON, which each session reports.
    settings: String,
    /// Locked during a write.
    file: parking_lot::Mutex<PathBuf>,
}

impl PrincipalSync {
    /// Loads the file. Without a usable one, no account is accepted until a leader sends them.
    pub(crate) fn open(
        work_dir: &Path,
        principals: &Principals,
        applied: Option<&Applied>,
    ) -> Arc<Self> {
        let file = work_dir.join(FILE);
        let stored: Stored =
            serde_json::from_slice(&fs::read(&file).unwrap_or_default()).unwrap_or_default();
        stored.publish(principals);
        let (principals, stored) = (principals.clone(), watch::Sender::new(stored));
        let settings = applied.map(|it| serde_json::json!(it).to_string()).unwrap_or_default();
        Arc::new(Self { principals, stored, settings, file: file.into() })
    }

    /// Queues a record for the audit log.
    pub(crate) async fn record(self: &Arc<Self>, record: ExecRecord) {
        // Anyone can cause refusals, so they must leave room for the commands that ran.
        let limit = if record.is_refused { EXECS_MAX / 2 } else { EXECS_MAX };
        self.stored.send_modify(|stored| {
            if stored.execs.len() < limit {
                stored.execs.push(record);
            } else {
                stored.omitted = stored.omitted.saturating_add(1);
            }
        });
        self.save().await;
    }

    async fn save(self: &Arc<Self>) {
        let this = Arc::clone(self);
        let write = move || -> io::Result<()> {
            let file = this.file.lock();
            let bytes = serde_json::to_vec(&*this.stored.borrow())?;
            // The old file could bring a revoked secret back at the next start.
            durable::write(&*file, bytes, 0o600).inspect_err(|_| drop(fs::remove_file(&*file)))
        };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
            warn!(%error, "cannot store the principals and audit records");
        }
    }

    /// Exchanges updates on the connection of a session, with which it must be dropped. The
    /// session's fence has shown that this master is the leader.
    pub(super) async fn follow(self: Arc<Self>, link: Link) {
        tokio::join!(repeat(|| self.watch(&link)), repeat(|| self.report(&link)));
    }

    fn accepted_secrets(&self) -> AcceptedSecrets {
        let (file, stored) = (self.principals.file(), self.stored.borrow());
        let versions =
            stored.accounts.rotated.0.iter().map(|(name, it)| (name.clone(), it.version));
        let in_file = file.names().filter_map(|it| Some((it.clone(), file.fingerprint(it)?)));
        AcceptedSecrets {
            versions: versions.collect(),
            in_file: in_file.take(FINGERPRINTS_MAX).collect(),
        }
    }

    /// Follows the leader's changes. Returns after a rotation, so that the next call reports it.
    async fn watch(self: &Arc<Self>, link: &Link) -> Result<(), Status> {
        let version = self.stored.borrow().accounts.version;
        let run_rules = self.stored.borrow().run_rules.clone();
        let (settings, reported) = (self.settings.clone(), self.accepted_secrets());
        let secrets = serde_json::json!(reported).to_string();
        let mut request = Request::new(PrincipalsRequest { version, run_rules, settings, secrets });
        link.add_token(&mut request);
        let mut client = PrincipalServiceClient::new(link.channel.clone());
        let mut updates = client.watch(request).await?.into_inner();
        while let Some(update) = updates.message().await? {
            let accounts = serde_json::from_str(&update.accounts).unwrap_or_else(|error| {
                warn!(%error, "cannot read the masters' principals; refusing all of them");
                Accounts::default()
            });
            self.stored.send_modify(|stored| {
                stored.update(accounts);
                stored.run_rules = update.run_rules;
                stored.publish(&self.principals);
            });
            self.save().await;
            if self.accepted_secrets() != reported {
                break;
            }
        }
        Ok(())
    }

    /// Sends the next report. If its response is lost, the audit log gets its records twice.
    async fn report(self: &Arc<Self>, link: &Link) -> Result<(), Status> {
        let mut changes = self.stored.subscribe();
        let is_due = |it: &Stored| it.report() != AccessReport::default();
        let report = changes.wait_for(is_due).await.map(|it| it.report()).unwrap_or_default();
        let mut request = Request::new(report.clone());
        link.add_token(&mut request);
        PrincipalServiceClient::new(link.channel.clone()).report(request).await?;
        self.stored.send_modify(|stored| stored.acknowledge(&report));
        self.save().await;
        Ok(())
    }
}

/// Repeats a call, unless the master is of an earlier release.
async fn repeat<F: Future<Output = Result<(), Status>>>(call: impl Fn() -> F) {
    loop {
        let delay = match call().await {
            Ok(()) => REPORT_INTERVAL,
            Err(status) if status.code() == Code::Unimplemented => return,
            Err(status) => {
                debug!(%status, "cannot exchange principals and audit records with the leader");
                RETRY_DELAY
            }
        };
        tokio::time::sleep(delay).await;
    }
}

#[cfg(test)]
mod tests {
    use agent_protocol::account::{Account, Rights};
    use agent_protocol::rotated::RotatedSecret;
    use resources::types::id::Principal;

    use super::*;

    #[tokio::test]
    async fn revocations_and_records_survive_a_restart_and_restored_masters() {
        let (name, digest) = (Principal::new("ann"), Some("d1".to_owned()));
        let account = Account {
            rights: Rights::Admin,
            digest,
            updated_at: Default::default(),
            is_restored: true,
            more_roles: [].into(),
            file_secret: None,
        };
        let backup = Accounts { by_name: [(name.clone(), account)].into(), ..Accounts::default() };
        let mut later = backup.clone();
        later.revoke("d1");
        let secret = RotatedSecret { version: 1, digest: "d2".to_owned() };
        later.rotated.0.insert(Principal::new("operator"), secret);
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("meta")).unwrap();
        let sync = PrincipalSync::open(dir.path(), &Principals::default(), None);
        sync.stored.send_modify(|it| it.update(later.clone()));
        let (source, description) = Default::default();
        sync.record(ExecRecord {
            unix_nanos: 7,
            principal: None,
            source,
            description,
            is_refused: false,
        })
        .await;

        let principals = Principals::default();
        let mut stored = PrincipalSync::open(dir.path(), &principals, None)
            .stored
            .send_replace(Stored::default());
        assert_eq!(*principals.accounts(), later);
        stored.update(backup);
        assert_eq!(stored.accounts.by_name[&name].digest, None);
        assert_eq!(stored.accounts.rotated, later.rotated);
        let report = stored.report();
        assert_eq!((report.revoked.concat(), report.execs[0].unix_nanos), ("d1".to_owned(), 7));
        stored.acknowledge(&report);
        assert_eq!(stored.report(), AccessReport::default());
    }
}
