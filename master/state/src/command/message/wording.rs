//! The sentences that users read. None is replicated, so any may change. A code that is not listed
//! here reads as in `frozen.rs`.

use super::{Code, Message, frozen};

#[expect(clippy::wildcard_enum_match_arm, reason = "a test checks that each code has a sentence")]
#[expect(clippy::too_many_lines, reason = "one table")]
pub(super) fn sentence(code: &Code) -> String {
    use self::Code::*;
    match code {
        InvalidOperation(error) => error.to_string(),
        Reconciled => "its agent was reconciled, and the resources on its disk were kept".into(),
        DuplicateRole => "the role is listed twice".into(),
        InvalidSchedule(error) => error.to_string(),
        TooManyFreezes(max) => format!("has {max} freezes, which is the limit"),
        FreezeExpired => "no longer counts this freeze".into(),
        Redefined(_, _) => "the definition changed".into(),
        RestartsCancelled(count) => format!("cancelled restarts: {count}"),
        Stops(Some(instance)) => format!("{instance} stops, and keeps its reservations"),
        Stops(None) => "all instances stop, and keep their reservations".into(),
        Starts(Some(instance)) => format!("{instance} starts"),
        Starts(None) => "the instances start".into(),
        MemberStepSkipped(step, instance) => {
            format!("warning: {step} is skipped for {instance}; correct the database's members")
        }
        TooManyMembers(count, limit) => format!(
            "`members` and secrets for each instance allow at most {limit} instances, not {count}"
        ),
        Team(role, team) => format!("team {role} {team}"),
        Settings(flags) => flags.lines().join(", "),
        HostNotListed => "is not in `placement.hosts`".into(),
        Stopped(name) => {
            format!("cannot restart {name}, which is stopped; use `holdfast service start {name}`")
        }
        AfterCycle(names) => format!("'after' has a cycle: {}", names.join(" -> ")),
        InstanceWaits(reason) => format!("warning: an instance waits: {reason}"),
        Unlabeled(service, index, volume, agent) => format!(
            "volume {service}-{index}-{volume} on {agent} lacks the labels of {service}-{index}, \
             which would start empty; scale to {index}, export and destroy the volume, create it \
             again with `--reserve --label holdfast.service={service} --label \
             holdfast.instance={index} --label holdfast.volume={volume}`, import the data, and \
             scale up"
        ),
        Borrows(instance, id, agent) => {
            format!("{instance} uses the existing volume {id} on {agent}, at its present size")
        }
        KeepsBorrowed(id) => {
            format!("volume {id} is left as it is, because the service did not make it")
        }
        MoreBorrowed(count) => format!("the same holds for {count} more volumes"),
        BorrowedNotResized(name) => format!(
            "warning: the size of '{name}' does not apply to volumes that the service did not \
             make; stop their instances, and resize them with `holdfast apply` or `holdfast \
             volume`"
        ),
        BorrowedMissing(instance, id) => format!(
            "volume {id}, which the service did not make, is missing or in the trash; restore or \
             create it, or start empty with `holdfast service replace {instance}`"
        ),
        NotBorrowed(id, agent, cause) => {
            format!("it cannot use the existing volume {id} on {agent}: {cause}")
        }
        BorrowingNotRequested => "apply the service again to confirm that it should".into(),
        BorrowedBy(instance) => {
            format!("instance {instance} uses it; rename the service or its volume")
        }
        VolumeAlsoOn(agent) => format!("{agent} has a volume of this id too; destroy one of them"),
        VolumeOfOtherPrincipal => {
            "the role is guarded; apply the service as the volume's principal".into()
        }
        VolumeOfFramework(id) => format!("it belongs to framework {id}, which is still registered"),
        VolumeShared => "a service cannot use a shared volume".into(),
        OtherVolumesOn(agent) => {
            format!("the instance's other volumes are on {agent}; move it there")
        }
        TooManyBorrowed(limit) => format!("a service can use at most {limit} existing volumes"),
        MovesWithInstance(subject, instance) => format!(
            "{subject} is used by instance {instance}; use `holdfast service move {instance}`"
        ),
        BorrowedChanged(subject) => {
            format!("the volumes of {subject} have changed; repeat the move")
        }
        ReservationHasOtherVolume(subject, id) => format!(
            "{subject} uses a volume whose reservation also holds volume {id}; delete the \
             service, which keeps its volumes, move the reservation, and apply the service again"
        ),
        FixedPortMissing(number) => {
            format!("the move needs port {number}, which is taken or not in the agent's resources")
        }
        ChosenDiskMissing(volume, size, disk) => {
            format!("volume '{volume}' has `disk: {disk}`, and no such disk has {size} MB free")
        }
        PlacementLost(rule) => format!("the target no longer satisfies the placement: {rule}"),
        MoveFailed(id, subject, source, target, reason) => {
            format!("move {id} of {subject} from {source} to {target} FAILED: {reason}")
        }
        NotMovable(subject) => format!(
            "{subject} cannot move whole, because it is static, has no label or belongs to a \
             service; use `holdfast volume move` or `holdfast service move`"
        ),
        OtherVolume(role, id) => format!("it has no volume {role}/{id} with this uid"),
        NewerCopyLeft(role, id, agent) => format!(
            "a later move left a newer copy of {role}/{id} on agent {agent}; use `holdfast volume \
             restore {agent}/{role}/{id}`, or destroy that copy first"
        ),
        TargetUnreachable => "the target became unreachable while the source was locked".into(),
        UnknownSecret(role, name) => format!(
            "role '{role}' has no secret '{name}', and a service cannot use one of another role; \
             create it with `holdfast secret set {name} --role {role} --from-file FILE`"
        ),
        BinarySecret(name) => {
            format!("the secret '{name}' contains NUL or is not UTF-8, so only 'files' can use it")
        }
        TooManySecrets(count, max) => format!("it uses {count} secrets; the limit is {max}"),
        SecretRollsOut(service, revision) => format!("{service} is updated to revision {revision}"),
        VolumePathChanged(volume, old, new) => format!(
            "warning: volume '{volume}' moves from '{old}' to '{new}'; its data moves with it, so \
             the command must use the new path"
        ),
        Restored => "the masters were restored from an older state".into(),
        ChangedSinceBackup(agent) => {
            format!("the masters were restored, and {agent} has changed since")
        }
        OrderOutdated(id, seq, name) => format!("the order {id} #{seq} {name} may be outdated"),
        UnknownTasks => "it runs tasks that the restored masters do not know".into(),
        RestoreUnfinished => "the restore of the masters is not finished".into(),
        HealingOutdated => "the step was already taken, or no longer applies".into(),
        NoCopyInDoubt(role, id) => format!("it has no copy of {role}/{id} that is in doubt"),
        CopyUnreconciled => "it has a copy of the volume; reconcile it first".into(),
        AgentAwaited => {
            "it has not connected since the restore; bring it back, mark it gone, or go on \
             without it with --force"
                .into()
        }
        AgentUnreconciled => "use `holdfast agent reconcile` before you finish the restore".into(),
        CopyUnchosen(role, id) => {
            format!("choose the current copy of {role}/{id} with `holdfast restore keep`")
        }
        RolledBack(host) => format!(
            "the agent on {host} is ahead of the log, so the masters have opened a restore; see \
             `holdfast restore status`"
        ),
        CopyIncomplete(role, id) => format!("a move left its copy of {role}/{id} incomplete"),
        _ => frozen::sentence(code, Message::to_string).unwrap_or_default(),
    }
}
