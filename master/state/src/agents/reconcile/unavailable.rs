//! Fits the unavailable volumes of a registration into a log entry. A failed disk may have
//! thousands, so a long list is logged as one bit for each volume that the log already has.

use agent_protocol::message::Registration;
use resources::resource::Resource;
use resources::set::Resources;

use super::Comparison;
use crate::State;
use crate::agents::Agent;
use crate::command::level;
use crate::command::limits::COMMAND_BYTES_MAX;
use crate::values::encoded_bytes;

/// Leaves room for the other fields of the command.
const REGISTRATION_BYTES_MAX: u64 = COMMAND_BYTES_MAX - (16 << 10);

/// Shortens a registration that is too large to be logged. If bits cannot describe its volumes,
/// the last ones count as available until it registers again; the agent still refuses to use them.
pub fn pack_unavailable(state: &State, registration: &mut Registration, found: &Comparison) {
    if registration.unavailable.is_empty()
        || encoded_bytes(&*registration) <= REGISTRATION_BYTES_MAX
    {
        return;
    }
    let mut listed = std::mem::take(&mut registration.unavailable);
    if let Comparison::Change(found) = found
        && state.level() >= level::FAILED_DISKS
        && let Some(total) = reported_total(&found.agent, registration)
    {
        let names =
            total.volumes().map(|it| it.reservation_role().cloned().zip(it.volume_id().cloned()));
        let flags: Vec<bool> =
            names.map(|it| it.is_some_and(|name| !found.agent.is_available(&name))).collect();
        let byte = |flags: &[bool]| flags.iter().rfold(0_u8, |all, it| (all << 1) | u8::from(*it));
        registration.unavailable_bits = flags.chunks(8).map(byte).collect();
        return;
    }
    let mut bytes = encoded_bytes(&*registration);
    listed.retain(|volume| {
        bytes += encoded_bytes(volume);
        bytes <= REGISTRATION_BYTES_MAX
    });
    registration.unavailable = listed;
}

/// Returns the unavailable volumes of an agent whose orders the registration has confirmed.
pub(super) fn unpack_unavailable(agent: &Agent, registration: &Registration) -> Box<[Resource]> {
    let bits = &registration.unavailable_bits;
    if bits.is_empty() {
        return registration.unavailable.clone().into();
    }
    // An entry since the proposal may have changed the record, and with it the positions.
    let Some(total) = reported_total(agent, registration) else { return agent.unavailable.clone() };
    let flags = bits.iter().flat_map(|byte| (0..8_u8).map(move |bit| (*byte >> bit) & 1 == 1));
    total.volumes().zip(flags).filter(|(_, is_set)| *is_set).map(|(it, _)| it.clone()).collect()
}

fn reported_total(agent: &Agent, registration: &Registration) -> Option<Resources> {
    Some(agent.confirmed()).filter(|total| total.has_digest(registration.resources_digest))
}
