//! A PostgreSQL service under continuous writes, for drills that must lose no committed row. It is
//! the service of `service.yaml`, and needs PostgreSQL on this machine.
//!
//! - `psql.rs`: queries, and the client that writes the rows
//! - `names.rs`: lookups of the instance's name

mod names;
mod psql;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use client::schema::{
    InstanceStatus, Operation, ServiceState, ServiceStatus, TransactionRequest, Volume,
};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use self::psql::{Ledger, Psql};
use super::fixture::{DEADLINE, Fixture};
use super::outcome::Round;
use crate::client::{Outcome, wait};
use crate::cluster::process;
use crate::report::record::invariant::Invariant;

const SERVICE: &str = include_str!("service.yaml");

/// The size of the volume in the first version of the definition.
pub(super) const VOLUME_MIB: usize = 1024;

/// A service with one instance, and the client that writes to it.
pub(super) struct Database {
    name: String,
    psql: Psql,
    ledger: Arc<Mutex<Ledger>>,
    writer: Option<JoinHandle<()>>,
    /// Number of rows that were committed at the last check.
    verified: usize,
}

impl Database {
    /// Starts the service and the writer. Returns `None`, and records the skip in the fixture, if
    /// PostgreSQL is not installed.
    pub(super) async fn create(fixture: &mut Fixture) -> anyhow::Result<Option<Self>> {
        let Some(mut database) = Self::find(fixture) else { return Ok(None) };
        if let Err(error) = database.start(fixture).await {
            return Err(match database.delete(fixture).await {
                Ok(()) => error,
                Err(left) => error.context(format!("{} is left ({left:#})", database.name)),
            });
        }
        Ok(Some(database))
    }

    /// Like [`Self::create`], but starts nothing.
    pub(super) fn find(fixture: &mut Fixture) -> Option<Self> {
        let Some(psql) = Psql::find() else {
            let reason = "all rounds: no server in /usr/lib/postgresql; install postgresql";
            fixture.skipped.push(reason.to_owned());
            return None;
        };
        let name = format!("drill-{}pg", fixture.run_prefix);
        Some(Self { name, psql, ledger: Arc::default(), writer: None, verified: 0 })
    }

    /// Returns the `env` of a definition other than `service.yaml`.
    pub(super) fn environment(&self) -> serde_json::Value {
        serde_json::json!({"PGBIN": self.psql.folder, "PGPASSWORD": self.psql.password})
    }

    /// Makes the writer find the instance through these DNS servers instead of the masters.
    pub(super) fn connect_by_name(&mut self, servers: Vec<SocketAddr>, port: u16) {
        self.psql.by_name = Some((servers, port));
    }

    async fn start(&mut self, fixture: &Fixture) -> anyhow::Result<()> {
        self.apply(fixture, 0).await?;
        self.start_writing(fixture).await
    }

    /// Creates the table and starts the writer, once the applied service is ready.
    pub(super) async fn start_writing(&mut self, fixture: &Fixture) -> anyhow::Result<()> {
        self.ready(fixture).await?;
        self.query(fixture, "CREATE TABLE drill (id bigint PRIMARY KEY)").await?;
        let (api, ledger) = (fixture.api()?, Arc::clone(&self.ledger));
        let writer = self.psql.clone().write_rows(api, self.name.clone(), ledger);
        self.writer = Some(tokio::spawn(writer));
        self.wait_for_commits(1).await
    }

    /// Returns the name of the service. Its instance is `<name>-0`, and its volume `<name>-0-data`.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Applies the definition. Each `version` has 1 MiB more memory and volume than the one before.
    pub(super) async fn apply(&self, fixture: &Fixture, version: usize) -> anyhow::Result<()> {
        let mut text = SERVICE.to_owned();
        for (old, new) in [
            ("name: postgres", format!("name: {}", self.name)),
            ("role: db", "role: drill".to_owned()),
            ("change-me", self.psql.password.clone()),
            ("mem: 512MiB", format!("mem: {}MiB", 512 + version)),
            ("size: 1GiB", format!("size: {}MiB", VOLUME_MIB + version)),
        ] {
            ensure!(text.contains(old), "service.yaml has no '{old}'");
            text = text.replace(old, &new);
        }
        fixture.api()?.apply_service_file(&text).send().await?;
        fixture.record.record_outcome(&Outcome::Accepted);
        Ok(())
    }

    /// Waits until the service's state and instance satisfy `condition`, and returns the instance.
    pub(super) async fn wait_until(
        &self,
        fixture: &Fixture,
        description: &str,
        condition: impl Fn(ServiceState, &InstanceStatus) -> bool,
    ) -> anyhow::Result<InstanceStatus> {
        let api = fixture.api()?;
        wait::until(description, DEADLINE, async || {
            let service = api.service(&self.name).await.map_err(|error| error.to_string())?;
            let ServiceStatus { state, instances, .. } = service.ok_or("it does not exist")?;
            let found = instances.first().filter(|it| condition(state, it)).cloned();
            found.ok_or_else(|| format!("it is {state:?}: {instances:?}"))
        })
        .await
    }

    /// Returns the instance as the leader shows it.
    pub(super) async fn instance(&self, fixture: &Fixture) -> anyhow::Result<InstanceStatus> {
        self.wait_until(fixture, "the service is listed", |_, _| true).await
    }

    /// Waits until the instance is up to date and healthy, and returns it.
    pub(super) async fn ready(&self, fixture: &Fixture) -> anyhow::Result<InstanceStatus> {
        self.wait_until(fixture, "the service is ready", |state, _| state == ServiceState::Ready)
            .await
    }

