//! The routes that Mesos does not have.

use serde_json::json;

use super::endpoint::Endpoint;
use crate::*;

const DRY_RUN: &str = "With `dry_run`, the predicted outcome.";
const DONE: &str = "The change is committed.";
const FORCE_STOP: &str = "Overrides the disruption budget.";
const FORCE_DESTROY: &str = "Also destroys or trashes a volume whose directory is missing.";

/// Returns all routes by tag.
pub(super) fn all() -> Vec<(&'static str, Vec<Endpoint>)> {
    vec![
        ("cluster", cluster()),
        ("servers", servers()),
        ("agents", agents()),
        ("inventory", inventory()),
        ("operations", operations()),
        ("moves", moves()),
        ("purges", purges()),
        ("services", services()),
        ("security", security()),
    ]
}

fn get(path: &'static str, id: &str, summary: &str) -> Endpoint {
    Endpoint::new("get", path, id, summary)
}

fn post(path: &'static str, id: &str, summary: &str) -> Endpoint {
    Endpoint::new("post", path, id, summary).mutating()
}

fn cluster() -> Vec<Endpoint> {
    let file = json!({"type": "string", "format": "binary"});
    vec![
        get("/ready", "check_ready", "Check this master's readiness")
            .open()
            .status(200, "It knows a leader and has applied all committed entries."),
        get("/metrics", "get_metrics", "Read this master's metrics").content(
            200,
            "text/plain",
            json!({"type": "string"}),
            "Prometheus' text format.",
        ),
        get("/api/v1/openapi.json", "get_openapi", "Read this document").open().content(
            200,
            "application/json",
            json!({"type": "object"}),
            "The document.",
        ),
        get("/api/v1/overview", "get_overview", "Summarize the cluster")
            .reads_state()
            .returns::<Overview>(200, "The summary."),
        get("/api/v1/search/{kind}", "search", "Search, sort and page summaries")
            .describe("Any field of an item can also be given as a parameter, to filter by it.")
            .id::<SearchKind>()
            .reads_state()
            .query::<String>("q", "Up to 8 words that must all occur, in any case.")
            .query::<String>("sort", "The field to sort by; descending with `-` before it.")
            .query::<u32>("offset", "The number of matches to skip.")
            .query::<u32>("limit", "The page size: 50 by default, at most 1,000.")
            .query::<String>("sum", "Fields to add up, separated by commas.")
            .query::<String>("from", "For the audit log, the `next` of the previous page.")
            .returns::<SearchPage>(200, "One page."),
        get("/api/v1/snapshot", "get_snapshot", "Download a backup").errors(&[307]).content(
            200,
            "application/octet-stream",
            file,
            "The committed state.",
        ),
    ]
}

fn servers() -> Vec<Endpoint> {
    let change = |path, id, summary| {
        post(path, id, summary)
            .errors(&[404])
            .returns_list::<Member>("The members after the change.")
            .returns::<DryRun>(200, DRY_RUN)
            .header(200, "Holdfast-Operation-Id", "The id of the change.")
    };
    vec![
        get("/api/v1/server", "get_server", "Read this master's status")
            .returns::<Server>(200, "The status."),
        get("/api/v1/certificates", "list_certificates", "List this master's certificates")
            .returns_list::<Certificate>("One for each listener that uses TLS."),
        get("/api/v1/diagnostics", "get_diagnostics", "Read the leader's knowledge of faults")
            .reads_state()
            .returns::<Diagnostics>(200, "The diagnostics."),
        get("/api/v1/elections", "list_elections", "List the elections that this master saw")
            .returns_list::<Election>("At most 100, newest first."),
        get("/api/v1/servers", "list_servers", "List the masters")
            .consistent()
            .returns_list::<Member>("The members."),
        change("/api/v1/servers/add", "add_server", "Add a learner").body::<AddMember>(),
        change("/api/v1/servers/promote", "promote_server", "Make a learner a voter")
            .body::<MemberId>(),
        change("/api/v1/servers/remove", "remove_server", "Remove a master").body::<MemberId>(),
        change("/api/v1/servers/replace", "replace_server", "Replace a master")
            .body::<ReplaceMember>(),
        change("/api/v1/servers/transfer-leader", "transfer_leader", "Transfer leadership")
            .body::<TransferLeader>(),
    ]
}

fn agents() -> Vec<Endpoint> {
    vec![
        get("/api/v1/agents", "list_agents", "List agents")
            .paged(filters::AGENTS)
            .returns_list::<Agent>("One page.")
            .returns_list::<GoneAgent>("With `gone`, the agents that were marked gone."),
        get("/api/v1/agents/{agent_id}", "get_agent", "Read an agent")
            .id::<String>()
            .reads_state()
            .returns::<Agent>(200, "The agent."),
        post("/api/v1/agents/{agent_id}/reconcile", "reconcile_agent", "Resolve a discrepancy")
            .describe("A repeat is rejected, even with the same idempotency key.")
            .id::<String>()
            .versioned()
            .body::<ReconcileRequest>()
            .returns::<ReconcileResponse>(200, "The choices that were made."),
        post("/api/v1/agents/{agent_id}/principal", "set_agent_principal", "Rebind an agent")
            .id::<String>()
            .versioned()
            .body::<AgentPrincipal>()
            .returns::<Empty>(200, DONE)
            .returns::<DryRun>(200, DRY_RUN),
        post("/api/v1/tasks/kill", "kill_task", "Kill a task")
            .errors(&[404])
            .body::<KillTask>()
            .returns::<Empty>(200, DONE)
            .returns::<DryRun>(200, DRY_RUN),
    ]
}

