//! Measures `State::apply` for an operation and its confirmation on an agent with 0, 2,000 and
//! 50,000 reservations. The cost must not grow with that number.
//!
//! `cargo bench -p holdfast-master --bench apply` prints the ratios and then the times. With `--
//! ratio` it prints only the ratios, and a follower's cost per operation for entries of 1, 16 and
//! 256 operations.
//!
//! Every agent first makes 50,000 reservations and then removes the surplus. The memory allocator's
//! history affects timing as much as the size does, so it has to be the same in all cases.
#![allow(clippy::unwrap_used, reason = "a benchmark stops where it fails")]

#[path = "../state/tests/scripts/rig.rs"]
mod rig;

use std::hint::black_box;
use std::time::{Duration, Instant};

use criterion::{BenchmarkId, Criterion, criterion_group, criterion_main};
use master::machine::Replica;
use master_leader::state::StateSnapshot;
use master_leader::state::command::{Command, Response, limits};
use raft::{Batch, Machine};
use resources::operation::Operation;
use resources::resource::value::{Scalar, Value};
use resources::resource::{Label, Reservation, ReservationKind, Resource};
use resources::types::id::LogIndex;
use resources::types::role::Role;
use resources::types::time::Timestamp;
use sha2::{Digest, Sha256};

use self::rig::Log;

/// Numbers of existing reservations.
const SIZES: [u64; 3] = [0, 2_000, RESERVATIONS_MAX];
const RESERVATIONS_MAX: u64 = 50_000;
/// Step between successive reservations. It is coprime to their number, so all are visited.
const STRIDE: u64 = 23_757;
/// Orders per confirmation during setup.
const CONFIRM_BATCH: u64 = 500;

struct Bench {
    log: Log,
    orders: u64,
    rounds: u64,
}

impl Bench {
    /// Creates an agent with this many reservations, each with a distinct label. Their numbers are
    /// even and evenly spread, so that a new odd one sorts between them.
    fn new(reservations: u64) -> Self {
        let declared = Resource::plain("cpus", Value::Scalar(Scalar::from_milli(1_000_000)));
        let mut bench = Self { log: Log::new(vec![declared]), orders: 0, rounds: 0 };
        let is_kept = |number: u64| {
            reservations > 0 && number.is_multiple_of(RESERVATIONS_MAX / reservations)
        };
        for number in 0..RESERVATIONS_MAX {
            bench.operate(Operation::Reserve {
                resources: vec![reserved(2 * number)],
                source: Vec::new(),
            });
            bench.confirm_if_due();
        }
        for number in (0..RESERVATIONS_MAX).filter(|number| !is_kept(*number)) {
            bench.operate(Operation::Unreserve { resources: vec![reserved(2 * number)] });
            bench.confirm_if_due();
        }
        bench.confirm();
        assert_eq!(bench.reservation_count(), reservations);
        // Fill the table of settled operations, so that eviction costs the same in every case.
        while bench.orders < 2 * limits::SETTLED_OPERATIONS_MAX as u64 {
            bench.round(AccessPattern::Scattered);
        }
        bench
    }

    fn operate(&mut self, operation: Operation) {
        self.orders += 1;
        let kind = rig::operate(rig::agent_id(), &format!("1-{}", self.orders), operation);
        let (response, _) = self.log.apply(kind);
        assert!(matches!(response, Response::Accepted { .. }), "{response}");
    }

    fn confirm(&mut self) {
        self.log.confirm(self.orders);
    }

    fn confirm_if_due(&mut self) {
        if self.orders.is_multiple_of(CONFIRM_BATCH) {
            self.confirm();
        }
    }

    fn reservation_count(&self) -> u64 {
        let total = &self.log.state.agent(&rig::agent_id()).unwrap().total;
        total.iter().filter(|resource| resource.is_reserved()).count() as u64
    }

