//! The codes of messages. Their names and the order of their values are a storage format.

use std::sync::Arc;

use agent_protocol::team::Team;
use agent_protocol::transfer::JobId;
use resources::cluster::machine::{InvalidSchedule, MachineId};
use resources::cluster::quota::{InvalidQuota, Quota};
use resources::cluster::weight::Weight;
use resources::operation::conversion::{CheckpointMismatch, ConversionError};
use resources::operation::validate::InvalidOperation;
use resources::resource::Resource;
use resources::resource::value::Scalar;
use resources::types::id::{
    AgentId, CheckpointId, FrameworkId, OperationId, Principal, Seq, VolumeId,
};
use resources::types::role::Role;
use serde::{Deserialize, Serialize};

use super::Message;
use crate::command::moves::MoveSubject;
use crate::command::service::MemberStep;
use crate::command::service::definition::Definition;
use crate::command::{RegistrationRefusal, Rejection};
use crate::values::{Activation, SafeguardKind, TaskName};

/// The meaning of a message, with its values. A `String` here is a name, never a sentence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Code {
    // Operations, quota and maintenance
    InvalidOperation(InvalidOperation),
    Conversion(ConversionError),
    BrokenInvariant(String, AgentId, ConversionError),
    InputsGone,
    DependencyFailed(Vec<OperationId>),
    Reconciled,
    InvalidQuota(InvalidQuota),
    DuplicateRole,
    InvalidSchedule(InvalidSchedule),
    Rejected(Box<Rejection>),
    // Tasks
    AgentUnregistered,
    AgentGone,
    AgentUnreachable,
    AgentReturned,
    TaskUnreported,
    MachineInMaintenance,
    FrameworkRemoved,
    // Registrations and alarms
    CheckpointMismatch(CheckpointMismatch),
    OrderDoesNotFit(OperationId, Seq, String),
    RegistrationRefused(CheckpointId, RegistrationRefusal),
    AgentFindings(AgentId, Vec<Message>),
    FailedOrderExecuted(Seq, OperationId),
    InvalidOrderExecuted(Seq, ConversionError),
    OtherOperation(Seq, OperationId, OperationId),
    OutcomeMissing(Seq, OperationId),
    AheadOfLog(Seq, Seq),
    BehindLog(Seq, Seq),
    OtherDigest(Seq),
    UnknownHistory(AgentId, Seq),
    EntriesLost(AgentId, Seq, Seq),
    MesosIdTaken(AgentId, AgentId),
    Differences(AgentId, Message, Message),
    Resources(Vec<Resource>, usize),
    // Audit diffs
    AgentActivation(AgentId, Option<Activation>),
    VolumeSafeguard(Role, VolumeId, Option<SafeguardKind>),
    LeaseSeconds(String, u64),
    FrameworkTasks(FrameworkId, Option<usize>),
    Quota(Role, Quota),
    Weight(Role, Weight),
    MachineScheduled(MachineId, i64, Option<i64>),
    MachineDown(MachineId),
    RoleGuarded(Role),
    // Services
    TooManyInstances(u32, u32),
    TooManyPeers(u32, u32),
    DefinitionTooLarge(usize, usize),
    RecordTooLarge(usize, usize),
    TooManyRoles(usize),
    TooManyServices(usize),
    TooManyRevisions(usize),
    TooManyFreezes(usize),
    FreezeExpired,
    ConcurrentChange,
    Deleting,
    NoCluster,
    RoleChanged(Role, Role),
    VolumeRemoved(String),
    VolumeShrinks(String, Scalar, Scalar),
    VolumePathChanged(String, String, String),
    Redefined(Arc<Definition>, Arc<Definition>),
    Scaled(u32, u32),
    PrincipalChanged(Option<Principal>, Option<Principal>),
    AllRestart,
    Restarts(String),
    RestartsCancelled(usize),
    Stops(Option<String>),
    Starts(Option<String>),
    Stopped(String),
    AfterCycle(Vec<String>),
    LeavesAgent(String, AgentId),
    Trashed(VolumeId),
    MoreTrashed(usize),
    NotTrashed(String, Box<Rejection>),
    InstanceWaits(Message),
    Unlabeled(String, u32, String, AgentId),
    LacksAttribute(String, Option<String>),
    AgentTaken,
    DomainTaken(String),
    // Moves and drains
    AgentAbsent,
    AgentInactive,
    TooManyMoves(usize),
    NotOnSource(MoveSubject),
    AlreadyOnTarget(MoveSubject),
    AlreadyMoving(MoveSubject, JobId),
    DirectoryUnavailable(MoveSubject),
    BeingPurged(MoveSubject),
    BeingReplaced(MoveSubject),
    ServiceBeingDeleted(MoveSubject),
    VolumeBeingDeleted(MoveSubject),
    InUse(MoveSubject, Vec<TaskName>),
    CopyExceedsQuota(Role, String, Scalar, Scalar),
    VolumeIdTaken(Role, VolumeId),
    TooLittleFree(Box<Resource>, Box<Resource>),
    NoStaticFree(Box<Resource>),
    NoneFree(Box<Resource>),
    FixedPortMissing(u64),
    ChosenDiskMissing(String, Scalar, String),
    BreaksPlacement(Message),
    PlacementLost(Message),
    SourceGone,
    TargetGone,
    UnavailableOnSource(Role, VolumeId),
    UnavailableOnTarget(Role, VolumeId),
    FailedOnTarget(String, Message),
    SourceChanged(MoveSubject),
    TargetChanged,
    TargetInactive,
    TargetUnreachable,
    MoveFailed(JobId, MoveSubject, AgentId, AgentId, Message),
    NotMovable(MoveSubject),
    NewerCopyLeft(Role, VolumeId, AgentId),
    // Secrets
    UnknownSecret(Role, String),
    BinarySecret(String),
    TooManySecrets(usize, usize),
    SecretRollsOut(String, u64),
    // Restores
    Restored,
    ChangedSinceBackup(AgentId),
    OrderOutdated(OperationId, Seq, String),
    UnknownTasks,
    RestoreUnfinished,
    HealingOutdated,
    NoCopyInDoubt(Role, VolumeId),
    CopyUnreconciled,
    AgentAwaited,
    AgentUnreconciled,
    CopyUnchosen(Role, VolumeId),
    CopyIncomplete(Role, VolumeId),
    RolledBack(String),
    // Members
    MemberStepSkipped(MemberStep, String),
    TooManyMembers(u32, u32),
    HostNotListed,
    // Teams
    Team(Role, Box<Team>),
    // Borrowed volumes
    Borrows(String, VolumeId, AgentId),
    KeepsBorrowed(VolumeId),
    MoreBorrowed(usize),
    BorrowedNotResized(String),
    BorrowedMissing(String, VolumeId),
    NotBorrowed(VolumeId, AgentId, Message),
    BorrowingNotRequested,
    BorrowedBy(String),
    VolumeAlsoOn(AgentId),
    VolumeOfOtherPrincipal,
    VolumeOfFramework(FrameworkId),
    VolumeShared,
    OtherVolumesOn(AgentId),
    TooManyBorrowed(usize),
    MovesWithInstance(MoveSubject, String),
    BorrowedChanged(MoveSubject),
    ReservationHasOtherVolume(MoveSubject, VolumeId),
    // Shared settings
    Settings(Box<crate::values::SharedFlags>),
    // Volume records
    OtherVolume(Role, VolumeId),
}
