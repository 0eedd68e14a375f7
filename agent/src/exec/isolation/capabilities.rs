//! The Linux capabilities that an instance has in addition to those of its user or container.

use std::io;

use rustix::io::Errno;
use rustix::thread::{self, CapabilitySet};
use serde::{Deserialize, Serialize};

use crate::exec::system::user::User;

/// Docker's default capabilities without `MKNOD`, and without `NET_RAW`, which on the host's
/// network would show the traffic of other tasks.
pub(super) const CAPABILITIES: CapabilitySet = CapabilitySet::CHOWN
    .union(CapabilitySet::DAC_OVERRIDE)
    .union(CapabilitySet::FOWNER)
    .union(CapabilitySet::FSETID)
    .union(CapabilitySet::KILL)
    .union(CapabilitySet::SETGID)
    .union(CapabilitySet::SETUID)
    .union(CapabilitySet::SETPCAP)
    .union(CapabilitySet::NET_BIND_SERVICE)
    .union(CapabilitySet::SYS_CHROOT)
    .union(CapabilitySet::AUDIT_WRITE)
    .union(CapabilitySet::SETFCAP);

/// A set of capabilities, with the kernel's bits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Capabilities(u64);

impl Capabilities {
    /// Parses names such as `IPC_LOCK`, and refuses those that this process cannot pass on.
    pub(crate) fn parse(names: &[String]) -> Result<Self, String> {
        Self::within(names, held())
    }

    fn within(names: &[String], held: CapabilitySet) -> Result<Self, String> {
        names.iter().try_fold(Self(0), |all, name| match CapabilitySet::from_name(name) {
            Some(it) if held.contains(it) => Ok(Self(all.0 | it.bits())),
            Some(_) => Err(format!(
                "the agent lacks the capability {name}; run it as root with that capability, or \
                 remove it from 'capabilities'"
            )),
            None => Err(format!("the capability {name} is unknown")),
        })
    }

    pub(super) fn set(self) -> CapabilitySet {
        CapabilitySet::from_bits_retain(self.0)
    }

    /// Gives the calling thread a user's credentials. The next program keeps these capabilities.
    pub(super) fn switch_to(self, user: &User) -> io::Result<()> {
        if self.0 == 0 {
            return user.switch();
        }
        thread::set_keep_capabilities(true)?;
        user.switch()?;
        // Only ambient capabilities survive `exec`, and only inheritable ones can become ambient.
        let mut sets = thread::capabilities(None)?;
        sets.inheritable |= self.set();
        thread::set_capabilities(None, sets)?;
        let raise = |it| thread::configure_capability_in_ambient_set(it, true);
        Ok(self.set().iter().try_for_each(raise)?)
    }
}

/// Returns the capabilities of this process.
pub(super) fn held() -> CapabilitySet {
    thread::capabilities(None).map_or(CapabilitySet::empty(), |sets| sets.permitted)
}

/// Limits the program that this thread executes next to the privileges of a container.
pub(super) fn restrict_privileges(added: Capabilities) -> io::Result<()> {
    let all = (0..u64::BITS).map(|bit| CapabilitySet::from_bits_retain(1 << bit));
    for capability in all.filter(|capability| !(CAPABILITIES | added.set()).contains(*capability)) {
        match rustix::thread::remove_capability_from_bounding_set(capability) {
            // The kernel has no further capabilities.
            Err(Errno::INVAL) => break,
            removed => removed?,
        }
    }
    Ok(rustix::thread::set_no_new_privs(true)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capabilities_that_the_agent_lacks_are_refused_by_name() {
        let parse = |name: &str| Capabilities::within(&[name.to_owned()], CapabilitySet::IPC_LOCK);
        assert_eq!(parse("IPC_LOCK"), Ok(Capabilities(1 << 14)));
        assert!(parse("SYS_NICE").unwrap_err().contains("lacks the capability SYS_NICE"));
        assert_eq!(parse("ALL").unwrap_err(), "the capability ALL is unknown");
    }
}