    /// Reserves and unreserves once, which keeps the agent's size constant.
    fn round(&mut self, pattern: AccessPattern) {
        let number = match pattern {
            AccessPattern::Few => self.rounds % 8 * STRIDE,
            AccessPattern::Scattered => self.rounds * STRIDE,
        };
        self.rounds += 1;
        let resources = vec![reserved((number % (2 * RESERVATIONS_MAX)) | 1)];
        self.operate(Operation::Reserve { resources: resources.clone(), source: Vec::new() });
        self.confirm();
        self.operate(Operation::Unreserve { resources });
        self.confirm();
    }
}

/// Selects the reservations that the rounds touch.
#[derive(Debug, Clone, Copy)]
enum AccessPattern {
    /// The same eight in rotation. They stay in the CPU cache, so this measures the computation.
    Few,
    /// A different one each time. On a large agent, cache misses dominate.
    Scattered,
}

/// Returns a reservation that is distinct by its label.
fn reserved(number: u64) -> Resource {
    let mut resource = Resource::plain("cpus", Value::Scalar(Scalar::from_milli(1)));
    let label = Label { key: "number".into(), value: Some(number.to_string().into()) };
    resource.reservations.push(Reservation {
        kind: ReservationKind::Dynamic,
        role: Role::parse("held").unwrap(),
        principal: None,
        labels: vec![label].into(),
    });
    resource
}

/// Measures one operation and its confirmation, which is half a round.
fn reserve_and_confirm(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("reserve_and_confirm");
    group.warm_up_time(Duration::from_secs(1)).measurement_time(Duration::from_secs(3));
    for size in SIZES {
        let mut bench = Bench::new(size);
        group.bench_function(BenchmarkId::from_parameter(size), |b| {
            b.iter_custom(|times| {
                let start = Instant::now();
                for _ in 0..times {
                    bench.round(AccessPattern::Few);
                }
                start.elapsed() / 2
            });
        });
    }
    group.finish();
}

/// Like `reserve_and_confirm`, while a reader holds a snapshot taken after each round.
fn with_readers(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("reserve_and_confirm_under_readers");
    group.warm_up_time(Duration::from_secs(1)).measurement_time(Duration::from_secs(3));
    for size in SIZES {
        let mut bench = Bench::new(size);
        let mut snapshot: StateSnapshot = bench.log.state.snapshot();
        group.bench_function(BenchmarkId::from_parameter(size), |b| {
            b.iter_custom(|times| {
                let start = Instant::now();
                for _ in 0..times {
                    bench.round(AccessPattern::Few);
                    snapshot = bench.log.state.snapshot();
                }
                start.elapsed() / 2
            });
        });
        black_box(&snapshot);
    }
    group.finish();
}

/// Measures taking a snapshot of the state.
fn freeze(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("freeze");
    group.warm_up_time(Duration::from_secs(1)).measurement_time(Duration::from_secs(1));
    for size in SIZES {
        let bench = Bench::new(size);
        group.bench_function(BenchmarkId::from_parameter(size), |b| {
            b.iter(|| black_box(bench.log.state.snapshot()));
        });
    }
    group.finish();
}

/// Prints the cost relative to an empty agent. The sizes alternate in short slices, so that other
/// load on the machine affects them equally.
fn ratios(_: &mut Criterion) {
    const SLICES: usize = 100;
    const ROUNDS: u32 = 500;
    let mut benches = SIZES.map(Bench::new);
    for pattern in [AccessPattern::Few, AccessPattern::Scattered] {
        let mut times = SIZES.map(|_| Vec::new());
        for _ in 0..SLICES {
            for (bench, times) in benches.iter_mut().zip(&mut times) {
                let start = Instant::now();
                for _ in 0..ROUNDS {
                    bench.round(pattern);
                }
                times.push(start.elapsed() / (2 * ROUNDS));
            }
        }
        let medians = times.map(|mut times| {
            times.sort_unstable();
            times[SLICES / 2]
        });
        for (size, median) in SIZES.into_iter().zip(medians) {
            let percent = median.as_nanos() * 100 / medians[0].as_nanos();
            eprintln!(
                "ratio/{pattern:?}/{size}: median {median:?}, {percent} % of that of an empty agent"
            );
        }
    }
}

