//! Error messages and hints. Client input that a message repeats is truncated.

use std::fmt::Write as _;

use raft::MembershipError;

use super::ApiError;
use crate::state::Rejection;

/// The maximum length of an error text.
const TEXT_BYTES_MAX: usize = 16 << 10;
/// The longest run of digits that is repeated in full.
const DIGITS_MAX: usize = 40;
/// The number of digits kept from a longer run.
const DIGITS_SHOWN: usize = 12;

pub(super) const BAD_REQUEST_HINT: &str = "Correct the request; nothing was done";
pub(super) const NOT_FOUND_HINT: &str =
    "Check the path or the id; finished operations are forgotten";

impl ApiError {
    /// Returns the error message, in Mesos' wording where Mesos has one.
    pub(super) fn text(&self) -> String {
        truncate(match self {
            Self::BadRequest { text, .. }
            | Self::NotFound(text)
            | Self::Refused { text, .. }
            | Self::Gone(text)
            | Self::OverLimit(text)
            | Self::NotImplemented(text) => text.clone(),
            Self::Unauthenticated(_) => "401 Unauthorized.".to_owned(),
            Self::Revoked(_) => "401 Unauthorized: the secret was revoked".to_owned(),
            Self::Forbidden(reason) => format!("403 Forbidden: {reason}"),
            Self::MethodNotAllowed { allowed, received } => {
                let allowed: Vec<String> = allowed.iter().map(|m| format!("'{m}'")).collect();
                format!(
                    "405 Method Not Allowed. Expecting one of {{ {} }}, but received '{received}'.",
                    allowed.join(", ")
                )
            }
            Self::NotAcceptable => {
                "Expecting 'Accept' to allow application/json or application/x-protobuf".to_owned()
            }
            Self::UnsupportedMediaType => {
                "Expecting 'Content-Type' of application/json or application/x-protobuf".to_owned()
            }
            Self::TooLarge { bytes_max } => {
                format!("The request body is larger than {bytes_max} bytes")
            }
            Self::Redirect { .. } => String::new(),
            Self::NoLeader => "No leader elected".to_owned(),
            Self::NotForwarded(why) => format!("Cannot forward the request to the leader {why}"),
            Self::NotAdvised { when } => {
                format!("Nothing was changed: this step is not advised {when}")
            }
            Self::DiskFull => {
                "The masters' disks are full: only calls that free resources are accepted"
                    .to_owned()
            }
            Self::Quarantined => {
                "The state of this master differs from the majority's and is being rebuilt"
                    .to_owned()
            }
            Self::Stalled(stage) => format!("This master is stalled: {}", stage.symptom()),
            Self::Overloaded { reason: what, .. } => format!("Overloaded: {what}"),
            Self::OutcomeUnknown { operation_id: None } => {
                "The outcome of the call is unknown: it may or may not take effect".to_owned()
            }
            Self::OutcomeUnknown { operation_id: Some(operation_id) } => format!(
                "The outcome of operation {operation_id} is unknown: it may or may not take \
                 effect"
            ),
            Self::NotSettled { operation_id, agent_id, waited } => {
                let subject = match agent_id {
                    Some(agent_id) => format!("agent {agent_id} has not"),
                    None => "not every agent has".to_owned(),
                };
                format!(
                    "Operation {operation_id} is committed; {subject} confirmed it \
                     within {waited:?}"
                )
            }
            Self::AgentFailed { operation_id, agent_id, reason } => {
                format!("Operation {operation_id} failed on agent {agent_id}: {reason}")
            }
            Self::Rejected(rejected) => rejected.text(),
            Self::InTransaction { position, failure } => {
                format!("Operation {position} of the transaction: {}", failure.text())
            }
            Self::Membership(error) => capitalize(&error.to_string()),
            Self::Internal(_) => "500 Internal Server Error.".to_owned(),
        })
    }

