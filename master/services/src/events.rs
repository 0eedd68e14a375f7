//! Writes the sentences of a service's events.

use std::fmt::Display;

use master_leader::state::command::Message;
use master_leader::state::events::{EventKind, Progress, RequestKind, StopCause};
use master_leader::state::jobs::backups::JobKind;
use master_leader::state::services::ServiceVersion;
use master_leader::state::services::cycle::StartReason;

use super::file;

/// Returns whether an event is a failure.
#[must_use]
pub const fn is_warning(kind: &EventKind) -> bool {
    matches!(
        kind,
        EventKind::Warning(_)
            | EventKind::Failed(..)
            | EventKind::StopFailed(_)
            | EventKind::Member(_, Progress::Failed(_))
            | EventKind::AgentLost(_)
            | EventKind::Move(.., Progress::Failed(_))
            | EventKind::Drain(_, Progress::Failed(_))
            | EventKind::Job(.., Progress::Failed(_))
    )
}

/// Describes an event. `versions` is the part of the service's history that the reader may view.
#[must_use]
pub fn sentence(kind: &EventKind, versions: &[ServiceVersion]) -> String {
    match kind {
        EventKind::Requested(kind, lines) => request(*kind, lines, versions),
        EventKind::SecretChanged(name, revision) => {
            format!("secret {name} changed; updating to revision {revision}")
        }
        EventKind::Started(agent, revision, StartReason::Restart) => {
            format!("revision {revision} on agent {agent}")
        }
        EventKind::Started(agent, revision, reason) => {
            format!("revision {revision} on agent {agent} ({})", reason.as_str())
        }
        EventKind::Restarted(agent, count) => {
            format!("restart {count} after a failure, on agent {agent}")
        }
        EventKind::RestartedInPlace(agent, count) => {
            format!("restart {count} by agent {agent} as no leader answered")
        }
        EventKind::Ready => "its checks pass".to_owned(),
        EventKind::Primary => "it passes the `primary` check".to_owned(),
        EventKind::Member(command, step) => format!("{command} {}", progress(step)),
        EventKind::StopFailed(detail) => with_detail("the stop command failed", detail.as_ref()),
        EventKind::Warning(None) => "a check fails".to_owned(),
        EventKind::Stopped(cause, detail) => {
            with_detail(cause.map_or("on request", stop_cause), detail.as_ref())
        }
        EventKind::Warning(Some(detail)) => detail.to_string().replace("warning: ", ""),
        EventKind::Failed(_, Some(detail)) => detail.to_string(),
        EventKind::Failed(_, None) => "its task ended without being asked to".to_owned(),
        EventKind::AgentLost(agent) => format!("agent {agent} does not respond"),
        EventKind::AgentReturned(agent) => format!("agent {agent} is back"),
        EventKind::Move(id, source, target, step) => {
            format!("move {id} from {source} to {target} {}", progress(step))
        }
        EventKind::Drain(agent, step) => format!("drain of agent {agent} {}", progress(step)),
        EventKind::Job(kind, backup, step) => {
            let (job, link) = job_words(*kind);
            let backup = backup.map(|id| format!("{link} {id}")).unwrap_or_default();
            format!("{job}{backup} {}", progress(step))
        }
        EventKind::MastersRestored => {
            "the masters were restored; events since their backup are lost".to_owned()
        }
    }
}

fn request(kind: RequestKind, lines: &[Message], versions: &[ServiceVersion]) -> String {
    let mut parts = Vec::new();
    if let RequestKind::Apply(Some(number)) = kind {
        parts.push(format!("version {number}"));
        let find = |number| versions.iter().find(|it| it.number == number);
        if let Some((old, new)) = find(number.saturating_sub(1)).zip(find(number)) {
            parts.extend(file::differences(&old.definition, &new.definition));
        }
    } else if kind == RequestKind::Delete {
        parts.push("the service is being deleted".to_owned());
    } else if lines.is_empty() {
        parts.push("the definition is unchanged".to_owned());
    }
    parts.extend(lines.iter().map(Message::to_string));
    parts.join("; ")
}

const fn stop_cause(cause: StopCause) -> &'static str {
    match cause {
        StopCause::Delete => "for the deletion of the service",
        StopCause::Scale => "for scaling down",
        StopCause::Stop => "until `service start`",
        StopCause::Replace => "for a replacement",
        StopCause::Restore => "for a restore",
        StopCause::Recover => "for a recovery",
        StopCause::Move => "for a move",
        StopCause::Drain => "for a drain",
        StopCause::Update => "for a new revision",
        StopCause::Restart => "for a restart",
        StopCause::Shutdown => "for a shutdown of its host or agent",
    }
}

/// Returns the name of a job, and the words between it and the id of its backup.
const fn job_words(kind: JobKind) -> (&'static str, &'static str) {
    match kind {
        JobKind::Backup | JobKind::Scan | JobKind::Rekey => (kind.name(), ""),
        JobKind::Delete => ("deletion", " up to backup"),
        JobKind::Verify => ("verification", " of backup"),
        JobKind::Restore | JobKind::Clone => (kind.name(), " from backup"),
        JobKind::Recover => ("recovery", " from backup"),
        JobKind::KeepRecovered => ("choice of the recovered copy", " of backup"),
        JobKind::KeepReturned(_) => ("switch to the returned copy", " from backup"),
    }
}

fn progress(step: &Progress<impl Display>) -> String {
    match step {
        Progress::Started => "started".to_owned(),
        Progress::Finished => "finished".to_owned(),
        Progress::Cancelled => "was cancelled".to_owned(),
        Progress::Failed(error) => with_detail("failed", error.as_ref()),
    }
}

fn with_detail(text: &str, detail: Option<&impl Display>) -> String {
    detail.map_or_else(|| text.to_owned(), |detail| format!("{text}: {detail}"))
}
