//! The typed calls that change the state.

use std::marker::PhantomData;
use std::time::Duration;

use reqwest::Method;
use schema::*;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::error::Error;
use crate::leader::Client;
use crate::request::{Request, encode};

/// The time for which the leader holds the response to a membership change.
const MEMBERSHIP_WAIT: Duration = Duration::from_secs(25);

/// A prepared call with a random idempotency key. It returns `T`, and its dry run returns `P`.
#[derive(Debug)]
#[must_use = "a call does nothing until `send` or `dry_run`"]
pub struct Call<'a, T, P = DryRun> {
    client: &'a Client,
    request: Request,
    types: PhantomData<fn() -> (T, P)>,
}

impl<T: DeserializeOwned, P: DeserializeOwned> Call<'_, T, P> {
    fn map(self, change: impl FnOnce(Request) -> Request) -> Self {
        Self { request: change(self.request), ..self }
    }

    fn flag(self, name: &str) -> Self {
        self.map(|request| request.query([(name, "true")]))
    }

    /// Replaces the idempotency key, so that a later call can repeat this one within 5 minutes.
    pub fn key(self, key: &str) -> Self {
        self.map(|request| request.key(key))
    }

    /// Requires this `resource_version` of the agent. Cluster-wide calls refuse it.
    pub fn if_version(self, version: u64) -> Self {
        self.map(|request| request.if_version(version))
    }

    /// Overrides the call's safety check, if it has one.
    pub fn force(self) -> Self {
        self.flag("force")
    }

    /// Executes the call at most once.
    ///
    /// # Errors
    /// The variant says whether the call may have been executed.
    pub async fn send(self) -> Result<T, Error> {
        self.client.json(self.request).await
    }

    /// Authorizes and checks the call without executing it.
    ///
    /// # Errors
    /// Fails if the call is refused, unless `P` lists failing checks.
    pub async fn dry_run(self) -> Result<P, Error> {
        self.client.json(self.request.query([("dry_run", "true")]).read_only()).await
    }
}

impl Call<'_, TransactionResponse> {
    /// Returns only once the change is on the agents' disks. If that takes longer than `timeout`,
    /// the error is [`Error::Unknown`] and the change stays pending.
    pub fn wait_for_agents(self, timeout: Duration) -> Self {
        let text = format!("{}ms", timeout.as_millis());
        self.map(|it| {
            it.query([("wait", "checkpointed"), ("timeout", text.as_str())]).may_take(timeout)
        })
    }
}

impl Call<'_, ServiceResponse, ServiceResponse> {
    /// Confirms an update that gives up the data of volumes.
    pub fn allow_data_loss(self) -> Self {
        self.flag("allow_data_loss")
    }

    /// Makes a deletion move the service's volumes to the trash.
    pub fn delete_volumes(self) -> Self {
        self.flag("delete_volumes")
    }
}

