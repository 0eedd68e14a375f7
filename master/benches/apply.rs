//! `State::apply` of an operation and its confirmation on an agent that holds 0, 2,000 and 50,000
//! reservations already: the cost of an operation must not grow with what is there.
//! `cargo bench -p holdfast-master --bench apply` prints the ratios first, then the times of each.
//! `cargo bench -p holdfast-master --bench apply -- ratio` prints the ratios alone, and what an
//! operation costs a follower with entries of 1, 16 and 256 of them.
//!
//! Every agent has had 50,000 reservations, and has given back all but those that it holds: what
//! the allocator went through costs as much as the sizes differ by, and must not count as theirs.
#![allow(missing_docs, reason = "criterion's macros write undocumented functions")]
#![allow(clippy::unwrap_used, reason = "a benchmark stops where it fails")]

mod rig;

use std::hint::black_box;
use std::time::{Duration, Instant};

use criterion::{BenchmarkId, Criterion, criterion_group, criterion_main};
use master::machine::Replica;
use master::state::Frozen;
use master::state::command::{Command, Response, limits};
use raft::{Batch, Machine};
use resources::operation::Operation;
use resources::resource::value::{Scalar, Value};
use resources::resource::{Label, Reservation, ReservationKind, Resource};
use resources::types::id::LogIndex;
use resources::types::role::Role;
use resources::types::time::Timestamp;
use sha2::{Digest, Sha256};

use self::rig::Log;

/// Reservations that are there before.
const SIZES: [u64; 3] = [0, 2_000, MOST];
const MOST: u64 = 50_000;
/// Leads from a reservation to one far from it; prime to the number of all.
const STRIDE: u64 = 23_757;
/// Orders in one report of the agent while its reservations are set up.
const REPORTED_AT_ONCE: u64 = 500;

struct Bench {
    log: Log,
    orders: u64,
    rounds: u64,
}

