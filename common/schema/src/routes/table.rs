//! The declarations of all routes, grouped by OpenAPI tag:
//!
//! ```text
//! /// Summary
//! Variant: METHOD "/path/{id}", Realm, ServedBy,
//!     function(id: Id, body: Request) -> Response | DryRunResponse
//!     .options();
//! ```
//!
//! A route with a dry run is documented with the options and errors of all writes. Further options
//! are the methods of `openapi/operation.rs`.
//!
//! Reads of services, jobs and ACLs are in the read-write realm. Clusters that authenticate only
//! that realm rely on it: service definitions contain passwords, and ACLs need a principal.

use super::{Declaration, Endpoint, Raw, Realm, ServedBy};
use crate::openapi::operation::Builder;
use crate::*;

const FORCE_STOP: &str = "Overrides the disruption budget.";
const FORCE_DESTROY: &str = "Also destroys or trashes a volume whose directory is missing.";
const TOO_LATE: &str = "The state is `FINISHED` if it was too late.";

routes! {
    "cluster" {
        /// Check readiness
        CheckReady: GET "/ready", Open, AnyMaster, check_ready() -> Raw
            .status(200, "This master knows a leader and has applied all committed entries.");
        /// Read metrics
        GetMetrics: GET "/metrics", ReadOnly, AnyMaster, get_metrics() -> Raw
            .file("text/plain", "Prometheus' text format.");
        /// Read the OpenAPI document
        GetOpenApi: GET "/api/v1/openapi.json", Open, AnyMaster, get_openapi() -> Raw
            .file("application/json", "This document.");
        /// Summarize the cluster
        GetOverview: GET "/api/v1/overview", ReadOnly, LeaderOrStale, get_overview() -> Overview;
        /// Search, sort and page summaries
        Search: GET "/api/v1/search/{kind}", ReadOnly, LeaderOrStale,
            search(id: SearchKind) -> SearchPage
            .describe("Any field of an item can also be given as a parameter, to filter by it.")
            .query::<String>("q", "Up to 8 words (512 bytes) that must all occur, in any case.")
            .query::<String>("sort", "The field to sort by; descending with `-` before it.")
            .query::<u32>("offset", "The number of matches to skip.")
            .query::<u32>("limit", "The page size: 50 by default, at most 1,000.")
            .query::<String>("sum", "Fields to add up, separated by commas.")
            .query::<String>("from", "For the audit log, the `next` of the previous page.");
        /// Download a backup
        GetSnapshot: GET "/api/v1/snapshot", Either, Leader, get_snapshot() -> Raw
            .file("application/octet-stream", "The committed state.");
        /// Read the holds after a restore
        GetRestore: GET "/api/v1/restore", ReadWrite, LeaderOrStale, get_restore() -> RestoreStatus;
        /// Keep a copy of a volume, or finish the restore
        DecideRestore: POST "/api/v1/restore", ReadWrite, Leader,
            decide_restore(body: RestoreDecision) -> RestoreStatus | RestoreStatus;
    }
    "servers" {
        /// Read this master's status
        GetServer: GET "/api/v1/server", ReadOnly, AnyMaster, get_server() -> Server;
        /// List the certificates of this master's listeners
        ListCertificates: GET "/api/v1/certificates", ReadOnly, AnyMaster,
            list_certificates() -> Vec<Certificate>;
        /// Read the leader's knowledge of faults
        GetDiagnostics: GET "/api/v1/diagnostics", ReadOnly, LeaderOrStale,
            get_diagnostics() -> Diagnostics;
        /// List the last 100 elections that this master saw, newest first
        ListElections: GET "/api/v1/elections", ReadOnly, AnyMaster,
            list_elections() -> Vec<Election>;
        /// List the masters
        ListServers: GET "/api/v1/servers", ReadOnly, LeaderOrStale, list_servers() -> Vec<Member>;
        /// Add a learner
        AddServer: POST "/api/v1/servers/add", ReadWrite, Leader,
            add_server(body: AddMember) -> Vec<Member> | DryRun.changes_members();
        /// Make a learner a voter
        PromoteServer: POST "/api/v1/servers/promote", ReadWrite, Leader,
            promote_server(body: MemberId) -> Vec<Member> | DryRun.changes_members();
        /// Remove a master
        RemoveServer: POST "/api/v1/servers/remove", ReadWrite, Leader,
            remove_server(body: MemberId) -> Vec<Member> | DryRun.changes_members();
        /// Replace a master
        ReplaceServer: POST "/api/v1/servers/replace", ReadWrite, Leader,
            replace_server(body: ReplaceMember) -> Vec<Member> | DryRun.changes_members();
        /// Transfer leadership
        TransferLeader: POST "/api/v1/servers/transfer-leader", ReadWrite, Leader,
            transfer_leader(body: TransferLeader) -> Vec<Member> | DryRun.changes_members();
    }
    "agents" {
        /// List agents
        ListAgents: GET "/api/v1/agents", ReadOnly, LeaderOrStale, list_agents() -> Vec<Agent>
            .paged(filters::AGENTS)
            .returns(Builder::list::<GoneAgent>, "With `gone`, the agents that were marked gone.");
        /// Read an agent
        GetAgent: GET "/api/v1/agents/{agent_id}", ReadOnly, LeaderOrStale,
            get_agent(id: &str) -> Agent;
        /// Resolve differences between an agent's disk and the masters' state
        ReconcileAgent: POST "/api/v1/agents/{agent_id}/reconcile", ReadWrite, Leader,
            reconcile_agent(id: &str, body: ReconcileRequest)
            -> ReconcileResponse | ReconcileResponse
            .describe("A repeat is rejected, even with the same idempotency key.")
            .versioned();
        /// Bind an agent to a principal
        SetAgentPrincipal: POST "/api/v1/agents/{agent_id}/principal", ReadWrite, Leader,
            set_agent_principal(id: &str, body: AgentPrincipal) -> Empty | DryRun.versioned();
        /// Kill a task
        KillTask: POST "/api/v1/tasks/kill", ReadWrite, Leader,
            kill_task(body: KillTask) -> Empty | DryRun.errors(&[404]);
    }
    "inventory" {
        /// List reservations
        ListReservations: GET "/api/v1/reservations", ReadOnly, LeaderOrStale,
            list_reservations() -> Vec<Reservation>.paged(filters::RESERVATIONS);
        /// List volumes
        ListVolumes: GET "/api/v1/volumes", ReadOnly, LeaderOrStale,
            list_volumes() -> Vec<Volume>.paged(filters::VOLUMES);
        /// Authorize and audit an export or import
        IssueVolumeTicket: POST "/api/v1/volume-tickets", ReadWrite, Leader,
            issue_volume_ticket() -> VolumeTicket
            .accesses_volume()
            .query::<bool>("force", FORCE_STOP);
        /// Use up a ticket
        RedeemVolumeTicket: POST "/api/v1/volume-tickets/redeem", Open, Leader,
            redeem_volume_ticket() -> Raw
            .describe("Agents call this before they export or import a volume.")
            .accesses_volume()
            .requires::<String>("header", "Holdfast-Ticket", "The ticket.")
            .status(204, "The ticket was valid.");
    }
    "operations" {
        /// Change reservations and volumes
        ApplyTransaction: POST "/api/v1/transaction", ReadWrite, Leader,
            apply_transaction(body: TransactionRequest) -> TransactionResponse | DryRun
            .accepted()
            .versioned()
            .waits()
            .query::<bool>("force", FORCE_DESTROY)
            .header(202, "Holdfast-Transaction-Id", "The transaction's id.");
        /// Read a transaction
        GetTransaction: GET "/api/v1/transactions/{transaction_id}", ReadOnly, LeaderOrStale,
            get_transaction(id: &str) -> TransactionStatus;
        /// List pending and recent operations
        ListOperations: GET "/api/v1/operations", ReadOnly, LeaderOrStale,
            list_operations() -> Vec<OperationStatus>.paged(filters::OPERATIONS);
        /// Read an operation
        GetOperation: GET "/api/v1/operations/{operation_id}", ReadOnly, LeaderOrStale,
            get_operation(id: &str) -> OperationStatus;
        /// Send one of Holdfast's operator calls
        OperatorCall: POST "/api/v1", ReadWrite, Leader,
            operator_call(body: OperatorCall) -> Empty | DryRun
            .describe("This route also takes Mesos' operator calls, which are not listed here.")
            .versioned()
            .query::<bool>("force", FORCE_DESTROY)
            .errors(&[404, 406, 501])
            .returns(Builder::register::<ExplainResponse>, "For EXPLAIN, the findings.");
    }
    "moves" {
        /// List moves
        ListMoves: GET "/api/v1/moves", ReadWrite, LeaderOrStale,
            list_moves() -> Vec<MoveStatus>.paged(filters::MOVES);
        /// Move a volume or an instance to another agent
        StartMove: POST "/api/v1/moves", ReadWrite, Leader,
            start_move(body: StartMove) -> MoveStatus | MovePreview
            .accepted()
            .errors(&[404])
            .query::<bool>("force", FORCE_STOP);
        /// Read a move
        GetMove: GET "/api/v1/moves/{move_id}", ReadWrite, LeaderOrStale,
            get_move(id: u64) -> MoveStatus;
        /// Cancel a move
        CancelMove: POST "/api/v1/moves/{move_id}/cancel", ReadWrite, Leader,
            cancel_move(id: u64) -> MoveStatus | MoveStatus.describe(TOO_LATE);
        /// List the latest drain of each agent
        ListDrains: GET "/api/v1/drains", ReadWrite, LeaderOrStale, list_drains() -> DrainList;
        /// Drain an agent, or change its running drain
        StartDrain: POST "/api/v1/drains", ReadWrite, Leader,
            start_drain(body: StartDrain) -> DrainStatus | DrainPreview.accepted().errors(&[404]);
        /// Read the latest drain of an agent
        GetDrain: GET "/api/v1/drains/{agent_id}", ReadWrite, LeaderOrStale,
            get_drain(id: &str) -> DrainStatus;
        /// Cancel a drain
        CancelDrain: DELETE "/api/v1/drains/{agent_id}", ReadWrite, Leader,
            cancel_drain(id: &str) -> DrainStatus | DrainStatus.describe(TOO_LATE);
    }
    "purges" {
        /// List purges
        ListPurges: GET "/api/v1/purges", ReadWrite, LeaderOrStale,
            list_purges() -> Vec<PurgeStatus>.paged(filters::PURGES);
        /// Destroy and unreserve everything in a scope
        StartPurge: POST "/api/v1/purges", ReadWrite, Leader,
            start_purge(body: PurgeRequest) -> PurgeStarted | PurgePreview.accepted();
        /// Read a purge
        GetPurge: GET "/api/v1/purges/{purge_id}", ReadWrite, LeaderOrStale,
            get_purge(id: u64) -> PurgeStatus;
        /// Cancel a purge
        CancelPurge: POST "/api/v1/purges/{purge_id}/cancel", ReadWrite, Leader,
            cancel_purge(id: u64) -> PurgeStatus | PurgeStatus;
    }
    "services" {
        /// List services
        ListServices: GET "/api/v1/services", ReadWrite, LeaderOrStale,
            list_services() -> ServiceList;
        /// Create or update a service
        ApplyService: POST "/api/v1/services", ReadWrite, Leader,
            apply_service(body: ServiceDefinition) -> ServiceResponse | ServiceResponse
            .query::<bool>("allow_data_loss", "Confirms an update that gives up volume data.")
            .query::<bool>("force", FORCE_STOP);
        /// Read a service
        GetService: GET "/api/v1/services/{name}", ReadWrite, LeaderOrStale,
            get_service(id: &str) -> ServiceStatus;
        /// Delete a service
        DeleteService: DELETE "/api/v1/services/{name}", ReadWrite, Leader,
            delete_service(id: &str) -> ServiceResponse | ServiceResponse
            .query::<bool>("delete_volumes", "Also moves its volumes to the trash.");
        /// Scale a service
        ScaleService: POST "/api/v1/services/{name}/scale", ReadWrite, Leader,
            scale_service(id: &str, body: ScaleService) -> ServiceResponse | ServiceResponse;
        /// Restart instances
        RestartService: POST "/api/v1/services/{name}/restart", ReadWrite, Leader,
            restart_service(id: &str, body: RestartService) -> ServiceResponse | ServiceResponse
            .query::<bool>("force", FORCE_STOP)
            .query::<bool>("cancel", "Withdraws the restarts that have not begun.")
            .or_no_body();
        /// Replace an instance
        ReplaceInstance: POST "/api/v1/services/{name}/replace", ReadWrite, Leader,
            replace_instance(id: &str, body: ReplaceInstance) -> ServiceResponse | ServiceResponse
            .query::<bool>("force", "Proceeds despite a disconnected agent or the budget.");
    }
    "security" {
        /// Read the ACLs
        GetAcls: GET "/api/v1/acls", ReadWrite, LeaderOrStale, get_acls() -> ActiveAcls;
        /// Replace the ACLs of all masters
        SetAcls: PUT "/api/v1/acls", ReadWrite, Leader,
            set_acls(body: Option<Acls>) -> Empty | DryRun.sets_acls();
        /// Replace the ACLs of all masters
        PostAcls: POST "/api/v1/acls", ReadWrite, Leader,
            post_acls(body: Option<Acls>) -> Empty | DryRun.sets_acls();
        /// Check one permission
        CheckPermission: GET "/api/v1/acls/may", ReadWrite, LeaderOrStale,
            check_permission() -> Permission
            .requires::<String>("query", "action", "A key of the ACLs, such as `view_roles`.")
            .query::<String>("object", "A role, user or principal. By default, any object.")
            .query::<String>("principal", "The principal to check instead of the caller.");
        /// Read the audit log, oldest first
        ListAuditRecords: GET "/api/v1/audit", ReadOnly, LeaderOrStale,
            list_audit_records() -> Vec<AuditRecord>
            .query::<u64>("after", "Returns the records after this log index, not the latest.")
            .query::<u64>("limit", "The number of records: 100 by default, at most 10,000.");
        /// Verify this master's audit log
        VerifyAuditLog: GET "/api/v1/audit/verify", ReadOnly, AnyMaster,
            verify_audit_log() -> Vec<VerifiedRange>
            .query::<u64>("upto", "Stops at this log index, so that masters can be compared.");
    }
}