impl Client {
    fn call<T, P>(&self, request: Request) -> Call<'_, T, P> {
        Call { client: self, request, types: PhantomData }
    }

    fn post<T, P>(&self, path: &str, body: &impl Serialize) -> Call<'_, T, P> {
        self.call(Request::post(path, &json!(body)).random_key())
    }

    fn change_members(&self, change: &str, body: &impl Serialize) -> Call<'_, Vec<Member>> {
        self.post(&format!("/api/v1/servers/{change}"), body).map(|it| it.may_take(MEMBERSHIP_WAIT))
    }

    /// Reserves, unreserves, creates, resizes and destroys atomically.
    pub fn apply_transaction(&self, body: &TransactionRequest) -> Call<'_, TransactionResponse> {
        self.post("/api/v1/transaction", body)
    }

    /// Protects, unprotects, trashes or restores volumes.
    pub fn safeguard_volumes(&self, safeguard_volumes: SafeguardVolumes) -> Call<'_, Empty> {
        self.post("/api/v1", &OperatorCall::SafeguardVolumes { safeguard_volumes })
    }

    /// Turns the owner guard of a role on or off.
    pub fn guard_role(&self, guard_role: GuardRole) -> Call<'_, Empty> {
        self.post("/api/v1", &OperatorCall::GuardRole { guard_role })
    }

    /// Restarts the leases of reservations.
    pub fn renew_reservations(&self, renew_reservations: RenewReservations) -> Call<'_, Empty> {
        self.post("/api/v1", &OperatorCall::RenewReservations { renew_reservations })
    }

    /// Starts a move of a volume or an instance.
    pub fn start_move(&self, body: &StartMove) -> Call<'_, MoveStatus, MovePreview> {
        self.post("/api/v1/moves", body)
    }

    /// Cancels a move.
    pub fn cancel_move(&self, id: u64) -> Call<'_, MoveStatus, MoveStatus> {
        self.post(&format!("/api/v1/moves/{id}/cancel"), &Empty {})
    }

    /// Starts the drain of an agent, or changes the running one.
    pub fn start_drain(&self, body: &StartDrain) -> Call<'_, DrainStatus, DrainPreview> {
        self.post("/api/v1/drains", body)
    }

    /// Cancels the drain of an agent.
    pub fn cancel_drain(&self, agent_id: &str) -> Call<'_, DrainStatus, DrainStatus> {
        let path = format!("/api/v1/drains/{}", encode(agent_id));
        self.call(Request::new(Method::DELETE, &path).random_key())
    }

    /// Starts to destroy and unreserve everything in a scope.
    pub fn start_purge(&self, scope: &PurgeRequest) -> Call<'_, PurgeStarted, PurgePreview> {
        self.post("/api/v1/purges", scope)
    }

    /// Cancels a purge.
    pub fn cancel_purge(&self, id: u64) -> Call<'_, PurgeStatus, PurgeStatus> {
        self.post(&format!("/api/v1/purges/{id}/cancel"), &Empty {})
    }

    /// Creates or updates a service.
    pub fn apply_service(
        &self,
        definition: &ServiceDefinition,
    ) -> Call<'_, ServiceResponse, ServiceResponse> {
        self.post("/api/v1/services", definition)
    }

    /// Creates or updates a service from the YAML or JSON text of its file.
    pub fn apply_service_file(&self, text: &str) -> Call<'_, ServiceResponse, ServiceResponse> {
        self.call(Request::new(Method::POST, "/api/v1/services").body(text.to_owned()).random_key())
    }

    /// Sets the number of instances.
    pub fn scale_service(
        &self,
        name: &str,
        instances: u32,
    ) -> Call<'_, ServiceResponse, ServiceResponse> {
        let path = format!("/api/v1/services/{}/scale", encode(name));
        self.post(&path, &ScaleService { instances })
    }

    /// Restarts one instance, or all in turn.
    pub fn restart_service(
        &self,
        name: &str,
        instance: Option<&str>,
    ) -> Call<'_, ServiceResponse, ServiceResponse> {
        let path = format!("/api/v1/services/{}/restart", encode(name));
        self.post(&path, &RestartService { instance: instance.map(str::to_owned) })
    }

    /// Gives up an instance's reservations and volumes, and places it again.
    pub fn replace_instance(
        &self,
        name: &str,
        instance: &str,
    ) -> Call<'_, ServiceResponse, ServiceResponse> {
        let path = format!("/api/v1/services/{}/replace", encode(name));
        self.post(&path, &ReplaceInstance { instance: instance.to_owned() })
    }

    /// Deletes a service. By default its volumes stay.
    pub fn delete_service(&self, name: &str) -> Call<'_, ServiceResponse, ServiceResponse> {
        let path = format!("/api/v1/services/{}", encode(name));
        self.call(Request::new(Method::DELETE, &path).random_key())
    }

    /// Kills a task of any framework.
    pub fn kill_task(&self, body: &KillTask) -> Call<'_, Empty> {
        self.post("/api/v1/tasks/kill", body)
    }

    /// Resolves an agent's discrepancy. The call has no key, because the masters reject a repeat.
    pub fn reconcile_agent(
        &self,
        id: &str,
        body: &ReconcileRequest,
    ) -> Call<'_, ReconcileResponse, ReconcileResponse> {
        self.call(Request::post(&format!("/api/v1/agents/{}/reconcile", encode(id)), &json!(body)))
    }

    /// Binds an agent to a principal, or removes the binding.
    pub fn set_agent_principal(&self, id: &str, principal: Option<&str>) -> Call<'_, Empty> {
        let body = AgentPrincipal { principal: principal.map(str::to_owned) };
        self.post(&format!("/api/v1/agents/{}/principal", encode(id)), &body)
    }

    /// Replaces the ACLs. `None` reverts to those in each master's flags.
    pub fn set_acls(&self, acls: Option<&Acls>) -> Call<'_, Empty> {
        self.post("/api/v1/acls", &acls)
    }

    /// Adds a running master as a learner.
    pub fn add_server(&self, body: &AddMember) -> Call<'_, Vec<Member>> {
        self.change_members("add", body)
    }

    /// Makes a learner a voter.
    pub fn promote_server(&self, id: u64) -> Call<'_, Vec<Member>> {
        self.change_members("promote", &MemberId { id })
    }

    /// Removes a master.
    pub fn remove_server(&self, id: u64) -> Call<'_, Vec<Member>> {
        self.change_members("remove", &MemberId { id })
    }

    /// Replaces a member with a running master.
    pub fn replace_server(&self, body: &ReplaceMember) -> Call<'_, Vec<Member>> {
        self.change_members("replace", body)
    }

    /// Hands leadership to this voter, or to any other.
    pub fn transfer_leader(&self, to: Option<u64>) -> Call<'_, Vec<Member>> {
        self.change_members("transfer-leader", &TransferLeader { to })
    }

    /// Returns a ticket for exporting or importing a volume at its agent.
    ///
    /// # Errors
    /// Fails if the volume does not exist or the caller lacks the permission.
    pub async fn volume_ticket(
        &self,
        volume: &VolumeName,
        access: VolumeAccess,
    ) -> Result<VolumeTicket, Error> {
        let request = Request::new(Method::POST, "/api/v1/volume-tickets").query([
            ("agent_id", volume.agent_id.as_str()),
            ("role", volume.role.as_str()),
            ("id", volume.id.as_str()),
            ("access", access.as_str()),
        ]);
        // A lost ticket expires unused, so a repeat is harmless.
        self.json(request.read_only()).await
    }
}