/// Measures a follower's cost for one operation and its later confirmation: decoding the batch,
/// applying it, and hashing its bytes and responses. As in `peers/reserve.lua`, the calls alternate
/// between RESERVE and UNRESERVE of the same amount.
fn follower(_: &mut Criterion) {
    const OPERATIONS: u64 = 200_000;
    for batch_size in [1, 16, 256] {
        let mut follower = Follower::default();
        let declared = Resource::plain("cpus", Value::Scalar(Scalar::from_milli(1_000_000)));
        follower.prepare(declared);
        let entries: Vec<Vec<u8>> =
            (0..OPERATIONS / batch_size).map(|entry| encoded_entry(entry, batch_size)).collect();
        let bytes: usize = entries.iter().map(Vec::len).sum();
        let (warm, measured) = entries.split_at(entries.len() / 2);
        warm.iter().for_each(|entry| follower.apply_entry(entry));
        follower.timings = Timings::default();
        measured.iter().for_each(|entry| follower.apply_entry(entry));
        let operations = u32::try_from(measured.len() as u64 * batch_size).unwrap();
        let Timings { decoding, applying, digesting } = follower.timings;
        let sum = (decoding + applying + digesting) / operations;
        let bytes = bytes as u64 / (entries.len() as u64 * batch_size);
        eprintln!(
            "follower/{batch_size} operations an entry: {sum:?} an operation (decode {:?}, apply \
             {:?}, digest {:?}), {bytes} bytes of the log",
            decoding / operations,
            applying / operations,
            digesting / operations,
        );
    }
}

#[derive(Default)]
struct Follower {
    replica: Replica,
    index: u64,
    digest: [u8; 32],
    timings: Timings,
}

#[derive(Default)]
struct Timings {
    decoding: Duration,
    applying: Duration,
    digesting: Duration,
}

impl Follower {
    fn prepare(&mut self, declared: Resource) {
        let log = Log::new(vec![declared]);
        let chunks: Vec<_> = Replica::chunks(&log.state.snapshot()).collect();
        (self.replica, self.index) = (Replica::from_chunks(chunks.into_iter()).unwrap(), log.index);
    }

    fn apply_entry(&mut self, entry: &[u8]) {
        self.index += 1;
        let start = Instant::now();
        let batch: Batch<Command> = msgpack::decode(entry).unwrap();
        let decoded = Instant::now();
        let outcomes = self.replica.apply(LogIndex(self.index), &batch, || ());
        let responses: Vec<Response> = outcomes.into_iter().map(|(response, _)| response).collect();
        drop(batch);
        let applied = Instant::now();
        let mut hash = Sha256::new();
        hash.update(self.digest);
        hash.update(entry);
        hash.update(msgpack::encode(&responses));
        self.digest = hash.finalize().into();
        self.timings.decoding += decoded - start;
        self.timings.applying += applied - decoded;
        self.timings.digesting += applied.elapsed();
        let is_refused = |response: &Response| matches!(response, Response::Rejected(_));
        assert!(!responses.iter().any(is_refused));
    }
}

/// Encodes an entry with `at_once` operations and the confirmation of the previous entry's.
fn encoded_entry(entry: u64, batch_size: u64) -> Vec<u8> {
    let first = entry * batch_size;
    let numbers = first + 1..=first + batch_size;
    let operations = numbers.map(|number| {
        let resources = vec![reserved(0)];
        let operation = match number % 2 {
            1 => Operation::Reserve { resources, source: Vec::new() },
            _ => Operation::Unreserve { resources },
        };
        rig::operate(rig::agent_id(), &format!("1-{number}"), operation)
    });
    let confirm = (first > 0).then(|| rig::confirm(rig::agent_id(), first));
    let commands = operations.chain(confirm).map(rig::command).collect();
    let at = Timestamp::from_nanos(first);
    msgpack::encode(&Batch { at, wall: at, commands })
}

criterion_group!(benches, ratios, follower, reserve_and_confirm, with_readers, freeze);
criterion_main!(benches);