    /// Returns a hint on what to do next.
    pub(super) fn hint(&self) -> String {
        match self {
            Self::BadRequest { .. } => BAD_REQUEST_HINT,
            Self::Unauthenticated(_) => "Send credentials with HTTP Basic authentication",
            Self::Revoked(_) => "Ask an administrator for the new context, and import it",
            Self::Forbidden(_) => "Change the request, or ask an administrator; nothing was done",
            Self::NotFound(_) => NOT_FOUND_HINT,
            Self::Refused { hint, .. } => hint,
            Self::Gone(_) => "Read the current state and continue from there",
            Self::MethodNotAllowed { .. } => "Use a method from the Allow header",
            Self::NotAcceptable => "Accept application/json or application/x-protobuf",
            Self::UnsupportedMediaType => "Send application/json or application/x-protobuf",
            Self::TooLarge { .. } | Self::OverLimit(_) => "Split the request",
            Self::NotImplemented(_) => "Use a version that serves it; nothing was done",
            Self::Redirect { .. } => "Send the request to the URL in the Location header",
            Self::NotAdvised { .. } => "Run `holdfast doctor` for the current steps",
            Self::NoLeader => "Try again; the masters are electing a leader",
            Self::NotForwarded(_) => "Try again, or at another master; nothing was done",
            Self::Stalled(_) => "Try again, and run `holdfast doctor`; nothing was done",
            Self::Quarantined => "Send the request to another master",
            Self::DiskFull => {
                "Free space on the masters' disks; `holdfast doctor` names the full ones"
            }
            Self::Overloaded { .. } => "Try again after Retry-After seconds",
            Self::OutcomeUnknown { operation_id: None } => {
                "Check whether it took effect, or retry with the same Idempotency-Key"
            }
            Self::OutcomeUnknown { .. } | Self::NotSettled { .. } => {
                "Check /api/v1/operations/<id> or /api/v1/transactions/<id>"
            }
            Self::AgentFailed { .. } => "Remove the cause on the agent and try again",
            Self::Rejected(rejected)
                if rejected.is_redacted
                    && matches!(rejected.rejection.root(), Rejection::VolumesInUse { .. }) =>
            {
                "Wait until its tasks have ended, or ask a principal who may view them"
            }
            Self::Rejected(rejected) if rejected.is_redacted => {
                "Request less, or ask a principal who may view the role"
            }
            Self::Rejected(rejected) => return rejected.rejection.hint(),
            Self::InTransaction { failure, .. } => return failure.hint(),
            Self::Membership(error) => membership_hint(error),
            Self::Internal(_) => "Check the master's log and report this as a bug",
        }
        .to_owned()
    }
}

/// Returns the hint for a failed membership change.
const fn membership_hint(error: &MembershipError) -> &'static str {
    match error {
        MembershipError::NotLeader { .. } | MembershipError::NoQuorum => {
            "Try again; the masters are electing a leader"
        }
        MembershipError::InProgress | MembershipError::Stopped => {
            "Try again after Retry-After seconds"
        }
        MembershipError::NotAMember { .. } => "List the members: holdfast server list",
        MembershipError::AlreadyMember { .. } => {
            "Remove it first, or replace it with the same id at the new address"
        }
        MembershipError::AddressTaken { .. } => "Give the new master an address of its own",
        MembershipError::Unreachable { .. } => {
            "Start it with --join and an empty --work-dir, and check its --peer-listen"
        }
        MembershipError::Refused { .. } => {
            "Start it with --join, an --id that was never used, and an empty --work-dir"
        }
        MembershipError::NotCaughtUp { .. } => {
            "Wait until its lag in holdfast server list is small, and try again"
        }
        MembershipError::NotAnswering { .. } => {
            "Start it, or find the cause with `holdfast doctor`"
        }
        MembershipError::QuorumLost { .. } => {
            "Restore the unresponsive masters first, or remove or replace those that are lost"
        }
        MembershipError::Impossible { .. } => "List the members: holdfast server list",
        MembershipError::Unknown => {
            "Check the members, then repeat the call if needed; it is idempotent"
        }
    }
}

/// Capitalizes the first letter.
pub(crate) fn capitalize(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

/// Truncates long runs of digits and the text as a whole.
fn truncate(text: String) -> String {
    let is_long = |digits: usize| digits > DIGITS_MAX;
    let mut truncated = String::new();
    let mut rest = text.as_str();
    while let Some(begin) = rest.find(|c: char| c.is_ascii_digit()) {
        let digits = rest[begin..].bytes().take_while(u8::is_ascii_digit).count();
        let shown = if is_long(digits) { DIGITS_SHOWN } else { digits };
        truncated.push_str(&rest[..begin + shown]);
        if is_long(digits) {
            // Writing to a string cannot fail.
            let _ = write!(truncated, "… ({digits} digits)");
        }
        rest = &rest[begin + digits..];
    }
    truncated.push_str(rest);
    if truncated.len() > TEXT_BYTES_MAX {
        let end = (0..=TEXT_BYTES_MAX).rev().find(|at| truncated.is_char_boundary(*at));
        truncated.truncate(end.unwrap_or_default());
        truncated.push('…');
    }
    truncated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_texts_stay_readable() {
        let long = format!("scalar 1{} is too much", "0".repeat(300));
        assert_eq!(truncate(long), "scalar 100000000000… (301 digits) is too much");
        for short in ["", "a 12 b", "18446744073709551615", "ü1"] {
            assert_eq!(truncate(short.to_owned()), short);
        }
        let cut = truncate("ü".repeat(TEXT_BYTES_MAX));
        assert!(cut.ends_with("ü…") && cut.len() < TEXT_BYTES_MAX + 4);
    }
}