fn inventory() -> Vec<Endpoint> {
    let ticket = |path, id, summary| {
        Endpoint::new("post", path, id, summary)
            .requires::<String>("query", "agent_id", "The volume's agent.")
            .requires::<String>("query", "role", "The volume's role.")
            .requires::<String>("query", "id", "The volume's persistence id.")
            .requires::<VolumeAccess>("query", "access", "The access to grant.")
            .errors(&[307, 404, 409, 504])
    };
    vec![
        get("/api/v1/reservations", "list_reservations", "List reservations")
            .paged(filters::RESERVATIONS)
            .returns_list::<Reservation>("One page."),
        get("/api/v1/volumes", "list_volumes", "List volumes")
            .paged(filters::VOLUMES)
            .returns_list::<Volume>("One page."),
        ticket("/api/v1/volume-tickets", "issue_volume_ticket", "Authorize an export or import")
            .query::<bool>("force", FORCE_STOP)
            .returns::<VolumeTicket>(200, "The access is authorized and audited."),
        ticket("/api/v1/volume-tickets/redeem", "redeem_volume_ticket", "Use up a ticket")
            .describe("Agents call this before they export or import a volume.")
            .open()
            .requires::<String>("header", "Holdfast-Ticket", "The ticket.")
            .status(204, "The ticket was valid."),
    ]
}

fn operations() -> Vec<Endpoint> {
    vec![
        post("/api/v1/transaction", "apply_transaction", "Change reservations and volumes")
            .versioned()
            .waits()
            .query::<bool>("force", FORCE_DESTROY)
            .body::<TransactionRequest>()
            .returns::<TransactionResponse>(202, DONE)
            .header(202, "Holdfast-Transaction-Id", "The transaction's id.")
            .returns::<DryRun>(200, DRY_RUN),
        get("/api/v1/transactions/{transaction_id}", "get_transaction", "Read a transaction")
            .id::<String>()
            .reads_state()
            .returns::<TransactionStatus>(200, "The status."),
        get("/api/v1/operations", "list_operations", "List pending and recent operations")
            .paged(filters::OPERATIONS)
            .returns_list::<OperationStatus>("One page."),
        get("/api/v1/operations/{operation_id}", "get_operation", "Read an operation")
            .id::<String>()
            .reads_state()
            .returns::<OperationStatus>(200, "The status."),
        post("/api/v1", "operator_call", "Send one of Holdfast's operator calls")
            .describe("This route also takes Mesos' operator calls, which are not listed here.")
            .versioned()
            .query::<bool>("force", FORCE_DESTROY)
            .errors(&[404, 406, 501])
            .body::<OperatorCall>()
            .returns::<Empty>(200, DONE)
            .returns::<DryRun>(200, DRY_RUN)
            .returns::<ExplainResponse>(200, "For EXPLAIN, the findings."),
    ]
}

fn moves() -> Vec<Endpoint> {
    vec![
        get("/api/v1/moves", "list_moves", "List moves")
            .paged(filters::MOVES)
            .returns_list::<MoveStatus>("One page."),
        post("/api/v1/moves", "start_move", "Move a volume or an instance to another agent")
            .errors(&[404])
            .query::<bool>("force", FORCE_STOP)
            .body::<StartMove>()
            .returns::<MoveStatus>(202, "The move has started.")
            .returns::<MovePreview>(200, DRY_RUN),
        get("/api/v1/moves/{move_id}", "get_move", "Read a move")
            .id::<u64>()
            .reads_state()
            .returns::<MoveStatus>(200, "The status."),
        post("/api/v1/moves/{move_id}/cancel", "cancel_move", "Cancel a move")
            .id::<u64>()
            .returns::<MoveStatus>(200, "The status, which is `FINISHED` if it was too late."),
        get("/api/v1/drains", "list_drains", "List the latest drain of each agent")
            .reads_state()
            .returns::<DrainList>(200, "The drains."),
        post("/api/v1/drains", "start_drain", "Drain an agent, or change its running drain")
            .errors(&[404])
            .body::<StartDrain>()
            .returns::<DrainStatus>(202, "The drain has started.")
            .returns::<DrainPreview>(200, DRY_RUN),
        get("/api/v1/drains/{agent_id}", "get_drain", "Read the latest drain of an agent")
            .id::<String>()
            .reads_state()
            .returns::<DrainStatus>(200, "The status."),
        Endpoint::new("delete", "/api/v1/drains/{agent_id}", "cancel_drain", "Cancel a drain")
            .mutating()
            .id::<String>()
            .returns::<DrainStatus>(200, "The status, which is `FINISHED` if it was too late."),
    ]
}

