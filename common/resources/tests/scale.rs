//! Changing one port or one set item must not copy the whole value. The test keeps every version
//! alive, as pending operations do, so the memory in use counts everything that was copied.
//!
//! The allocator is global, so this file has a single test.
#![expect(clippy::unwrap_used, reason = "helpers of tests are tests")]

use peak_alloc::PeakAlloc;
use resources::operation::Operation;
use resources::resource::value::{Range, Ranges, Value};
use resources::resource::{Labels, Reservation, ReservationKind, Resource};
use resources::set::Resources;
use resources::types::role::Role;

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// Every second port, so that no two of them merge.
fn port(number: u64) -> Value {
    Value::Ranges(Ranges::from_unsorted(vec![Range { begin: 2 * number, end: 2 * number }]))
}

fn item(number: u64) -> Value {
    Value::Set([format!("item-{number}")].into_iter().collect())
}

/// The bytes copied by reserving `count` values one by one, and then unreserving them.
fn bytes_copied(value: fn(u64) -> Value, count: u64) -> usize {
    let reservation = Reservation {
        kind: ReservationKind::Dynamic,
        role: Role::parse("ads").unwrap(),
        principal: None,
        labels: Labels::default(),
    };
    let plain = |number| Resource::plain("ids", value(number));
    // A stride that is coprime with `count` visits every number in a scattered order.
    let reserved =
        |number| vec![plain(number * 7_919 % count).push_reservation(reservation.clone())];
    let reserves =
        (0..count).map(|number| Operation::Reserve { resources: reserved(number), source: vec![] });
    let unreserves = (0..count).map(|number| Operation::Unreserve { resources: reserved(number) });

    let declared: Resources = (0..count).map(plain).collect();
    let (mut total, mut versions) = (declared.clone(), Vec::new());
    let before = MEMORY.current_usage();
    for operation in reserves.chain(unreserves) {
        total.apply(&operation).unwrap();
        versions.push(total.clone());
    }
    assert_eq!(total, declared);
    MEMORY.current_usage() - before
}

#[test]
fn ten_times_the_ports_or_items_cost_about_ten_times_as_much() {
    for (kind, value) in [("ports", port as fn(u64) -> Value), ("items", item)] {
        let (few, many) = (bytes_copied(value, 300), bytes_copied(value, 3_000));
        assert!(many < 20 * few, "{kind}: {few} bytes for 300, {many} bytes for 3,000");
    }
}
