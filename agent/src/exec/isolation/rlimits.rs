//! POSIX resource limits from `rlimit_info`, and the default limit on open files.

use std::io;

use proto::mesos::v1;
use proto::mesos::v1::r_limit_info::r_limit::Type;
use rustix::io::Errno;
use rustix::process::Resource;
use rustix::thread::CapabilitySet;
use serde::{Deserialize, Serialize};

use super::capabilities;
use super::limits::UNLIMITED;

/// The usual soft limit on open files. Above it `select` fails, and some programs spend time or
/// memory in proportion to the limit.
const OPEN_FILES: u64 = 1_024;

/// Gives this process, and so the task that it starts, the usual soft limit on open files. A soft
/// limit below the hard limit is the operator's choice and stays.
pub(crate) fn reset_open_files() -> io::Result<()> {
    let mut limit = rustix::process::getrlimit(Resource::Nofile);
    if limit.current == limit.maximum && limit.current.is_none_or(|soft| soft > OPEN_FILES) {
        limit.current = Some(OPEN_FILES);
        rustix::process::setrlimit(Resource::Nofile, limit)?;
    }
    Ok(())
}

/// One resource limit of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rlimit {
    /// The number of Mesos' `RLimit.Type`.
    pub(crate) kind: i32,
    pub(crate) soft: u64,
    pub(crate) hard: u64,
}

impl Rlimit {
    /// Returns the limits of a container.
    pub(crate) fn of(container: &v1::ContainerInfo) -> impl Iterator<Item = Self> {
        container.rlimit_info.iter().flat_map(|info| &info.rlimits).map(|limit| Self {
            kind: limit.r#type().into(),
            soft: limit.soft.unwrap_or(UNLIMITED),
            hard: limit.hard.unwrap_or(UNLIMITED),
        })
    }

    /// Returns this process's limit on open files.
    pub(super) fn open_files() -> Self {
        let limit = rustix::process::getrlimit(Resource::Nofile);
        let [soft, hard] = [limit.current, limit.maximum].map(|it| it.unwrap_or(UNLIMITED));
        Self { kind: Type::RlmtNofile.into(), soft, hard }
    }

    fn kind(self) -> Type {
        Type::try_from(self.kind).unwrap_or(Type::Unknown)
    }

    /// Returns the name in the C library, such as `RLIMIT_NOFILE`.
    pub(super) fn name(self) -> String {
        self.kind().as_str_name().replace("RLMT_", "RLIMIT_")
    }

    fn resource(self) -> io::Result<Resource> {
        Ok(match self.kind() {
            Type::RlmtAs => Resource::As,
            Type::RlmtCore => Resource::Core,
            Type::RlmtCpu => Resource::Cpu,
            Type::RlmtData => Resource::Data,
            Type::RlmtFsize => Resource::Fsize,
            Type::RlmtLocks => Resource::Locks,
            Type::RlmtMemlock => Resource::Memlock,
            Type::RlmtMsgqueue => Resource::Msgqueue,
            Type::RlmtNice => Resource::Nice,
            Type::RlmtNofile => Resource::Nofile,
            Type::RlmtNproc => Resource::Nproc,
            Type::RlmtRss => Resource::Rss,
            Type::RlmtRtprio => Resource::Rtprio,
            Type::RlmtRttime => Resource::Rttime,
            Type::RlmtSigpending => Resource::Sigpending,
            Type::RlmtStack => Resource::Stack,
            Type::Unknown => return Err(io::Error::other("an rlimit has an unknown type")),
        })
    }

    /// Refuses a limit that this process may not set. A container runtime would not name it.
    pub(crate) fn check(self) -> io::Result<()> {
        let resource = self.resource()?;
        let is_raised =
            rustix::process::getrlimit(resource).maximum.is_some_and(|own| own < self.hard);
        if is_raised && !capabilities::held().contains(CapabilitySet::SYS_RESOURCE) {
            return Err(self.failure(resource, Errno::PERM));
        }
        Ok(())
    }

    /// Applies the limit to this process.
    pub(super) fn apply(self) -> io::Result<()> {
        let resource = self.resource()?;
        let limit =
            rustix::process::Rlimit { current: finite(self.soft), maximum: finite(self.hard) };
        rustix::process::setrlimit(resource, limit).map_err(|errno| self.failure(resource, errno))
    }

    fn failure(self, resource: Resource, errno: Errno) -> io::Error {
        let text = |value: Option<u64>| value.map_or("unlimited".to_owned(), |it| it.to_string());
        let (name, own) = (self.name(), text(rustix::process::getrlimit(resource).maximum));
        io::Error::other(format!(
            "cannot set {name} to {}: {errno}; the agent's hard limit is {own}",
            text(finite(self.hard))
        ))
    }
}

fn finite(value: u64) -> Option<u64> {
    (value != UNLIMITED).then_some(value)
}
