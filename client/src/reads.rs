//! The typed reads. Each fails with an [`Error`] if no leader answers or the caller is refused.

use std::time::Duration;

use bytes::Bytes;
use reqwest::StatusCode;
use schema::*;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::error::Error;
use crate::leader::Client;
use crate::request::{Request, encode, query};

/// Entries per page, which bounds the size of each response.
const PAGE_SIZE: &str = "10000";

/// Required values by field, such as `("role", "db")`. [`schema::filters`] lists the fields.
pub type Filters<'a> = &'a [(&'a str, &'a str)];

impl Client {
    fn read_request(&self, path: &str) -> Request {
        Request::get(path).query(self.allows_stale.then_some(("consistency", "stale")))
    }

    /// Sends a request to the leader and decodes the response. An empty body counts as `{}`.
    pub async fn json<T: DeserializeOwned>(&self, request: Request) -> Result<T, Error> {
        let body = self.send(request).await?.body;
        Ok(serde_json::from_slice(if body.is_empty() { b"{}".as_slice() } else { &body[..] })?)
    }

    /// Reads any path.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        self.json(self.read_request(path)).await
    }

    /// Like [`Self::get`], but returns `None` on 404.
    pub async fn find<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Error> {
        match self.get(path).await {
            Err(Error::Refused(response)) if response.status == StatusCode::NOT_FOUND => Ok(None),
            result => result.map(Some),
        }
    }

    /// Reads all pages of any list.
    pub async fn list<T: DeserializeOwned>(
        &self,
        path: &str,
        filters: Filters<'_>,
    ) -> Result<Vec<T>, Error> {
        let first = self.read_request(path).query(filters.iter().copied());
        let (mut next, mut entries) = (Some(first.query([("limit", PAGE_SIZE)])), Vec::new());
        while let Some(request) = next {
            let response = self.send(request).await?;
            entries.extend(serde_json::from_slice::<Vec<T>>(&response.body)?);
            next = response.next_page().map(Request::get);
        }
        Ok(entries)
    }

    /// Summarizes the cluster.
    pub async fn overview(&self) -> Result<Overview, Error> {
        self.get("/api/v1/overview").await
    }

    /// Reads the status of the first master that answers.
    pub async fn server(&self) -> Result<Server, Error> {
        self.get("/api/v1/server").await
    }

    /// Lists the certificates of the first master that answers.
    pub async fn certificates(&self) -> Result<Vec<Certificate>, Error> {
        self.get("/api/v1/certificates").await
    }

    /// Reads the leader's knowledge of faults.
    pub async fn diagnostics(&self) -> Result<Diagnostics, Error> {
        self.get("/api/v1/diagnostics").await
    }

    /// Lists the masters.
    pub async fn servers(&self) -> Result<Vec<Member>, Error> {
        self.get("/api/v1/servers").await
    }

    /// Reads the ACLs in force.
    pub async fn acls(&self) -> Result<ActiveAcls, Error> {
        self.get("/api/v1/acls").await
    }

    /// Verifies the audit log of the first master that answers.
    pub async fn verify_audit_log(&self) -> Result<Vec<VerifiedRange>, Error> {
        self.get("/api/v1/audit/verify").await
    }

    /// Lists agents.
    pub async fn agents(&self, filters: Filters<'_>) -> Result<Vec<Agent>, Error> {
        self.list("/api/v1/agents", filters).await
    }

    /// Lists the agents that were marked gone.
    pub async fn gone_agents(&self, filters: Filters<'_>) -> Result<Vec<GoneAgent>, Error> {
        self.list("/api/v1/agents?gone=true", filters).await
    }

    /// Lists reservations.
    pub async fn reservations(&self, filters: Filters<'_>) -> Result<Vec<Reservation>, Error> {
        self.list("/api/v1/reservations", filters).await
    }

    /// Lists volumes.
    pub async fn volumes(&self, filters: Filters<'_>) -> Result<Vec<Volume>, Error> {
        self.list("/api/v1/volumes", filters).await
    }

    /// Lists operations.
    pub async fn operations(&self, filters: Filters<'_>) -> Result<Vec<OperationStatus>, Error> {
        self.list("/api/v1/operations", filters).await
    }

    /// Lists moves.
    pub async fn moves(&self, filters: Filters<'_>) -> Result<Vec<MoveStatus>, Error> {
        self.list("/api/v1/moves", filters).await
    }

    /// Lists purges.
    pub async fn purges(&self, filters: Filters<'_>) -> Result<Vec<PurgeStatus>, Error> {
        self.list("/api/v1/purges", filters).await
    }

    /// Lists the elections that the first master that answers has seen, newest first.
    pub async fn elections(&self) -> Result<Vec<Election>, Error> {
        self.get("/api/v1/elections").await
    }

    /// Returns one page of summaries. The parameters are fields, `q`, `sort`, `limit` and others.
    pub async fn search(
        &self,
        kind: SearchKind,
        parameters: Filters<'_>,
    ) -> Result<SearchPage, Error> {
        let path = format!("/api/v1/search/{}", kind.as_str());
        self.get(&query(&path, parameters.iter().copied())).await
    }

    /// Lists services.
    pub async fn services(&self) -> Result<Vec<ServiceStatus>, Error> {
        Ok(self.get::<ServiceList>("/api/v1/services").await?.services)
    }

    /// Looks up one agent.
    pub async fn agent(&self, id: &str) -> Result<Option<Agent>, Error> {
        self.find(&format!("/api/v1/agents/{}", encode(id))).await
    }

    /// Looks up one operation.
    pub async fn operation(&self, id: &str) -> Result<Option<OperationStatus>, Error> {
        self.find(&format!("/api/v1/operations/{}", encode(id))).await
    }

    /// Looks up one transaction.
    pub async fn transaction(&self, id: &str) -> Result<Option<TransactionStatus>, Error> {
        self.find(&format!("/api/v1/transactions/{}", encode(id))).await
    }

    /// Looks up one service.
    pub async fn service(&self, name: &str) -> Result<Option<ServiceStatus>, Error> {
        self.find(&format!("/api/v1/services/{}", encode(name))).await
    }

    /// Looks up one move.
    pub async fn move_status(&self, id: u64) -> Result<Option<MoveStatus>, Error> {
        self.find(&format!("/api/v1/moves/{id}")).await
    }

    /// Lists the latest drain of each agent.
    pub async fn drains(&self) -> Result<Vec<DrainStatus>, Error> {
        Ok(self.get::<DrainList>("/api/v1/drains").await?.drains)
    }

    /// Looks up the latest drain of an agent.
    pub async fn drain_status(&self, agent_id: &str) -> Result<Option<DrainStatus>, Error> {
        self.find(&format!("/api/v1/drains/{}", encode(agent_id))).await
    }

    /// Looks up one purge.
    pub async fn purge_status(&self, id: u64) -> Result<Option<PurgeStatus>, Error> {
        self.find(&format!("/api/v1/purges/{id}")).await
    }

    /// Returns whether the ACLs allow the caller an action, on one object or on any.
    pub async fn may(&self, action: &str, object: Option<&str>) -> Result<bool, Error> {
        let path = query("/api/v1/acls/may", [("action", action)]);
        let path = query(&path, object.map(|object| ("object", object)));
        Ok(self.get::<Permission>(&path).await?.allowed)
    }

    /// Reads the audit records after a log index, or else the latest.
    pub async fn audit(&self, after: Option<u64>, limit: usize) -> Result<Vec<AuditRecord>, Error> {
        let after = after.map(|index| format!("&after={index}")).unwrap_or_default();
        self.get(&format!("/api/v1/audit?limit={limit}{after}")).await
    }

    /// Finds out why operations would fail, or why a framework gets no offers.
    pub async fn explain(&self, explain: Explain) -> Result<Vec<Finding>, Error> {
        let request = Request::post("/api/v1", &json!(OperatorCall::Explain { explain }));
        Ok(self.json::<ExplainResponse>(request.read_only()).await?.explain.findings)
    }

    /// Downloads a backup within an hour.
    pub async fn snapshot(&self) -> Result<Bytes, Error> {
        let request = Request::get("/api/v1/snapshot").may_take(Duration::from_secs(3600));
        Ok(self.send(request).await?.body)
    }
}
