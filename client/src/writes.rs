//! Shorthands for calls that change the state.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use schema::released::*;

use crate::call::Call;
use crate::error::Error;
use crate::leader::Client;

type SecretCall<'a> = Call<'a, SecretResponse, SecretResponse>;
type ServiceCall<'a> = Call<'a, ServiceResponse, ServiceResponse>;

impl Client {
    /// Brings volumes and reservations to a desired state. A repeat changes nothing.
    pub fn apply(&self, state: &DesiredState) -> Call<'_, ApplyResult, ApplyResult> {
        self.call(routes::apply_state(state))
    }

    /// Like [`Self::apply`], from the YAML, JSON or TOML text of a file.
    pub fn apply_file(&self, text: &str) -> Call<'_, ApplyResult, ApplyResult> {
        // The masters read no TOML. A desired state in YAML or JSON is never valid TOML.
        let table = toml::from_str::<toml::Table>(text).ok().filter(|it| !it.is_empty());
        let text = table.map_or_else(|| text.to_owned(), |it| serde_json::json!(it).to_string());
        self.call(routes::apply_state(&DesiredState::default()).text(text))
    }

    /// Reserves, unreserves, creates, resizes and destroys atomically.
    pub fn apply_transaction(&self, body: &TransactionRequest) -> Call<'_, TransactionResponse> {
        self.call(routes::apply_transaction(body))
    }

    /// Protects, unprotects, trashes or restores volumes.
    pub fn safeguard_volumes(&self, safeguard_volumes: SafeguardVolumes) -> Call<'_, Empty> {
        self.call(routes::operator_call(&OperatorCall::SafeguardVolumes { safeguard_volumes }))
    }

    /// Turns the owner guard of a role on or off.
    pub fn guard_role(&self, guard_role: GuardRole) -> Call<'_, Empty> {
        self.call(routes::operator_call(&OperatorCall::GuardRole { guard_role }))
    }

    /// Restarts the leases of reservations.
    pub fn renew_reservations(&self, renew_reservations: RenewReservations) -> Call<'_, Empty> {
        self.call(routes::operator_call(&OperatorCall::RenewReservations { renew_reservations }))
    }

    /// Starts a move of a volume or an instance.
    pub fn start_move(&self, body: &StartMove) -> Call<'_, MoveStatus, basic::MovePreview> {
        self.request(routes::start_move(body).into())
    }

    /// Cancels a move.
    pub fn cancel_move(&self, id: u64) -> Call<'_, MoveStatus, MoveStatus> {
        self.call(routes::cancel_move(id))
    }

    /// Starts a backup, verification, restore, recovery or clone.
    pub fn start_backup_job(
        &self,
        body: &StartBackupJob,
    ) -> Call<'_, StartedBackupJobs, StartedBackupJobs> {
        self.call(routes::start_backup_job(body))
    }

    /// Cancels such a job.
    pub fn cancel_backup_job(&self, id: u64) -> Call<'_, BackupJob, BackupJob> {
        self.call(routes::cancel_backup_job(id))
    }

    /// Starts the drain of an agent, or changes the running one.
    pub fn start_drain(&self, body: &StartDrain) -> Call<'_, DrainStatus, DrainPreview> {
        self.call(routes::start_drain(body))
    }

    /// Cancels the drain of an agent.
    pub fn cancel_drain(&self, agent_id: &str) -> Call<'_, DrainStatus, DrainStatus> {
        self.call(routes::cancel_drain(agent_id))
    }

    /// Starts to destroy and unreserve everything in a scope.
    pub fn start_purge(&self, scope: &PurgeRequest) -> Call<'_, PurgeStarted, PurgePreview> {
        self.call(routes::start_purge(scope))
    }

    /// Cancels a purge.
    pub fn cancel_purge(&self, id: u64) -> Call<'_, PurgeStatus, PurgeStatus> {
        self.call(routes::cancel_purge(id))
    }

    /// Creates a secret, or changes it and updates the services that use it.
    pub fn set_secret(&self, role: &str, name: &str, value: &[u8]) -> SecretCall<'_> {
        let (name, role) = (name.to_owned(), role.to_owned());
        let value_base64 = BASE64_STANDARD.encode(value);
        self.call(routes::set_secret(&SetSecret { name, role, value_base64 }))
    }

    /// Deletes a secret that no service uses.
    pub fn delete_secret(&self, role: &str, name: &str) -> SecretCall<'_> {
        self.call(routes::delete_secret(name).query([("role", role)]))
    }

    /// Creates or updates a service.
    pub fn apply_service(&self, definition: &basic::ServiceDefinition) -> ServiceCall<'_> {
        let call = self.apply_service_file(&serde_json::json!(definition).to_string());
        call.map(|request| request.query([("basic", "true")]))
    }

    /// Creates or updates a service from the YAML or JSON text of its file.
    pub fn apply_service_file(&self, text: &str) -> ServiceCall<'_> {
        self.call(routes::apply_service(&ServiceDefinition::default()).text(text.to_owned()))
    }

    /// Creates or updates the services of a file that may have several YAML documents.
    pub fn apply_services_file(&self, text: &str) -> Call<'_, ServiceResponses, ServiceResponses> {
        self.request(
            routes::apply_service(&ServiceDefinition::default()).text(text.to_owned()).into(),
        )
    }

    /// Applies a version from the service's history.
    pub fn revert_service(&self, name: &str, version: u64) -> ServiceCall<'_> {
        self.call(routes::revert_service(name, &RevertService { version }))
    }

    /// Sets the number of instances.
    pub fn scale_service(&self, name: &str, instances: u32) -> ServiceCall<'_> {
        self.call(routes::scale_service(name, &ScaleService { instances }))
    }

    /// Stops one instance or the whole service, and keeps the reservations.
    pub fn stop_service(&self, name: &str, instance: Option<&str>) -> ServiceCall<'_> {
        let body = InstanceChoice { instance: instance.map(str::to_owned) };
        self.call(routes::stop_service(name, &body))
    }

    /// Starts one stopped instance, or all.
    pub fn start_service(&self, name: &str, instance: Option<&str>) -> ServiceCall<'_> {
        let body = InstanceChoice { instance: instance.map(str::to_owned) };
        self.call(routes::start_service(name, &body))
    }

    /// Restarts one instance, or all in turn.
    pub fn restart_service(&self, name: &str, instance: Option<&str>) -> ServiceCall<'_> {
        let body = RestartService { instance: instance.map(str::to_owned) };
        self.call(routes::restart_service(name, &body))
    }

    /// Gives up an instance's reservations and volumes, and places it again.
    pub fn replace_instance(&self, name: &str, instance: &str) -> ServiceCall<'_> {
        let body = ReplaceInstance { instance: instance.to_owned() };
        self.call(routes::replace_instance(name, &body))
    }

    /// Deletes a service. By default its volumes stay.
    pub fn delete_service(&self, name: &str) -> ServiceCall<'_> {
        self.call(routes::delete_service(name))
    }

    /// Kills a task of any framework.
    pub fn kill_task(&self, body: &KillTask) -> Call<'_, Empty> {
        self.call(routes::kill_task(body))
    }

    /// Resolves an agent's discrepancy. The call has no key, because 0.4.0 rejects a repeat.
    pub fn reconcile_agent(
        &self,
        id: &str,
        body: &ReconcileRequest,
    ) -> Call<'_, ReconcileResponse, ReconcileResponse> {
        self.call(routes::reconcile_agent(id, body))
    }

    /// Takes back an agent that was marked gone, with its reservations and volumes.
    pub fn adopt_agent(&self, id: &str) -> Call<'_, Empty> {
        self.call(routes::adopt_agent(id))
    }

    /// Binds an agent to a principal, or removes the binding.
    pub fn set_agent_principal(&self, id: &str, principal: Option<&str>) -> Call<'_, Empty> {
        let body = AgentPrincipal { principal: principal.map(str::to_owned) };
        self.call(routes::set_agent_principal(id, &body))
    }

    /// Replaces the ACLs. `None` reverts to those in each master's flags.
    pub fn set_acls(&self, acls: Option<&Acls>) -> Call<'_, Empty> {
        self.call(routes::post_acls(&acls.cloned()))
    }

    /// Adds a running master as a learner.
    pub fn add_server(&self, body: &AddMember) -> Call<'_, Vec<Member>> {
        self.call(routes::add_server(body))
    }

    /// Makes a learner a voter.
    pub fn promote_server(&self, id: u64) -> Call<'_, Vec<Member>> {
        self.call(routes::promote_server(&MemberId { id }))
    }

    /// Removes a master.
    pub fn remove_server(&self, id: u64) -> Call<'_, Vec<Member>> {
        self.call(routes::remove_server(&MemberId { id }))
    }

    /// Replaces a member with a running master.
    pub fn replace_server(&self, body: &ReplaceMember) -> Call<'_, Vec<Member>> {
        self.call(routes::replace_server(body))
    }

    /// Hands leadership to this voter, or to any other.
    pub fn transfer_leader(&self, to: Option<u64>) -> Call<'_, Vec<Member>> {
        self.call(routes::transfer_leader(&TransferLeader { to }))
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
        let request = routes::issue_volume_ticket().query([
            ("agent_id", volume.agent_id.as_str()),
            ("role", volume.role.as_str()),
            ("id", volume.id.as_str()),
            ("access", access.as_str()),
        ]);
        self.call(request).send().await
    }
}