fn purges() -> Vec<Endpoint> {
    vec![
        get("/api/v1/restore", "get_restore", "Show what waits after a restore of the masters")
            .reads_state()
            .returns::<crate::RestoreStatus>(200, "The status."),
        post("/api/v1/restore", "decide_restore", "Keep a copy of a volume, or finish the restore")
            .body::<crate::RestoreDecision>()
            .returns::<crate::RestoreStatus>(200, "The resulting status."),
        get("/api/v1/purges", "list_purges", "List purges")
            .paged(filters::PURGES)
            .returns_list::<PurgeStatus>("One page."),
        post("/api/v1/purges", "start_purge", "Destroy and unreserve everything in a scope")
            .body::<PurgeRequest>()
            .returns::<PurgeStarted>(202, "The purge has started.")
            .returns::<PurgePreview>(200, DRY_RUN),
        get("/api/v1/purges/{purge_id}", "get_purge", "Read a purge")
            .id::<u64>()
            .reads_state()
            .returns::<PurgeStatus>(200, "The status."),
        post("/api/v1/purges/{purge_id}/cancel", "cancel_purge", "Cancel a purge")
            .id::<u64>()
            .returns::<PurgeStatus>(200, "The status."),
    ]
}

fn services() -> Vec<Endpoint> {
    let changes = [
        post("/api/v1/services", "apply_service", "Create or update a service")
            .query::<bool>("allow_data_loss", "Confirms an update that gives up volume data.")
            .query::<bool>("force", FORCE_STOP)
            .body::<ServiceDefinition>(),
        Endpoint::new("delete", "/api/v1/services/{name}", "delete_service", "Delete a service")
            .mutating()
            .id::<String>()
            .query::<bool>("delete_volumes", "Also moves its volumes to the trash."),
        post("/api/v1/services/{name}/scale", "scale_service", "Scale a service")
            .id::<String>()
            .body::<ScaleService>(),
        post("/api/v1/services/{name}/restart", "restart_service", "Restart instances")
            .id::<String>()
            .query::<bool>("force", FORCE_STOP)
            .query::<bool>("cancel", "Withdraws the restarts that have not begun.")
            .body::<RestartService>()
            .or_no_body(),
        post("/api/v1/services/{name}/replace", "replace_instance", "Replace an instance")
            .id::<String>()
            .query::<bool>("force", "Proceeds despite a disconnected agent or the budget.")
            .body::<ReplaceInstance>(),
    ];
    let mut routes = vec![
        get("/api/v1/services", "list_services", "List services")
            .reads_state()
            .returns::<ServiceList>(200, "The services."),
        get("/api/v1/services/{name}", "get_service", "Read a service")
            .id::<String>()
            .reads_state()
            .returns::<ServiceStatus>(200, "The service."),
    ];
    routes.extend(changes.map(|route| route.returns::<ServiceResponse>(200, "The effect.")));
    routes
}

fn security() -> Vec<Endpoint> {
    let set_acls = |method, id| {
        Endpoint::new(method, "/api/v1/acls", id, "Replace the ACLs of all masters")
            .describe("`null` reverts to the ACLs in each master's flags.")
            .mutating()
            .query::<bool>("force", "Accepts ACLs that the caller could not change again.")
            .body::<Acls>()
            .or_null()
            .returns::<Empty>(200, DONE)
            .returns::<DryRun>(200, DRY_RUN)
            .header(200, "Holdfast-Warning", "Names the services that could no longer restart.")
    };
    vec![
        get("/api/v1/acls", "get_acls", "Read the ACLs")
            .reads_state()
            .returns::<ActiveAcls>(200, "The ACLs."),
        set_acls("put", "set_acls"),
        set_acls("post", "post_acls"),
        get("/api/v1/acls/may", "check_permission", "Check one permission")
            .requires::<String>("query", "action", "A key of the ACLs, such as `view_roles`.")
            .query::<String>("object", "A role, user or principal. By default, any object.")
            .query::<String>("principal", "The principal to check instead of the caller.")
            .reads_state()
            .returns::<Permission>(200, "The decision."),
        get("/api/v1/audit", "list_audit_records", "Read the audit log")
            .query::<u64>("after", "Returns the records after this log index, not the latest.")
            .query::<u64>("limit", "The number of records: 100 by default, at most 10,000.")
            .consistent()
            .returns_list::<AuditRecord>("The records, oldest first."),
        get("/api/v1/audit/verify", "verify_audit_log", "Verify this master's audit log")
            .query::<u64>("upto", "Stops at this log index, so that masters can be compared.")
            .returns_list::<VerifiedRange>("The intact ranges."),
    ]
}
