//! Measures the state's memory per idle agent, reservation, volume and settled operation, as growth
//! in resident size, and the CPU time to make each. The size includes allocator overhead, and
//! nothing is freed between measurements. Run it with
//! `cargo bench -p holdfast-master-leader --bench memory`.
#![allow(clippy::unwrap_used, reason = "a benchmark stops where it fails")]
#![expect(clippy::print_stdout, reason = "the numbers are the output")]

#[path = "../../state/tests/scripts/rig.rs"]
mod rig;

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use master_leader::state::command::{CommandKind, Response, limits};
use master_leader::state::{LEVEL, OperationState};
use mimalloc::MiMalloc;
use resources::operation::Operation;
use resources::resource::value::{Range, Ranges, Scalar, Value};
use resources::resource::{
    Disk, Label, Persistence, Reservation, ReservationKind, Resource, VolumeMode, VolumeMount,
};
use resources::types::id::AgentId;
use resources::types::role::Role;
use rustix::time::{ClockId, clock_gettime};

use self::rig::Log;

/// The same allocator as in the release binary.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

const AGENTS: u64 = 20_000;
/// Number of reservations, and of volumes, per agent.
const PER_AGENT: u64 = 10;
/// The page size in which `statm` reports, in bytes.
const PAGE_BYTES: u64 = 4_096;

/// Returns this process's resident size in bytes.
fn resident() -> u64 {
    let statm = fs::read_to_string("/proc/self/statm").unwrap();
    statm.split(' ').nth(1).unwrap().parse::<u64>().unwrap() * PAGE_BYTES
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

/// Runs `make`, which creates `count` items, and prints the bytes and the CPU time per item.
fn measure(label: &str, count: u64, make: impl FnOnce()) {
    let (before, start) = (resident(), cpu_time());
    make();
    let nanos = cpu_time().saturating_sub(start).as_nanos() / u128::from(count);
    println!("{:>6} B {nanos:>6} ns  {label}", (resident().saturating_sub(before)) / count);
}

struct Cluster {
    log: Log,
    /// Number of orders issued to each agent.
    order_counts: Vec<u64>,
    operations: u64,
}

impl Cluster {
    fn agent(number: u64) -> AgentId {
        AgentId::parse(format!("c-S{}", number + 1)).unwrap()
    }

    fn register(&mut self, number: u64) {
        let registration = rig::registration(&format!("checkpoint-{number:016}"), declared());
        let (response, _) = self.log.apply(CommandKind::RegisterAgent(Box::new(registration)));
        assert!(matches!(response, Response::Registered { .. }), "{response}");
        self.order_counts.push(0);
    }

    fn operate(&mut self, number: u64, operation: Operation) {
        self.operations += 1;
        let id = format!("1-{}", self.operations);
        let (response, _) = self.log.apply(rig::operate(Self::agent(number), &id, operation));
        assert!(matches!(response, Response::Accepted { .. }), "{response}");
        let order_count = &mut self.order_counts[usize::try_from(number).unwrap()];
        *order_count += 1;
        let upto = *order_count;
        self.log.apply(rig::confirm(Self::agent(number), upto));
    }
}

fn declared() -> Vec<Resource> {
    let scalar =
        |name: &str, milli| Resource::plain(name, Value::Scalar(Scalar::from_milli(milli)));
    let ports = Ranges::from_unsorted(vec![Range { begin: 31_000, end: 32_000 }]);
    vec![
        scalar("cpus", 64_000),
        scalar("mem", 256_000_000),
        scalar("disk", 2_000_000_000),
        Resource::plain("ports", Value::Ranges(ports)),
    ]
}

/// Returns a reservation that is distinct by its label.
fn reserved(name: &str, number: u64) -> Resource {
    let label = Label { key: "app".into(), value: Some(format!("app-{number:06}").into()) };
    Resource::plain(name, Value::Scalar(Scalar::from_milli(1_000))).push_reservation(Reservation {
        kind: ReservationKind::Dynamic,
        role: Role::parse("held").unwrap(),
        principal: None,
        labels: vec![label].into(),
    })
}

fn volume(number: u64) -> Resource {
    let disk = Disk {
        source: None,
        persistence: Some(Persistence {
            id: format!("volume-{number:06}").parse().unwrap(),
            principal: None,
        }),
        volume: Some(VolumeMount { container_path: "data".to_owned(), mode: VolumeMode::Rw }),
    };
    Resource { disk: Some(Arc::new(disk)), ..reserved("disk", 0) }
}

fn main() {
    let mut cluster =
        Cluster { log: Log::new(declared()), order_counts: Vec::new(), operations: 0 };
    let (response, _) = cluster.log.apply(CommandKind::RaiseLevel { level: LEVEL });
    assert_eq!(response, Response::Done);
    measure("an idle agent", AGENTS, || (0..AGENTS).for_each(|number| cluster.register(number)));

    // Fill the table of settled operations first, so that it does not grow in later measurements.
    let retained = limits::SETTLED_OPERATIONS_MAX as u64;
    measure("an ended operation on record", retained, || {
        for number in 0..retained / 2 {
            let resources = vec![reserved("mem", number)];
            let reserve = Operation::Reserve { resources: resources.clone(), source: Vec::new() };
            cluster.operate(number % AGENTS, reserve);
            cluster.operate(number % AGENTS, Operation::Unreserve { resources });
        }
    });

    measure("a reservation", AGENTS * PER_AGENT, || {
        for number in 0..AGENTS * PER_AGENT {
            let resources = vec![reserved("cpus", number)];
            let reserve = Operation::Reserve { resources, source: Vec::new() };
            cluster.operate(number % AGENTS, reserve);
        }
    });

    for number in 0..AGENTS {
        let mut disk = reserved("disk", 0);
        disk.value = Value::Scalar(Scalar::from_milli(1_000_000));
        cluster.operate(number, Operation::Reserve { resources: vec![disk], source: Vec::new() });
    }
    measure("a volume", AGENTS * PER_AGENT, || {
        for number in 0..AGENTS * PER_AGENT {
            let create = Operation::Create { volumes: vec![volume(number)] };
            cluster.operate(number % AGENTS, create);
        }
    });
    let state = &cluster.log.state;
    let ended = state.operations().filter(|record| record.state == OperationState::Finished);
    assert_eq!(ended.count() as u64, retained);
    println!("{:>6} MiB in all", resident() >> 20);
}
