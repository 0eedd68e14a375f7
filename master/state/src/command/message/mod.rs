//! Messages in responses and in the state. Masters compare digests of both, so `apply` produces a
//! code with values, and the sentence is written only when the message is displayed.
//!
//! Below `level::MESSAGE_CODES`, masters replicate the sentence itself. [`Message::at_level`] must
//! therefore be called wherever a message is stored.
//!
//! - `code.rs`: the codes
//! - `wording.rs`: the current sentences
//! - `frozen.rs`: the sentences of earlier feature levels

mod code;
pub mod frozen;
mod wording;

use std::{fmt, slice};

use serde::de::{Deserializer, Error, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Serialize};

pub use self::code::Code;
use super::rejection::{MaintenanceRefusal, QuotaRefusal};
use super::service::ServiceRefusal;
use super::{RegistrationRefusal, Rejection, Response, level};

/// A replicated message for users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Message {
    /// Text that `apply` did not word: it came in a command, or from an earlier feature level.
    Verbatim(String),
    /// A message without wording. The field's name keeps a plain code from decoding as text.
    Coded {
        /// The code and its values.
        code: Box<Code>,
    },
}

/// The derived form buffers its input, and then cannot read IP addresses or 128-bit numbers.
impl<'de> Deserialize<'de> for Message {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct TextOrCode;
        impl<'de> Visitor<'de> for TextOrCode {
            type Value = Message;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a text or a code")
            }
            fn visit_str<E>(self, text: &str) -> Result<Message, E> {
                Ok(Message::Verbatim(text.to_owned()))
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Message, A::Error> {
                let (IgnoredAny, code) =
                    map.next_entry()?.ok_or_else(|| Error::missing_field("code"))?;
                Ok(Message::Coded { code })
            }
        }
        deserializer.deserialize_any(TextOrCode)
    }
}

impl From<Code> for Message {
    fn from(code: Code) -> Self {
        Self::Coded { code: Box::new(code) }
    }
}

impl Message {
    /// Returns the code, unless the message is verbatim.
    #[must_use]
    pub fn code(&self) -> Option<&Code> {
        if let Self::Coded { code } = self { Some(code) } else { None }
    }

    /// Returns the text that is the same in every build, if the message has one.
    #[must_use]
    pub fn frozen(&self) -> Option<String> {
        match self {
            Self::Verbatim(text) => Some(text.clone()),
            Self::Coded { code } => frozen::sentence(code, |it| it.frozen().unwrap_or_default()),
        }
    }

    /// Returns the form that is replicated at a feature level.
    pub(crate) fn at_level(self, level: u32) -> Self {
        if level >= level::MESSAGE_CODES {
            self
        } else {
            self.frozen().map_or(self, Self::Verbatim)
        }
    }
}

#[cfg(debug_assertions)]
thread_local! {
    /// For tests: makes this thread display messages like a build with another `wording.rs`.
    pub static IS_REWORDED: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        #[cfg(debug_assertions)]
        if IS_REWORDED.get() && self.code().is_some() {
            return f.write_str("another sentence");
        }
        match self {
            Self::Verbatim(text) => f.write_str(text),
            Self::Coded { code } => f.write_str(&wording::sentence(code)),
        }
    }
}

impl Response {
    /// Returns the form that is replicated at a feature level.
    pub(crate) fn at_level(mut self, level: u32) -> Self {
        if level >= level::MESSAGE_CODES {
            return self;
        }
        let freeze = |it: &mut Message| *it = it.clone().at_level(level);
        if let Self::Rejected(rejection) = &mut self {
            messages(rejection).iter_mut().for_each(freeze);
        } else if let Self::Amended(diff) = &mut self {
            diff.before.iter_mut().chain(&mut diff.after).for_each(freeze);
        } else if let Self::Service(outcome) = &mut self {
            outcome.differences.iter_mut().for_each(freeze);
            let lines = outcome.lines(frozen::differences);
            outcome.differences = lines.into_iter().map(Message::Verbatim).collect();
        }
        self
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "earlier levels have no other messages")]
fn messages(rejection: &mut Rejection) -> &mut [Message] {
    use self::ServiceRefusal::{Busy, DataLoss, Invalid};
    match rejection {
        Rejection::Member { rejection, .. } => messages(rejection),
        Rejection::Service { refusal: DataLoss(losses), .. } => losses,
        Rejection::Service { refusal: Invalid(reason) | Busy(reason), .. }
        | Rejection::Invalid { reason, .. }
        | Rejection::Fault { what: reason, .. }
        | Rejection::Quota { refusal: QuotaRefusal::Invalid { reason }, .. }
        | Rejection::Maintenance { refusal: MaintenanceRefusal::Invalid { reason } }
        | Rejection::Registration(RegistrationRefusal::Incompatible { reason }) => {
            slice::from_mut(reason)
        }
        _ => &mut [],
    }
}

pub(super) fn join(items: impl IntoIterator<Item = impl ToString>, separator: &str) -> String {
    items.into_iter().map(|it| it.to_string()).collect::<Vec<_>>().join(separator)
}
