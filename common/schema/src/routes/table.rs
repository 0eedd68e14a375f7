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
//! are the methods of `openapi/operation.rs`. `with "flag"` before the arrow makes the function set
//! that query parameter.
//!
//! Reads of services, jobs and ACLs are in the read-write realm. Clusters that authenticate only
//! that realm rely on it: service definitions contain passwords, and ACLs need a principal.

use super::{Declaration, Endpoint, Raw, Realm, ServedBy};
use crate::openapi::operation::Builder;
use crate::*;

const LOST: &str = "Proceeds only while `doctor` advises this step, for the loss of this agent if \
                    one is given. Confirms that its machine is off.";
const FORCE_STOP: &str = "Overrides the disruption budget.";
const FORCE_DESTROY: &str = "Also destroys or trashes a volume whose directory is missing.";
const JOIN_DRY_RUN: &str = "Only checks the join, and returns a `DryRun`. With a token for a \
                            master and an agent, checks the agent as if its master had joined.";
const TOO_LATE: &str = "The state is `FINISHED` if it was too late.";

routes! {
    "cluster" {
        /// Check readiness
        CheckReady: GET "/ready", Open, AnyMaster, check_ready() -> Raw
            .status(200, "This master knows a leader, has caught up and is not stuck.");
        /// Read metrics
        GetMetrics: GET "/metrics", ReadOnly, AnyMaster, get_metrics() -> Raw
            .file("text/plain", "Prometheus' text format.");
        /// List masters and agents for Prometheus' service discovery
        GetHostTargets: GET "/api/v1/host-targets", ReadOnly, AnyMaster,
            get_host_targets() -> TargetGroups
            .query::<String>("kind", "Only `master` or only `agent`.");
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
        /// Watch changes
        WatchEvents: GET "/api/v1/events", ReadWrite, Leader, watch_events() -> Raw
            .lines::<Event>()
            .errors(&[410])
            .query::<String>("after", "The cursor of the last line received. By default, `now`.")
            .query::<String>("heartbeat", "The interval of heartbeats, from `50ms` to `15s`.")
            .query::<String>("timeout", "Ends the stream after this time, such as `30s`.");
        /// Download a backup
        GetSnapshot: GET "/api/v1/snapshot", Either, Leader, get_snapshot() -> Raw
            .file("application/octet-stream", "The committed state.");
        /// Read the holds after a restore
        GetRestore: GET "/api/v1/restore", ReadWrite, LeaderOrStale, get_restore() -> RestoreStatus;
        /// Keep a copy of a volume, or finish the restore
        DecideRestore: POST "/api/v1/restore", ReadWrite, Leader,
            decide_restore(body: RestoreDecision) -> RestoreStatus | RestoreStatus;
        /// Make these masters the cluster, although those of another incarnation have had agents
        ClaimAgents: POST "/api/v1/restore/claim", ReadWrite, Leader,
            claim_agents(body: ClaimAgents) -> RestoreStatus | RestoreStatus;
    }
    "servers" {
        /// Read this master's status
        GetServer: GET "/api/v1/server", ReadOnly, AnyMaster, get_server() -> Server;
        /// List the certificates of this master's listeners
        ListCertificates: GET "/api/v1/certificates", ReadOnly, AnyMaster,
            list_certificates() -> Vec<Certificate>;
        /// Read the leader's knowledge of faults
        GetDiagnostics: GET "/api/v1/diagnostics", ReadOnly, LeaderOrStale,
            get_diagnostics() -> Diagnostics
            .query::<bool>("guarded", "Gives commands that are safe to run late or twice.")
            .query::<String>("framework_id", "Reports only the faults of this framework.");
        /// List the last 100 elections and their causes, newest first
        ListElections: GET "/api/v1/elections", ReadOnly, AnyMaster,
            list_elections() -> Vec<Election>;
        /// Read which masters could lead, as this master sees it
        GetFitness: GET "/api/v1/fitness", ReadOnly, AnyMaster, get_fitness() -> Fitness
            .query::<bool>("commit", "Makes a leader commit an empty entry, as a test.");
        /// Read the settings of this master that all masters should share
        GetSettings: GET "/api/v1/settings", ReadWrite, AnyMaster, get_settings() -> MasterSettings;
        /// List the flags that all masters or all agents share
        ListSharedSettings: GET "/api/v1/settings/shared", ReadWrite, Leader,
            list_shared_settings() -> SharedSettings;
        /// Set or unset shared flags
        ChangeSharedSettings: POST "/api/v1/settings/shared", ReadWrite, Leader,
            change_shared_settings(body: ChangeSettings) -> Empty | DryRun;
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
        /// Finish an upgrade by raising the feature level
        FinishUpgrade: POST "/api/v1/upgrade/finish", ReadWrite, Leader,
            finish_upgrade(body: FinishUpgrade) -> FinishedUpgrade | DryRun
            .describe("Keys are ignored. A repeat changes nothing.");
        /// Read the running live drill
        GetDrill: GET "/api/v1/drill", ReadWrite, LeaderOrStale, get_drill() -> DrillStatus;
        /// Start, renew or end a live drill, or inject one of its faults
        StepDrill: POST "/api/v1/drill", ReadWrite, Leader,
            step_drill(body: DrillRequest) -> Empty | DryRun
            .describe("Keys are ignored. A repeated fault is refused because its term is over.");
        /// List the instances that a live drill watches for restarts
        ListDrillInstances: GET "/api/v1/drill/instances", ReadWrite, LeaderOrStale,
            list_drill_instances() -> Vec<DrillInstance>;
        /// List the results of recent live drills
        ListDrillResults: GET "/api/v1/drill/results", ReadOnly, LeaderOrStale,
            list_drill_results() -> DrillResults;
        /// Record the result of a live drill
        RecordDrill: POST "/api/v1/drill/results", ReadWrite, Leader,
            record_drill(body: RecordDrill) -> Empty | DryRun
            .describe("Keys are ignored. A repeat changes nothing.");
        /// Set or remove the interval at which a live drill should pass
        SetDrillSchedule: POST "/api/v1/drill/schedule", ReadWrite, Leader,
            set_drill_schedule(body: DrillSchedule) -> Empty | DryRun
            .describe("Keys are ignored. A repeat changes nothing.");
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
            .versioned();
        /// Bind an agent to a principal
        SetAgentPrincipal: POST "/api/v1/agents/{agent_id}/principal", ReadWrite, Leader,
            set_agent_principal(id: &str, body: AgentPrincipal) -> Empty | DryRun.versioned();
        /// Take back an agent that was marked gone
        AdoptAgent: POST "/api/v1/agents/{agent_id}/adopt", ReadWrite, Leader,
            adopt_agent(id: &str) -> Empty | DryRun;
        /// Take the next step of healing a lost machine
        Heal: POST "/api/v1/heal", ReadWrite, Leader,
            heal(body: HealRequest) -> HealStatus | HealStatus
            .errors(&[404])
            .describe("Keys are ignored. No step is taken twice.");
        /// Pause or resume healing
        PauseHealing: POST "/api/v1/heal/pause", ReadWrite, Leader,
            pause_healing(body: HealPause) -> Empty | DryRun;
        /// Kill a task
        KillTask: POST "/api/v1/tasks/kill", ReadWrite, Leader,
            kill_task(body: KillTask) -> Empty | DryRun.errors(&[404]);
    }
    "joining" {
        /// List join tokens and joined hosts
        ListTokens: GET "/api/v1/tokens", ReadWrite, LeaderOrStale,
            list_tokens() -> Vec<TokenStatus>;
        /// Create a join token
        CreateToken: POST "/api/v1/tokens", ReadWrite, Leader,
            create_token(body: CreateToken) -> CreatedToken
            .describe("A repeat creates another token, even with the same idempotency key.")
            .errors(&[404, 409, 504]);
        /// Revoke a join token
        RevokeToken: DELETE "/api/v1/tokens/{token_id}", ReadWrite, Leader,
            revoke_token(id: &str) -> TokenStatus.errors(&[409, 504]);
        /// Read the cluster's certificate authorities
        GetAuthorities: GET "/api/v1/join/ca", Open, AnyMaster,
            get_authorities() -> CertificateChain.errors(&[404]);
        /// Exchange a token for an agent's certificate
        JoinAgent: POST "/api/v1/join", Open, Leader,
            join_agent(body: JoinRequest) -> JoinResponse
            .describe("With the credential of an agent from `init`, the host keeps its principal.")
            .query::<bool>("dry_run", JOIN_DRY_RUN)
            .errors(&[409, 504]);
        /// Create a master's join token
        CreateMasterToken: POST "/api/v1/master-tokens", ReadWrite, Leader,
            create_master_token(body: CreateMasterToken) -> CreatedToken
            .describe("A repeat creates another token, even with the same idempotency key.")
            .errors(&[404, 409, 504]);
        /// Exchange a token for a master's files
        JoinMaster: POST "/api/v1/join/master", Open, Leader,
            join_master(body: JoinRequest) -> MasterFiles.errors(&[409, 504]);
        /// Read the keys and files that a restore on new machines needs
        ExportKeys: POST "/api/v1/snapshot/keys", ReadWrite, Leader,
            export_keys() -> MasterFiles.errors(&[504]);
        /// Take a joined master's next step towards voting
        AdvanceJoin: POST "/api/v1/join/member", Open, Leader,
            advance_join(body: AddMember) -> JoinProgress
            .describe("The caller must present a master's certificate.")
            .errors(&[403, 409, 504]);
        /// Read the progress of the authorities' rotation
        GetCa: GET "/api/v1/ca", ReadWrite, Leader,
            get_ca() -> CaStatus.errors(&[409]);
        /// Start or advance a rotation of the authorities
        RotateCa: POST "/api/v1/ca/rotate", ReadWrite, Leader,
            rotate_ca(body: RotateCa) -> CaStatus
            .describe("The phase stays if it is not the given one, or if a host is awaited.")
            .errors(&[409, 504]);
        /// Issue a client's certificate
        IssueCertificate: POST "/api/v1/ca/issue", ReadWrite, Leader,
            issue_certificate(body: IssueCertificate) -> CertificateChain.errors(&[409]);
        /// Read the authorities and addresses that a client should save
        GetConnection: GET "/api/v1/connection", ReadOnly, Leader,
            get_connection() -> ConnectionSettings;
        /// Announce the masters' next addresses to clients
        AnnounceAddresses: POST "/api/v1/connection/addresses", ReadWrite, Leader,
            announce_addresses(body: AnnounceAddresses) -> ConnectionSettings.errors(&[409, 504]);
        /// List the package's timers, and what each has yet to learn
        ListTimers: GET "/api/v1/timers", ReadWrite, Leader, list_timers() -> Vec<TimerStatus>;
        /// Report the settings that a timer has saved
        ReportTimer: POST "/api/v1/timers", ReadWrite, Leader,
            report_timer(body: ReportTimer) -> Empty.errors(&[409, 504]);
        /// Report the start or the success of a timer's run
        ReportTimerRun: POST "/api/v1/timers/runs", ReadWrite, Leader,
            report_timer_run(body: ReportTimerRun) -> TimerChange.errors(&[409, 504]);
        /// Forget timers that no longer run
        RetireTimers: POST "/api/v1/timers/retire", ReadWrite, Leader,
            retire_timers(body: RetireTimers) -> TimerChange.errors(&[504]);
        /// Renew an agent's certificate
        RenewCertificate: POST "/api/v1/join/renew", Open, Leader,
            renew_certificate(body: RenewCertificate) -> CertificateChain.errors(&[409]);
        /// Read the shared settings, as a joined agent
        GetAgentSettings: POST "/api/v1/join/settings", Open, Leader,
            get_agent_settings(body: RenewCertificate) -> AgentSettings.errors(&[409]);
    }
    "inventory" {
        /// List reservations
        ListReservations: GET "/api/v1/reservations", ReadOnly, LeaderOrStale,
            list_reservations() -> Vec<Reservation>.paged(filters::RESERVATIONS).marks_restore();
        /// List volumes
        ListVolumes: GET "/api/v1/volumes", ReadOnly, LeaderOrStale,
            list_volumes() -> Vec<Volume>.paged(filters::VOLUMES).marks_restore();
        /// Read one volume with its copies, or a lost one
        GetVolumeRecord: GET "/api/v1/volumes/record", ReadOnly, LeaderOrStale,
            get_volume_record() -> VolumeRecord
            .describe("Give `uid` or `id`. If several volumes match, the status is 409.")
            .errors(&[404, 409])
            .marks_restore()
            .query::<String>("uid", "The volume's uid.")
            .query::<String>("id", "The volume's persistence id.")
            .query::<String>("role", "The volume's role.")
            .query::<String>("agent_id", "An agent that has a copy, or had the lost one.")
            .query::<bool>("lost", "With `true`, only a volume whose loss is recorded.");
        /// Confirm the loss of a volume's data
        ForgetVolume: POST "/api/v1/volumes/forget", ReadWrite, Leader,
            forget_volume(body: ForgetVolume) -> Empty | DryRun
            .describe("If no loss is recorded for the uid, the call succeeds and changes nothing.");
        /// Note that a volume was backed up
        NoteVolumeBackup: POST "/api/v1/volumes/note-backup", ReadWrite, Leader,
            note_volume_backup(body: NoteVolumeBackup) -> Empty | DryRun.errors(&[404]);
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
        /// Bring volumes and reservations to a desired state
        ApplyState: POST "/api/v1/apply", ReadWrite, Leader,
            apply_state(body: DesiredState) -> ApplyResult | ApplyResult
            .describe("The body may also be YAML. A dry run fails as the real call would.")
            .query::<bool>("allow_data_loss", "Confirms a smaller volume, or a removal.")
            .may_only_create()
            .waits();
        /// Export volumes and reservations as a desired state
        ExportState: GET "/api/v1/apply", ReadOnly, LeaderOrStale,
            export_state() -> DesiredState
            .marks_restore()
            .query::<String>("role", "Only the items of this role.")
            .query::<String>("id", "Only the volumes with this id, with their reservations.");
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
        /// Read one of the caller's idempotency keys
        GetKey: GET "/api/v1/keys", ReadWrite, Leader, get_key() -> StoredKey
            .errors(&[404])
            .requires::<String>("query", "key", "The `Idempotency-Key` of an earlier call.");
        /// Send one of Holdfast's operator calls
        OperatorCall: POST "/api/v1", ReadWrite, Leader,
            operator_call(body: OperatorCall) -> Empty | DryRun
            .describe("This route also takes Mesos' operator calls, which are not listed here.")
            .versioned()
            .query::<bool>("force", FORCE_DESTROY)
            .query::<String>("lost", LOST)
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
    "backups" {
        /// List complete backups, oldest first
        ListBackups: GET "/api/v1/backups", ReadWrite, LeaderOrStale,
            list_backups() -> Vec<Backup>.paged(filters::BACKUPS);
        /// List the state of each instance's backups
        ListBackupHealth: GET "/api/v1/backup-health", ReadWrite, LeaderOrStale,
            list_backup_health() -> Vec<BackupHealth>.paged(filters::BACKUP_HEALTH);
        /// List running and recently ended jobs
        ListBackupJobs: GET "/api/v1/backup-jobs", ReadWrite, LeaderOrStale,
            list_backup_jobs() -> Vec<BackupJob>.paged(filters::BACKUP_JOBS);
        /// Back up, verify, restore, recover or clone
        StartBackupJob: POST "/api/v1/backup-jobs", ReadWrite, Leader,
            start_backup_job(body: StartBackupJob) -> StartedBackupJobs | StartedBackupJobs
            .accepted()
            .errors(&[404])
            .query::<bool>("force", "Overrides the budget, `replicated` and foreign origins.")
            .query::<String>("lost", LOST);
        /// Read a job
        GetBackupJob: GET "/api/v1/backup-jobs/{job_id}", ReadWrite, LeaderOrStale,
            get_backup_job(id: u64) -> BackupJob;
        /// Cancel a job
        CancelBackupJob: POST "/api/v1/backup-jobs/{job_id}/cancel", ReadWrite, Leader,
            cancel_backup_job(id: u64) -> BackupJob | BackupJob.describe(TOO_LATE);
        /// Report that all new volumes of a job have been imported into
        CompleteUpload: POST "/api/v1/backup-jobs/{job_id}/uploaded", ReadWrite, Leader,
            complete_upload(id: u64) -> BackupJob | BackupJob;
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
            apply_service(body: ServiceDefinition) with "complete"
            -> ServiceResponse | ServiceResponse
            .query::<bool>("plan", "Adds resources and agents to the dry run of a new service.")
            .describe("A file of several services gets their results as the list `services`.")
            .query::<bool>("complete", "Confirms that the client has dropped no unknown key.")
            .query::<bool>("basic", "Refuses to update a service that has keys newer than 0.2.0.")
            .query::<bool>("allow_data_loss", "Confirms an update that gives up volume data.")
            .query::<bool>("force", FORCE_STOP);
        /// Read a service
        GetService: GET "/api/v1/services/{name}", ReadWrite, LeaderOrStale,
            get_service(id: &str) -> ServiceStatus;
        /// Read a service's definition as YAML
        GetServiceFile: GET "/api/v1/services/{name}/file", ReadWrite, LeaderOrStale,
            get_service_file(id: &str) -> ServiceText;
        /// Apply an edit, unless the definition has changed since it was read
        EditService: POST "/api/v1/services/{name}/file", ReadWrite, Leader,
            edit_service(id: &str, body: ServiceText) -> ServiceResponse | ServiceResponse
            .query::<bool>("allow_data_loss", "Confirms an update that gives up volume data.")
            .query::<bool>("force", FORCE_STOP);
        /// List the last definitions of a service
        GetServiceHistory: GET "/api/v1/services/{name}/history", ReadWrite, LeaderOrStale,
            get_service_history(id: &str) -> ServiceHistory;
        /// List the recent events of a service
        GetServiceEvents: GET "/api/v1/services/{name}/events", ReadWrite, LeaderOrStale,
            get_service_events(id: &str) -> ServiceEvents;
        /// Read the usage of instances
        GetServiceUsage: GET "/api/v1/service-usage", ReadWrite, LeaderOrStale,
            get_service_usage() -> ServiceUsage
            .query::<String>("service", "Only this service.")
            .query::<String>("role", "Only this role.")
            .query::<u32>("top", "Only this many instances, those that use the most CPU first.");
        /// List instances for Prometheus' service discovery
        GetServiceTargets: GET "/api/v1/service-targets", ReadOnly, LeaderOrStale,
            get_service_targets() -> TargetGroups
            .query::<String>("service", "Only this service.")
            .query::<String>("role", "Only this role.")
            .query::<String>("port", "Only the ports of this name.");
        /// Apply an earlier definition
        RevertService: POST "/api/v1/services/{name}/revert", ReadWrite, Leader,
            revert_service(id: &str, body: RevertService) -> ServiceResponse | ServiceResponse
            .query::<bool>("allow_data_loss", "Confirms an update that gives up volume data.")
            .query::<bool>("force", FORCE_STOP);
        /// Delete a service
        DeleteService: DELETE "/api/v1/services/{name}", ReadWrite, Leader,
            delete_service(id: &str) -> ServiceResponse | ServiceResponse
            .query::<bool>("delete_volumes", "Also moves its volumes to the trash.");
        /// Scale a service
        ScaleService: POST "/api/v1/services/{name}/scale", ReadWrite, Leader,
            scale_service(id: &str, body: ScaleService) -> ServiceResponse | ServiceResponse
            .query::<bool>("force", "Skips the `members` commands that have yet to succeed.");
        /// Stop instances and keep their reservations
        StopService: POST "/api/v1/services/{name}/stop", ReadWrite, Leader,
            stop_service(id: &str, body: InstanceChoice) -> ServiceResponse | ServiceResponse
            .query::<bool>("force", FORCE_STOP)
            .or_no_body();
        /// Start stopped instances
        StartService: POST "/api/v1/services/{name}/start", ReadWrite, Leader,
            start_service(id: &str, body: InstanceChoice) -> ServiceResponse | ServiceResponse
            .query::<bool>("force", "Starts without waiting for `order` and `after`.")
            .or_no_body();
        /// Restart instances
        RestartService: POST "/api/v1/services/{name}/restart", ReadWrite, Leader,
            restart_service(id: &str, body: RestartService) -> ServiceResponse | ServiceResponse
            .query::<bool>("force", FORCE_STOP)
            .query::<bool>("cancel", "Withdraws the restarts that have not begun.")
            .or_no_body();
        /// Replace an instance
        ReplaceInstance: POST "/api/v1/services/{name}/replace", ReadWrite, Leader,
            replace_instance(id: &str, body: ReplaceInstance) -> ServiceResponse | ServiceResponse
            .query::<bool>("force", "Proceeds despite a disconnected agent or the budget.")
            .query::<String>("lost", LOST);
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
        /// List principals
        ListPrincipals: GET "/api/v1/principals", ReadWrite, LeaderOrStale,
            list_principals() -> Vec<PrincipalStatus>;
        /// Create a principal
        CreatePrincipal: POST "/api/v1/principals", ReadWrite, Leader,
            create_principal(body: CreatePrincipal) -> Empty | DryRun;
        /// Replace a principal's secret
        RotatePrincipal: POST "/api/v1/principals/{name}/rotate", ReadWrite, Leader,
            rotate_principal(id: &str, body: RotatePrincipal) -> Empty | DryRun;
        /// Create or change the principal of a framework
        SetFrameworkPrincipal: POST "/api/v1/principals/{name}/framework", ReadWrite, Leader,
            set_framework_principal(id: &str, body: SetFrameworkPrincipal) -> Empty | DryRun;
        /// Delete a principal
        DeletePrincipal: DELETE "/api/v1/principals/{name}", ReadWrite, Leader,
            delete_principal(id: &str) -> Empty | DryRun
            .query::<String>("new_owner", "The principal that takes over its services.");
        /// List the teams, or the caller's own
        ListTeams: GET "/api/v1/teams", ReadWrite, LeaderOrStale, list_teams() -> Vec<TeamStatus>;
        /// Set a team's users, backup directory or share
        SetTeam: POST "/api/v1/teams", ReadWrite, Leader,
            set_team(body: SetTeam) -> Empty | DryRun
            .query::<bool>("force", "Proceeds although it breaks a service or its backups.");
        /// Delete the record of a team
        DeleteTeam: DELETE "/api/v1/teams", ReadWrite, Leader,
            delete_team() -> Empty | DryRun
            .errors(&[404])
            .requires::<String>("query", "role", "The team's role.");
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
    "secrets" {
        /// List secrets, without their values
        ListSecrets: GET "/api/v1/secrets", ReadWrite, LeaderOrStale,
            list_secrets() -> Vec<SecretStatus>;
        /// Create or change a secret
        SetSecret: POST "/api/v1/secrets", ReadWrite, Leader,
            set_secret(body: SetSecret) -> SecretResponse | SecretResponse
            .query::<bool>("force", "Proceeds although the leader lacks the key of some secrets.");
        /// Delete a secret
        DeleteSecret: DELETE "/api/v1/secrets/{name}", ReadWrite, Leader,
            delete_secret(id: &str) -> SecretResponse | SecretResponse
            .query::<bool>("force", "Proceeds although it is the password of listed backups.")
            .requires::<String>("query", "role", "The secret's role.");
        /// Check this master's keys for secrets
        GetSecretKeys: GET "/api/v1/secret-keys", ReadOnly, AnyMaster,
            get_secret_keys() -> SecretKeys;
        /// Encrypt all secrets under the leader's first key
        RekeySecrets: POST "/api/v1/secret-keys/rekey", ReadWrite, Leader,
            rekey_secrets() -> RekeyResponse | RekeyResponse
            .describe("A repeat continues with the values that are left, whatever its key.");
    }
}