impl Bench {
    /// An agent with so many reservations, each its own by a label. Their numbers are even and
    /// spread over all, so that a new one stands among them.
    fn new(reservations: u64) -> Self {
        let declared = Resource::plain("cpus", Value::Scalar(Scalar::from_milli(1_000_000)));
        let mut bench = Self { log: Log::new(vec![declared]), orders: 0, rounds: 0 };
        let is_kept = |number: u64| reservations > 0 && number.is_multiple_of(MOST / reservations);
        for number in 0..MOST {
            bench.operate(Operation::Reserve {
                resources: vec![reserved(2 * number)],
                source: Vec::new(),
            });
            bench.confirm_at_times();
        }
        for number in (0..MOST).filter(|number| !is_kept(*number)) {
            bench.operate(Operation::Unreserve { resources: vec![reserved(2 * number)] });
            bench.confirm_at_times();
        }
        bench.confirm();
        assert_eq!(bench.held(), reservations);
        // The memory of ended operations is full in every case: what it costs is the same.
        while bench.orders < 2 * limits::SETTLED_OPERATIONS_MAX as u64 {
            bench.round(Touched::Scattered);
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

    fn confirm_at_times(&mut self) {
        if self.orders.is_multiple_of(REPORTED_AT_ONCE) {
            self.confirm();
        }
    }

    fn held(&self) -> u64 {
        let total = &self.log.state.agent(&rig::agent_id()).unwrap().total;
        total.iter().filter(|resource| resource.is_reserved()).count() as u64
    }

    /// One reservation, and its end, so that the agent stays as large as it was.
    fn round(&mut self, touched: Touched) {
        let number = match touched {
            Touched::Few => self.rounds % 8 * STRIDE,
            Touched::Scattered => self.rounds * STRIDE,
        };
        self.rounds += 1;
        let resources = vec![reserved((number % (2 * MOST)) | 1)];
        self.operate(Operation::Reserve { resources: resources.clone(), source: Vec::new() });
        self.confirm();
        self.operate(Operation::Unreserve { resources });
        self.confirm();
    }
}

/// Which reservations the rounds make.
#[derive(Debug, Clone, Copy)]
enum Touched {
    /// One of the same eight by turns, which stand in the midst of all. The time is what the
    /// steps cost.
    Few,
    /// Another one each time, anywhere among all. Much of the time goes by until the memory of
    /// its neighbours is in the processor's cache, where that of few reservations stays.
    Scattered,
}

/// A reservation of its own, by a label.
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

/// Half the time of a round: one operation and its confirmation.
fn reserve_and_confirm(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("reserve_and_confirm");
    group.warm_up_time(Duration::from_secs(1)).measurement_time(Duration::from_secs(3));
    for size in SIZES {
        let mut bench = Bench::new(size);
        group.bench_function(BenchmarkId::from_parameter(size), |b| {
            b.iter_custom(|times| {
                let start = Instant::now();
                for _ in 0..times {
                    bench.round(Touched::Few);
                }
                start.elapsed() / 2
            });
        });
    }
    group.finish();
}

/// The same while every operation is followed by a frozen image that a reader still holds.
fn with_readers(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("reserve_and_confirm_under_readers");
    group.warm_up_time(Duration::from_secs(1)).measurement_time(Duration::from_secs(3));
    for size in SIZES {
        let mut bench = Bench::new(size);
        let mut frozen: Frozen = bench.log.state.freeze();
        group.bench_function(BenchmarkId::from_parameter(size), |b| {
            b.iter_custom(|times| {
                let start = Instant::now();
                for _ in 0..times {
                    bench.round(Touched::Few);
                    frozen = bench.log.state.freeze();
                }
                start.elapsed() / 2
            });
        });
        black_box(&frozen);
    }
    group.finish();
}

/// An image of the whole state.
fn freeze(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("freeze");
    group.warm_up_time(Duration::from_secs(1)).measurement_time(Duration::from_secs(1));
    for size in SIZES {
        let bench = Bench::new(size);
        group.bench_function(BenchmarkId::from_parameter(size), |b| {
            b.iter(|| black_box(bench.log.state.freeze()));
        });
    }
    group.finish();
}

/// The ratios alone. The sizes take turns in short slices, so that whatever else this machine
/// does hits them alike.
fn ratios(_: &mut Criterion) {
    const SLICES: usize = 100;
    const ROUNDS: u32 = 500;
    let mut benches = SIZES.map(Bench::new);
    for touched in [Touched::Few, Touched::Scattered] {
        let mut times = SIZES.map(|_| Vec::new());
        for _ in 0..SLICES {
            for (bench, times) in benches.iter_mut().zip(&mut times) {
                let start = Instant::now();
                for _ in 0..ROUNDS {
                    bench.round(touched);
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
                "ratio/{touched:?}/{size}: median {median:?}, {percent} % of that of an empty agent"
            );
        }
    }
}

/// What a master that follows does with one operation of an entry, and its confirmation in a later
/// one: it decodes the batch, applies it, and takes its bytes and responses into the digest. The
/// calls are those of `peers/reserve.lua`: RESERVE and UNRESERVE of the same amount by turns.
fn follower(_: &mut Criterion) {
    const OPERATIONS: u64 = 200_000;
    for at_once in [1, 16, 256] {
        let mut follower = Follower::default();
        let declared = Resource::plain("cpus", Value::Scalar(Scalar::from_milli(1_000_000)));
        follower.prepare(declared);
        let entries: Vec<Vec<u8>> =
            (0..OPERATIONS / at_once).map(|entry| encoded_entry(entry, at_once)).collect();
        let bytes: usize = entries.iter().map(Vec::len).sum();
        let (warm, measured) = entries.split_at(entries.len() / 2);
        warm.iter().for_each(|entry| follower.take(entry));
        follower.spent = Spent::default();
        measured.iter().for_each(|entry| follower.take(entry));
        let operations = u32::try_from(measured.len() as u64 * at_once).unwrap();
        let Spent { decoding, applying, digesting } = follower.spent;
        let sum = (decoding + applying + digesting) / operations;
        let bytes = bytes as u64 / (entries.len() as u64 * at_once);
        eprintln!(
            "follower/{at_once} operations an entry: {sum:?} an operation (decode {:?}, apply \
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
    spent: Spent,
}

#[derive(Default)]
struct Spent {
    decoding: Duration,
    applying: Duration,
    digesting: Duration,
}

impl Follower {
    fn prepare(&mut self, declared: Resource) {
        let log = Log::new(vec![declared]);
        let chunks: Vec<_> = Replica::chunks(&log.state.freeze()).collect();
        (self.replica, self.index) = (Replica::thaw(chunks.into_iter()).unwrap(), log.index);
    }

    fn take(&mut self, entry: &[u8]) {
        self.index += 1;
        let start = Instant::now();
        let batch: Batch<Command> = rmp_serde::from_slice(entry).unwrap();
        let decoded = Instant::now();
        let outcomes = self.replica.apply(LogIndex(self.index), &batch);
        let responses: Vec<Response> = outcomes.into_iter().map(|(response, _)| response).collect();
        drop(batch);
        let applied = Instant::now();
        let mut hash = Sha256::new();
        hash.update(self.digest);
        hash.update(entry);
        hash.update(rmp_serde::to_vec_named(&responses).unwrap());
        self.digest = hash.finalize().into();
        self.spent.decoding += decoded - start;
        self.spent.applying += applied - decoded;
        self.spent.digesting += applied.elapsed();
        let is_refused = |response: &Response| matches!(response, Response::Rejected(_));
        assert!(!responses.iter().any(is_refused));
    }
}

/// So many operations, and the confirmation of those of the entry before.
fn encoded_entry(entry: u64, at_once: u64) -> Vec<u8> {
    let first = entry * at_once;
    let numbers = first + 1..=first + at_once;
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
    rmp_serde::to_vec_named(&Batch { at, wall: at, commands }).unwrap()
}

criterion_group!(benches, ratios, follower, reserve_and_confirm, with_readers, freeze);
criterion_main!(benches);
