//! The status codes and texts of state machine rejections, in Mesos' wording where Mesos has one.

use http::StatusCode;
use resources::operation::Operation;

use crate::advice::visibility::is_redacted;
use crate::auth::Viewer;
use crate::state::TaskName;
use crate::state::command::rejection::{Class, Rejection, list};
use crate::state::operations::name;

/// A rejection with the context needed to report it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct RejectionError {
    pub(crate) rejection: Rejection,
    /// The position of the invalid element in the request's list.
    pub(crate) index: Option<usize>,
    /// Whether the caller may not view the existing resources or tasks. The error then repeats only
    /// the request.
    pub(crate) is_redacted: bool,
    /// Whether the rejection came from the leader and not from validation in the API layer.
    pub(crate) is_from_leader: bool,
    /// The operation that volumes in use are reported for. The rejection does not record it.
    pub(crate) operation: &'static str,
}

impl RejectionError {
    /// Wraps a rejection, redacted as this caller requires.
    pub(crate) fn new(rejection: Rejection, viewer: &Viewer<'_>) -> Self {
        Self::with_tasks(rejection, viewer, &|_| viewer.can_view_all_tasks())
    }

    /// Like [`Self::new`], with a test of whether the caller may view a task.
    pub(crate) fn with_tasks(
        rejection: Rejection,
        viewer: &Viewer<'_>,
        can_view: &dyn Fn(&TaskName) -> bool,
    ) -> Self {
        let is_redacted = is_redacted(&rejection, viewer, can_view);
        Self { rejection, index: None, is_redacted, is_from_leader: false, operation: "DESTROY" }
    }

    /// Records which of the request's operations was rejected.
    pub(crate) fn name_operation<'a>(
        &mut self,
        operations: impl IntoIterator<Item = &'a Operation>,
    ) {
        let position = usize::try_from(self.position().unwrap_or(0)).unwrap_or(usize::MAX);
        if let Some(operation) = operations.into_iter().nth(position) {
            self.operation = name(operation);
        }
    }

    pub(super) fn status(&self) -> StatusCode {
        match self.rejection.class() {
            Class::Invalid => StatusCode::BAD_REQUEST,
            Class::NotFound => StatusCode::NOT_FOUND,
            Class::Conflict => StatusCode::CONFLICT,
            Class::Stale => StatusCode::PRECONDITION_FAILED,
            Class::KeyReused => StatusCode::UNPROCESSABLE_ENTITY,
            Class::Throttled => StatusCode::TOO_MANY_REQUESTS,
            Class::Overloaded => StatusCode::SERVICE_UNAVAILABLE,
            Class::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Class::Fault => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// Returns whether the response has a `Retry-After` header.
    pub(super) fn is_retryable(&self) -> bool {
        matches!(self.status(), StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS)
    }

    /// Returns the position of the failed transaction operation, or else of the invalid element.
    pub(super) fn position(&self) -> Option<u64> {
        match &self.rejection {
            Rejection::Member { position, .. } => Some(*position),
            Rejection::Invalid { reason, .. } => {
                self.index.map(|index| index as u64).or_else(|| parse_index(&reason.frozen()?))
            }
            _ => self.index.map(|index| index as u64),
        }
    }

    pub(super) fn text(&self) -> String {
        let text = self.root_text();
        match &self.rejection {
            Rejection::Member { position, .. } => {
                format!("Operation {position} of the transaction: {text}")
            }
            _ => text,
        }
    }

    fn root_text(&self) -> String {
        match self.rejection.root() {
            Rejection::UnknownAgent { .. } => "No agent found with specified ID".to_owned(),
            Rejection::Invalid { agent_id, operation, reason } => {
                format!("Invalid {operation} operation on agent {agent_id}: {reason}")
            }
            Rejection::VolumeExists { agent_id, volume_id, existing, .. } => {
                let text = format!(
                    "Invalid CREATE operation on agent {agent_id}: Persistence ID '{volume_id}' \
                     is not unique"
                );
                if self.is_redacted { text } else { format!("{text}: there is {existing}") }
            }
            Rejection::VolumesNotFound { agent_id, volumes, available } => {
                let existing_text = match available.as_slice() {
                    [] => String::new(),
                    _ if self.is_redacted => String::new(),
                    available => format!("; there is {}", list(available)),
                };
                let volumes = list(volumes);
                format!(
                    "Invalid DESTROY operation: Persistent volumes not found on agent {agent_id}: \
                     {volumes}{existing_text}"
                )
            }
            Rejection::Insufficient { wanted, .. } if self.is_redacted => {
                format!("Not enough is available for {}", list(wanted))
            }
            insufficient @ Rejection::Insufficient { .. } => shortage(insufficient),
            Rejection::VolumesInUse { agent_id, volumes, tasks } => {
                let users = if self.is_redacted { String::new() } else { used_by(tasks) };
                format!(
                    "Invalid {} operation on agent {agent_id}: Persistent volumes in use: \
                     {}{users}",
                    self.operation,
                    list(volumes)
                )
            }
            Rejection::Framework { refusal, .. } => refusal.to_string(),
            other => super::text::capitalize(&other.to_string()),
        }
    }
}

/// Describes a shortage: the wanted and available resources, and their current holders.
fn shortage(rejection: &Rejection) -> String {
    let Rejection::Insufficient { agent_id, wanted, available, blocked_by, volumes, tasks } =
        rejection
    else {
        return String::new();
    };
    let mut text = match available.as_slice() {
        [] => format!("Agent {agent_id} has no such resources; wanted"),
        available => format!("{} does not contain", list(available)),
    };
    text.push(' ');
    text.push_str(&list(wanted));
    if !blocked_by.is_empty() {
        let ids: Vec<&str> = blocked_by.iter().map(|id| id.as_str()).collect();
        text.push_str("; held by unconfirmed operations ");
        text.push_str(&ids.join(", "));
    }
    if !volumes.is_empty() {
        text.push_str("; under volumes ");
        text.push_str(&list(volumes));
    }
    text.push_str(&used_by(tasks));
    text
}

fn used_by(tasks: &[TaskName]) -> String {
    if tasks.is_empty() {
        return String::new();
    }
    let names: Vec<String> = tasks.iter().map(ToString::to_string).collect();
    format!("; used by tasks {}", names.join(", "))
}

/// Parses the index from a reason such as `resources[1]: …`. Earlier feature levels store it
/// only as text.
fn parse_index(reason: &str) -> Option<u64> {
    let (list, rest) = reason.split_once('[')?;
    let (index, _) = rest.split_once("]: ")?;
    ["resources", "source", "volumes"].contains(&list).then(|| index.parse().ok())?
}
