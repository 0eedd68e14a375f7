//! Reads single fields from stored `TaskInfo` and `TaskStatus` bytes, decoding only what is
//! requested. The messages were validated on arrival, so an undecodable field counts as absent.

use std::collections::BTreeMap;

use prost::Message;
use resources::task::status_view::StatusView;

use crate::fields::DelimitedFields;
use crate::mesos::v1;

/// An encoded message, starting at its first relevant field.
#[derive(Debug)]
struct StoredMessage<'a> {
    bytes: &'a [u8],
    /// A bitmap of the length-delimited fields that are present. All relevant numbers are below 32.
    present_fields: u32,
}

impl<'a> StoredMessage<'a> {
    /// Indexes the message, skipping leading fields with numbers below `lowest`.
    #[inline(always)]
    fn of(mut bytes: &'a [u8], lowest: u32) -> Self {
        let mut rest = DelimitedFields(bytes);
        while rest.next().is_some_and(|(number, _)| number < lowest) {
            bytes = rest.0;
        }
        let bits = DelimitedFields(bytes).map(|(number, _)| 1_u32.unbounded_shl(number));
        Self { bytes, present_fields: bits.fold(0, |all, bit| all | bit) }
    }

    #[inline(always)]
    const fn has(&self, number: u32) -> bool {
        self.present_fields & 1 << number != 0
    }

    #[inline(always)]
    fn content(&self, number: u32) -> Option<&'a [u8]> {
        if self.has(number) { DelimitedFields(self.bytes).get(number) } else { None }
    }

    #[inline(always)]
    fn message<M: Message + Default>(&self, number: u32) -> Option<M> {
        if self.has(number) { self.decode(number) } else { None }
    }

    #[inline(never)]
    fn decode<M: Message + Default>(&self, number: u32) -> Option<M> {
        M::decode(self.content(number)?).ok()
    }
}

/// An encoded `mesos.v1.TaskInfo`.
#[derive(Debug)]
pub struct EncodedTask<'a>(StoredMessage<'a>);

/// The `limits` map of a `TaskInfo`.
#[derive(Message)]
struct Limits {
    #[prost(btree_map = "string, message", tag = "15")]
    limits: BTreeMap<String, v1::value::Scalar>,
}

impl<'a> EncodedTask<'a> {
    const EXECUTOR: u32 = 5;

    /// Wraps a stored message.
    #[inline(always)]
    #[must_use]
    pub fn of(stored: &'a [u8]) -> Self {
        Self(StoredMessage::of(stored, Self::EXECUTOR))
    }

    /// Returns the user of the task's command or executor. `None` means the framework's user.
    #[must_use]
    pub fn user(&self) -> Option<&'a str> {
        /// The same field number in `TaskInfo` and `ExecutorInfo`.
        const COMMAND: u32 = 7;
        const USER: u32 = 5;
        let user = |command: Option<&'a [u8]>| DelimitedFields(command?).get(USER);
        let of_executor = || user(DelimitedFields(self.0.content(Self::EXECUTOR)?).get(COMMAND));
        let user = user(self.0.content(COMMAND)).or_else(of_executor);
        str::from_utf8(user?).ok()
    }

    #[inline(always)]
    pub(super) fn health_check(&self) -> Option<v1::HealthCheck> {
        self.0.message(8)
    }
    #[inline(always)]
    pub(super) fn container(&self) -> Option<v1::ContainerInfo> {
        self.0.message(9).map(v1::ContainerInfo::without_secrets)
    }
    #[inline(always)]
    pub(super) fn labels(&self) -> Option<v1::Labels> {
        self.0.message(10)
    }
    #[inline(always)]
    pub(super) fn discovery(&self) -> Option<v1::DiscoveryInfo> {
        self.0.message(11)
    }
    #[inline(always)]
    pub(super) fn kill_policy(&self) -> Option<v1::KillPolicy> {
        self.0.message(12)
    }
    /// Returns the task's resource limits.
    #[inline(always)]
    pub(super) fn limits(&self) -> Option<BTreeMap<String, v1::value::Scalar>> {
        if self.0.has(15) { Some(Limits::decode(self.0.bytes).ok()?.limits) } else { None }
    }
}

/// An encoded `mesos.v1.TaskStatus`.
pub(super) struct EncodedStatus<'a>(StoredMessage<'a>);

impl<'a> EncodedStatus<'a> {
    const LABELS: u32 = 12;

    /// Wraps the encoded part of a status.
    #[inline(always)]
    pub(super) fn of(status: &StatusView<'a>) -> Self {
        Self(StoredMessage::of(status.wire, Self::LABELS))
    }

    #[inline(always)]
    pub(super) fn labels(&self) -> Option<v1::Labels> {
        self.0.message(Self::LABELS)
    }
    #[inline(always)]
    pub(super) fn container_status(&self) -> Option<v1::ContainerStatus> {
        self.0.message(13)
    }
    #[inline(always)]
    pub(super) fn check_status(&self) -> Option<v1::CheckStatusInfo> {
        self.0.message(15)
    }
    #[inline(always)]
    pub(super) fn limitation(&self) -> Option<v1::TaskResourceLimitation> {
        self.0.message(16)
    }
}