    /// Waits until `count` more rows are committed.
    pub(super) async fn wait_for_commits(&self, count: usize) -> anyhow::Result<()> {
        let wanted = self.ledger.lock().committed.len() + count;
        wait::until("rows are committed", DEADLINE, async || {
            let ledger = self.ledger.lock();
            if ledger.committed.len() >= wanted { Ok(()) } else { Err(ledger.last_error.clone()) }
        })
        .await
    }

    async fn query(&self, fixture: &Fixture, sql: &str) -> anyhow::Result<String> {
        self.psql.query(&self.instance(fixture).await?, sql).await
    }

    /// Returns the process id of the server.
    pub(super) async fn server_pid(&self, fixture: &Fixture) -> anyhow::Result<u32> {
        let instance = self.instance(fixture).await?;
        let file = self.psql.query(&instance, "SELECT pg_read_file('postmaster.pid')").await?;
        let pid = file.lines().next().unwrap_or_default().parse().context("postmaster.pid")?;
        // In another PID namespace, the number would name an unrelated process here.
        let is_server = process::arguments(pid).contains(&instance.ports["main"].to_string());
        ensure!(is_server, "process {pid} is not the server of {}", self.name);
        Ok(pid)
    }

    /// Checks that the table has every committed row, and none that was never sent.
    pub(super) async fn verify(&mut self, fixture: &Fixture) -> anyhow::Result<Round> {
        // The writer continues, so the lower bound is read before the query and the upper after it.
        let committed = self.ledger.lock().committed.clone();
        let rows = self.query(fixture, "SELECT id FROM drill").await?;
        let rows: BTreeSet<u64> = rows.lines().map(str::parse).collect::<Result<_, _>>()?;
        let violations = compare(&committed, self.ledger.lock().sent, &rows);
        fixture.record.record_checks(Invariant::NoLostWrites, committed.len(), &violations);
        let accepted = committed.len() - std::mem::replace(&mut self.verified, committed.len());
        let finished =
            committed[committed.len() - accepted..].iter().filter(|id| rows.contains(id));
        let finished = finished.count();
        Ok(Round { accepted, finished, volumes: 1, violations, ..Round::default() })
    }

    /// Stops expecting the rows that were acknowledged after a Unix time. The server must be down.
    pub(super) async fn give_up_rows_after(&self, time: f64) -> anyhow::Result<()> {
        // A new error shows that the writer has recorded its last acknowledgement.
        self.ledger.lock().last_error.clear();
        wait::until("the writer is disconnected", DEADLINE, async || {
            if self.ledger.lock().last_error.is_empty() { Err("it writes".into()) } else { Ok(()) }
        })
        .await?;
        let mut ledger = self.ledger.lock();
        let kept = ledger.committed_at.partition_point(|at| *at < time);
        ledger.committed.truncate(kept);
        ledger.committed_at.truncate(kept);
        Ok(())
    }

    /// Reports damaged tables and indexes, and whether the writer has reached an empty database.
    pub(super) async fn check_integrity(&self, fixture: &Fixture) -> anyhow::Result<Vec<String>> {
        let damage = self.psql.amcheck(&self.instance(fixture).await?).await?;
        let was_empty = self.ledger.lock().saw_empty_database;
        Ok(damage.into_iter().chain(was_empty.then(|| "an empty database served".into())).collect())
    }

    /// Stops the writer, and deletes the service with its volume.
    pub(super) async fn delete(&mut self, fixture: &Fixture) -> anyhow::Result<()> {
        self.writer.take().inspect(JoinHandle::abort);
        let api = fixture.api()?;
        api.delete_service(&self.name).delete_volumes().send().await?;
        wait::until("the service is deleted", DEADLINE, async || {
            let service = api.service(&self.name).await.map_err(|error| error.to_string())?;
            service.map_or(Ok(()), |service| Err(format!("{:?}", service.instances)))
        })
        .await?;
        // In the trash, the volume would hold its disk for a day.
        wait::until("the volume is destroyed", DEADLINE, async || {
            let volumes = self.volumes(fixture).await.map_err(|error| format!("{error:#}"))?;
            let Some(volume) = volumes.first() else { return Ok(()) };
            let destroy = [Operation::destroy([volume.resource.clone()])];
            let call = TransactionRequest::default().on(&volume.agent_id, destroy);
            let sent = api.apply_transaction(&call).send().await;
            Err(format!("{} remains: {sent:?}", volume.id))
        })
        .await
    }

    /// Lists the service's volumes on all agents, including those in the trash.
    pub(super) async fn volumes(&self, fixture: &Fixture) -> anyhow::Result<Vec<Volume>> {
        let mut volumes = fixture.api()?.volumes(&[]).await?;
        volumes.retain(|volume| volume.id.starts_with(&self.name));
        Ok(volumes)
    }
}

/// Compares the table with the ids that were committed. The ids from 1 to `sent` were attempted.
fn compare(committed: &[u64], sent: u64, rows: &BTreeSet<u64>) -> Vec<String> {
    let lost: Vec<&u64> = committed.iter().filter(|id| !rows.contains(id)).collect();
    let lost = lost.first().map(|id| format!("{} committed rows are lost, first {id}", lost.len()));
    let unknown = rows.last().filter(|id| **id > sent);
    lost.into_iter().chain(unknown.map(|id| format!("row {id} was never written"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rows_with_unknown_outcome_may_be_missing() {
        assert_eq!(compare(&[1, 3], 4, &[1, 3].into()), [""; 0]);
        assert_eq!(compare(&[1, 3], 4, &[1, 2, 3, 4].into()), [""; 0]);
        assert_eq!(compare(&[1, 3], 4, &[1, 2].into()), ["1 committed rows are lost, first 3"]);
        assert_eq!(compare(&[1], 1, &[1, 2].into()), ["row 2 was never written"]);
    }
}
