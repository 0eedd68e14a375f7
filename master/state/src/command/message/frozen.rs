//! The sentences that masters replicate below `level::MESSAGE_CODES`. Never edit one: override it
//! in `wording.rs`.
//!
//! Some quote the `Display` text of a value or an error. To reword that text, first copy the old
//! one here, as in `invalid_operation`. `testscripts/compat/messages.txt` pins the results.
#![expect(clippy::wildcard_enum_match_arm, reason = "later variants have no frozen sentence")]

use std::collections::BTreeSet;

use resources::cluster::machine::InvalidSchedule::Duplicate;
use resources::operation::validate::InvalidOperation;
use resources::types::id::Principal;
use resources::types::truncate;

use super::{Code, Message, join};
use crate::command::service::definition::{Definition, Volume};
use crate::values::list;

/// Returns the frozen sentence of a code, if it has one. `nested` writes the messages within it.
#[expect(clippy::too_many_lines, reason = "an arm for each code")]
pub(super) fn sentence(code: &Code, nested: fn(&Message) -> String) -> Option<String> {
    use self::Code::*;
    let principal =
        |it: &Option<Principal>| it.as_ref().map_or("none", Principal::as_str).to_owned();
    Some(match code {
        InvalidOperation(error) => invalid_operation(error),
        Conversion(error) => error.to_string(),
        BrokenInvariant(operation, agent, error) => format!("{operation} on {agent}: {error}"),
        InputsGone => "its resources are gone".into(),
        DependencyFailed(ids) => format!("depends on {}, which failed", join(ids, " ")),
        Reconciled => "its agent was reconciled: what it holds was accepted instead".into(),
        InvalidQuota(error) => error.to_string(),
        DuplicateRole => "the role stands there twice".into(),
        InvalidSchedule(Duplicate(id)) => format!("machine {id} stands there twice"),
        InvalidSchedule(error) => error.to_string(),
        Rejected(rejection) => rejection.to_string(),
        AgentUnregistered => "its agent has unregistered".into(),
        AgentGone => "its agent is marked gone".into(),
        AgentUnreachable => "its agent is unreachable".into(),
        AgentReturned => "its agent is back".into(),
        TaskUnreported => "its agent came back without it".into(),
        MachineInMaintenance => "its machine is down for maintenance".into(),
        FrameworkRemoved => "its framework was removed".into(),
        CheckpointMismatch(error) => error.to_string(),
        OrderDoesNotFit(id, seq, name) => format!(
            "incompatible agent resources for {id} #{seq} OPERATION_FAILED {name} (its resources \
             are gone)"
        ),
        RegistrationRefused(checkpoint, refusal) => format!("{checkpoint}: {refusal}"),
        AgentFindings(agent, findings) => {
            format!("{agent}: {}", join(findings.iter().map(nested), ", "))
        }
        FailedOrderExecuted(seq, id) => format!("order {seq} ({id}) failed here, done there"),
        InvalidOrderExecuted(seq, error) => format!("order {seq} done there: {error}"),
        OtherOperation(seq, ours, theirs) => format!("order {seq} is {ours} here, {theirs} there"),
        OutcomeMissing(seq, id) => format!("order {seq} ({id}) is done there without an outcome"),
        AheadOfLog(applied, issued) => format!("at order {applied}, last given {issued}"),
        BehindLog(applied, confirmed) => format!("at order {applied}, had confirmed {confirmed}"),
        OtherDigest(seq) => format!("another digest at order {seq}"),
        UnknownHistory(agent, seq) => format!("{agent}: at order {seq}, unknown here until now"),
        EntriesLost(agent, applied, issued) => format!(
            "{agent} has executed {applied} orders and the log has {issued}: the masters have \
             lost acknowledged entries, for example by starting on an old copy of a disk"
        ),
        MesosIdTaken(agent, id) => {
            format!("{agent}: its Mesos id {id} is taken; was its work directory imported twice?")
        }
        Differences(agent, foreign, missing) => {
            format!("{agent}: foreign {}, missing {}", nested(foreign), nested(missing))
        }
        Resources(named, 0) => list(named),
        Resources(named, more) => format!("{} and {more} more", list(named)),
        AgentActivation(id, None) => format!("agent {id}: GONE"),
        AgentActivation(id, Some(activation)) => format!("agent {id}: {activation}"),
        VolumeSafeguard(role, id, None) => format!("volume {role}/{id}: unguarded"),
        VolumeSafeguard(role, id, Some(kind)) => format!("volume {role}/{id}: {kind}"),
        LeaseSeconds(id, seconds) => format!("reservation {id}: {seconds} s left"),
        FrameworkTasks(id, None) => format!("framework {id}: removed"),
        FrameworkTasks(id, Some(count)) => format!("framework {id}: live, tasks {count}"),
        Quota(role, quota) => format!("quota of {role}: {quota}"),
        Weight(role, weight) => format!("weight of {role}: {weight}"),
        MachineScheduled(id, start, None) => format!("{id} from {start} ns"),
        MachineScheduled(id, start, Some(ns)) => format!("{id} from {start} ns for {ns} ns"),
        MachineDown(id) => format!("{id} down"),
        RoleGuarded(role) => format!("{role} guarded"),
        TooManyInstances(count, max) => format!("{count} instances exceed the limit of {max}"),
        TooManyPeers(count, max) => {
            format!("wait_for_peers allows at most {max} instances, not {count}")
        }
        DefinitionTooLarge(bytes, max) => format!("it has {bytes} bytes, more than {max}"),
        RecordTooLarge(bytes, max) => {
            format!("would take {bytes} bytes, more than {max}; destroy some of its volumes first")
        }
        TooManyRoles(max) => format!("it has had {max} roles, which is the limit"),
        TooManyServices(max) => format!("cannot be created: the limit is {max} services"),
        TooManyRevisions(max) => format!(
            "has instances on {max} earlier revisions, which is the limit; let the update finish, \
             or scale to 0 first"
        ),
        ConcurrentChange => "was changed at the same time".into(),
        Deleting => "is being deleted".into(),
        NoCluster => "must wait until the cluster is formed".into(),
        RoleChanged(old, new) => format!("the volumes cannot move from role {old} to {new}"),
        VolumeRemoved(name) => format!("volume {name} is removed"),
        VolumeShrinks(name, old, new) => format!("volume {name} shrinks from {old} MB to {new} MB"),
        Scaled(old, new) => format!("instances: {old} -> {new}"),
        PrincipalChanged(old, new) => {
            format!("principal: {} -> {}", principal(old), principal(new))
        }
        AllRestart => "all instances restart in turn".into(),
        Restarts(instance) => format!("{instance} restarts"),
        LeavesAgent(instance, agent) => format!("{instance} leaves agent {agent}"),
        Trashed(id) => format!("volume {id} goes to the trash"),
        MoreTrashed(count) => format!("and {count} more"),
        NotTrashed(name, rejection) => {
            format!("service {name} keeps a discarded volume: {rejection}")
        }
        LacksAttribute(name, None) => format!("lacks the attribute {name}"),
        LacksAttribute(name, Some(value)) => format!("lacks the attribute {name}={value}"),
        AgentTaken => "has another instance (spread: agent)".into(),
        DomainTaken(name) => format!("shares its {name} with another instance (spread: {name})"),
        AgentAbsent => "the agent is absent; wait until it is back".into(),
        AgentInactive => "the agent is deactivated or drained; reactivate it first".into(),
        TooManyMoves(max) => format!("{max} moves are running; wait until one ends"),
        NotOnSource(subject) => format!("the agent has no {subject}"),
        AlreadyOnTarget(subject) => format!("{subject} is on this agent already"),
        AlreadyMoving(subject, id) => format!("{subject} is being moved already, by move {id}"),
        DirectoryUnavailable(subject) => {
            format!("{subject} has an unavailable directory; restore it first")
        }
        BeingPurged(subject) => format!("{subject} is being purged"),
        BeingReplaced(subject) => format!("{subject} is being replaced"),
        ServiceBeingDeleted(subject) => format!("the service of {subject} is being deleted"),
        VolumeBeingDeleted(subject) => format!("a volume of {subject} is being deleted"),
        InUse(subject, tasks) => {
            format!("{subject} is in use; stop its tasks first: {}", join(tasks, ", "))
        }
        CopyExceedsQuota(role, name, consumed, limit) => format!(
            "with both copies, role '{role}' would have {name}:{consumed}, and its quota limit is \
             {name}:{limit}; raise the limit for the move"
        ),
        VolumeIdTaken(role, id) => format!("role '{role}' has another volume '{id}' on this agent"),
        TooLittleFree(needed, most) => {
            format!("the move needs {}, and only {} is free", needed.human(), most.human())
        }
        NoStaticFree(it) => {
            format!("the move needs {}, and none with this static reservation is free", it.human())
        }
        NoneFree(needed) => format!("the move needs {}, and none is free", needed.human()),
        BreaksPlacement(rule) => format!("it {}", nested(rule)),
        SourceGone => "the source was marked gone".into(),
        TargetGone => "the target was marked gone".into(),
        UnavailableOnSource(role, id) => format!("volume {role}/{id} is unavailable on the source"),
        UnavailableOnTarget(role, id) => format!("volume {role}/{id} is unavailable on the target"),
        FailedOnTarget(name, error) => format!("{name} failed on the target: {}", nested(error)),
        SourceChanged(subject) => format!("the resources of {subject} changed on the source"),
        TargetChanged => "the target no longer has the resources that the move reserved".into(),
        TargetInactive => "the target was deactivated or drained".into(),
        TargetUnreachable => "the target became unreachable while the instance was stopped".into(),
        _ => return None,
    })
}

