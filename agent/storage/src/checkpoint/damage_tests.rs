//! Checks that decoding corrupted checkpoint rows never panics.

use agent_core::event::{CompletedOrder, Marker, VolumeRecord};
use agent_protocol::message::{Fence, Order, OrderResult, Outcome};
use msgpack::encode;
use proptest::prelude::*;
use resources::format::parse;
use resources::operation::Operation;
use resources::types::id::{ClusterId, Incarnation, OperationId, Seq, Term};
use resources::types::role::Role;
use test_support::damage::{PeakAlloc, bounded, config, damaged};

use super::load::decode;
use super::row::{SettledRow, VolumeRow};

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

fn fence() -> Fence {
    let cluster_id = ClusterId::parse("c").unwrap();
    Fence { cluster_id, incarnation: Incarnation(1), term: Term(7) }
}

fn order() -> Order {
    let resources = parse::resources_text("cpus:1;ports:[1-9];disk:5", &Role::star()).unwrap();
    let operation_id = OperationId::parse("7-1").unwrap();
    let resources = resources.iter().cloned().collect();
    let operation = Operation::Reserve { resources, source: Vec::new() };
    Order::new(Seq(4), operation_id, operation)
}

fn rows() -> Vec<Vec<u8>> {
    let Order { seq, operation_id, operation, .. } = order();
    let result = OrderResult {
        seq,
        operation_id,
        outcome: Outcome::Failed { reason: "no space".to_owned() },
    };
    let marker = Marker { device: 3, inode: 9, birth: Some(7) };
    vec![
        encode(&fence()),
        encode(&order()),
        encode(&SettledRow::from(&CompletedOrder { result, operation: Some(operation) })),
        encode(&VolumeRow::from(&VolumeRecord { create_seq: seq, marker, uid: None })),
    ]
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn damaged_rows(bytes in damaged(rows())) {
        bounded(|| {
            let _ignored = decode::<Fence>("fence", &bytes).is_ok();
            let _ignored = decode::<Order>("journal", &bytes).is_ok();
            let _ignored = decode::<SettledRow>("settled", &bytes).is_ok();
            let _ignored = decode::<VolumeRow>("volumes", &bytes).is_ok();
        });
    }
}
