//! Splits orders into messages that stay well below the size limit of an agent stream.

use agent_protocol::message::{MasterMessage, Order};
use resources::operation::Operation;
use resources::resource::Resource;

/// Maximum number of orders per message.
const ORDERS_PER_MESSAGE_MAX: usize = 64;
/// Maximum estimated size of one message. A single order may exceed it.
const ORDERS_BYTES_MAX: usize = 512 << 10;

/// Packs the orders into as few messages as the limits allow.
pub(super) fn order_messages(orders: Vec<Order>) -> impl Iterator<Item = MasterMessage> {
    let mut rest = orders.into_iter().peekable();
    std::iter::from_fn(move || {
        let mut message = vec![rest.next()?];
        let mut bytes = estimated_bytes(&message[0].operation);
        while message.len() < ORDERS_PER_MESSAGE_MAX
            && let Some(next) = rest.peek()
            && bytes + estimated_bytes(&next.operation) <= ORDERS_BYTES_MAX
        {
            bytes += estimated_bytes(&next.operation);
            message.extend(rest.next());
        }
        Some(MasterMessage::Orders(message))
    })
}

/// Estimates the encoded size of an operation, in bytes.
fn estimated_bytes(operation: &Operation) -> usize {
    let total_bytes = |resources: &[Resource]| resources.iter().map(resource_bytes).sum::<usize>();
    match operation {
        Operation::Reserve { resources, source } => total_bytes(resources) + total_bytes(source),
        Operation::Unreserve { resources } => total_bytes(resources),
        Operation::Create { volumes } | Operation::Destroy { volumes } => total_bytes(volumes),
        Operation::Grow { volume, addition } => resource_bytes(volume) + resource_bytes(addition),
        Operation::Shrink { volume, subtract: _ } => resource_bytes(volume),
        Operation::Launch(launch) => {
            let executor = launch.executor.iter().map(|e| (&e.resources, &e.wire));
            let tasks = launch.tasks.iter().map(|task| (&task.resources, &task.wire));
            let parts =
                executor.chain(tasks).map(|(held, wire)| total_bytes(held) + wire.as_bytes().len());
            launch.framework.as_bytes().len() + parts.sum::<usize>()
        }
    }
}

fn resource_bytes(resource: &Resource) -> usize {
    const BASE_BYTES: usize = 512;
    let labels = resource.reservations.iter().flat_map(|level| level.labels.as_slice());
    let bytes = labels.map(|l| l.key.len() + l.value.as_deref().map_or(0, str::len));
    BASE_BYTES + bytes.sum::<usize>()
}
