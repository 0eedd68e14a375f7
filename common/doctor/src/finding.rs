//! The results of the checks. Their serialized form is the output of `holdfast doctor -o json`.

use schema::{Action, Step, Steps};
use serde::Serialize;
use serde_json::{Value, json};

/// The urgency of a finding, highest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// An operator must act.
    Problem,
    /// Something is at risk, delayed or unknown, so the cluster cannot be called healthy.
    Warning,
    /// The cluster is healthy, but could be set up better.
    Note,
}

/// The check that made a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A master is unreachable, slow or faulty, or the set of masters needs a change.
    Master,
    /// A connection that a failover needs cannot be opened.
    FailoverPath,
    /// No master knows a leader.
    NoLeader,
    /// The masters have a leader, which this client cannot reach.
    LeaderUnreachable,
    /// This client does not trust the CA of a master.
    MasterUntrusted,
    /// A master has joined by token, and has not become a member.
    MasterPending,
    /// A certificate has expired or soon will.
    CertificateExpiry,
    /// A certificate does not name the host of its process.
    CertificateHost,
    /// A master lacks a key for secrets.
    SecretsKey,
    /// An agent is not connected.
    AgentAbsent,
    /// An agent runs, and the leader refuses it.
    AgentRefused,
    /// An agent is drained, in maintenance or shut down.
    AgentOutOfService,
    /// An agent's disk differs from the masters' state, as after a restore.
    AgentInconsistent,
    /// Deletions and starts are held after a restore or recovery of the masters.
    RestoreUnfinished,
    /// A file system of an agent is full or nearly full.
    AgentDiskFull,
    /// A file system of an agent completes no writes.
    AgentDiskHung,
    /// A file system of an agent returns errors or is read-only.
    AgentDiskFailed,
    /// An agent that was marked gone runs again, and had volumes.
    AgentReturned,
    /// An agent's clock differs from the leader's.
    AgentClock,
    /// An agent cannot use a volume.
    VolumeUnavailable,
    /// A volume is full or nearly full.
    VolumeFull,
    /// An agent could not resize a volume.
    ResizeFailed,
    /// A service has no healthy instance.
    ServiceDown,
    /// A service lacks some instances, or a change to it has not finished.
    ServiceNotReady,
    /// No instance passes a service's `primary` check, or several do.
    NoPrimary,
    /// An instance keeps exiting.
    CrashLoop,
    /// A service's principal may no longer start its instances.
    ServiceUnauthorized,
    /// A service has reservations but no definition.
    ServiceUndefined,
    /// An instance has two usable copies of a volume.
    VolumeAmbiguous,
    /// A drain waits or has failed.
    DrainBlocked,
    /// A move waits.
    MoveBlocked,
    /// A check could not be made.
    Unchecked,
    /// An instance's last backup failed.
    BackupFailed,
    /// A scheduled backup is late.
    BackupOverdue,
    /// A backup could not be read back.
    BackupDamaged,
    /// An instance's agent cannot use its target.
    BackupTarget,
    /// An instance has no backup yet, or its schedule is paused.
    BackupMissing,
    /// No other agent has read an instance's newest backup.
    BackupUnproven,
    /// Several clusters have continued an instance's backups.
    BackupsDiverged,
    /// Expired backups could not be removed.
    BackupPruneFailed,
    /// A backup, restore or recovery waits.
    BackupJobBlocked,
    /// An agent has volumes of an instance from before its recovery.
    VolumeSuperseded,
    /// Restored masters cannot tell which copy of a volume is current.
    VolumeInDoubt,
    /// An instance runs, but would stay down after a crash.
    InstanceAtRisk,
    /// A repository may have backups that the masters do not list.
    BackupsUnscanned,
    /// A team can reach the files or backups of others.
    TeamUnconfined,
    /// A role consumes more than its quota limit.
    QuotaExceeded,
    /// A framework with tasks or volumes is not subscribed.
    FrameworkDown,
    /// A framework repeats an operation that is refused.
    OperationRefused,
    /// A framework has not answered an offer for long.
    OffersHeld,
    /// A part of a framework's reservation is on another agent than its volume.
    ReservationSplit,
    /// The only copy of a volume is one that a move has left in the trash.
    LastCopyTrashed,
    /// The masters have different settings or ACLs.
    SettingsDiffer,
    /// A live drill failed, and none has passed since.
    DrillFailed,
    /// No live drill has passed within its schedule.
    DrillOverdue,
    /// A rotation of the certificate authorities is unfinished.
    CaRotation,
    /// A host must be restarted to use the shared settings.
    RestartPending,
    /// A host cannot use the shared settings, and runs with its previous ones.
    SettingsFailed,
    /// The masters have recently raised an alarm.
    Alarm,
    /// The leader deletes nothing, because an agent was ahead of it during an unfinished upgrade.
    DeletionsPaused,
    /// `holdfast heal` leaves a step to an operator.
    HealingRefused,
    /// A step of `holdfast heal` has failed.
    HealingFailed,
    /// `holdfast heal` has recovered an instance from a backup.
    HealingLostWrites,
    /// An operator has paused `holdfast heal`.
    HealingPaused,
    /// `holdfast heal` has cycled the power of one machine several times within a week.
    RepeatedPowerCycles,
    /// A timer has not succeeded for too long, or can no longer connect.
    TimerStopped,
    /// The trash keeps an old copy of a volume, because the current one cannot be used.
    OldCopyKept,
    /// A machine has less CPU, memory or disk than is reserved or in use.
    AgentShortfall,
    /// A volume is lost, and nobody has confirmed that.
    VolumeLost,
    /// A declared reservation or volume has a part or a copy on a second agent.
    DeclaredTwice,
    /// Masters from before or after a restore or recovery run beside these.
    RivalMasters,
    /// A host may accept a secret that `holdfast principal rotate` has replaced.
    RetiredSecret,
    /// An agent's credentials file may have another secret for a principal than the masters'.
    SecretsDiffer,
    /// An agent has missed a rotation of the certificate authorities.
    RetiredAuthorityTrusted,
    /// An agent is deactivated, and gets no new tasks or volumes.
    AgentDeactivated,
    /// A disk is mounted read-only under a writable volume.
    AgentDiskReadOnly,
    /// An agent runs an earlier release than the leader.
    AgentOutdated,
    /// A volume waits for an import, and no task can use it until then.
    ImportAwaited,
}

