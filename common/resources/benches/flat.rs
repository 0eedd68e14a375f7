//! Times set operations and snapshots on an agent with 0, 2,000 and 50,000 reservations. Run with
//! `cargo bench -p holdfast-resources`. It asserts nothing, but times should barely grow with size.

use std::hint::black_box;
use std::time::{Duration, Instant};

use resources::operation::Operation;
use resources::resource::value::{Scalar, Value};
use resources::resource::{Label, Reservation, ReservationKind, Resource};
use resources::set::Resources;
use resources::types::id::Principal;
use resources::types::role::Role;

/// Reservations on the agent.
const SIZES: [usize; 3] = [0, 2_000, 50_000];
/// Calls per timing, and the number of timings. The shortest timing is reported.
const CALLS: u32 = 2_000;
const TIMINGS: usize = 9;

fn reserved(number: usize) -> Resource {
    let size = Value::Scalar(Scalar::from_milli(1000));
    let label = Label { key: "number".into(), value: Some(number.to_string().into()) };
    Resource::plain("cpus", size).push_reservation(Reservation {
        kind: ReservationKind::Dynamic,
        role: Role::parse(format!("team-{number:05}/web")).expect("a valid role"),
        principal: Some(Principal::new("ops")),
        labels: vec![label].into(),
    })
}

fn best_time(mut call: impl FnMut()) -> Duration {
    let timings = (0..TIMINGS).map(|_| {
        let start = Instant::now();
        (0..CALLS).for_each(|_| call());
        start.elapsed() / CALLS
    });
    timings.min().unwrap_or_default()
}

fn measure_row(size: usize) -> String {
    let mut total = Resources::new();
    total.add(&Resource::plain("cpus", Value::Scalar(Scalar::from_milli(1 << 40))));
    // Insert in a scrambled order.
    (0..size).for_each(|number| total.add(&reserved(number * 7919 % 50_000)));
    let resource = reserved(size / 2);
    let reserve = Operation::Reserve { resources: vec![resource.clone()], source: Vec::new() };
    let unreserve = Operation::Unreserve { resources: vec![resource.clone()] };

    let add = best_time(|| total.add(&resource));
    let subtract = best_time(|| total.subtract(&resource));
    let contains = best_time(|| {
        black_box(total.contains_one(&resource));
    });
    let check = best_time(|| {
        black_box(total.check(&reserve).is_ok());
    });
    let apply = best_time(|| {
        total.apply(&reserve).expect("enough is free");
        total.apply(&unreserve).expect("it is reserved");
    }) / 2;
    let mut snapshot = total.clone();
    let freeze = best_time(|| {
        let freeze = total.clone();
        total.apply(&reserve).expect("enough is free");
        snapshot = freeze;
    });
    format!(
        "{size:>6} {add:>9.1?} {subtract:>9.1?} {contains:>9.1?} {check:>9.1?} {apply:>9.1?} \
         {freeze:>14.1?}"
    )
}

#[expect(clippy::print_stdout, reason = "the benchmark prints its results")]
fn main() {
    println!("  size       add  subtract  contains     check     apply   freeze+apply");
    for size in SIZES {
        println!("{}", measure_row(size));
    }
}