fn invalid_operation(error: &InvalidOperation) -> String {
    use self::InvalidOperation::*;
    match error {
        Element { list, index, reason } => {
            format!("{list}[{index}]: {}", invalid_operation(reason))
        }
        NoSize(it) => format!("the size of {} must be more than nothing", truncate::resource(it)),
        ContainerPath { path } => {
            format!("container path '{}' is no single relative name", truncate::text(path))
        }
        ShrinkSize { volume, subtract } => format!(
            "cannot shrink {} by {subtract}: more than 0 and less than its size",
            truncate::resource(volume)
        ),
        _ => error.to_string(),
    }
}

/// Returns the lines that stand for `Code::Redefined`. Later keys need a higher level, so they
/// never belong here.
pub fn differences(old: &Definition, new: &Definition) -> Vec<String> {
    let mut lines = Vec::new();
    let mut compare = |what: &str, value: &dyn Fn(&Definition) -> Option<String>| {
        let show = |it: Option<String>| {
            it.map_or_else(|| "none".to_owned(), |text| truncate::text(&text).to_string())
        };
        let (before, after) = (value(old), value(new));
        if before != after {
            let (before, after) = (show(before), show(after));
            let text = if before == after { "changed" } else { &format!("{before} -> {after}") };
            lines.push(format!("{what}: {text}"));
        }
    };
    compare("role", &|it| Some(it.role.to_string()));
    compare("instances", &|it| Some(it.instances.to_string()));
    compare("user", &|it| it.user.clone());
    compare("image", &|it| it.image.clone());
    compare("ports", &|it| Some(it.ports.join(", ")).filter(|names| !names.is_empty()));
    compare("wait_for_peers", &|it| Some(it.wait_for_peers.to_string()));
    compare("stop_grace", &|it| it.stop_grace_ms.map(|ms| format!("{ms} ms")));
    let both = [old, new];
    for name in both.iter().flat_map(|it| it.resources.keys()).collect::<BTreeSet<_>>() {
        let amount = |it: &Definition| it.resources.get(name).map(ToString::to_string);
        compare(&format!("resources.{name}"), &amount);
    }
    let volumes = both.iter().flat_map(|it| &it.volumes).map(|volume| &volume.name);
    for name in volumes.collect::<BTreeSet<_>>() {
        let describe = |it: &Volume| format!("{} MB at {}", it.size, it.path);
        compare(&format!("volumes.{name}"), &|it| it.volume(name).map(describe));
    }
    // These may contain secrets or have no short form.
    let variables: BTreeSet<&String> = both.iter().flat_map(|it| it.env.keys()).collect();
    let others = [
        ("command", old.command != new.command),
        ("uris", old.uris != new.uris),
        ("health", old.health != new.health),
        ("placement", old.placement != new.placement),
    ];
    lines.extend(others.iter().filter(|it| it.1).map(|(what, _)| format!("{what}: changed")));
    let variables = variables.into_iter().filter(|it| old.env.get(*it) != new.env.get(*it));
    lines.extend(variables.map(|name| format!("env.{}: changed", truncate::text(name))));
    if lines.is_empty() && old != new {
        lines.push("volumes: reordered".to_owned());
    }
    lines
}