/// The part of the cluster that a finding is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "type", content = "id", rename_all = "snake_case")]
pub enum Subject {
    /// One or more masters.
    Masters,
    /// Several agents.
    Agents,
    /// The agent with this id.
    Agent(String),
    /// One or more volumes.
    Volumes,
    /// Several services.
    Services,
    /// The service with this name.
    Service(String),
    /// The framework with this id.
    Framework(String),
}

/// An observation, with advice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// Its urgency.
    pub severity: Severity,
    /// Its check.
    pub kind: Kind,
    /// The affected object.
    pub subject: Subject,
    /// The observation.
    pub message: String,
    /// The ways to end it.
    pub steps: Steps,
}

impl Finding {
    pub(crate) fn new(
        severity: Severity,
        kind: Kind,
        subject: Subject,
        message: String,
        steps: impl Into<Steps>,
    ) -> Self {
        let steps: Steps = steps.into();
        // The masters leave `--lost` out of this step, because earlier command lines lack it.
        let guard = |step: Step| {
            let destroys = matches!(step.action, Action::ForgetVolume { .. });
            if destroys { step.unguarded().guarded(None, None) } else { step }
        };
        let steps = steps.iter().cloned().map(Step::with_both_streams).map(guard).collect();
        Self { severity, kind, subject, message, steps }
    }

    /// Returns the JSON form. Scripts rely on `weight` having only two values.
    #[must_use]
    pub fn json(&self) -> Value {
        let Self { severity, kind, subject, message, steps } = self;
        let weight = if *severity == Severity::Problem { "wrong" } else { "note" };
        json!({"weight": weight, "what": message, "advice": steps.to_string(), "steps": steps,
            "severity": severity, "kind": kind, "subject": subject})
    }
}
