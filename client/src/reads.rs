//! Shorthands for reads. Each fails if no leader answers or the caller is refused.

use std::time::{Duration, Instant};

use bytes::Bytes;
use reqwest::StatusCode;
use schema::released::*;
use schema::routes::Endpoint;
use serde::de::DeserializeOwned;

use crate::call::{Call, Reply};
use crate::error::Error;
use crate::leader::Client;
use crate::request::Request;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Required values by field, such as `("role", "db")`. [`schema::filters`] lists the fields.
pub type Filters<'a> = &'a [(&'a str, &'a str)];

impl Client {
    fn read<T>(&self, path: &str) -> Call<'_, T> {
        self.request(Request::get(path))
    }

    async fn lookup<T: DeserializeOwned>(&self, one: Endpoint<T>) -> Result<Option<T>, Error> {
        self.find(&one.path).await
    }

    async fn filter<T: DeserializeOwned>(
        &self,
        all: Endpoint<Vec<T>>,
        filters: Filters<'_>,
    ) -> Result<Vec<T>, Error> {
        self.list(&all.path, filters).await
    }

    /// Sends a request to the leader and decodes the response. An empty body counts as `{}`.
    pub async fn json<T: DeserializeOwned>(&self, request: Request) -> Result<T, Error> {
        Ok(Reply::decode(self.send(request).await?)?.value)
    }

    /// Reads any path.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        self.read(path).send().await
    }

    /// Like [`Self::get`], but returns `None` on 404.
    pub async fn find<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Error> {
        Ok(self.read::<T>(path).find().await?.map(|reply| reply.value))
    }

    /// Reads all pages of any list.
    pub async fn list<T: DeserializeOwned>(
        &self,
        path: &str,
        filters: Filters<'_>,
    ) -> Result<Vec<T>, Error> {
        Ok(self
            .read::<Vec<T>>(path)
            .map(|it| it.query(filters.iter().copied()))
            .pages()
            .await?
            .value)
    }

    /// Summarizes the cluster.
    pub async fn overview(&self) -> Result<Overview, Error> {
        self.call(routes::get_overview()).send().await
    }

    /// Reads the status of the first master that answers.
    pub async fn server(&self) -> Result<basic::Server, Error> {
        self.call(routes::get_server().returning()).send().await
    }

    /// Lists the certificates of the first master that answers.
    pub async fn certificates(&self) -> Result<Vec<Certificate>, Error> {
        self.call(routes::list_certificates()).send().await
    }

    /// Reads the leader's knowledge of faults.
    pub async fn diagnostics(&self) -> Result<Diagnostics, Error> {
        self.call(routes::get_diagnostics()).send().await
    }

    /// Lists the masters.
    pub async fn servers(&self) -> Result<Vec<Member>, Error> {
        self.call(routes::list_servers()).send().await
    }

    /// Reads the ACLs in force.
    pub async fn acls(&self) -> Result<ActiveAcls, Error> {
        self.call(routes::get_acls()).send().await
    }

    /// Verifies the audit log of the first master that answers.
    pub async fn verify_audit_log(&self) -> Result<Vec<VerifiedRange>, Error> {
        self.call(routes::verify_audit_log()).send().await
    }

    /// Lists agents.
    pub async fn agents(&self, filters: Filters<'_>) -> Result<Vec<Agent>, Error> {
        self.filter(routes::list_agents(), filters).await
    }

    /// Like [`Self::agents`], and says why an agent is not serving.
    pub async fn agents_with_absence(
        &self,
        filters: Filters<'_>,
    ) -> Result<Vec<WithAbsence<Agent>>, Error> {
        self.filter(routes::list_agents().returning(), filters).await
    }

    /// Like [`Self::agents_with_absence`], and adds each agent's attributes.
    pub async fn agents_with_attributes(
        &self,
        filters: Filters<'_>,
    ) -> Result<Vec<WithAttributes<WithAbsence<Agent>>>, Error> {
        self.filter(routes::list_agents().returning(), filters).await
    }

    /// Lists the agents that were marked gone.
    pub async fn gone_agents(&self, filters: Filters<'_>) -> Result<Vec<GoneAgent>, Error> {
        self.filter(routes::list_agents().flag(filters::GONE, true).returning(), filters).await
    }

    /// Lists reservations.
    pub async fn reservations(&self, filters: Filters<'_>) -> Result<Vec<Reservation>, Error> {
        self.filter(routes::list_reservations(), filters).await
    }

    /// Lists volumes.
    pub async fn volumes(&self, filters: Filters<'_>) -> Result<Vec<basic::Volume>, Error> {
        self.filter(routes::list_volumes().returning(), filters).await
    }

    /// Like [`Self::volumes`], and says why a volume's agent is not serving.
    pub async fn volumes_with_absence(
        &self,
        filters: Filters<'_>,
    ) -> Result<Vec<WithAbsence<Volume>>, Error> {
        self.filter(routes::list_volumes().returning(), filters).await
    }

    /// Like [`Self::volumes_with_absence`], and adds each volume's uid.
    pub async fn volumes_with_uid(
        &self,
        filters: Filters<'_>,
    ) -> Result<Vec<schema::WithUid<WithAbsence<Volume>>>, Error> {
        self.filter(routes::list_volumes().returning(), filters).await
    }

    /// Reads one volume with its copies, or a lost one, by its `uid` or its `role` and `id`.
    pub async fn volume_record(&self, name: Filters<'_>) -> Result<schema::VolumeRecord, Error> {
        self.call(schema::routes::get_volume_record().query(name.iter().copied())).send().await
    }

    /// Returns the reservations and volumes of one role, or of all, as input for [`Self::apply`].
    pub async fn export(&self, role: Option<&str>) -> Result<DesiredState, Error> {
        self.call(schema::routes::export_state().query(role.map(|it| ("role", it)))).send().await
    }

    /// Lists operations.
    pub async fn operations(&self, filters: Filters<'_>) -> Result<Vec<OperationStatus>, Error> {
        self.filter(routes::list_operations(), filters).await
    }

    /// Lists moves.
    pub async fn moves(&self, filters: Filters<'_>) -> Result<Vec<MoveStatus>, Error> {
        self.filter(routes::list_moves(), filters).await
    }

    /// Lists complete backups, oldest first.
    pub async fn backups(&self, filters: Filters<'_>) -> Result<Vec<Backup>, Error> {
        self.filter(routes::list_backups(), filters).await
    }

    /// Looks up one backup, restore or recovery job.
    pub async fn backup_job(&self, id: u64) -> Result<Option<BackupJob>, Error> {
        self.lookup(routes::get_backup_job(id)).await
    }

    /// Lists purges.
    pub async fn purges(&self, filters: Filters<'_>) -> Result<Vec<PurgeStatus>, Error> {
        self.filter(routes::list_purges(), filters).await
    }

    /// Lists the elections that the first master that answers has seen, newest first.
    pub async fn elections(&self) -> Result<Vec<Election>, Error> {
        self.call(routes::list_elections()).send().await
    }

    /// Returns one page of summaries. The parameters are fields, `q`, `sort`, `limit` and others.
    pub async fn search(
        &self,
        kind: SearchKind,
        parameters: Filters<'_>,
    ) -> Result<SearchPage, Error> {
        self.call(routes::search(kind).query(parameters.iter().copied())).send().await
    }

    /// Lists secrets, without their values.
    pub async fn secrets(&self) -> Result<Vec<SecretStatus>, Error> {
        self.call(routes::list_secrets()).send().await
    }

    /// Lists services.
    pub async fn services(&self) -> Result<Vec<basic::ServiceStatus>, Error> {
        Ok(self
            .call(routes::list_services().returning::<basic::ServiceList>())
            .send()
            .await?
            .services)
    }

    /// Looks up one agent.
    pub async fn agent(&self, id: &str) -> Result<Option<Agent>, Error> {
        self.lookup(routes::get_agent(id)).await
    }

    /// Looks up one operation.
    pub async fn operation(&self, id: &str) -> Result<Option<OperationStatus>, Error> {
        self.lookup(routes::get_operation(id)).await
    }

    /// Looks up one transaction.
    pub async fn transaction(&self, id: &str) -> Result<Option<TransactionStatus>, Error> {
        self.lookup(routes::get_transaction(id)).await
    }

    /// Waits until a transaction has finished or failed on its agents, and returns its status. If
    /// `timeout` passes first, the state is still `Committed`.
    pub async fn wait_for_transaction(
        &self,
        id: &str,
        timeout: Duration,
    ) -> Result<TransactionStatus, Error> {
        let begin = Instant::now();
        loop {
            let status = self.call(routes::get_transaction(id)).send().await?;
            if status.state != TransactionState::Committed || begin.elapsed() >= timeout {
                return Ok(status);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Looks up one service.
    pub async fn service(&self, name: &str) -> Result<Option<basic::ServiceStatus>, Error> {
        self.lookup(routes::get_service(name).returning()).await
    }

    /// Lists the last definitions of a service, oldest first.
    pub async fn service_history(&self, name: &str) -> Result<Vec<ServiceVersion>, Error> {
        Ok(self.call(routes::get_service_history(name)).send().await?.versions)
    }

    /// Lists the recent events of a service, oldest first.
    pub async fn service_events(&self, name: &str) -> Result<Vec<ServiceEvent>, Error> {
        Ok(self.call(routes::get_service_events(name)).send().await?.events)
    }

    /// Lists the usage of the instances of one service, or of all. Earlier releases have none.
    pub async fn service_usage(&self, name: Option<&str>) -> Result<Vec<InstanceUsage>, Error> {
        let usage = routes::get_service_usage().query(name.map(|name| ("service", name)));
        match self.lookup(usage).await {
            // They take an unknown path below `/api/v1` for the operator API, which needs a POST.
            Err(Error::Refused(it)) if it.status == StatusCode::METHOD_NOT_ALLOWED => {
                Ok(Vec::new())
            }
            found => Ok(found?.unwrap_or_default().instances),
        }
    }

    /// Looks up one move.
    pub async fn move_status(&self, id: u64) -> Result<Option<MoveStatus>, Error> {
        self.lookup(routes::get_move(id)).await
    }

    /// Lists the latest drain of each agent.
    pub async fn drains(&self) -> Result<Vec<DrainStatus>, Error> {
        Ok(self.call(routes::list_drains()).send().await?.drains)
    }

    /// Looks up the latest drain of an agent.
    pub async fn drain_status(&self, agent_id: &str) -> Result<Option<DrainStatus>, Error> {
        self.lookup(routes::get_drain(agent_id)).await
    }

    /// Looks up one purge.
    pub async fn purge_status(&self, id: u64) -> Result<Option<PurgeStatus>, Error> {
        self.lookup(routes::get_purge(id)).await
    }

    /// Returns whether the ACLs allow the caller an action, on one object or on any.
    pub async fn may(&self, action: &str, object: Option<&str>) -> Result<bool, Error> {
        let check = routes::check_permission().query([("action", action)]);
        Ok(self.call(check.query(object.map(|it| ("object", it)))).send().await?.allowed)
    }

    /// Reads the audit records after a log index, or else the latest.
    pub async fn audit(&self, after: Option<u64>, limit: usize) -> Result<Vec<AuditRecord>, Error> {
        let latest = routes::list_audit_records().query([("limit", &*limit.to_string())]);
        let after = after.map(|index| index.to_string());
        self.call(latest.query(after.as_deref().map(|it| ("after", it)))).send().await
    }

    /// Finds out why operations would fail, or why a framework gets no offers.
    pub async fn explain(&self, explain: Explain) -> Result<Vec<Finding>, Error> {
        let request = Request::from(routes::operator_call(&OperatorCall::Explain { explain }));
        Ok(self.json::<ExplainResponse>(request.read_only()).await?.explain.findings)
    }

    /// Downloads a backup within an hour.
    pub async fn snapshot(&self) -> Result<Bytes, Error> {
        Ok(self.send(routes::get_snapshot().into()).await?.body)
    }
}
