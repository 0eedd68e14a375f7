//! Property test of the state against a simulated agent that executes orders late, fails some
//! CREATEs, reports in part and re-registers with unacknowledged outcomes. In every interleaving,
//! the total equals the fold of all orders that have not failed, and both sides end with the same
//! resources.

use std::collections::BTreeMap;

use proptest::prelude::*;

use agent_protocol::message::{AgentInfo, OrderResult, Outcome, Registration};
use resources::operation::Operation;
use resources::set::Resources;
use resources::types::id::{AgentId, CheckpointId, ClusterId, LogIndex, OperationId, Seq};
use resources::types::time::Timestamp;

use master_state::command::{Command, CommandKind, SourceAddr};
use master_state::{AgentStatus, Moment, Response, State, codec};

use super::lines::notation::list;

#[derive(Debug, Clone)]
enum Step {
    /// An operator requests one of a few operations that often depend on each other.
    Request(u8),
    /// The agent executes its next order. If `fails` is set, a CREATE fails.
    Execute { fails: bool },
    /// The agent reports its executed orders.
    Report,
    /// The agent re-registers on a new stream.
    Reregister,
    /// The state is encoded and decoded.
    Snapshot,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0u8..14).prop_map(Step::Request),
        5 => prop::bool::weighted(0.3).prop_map(|fails| Step::Execute { fails }),
        2 => Just(Step::Report),
        1 => Just(Step::Reregister),
        1 => Just(Step::Snapshot),
    ]
}

fn sample_operation(number: u8) -> Operation {
    let (verb, text) = [
        ("reserve", "disk:40@ads"),
        ("reserve", "disk:10@ads;cpus:1@ads"),
        ("reserve", "cpus:1@web"),
        ("unreserve", "disk:10@ads"),
        ("unreserve", "cpus:1@ads"),
        ("unreserve", "cpus:1@web"),
        ("create", "disk:20@ads#v1"),
        ("create", "disk:10@ads#v1"),
        ("create", "disk:10@ads#v2"),
        ("create", "disk:5@ads#v3;disk:5@ads#v4"),
        ("destroy", "disk:20@ads#v1"),
        ("destroy", "disk:10@ads#v1"),
        ("destroy", "disk:10@ads#v2"),
        ("destroy", "disk:5@ads#v3"),
    ][usize::from(number)];
    let resources = list(text);
    match verb {
        "reserve" => Operation::Reserve { resources, source: Vec::new() },
        "unreserve" => Operation::Unreserve { resources },
        "create" => Operation::Create { volumes: resources },
        _ => Operation::Destroy { volumes: resources },
    }
}

const DECLARED: &str = "cpus:4;disk:100";

struct Simulation {
    state: State,
    index: u64,
    /// Every issued order, with its outcome on the agent.
    orders: Vec<(OperationId, Operation, Option<Outcome>)>,
    /// The resources on the agent's disk.
    disk: Resources,
    acknowledged: usize,
}

impl Simulation {
    fn new() -> Self {
        let mut simulation = Self {
            state: State::default(),
            index: 0,
            orders: Vec::new(),
            disk: list(DECLARED).into_iter().collect(),
            acknowledged: 0,
        };
        simulation.apply(CommandKind::FormCluster { cluster_id: ClusterId::parse("c").unwrap() });
        simulation.register();
        simulation
    }

    fn apply(&mut self, kind: CommandKind) -> Response {
        self.index += 1;
        let at = Timestamp::from_nanos(self.index);
        let now = Moment { index: LogIndex(self.index), clock: at, wall: at };
        let source = SourceAddr("model".into());
        self.state
            .apply(
                now,
                &Command {
                    principal: None,
                    source,
                    key: None,
                    if_versions: BTreeMap::new(),
                    kind,
                    details: None,
                },
            )
            .0
    }

    fn agent_id() -> AgentId {
        AgentId::parse("c-S0").unwrap()
    }

    fn executed(&self) -> usize {
        self.orders.iter().take_while(|(_, _, outcome)| outcome.is_some()).count()
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Request(number) => self.request(*number),
            Step::Execute { fails } => self.execute_next(*fails),
            Step::Report => self.report(),
            Step::Reregister => self.register(),
            Step::Snapshot => {
                let decoded = codec::from_chunks(codec::chunks(&self.state.snapshot())).unwrap();
                assert_eq!(decoded, self.state);
                self.state = decoded;
            }
        }
        self.check();
    }

    fn request(&mut self, number: u8) {
        let operation_id = OperationId::parse(format!("1-{}", self.index)).unwrap();
        let operation = sample_operation(number);
        let kind = CommandKind::Operate {
            agent_id: Self::agent_id(),
            operation_id: operation_id.clone(),
            operation: operation.clone(),
        };
        let would_fit = {
            let mut total = self.expected();
            total.apply(&operation).is_ok()
        };
        match self.apply(kind) {
            Response::Accepted { .. } => {
                assert!(would_fit, "accepted what does not fit: {operation:?}");
                self.orders.push((operation_id, operation, None));
            }
            Response::Rejected(rejection) => {
                let is_duplicate_volume =
                    matches!(rejection, master_state::Rejection::VolumeExists { .. });
                assert!(!would_fit || is_duplicate_volume, "refused what fits: {rejection}");
            }
            other => panic!("{other}"),
        }
    }

    fn execute_next(&mut self, fails: bool) {
        let Some((_, operation, outcome)) = self.orders.iter_mut().find(|order| order.2.is_none())
        else {
            return;
        };
        let failed = |reason: &str| Some(Outcome::Failed { reason: reason.to_owned() });
        *outcome = if fails && matches!(operation, Operation::Create { .. }) {
            failed("mkdir: No space left on device")
        } else if self.disk.apply(operation).is_ok() {
            Some(Outcome::Finished)
        } else {
            failed("does not apply")
        };
    }

    fn outcomes(&self) -> impl Iterator<Item = OrderResult> + '_ {
        let orders = self.orders.iter().enumerate().skip(self.acknowledged);
        orders.map_while(|(at, (operation_id, _, outcome))| {
            let (operation_id, outcome) = (operation_id.clone(), outcome.clone()?);
            Some(OrderResult { seq: Seq(at as u64 + 1), operation_id, outcome })
        })
    }

    fn report(&mut self) {
        let failed = self.outcomes().filter_map(|settled| match settled.outcome {
            Outcome::Finished => None,
            Outcome::Failed { reason } => Some((settled.seq, reason)),
        });
        let exceptions = failed.collect();
        let executed = self.executed();
        let upto = Seq(executed as u64);
        let kind = CommandKind::Confirm { agent_id: Self::agent_id(), upto, exceptions };
        assert_eq!(self.apply(kind), Response::Done);
        self.acknowledged = executed;
    }

    fn register(&mut self) {
        let registration = Registration {
            checkpoint_id: CheckpointId::parse("w1").unwrap(),
            boot_counter: 1,
            copies: Vec::new(),
            process_nonce: None,
            seen_version: None,
            ahead_of: None,
            transfer_scheme: None,
            features: Default::default(),
            imported: None,
            agent_id: None,
            fence: None,
            info: AgentInfo {
                hostname: "h1".to_owned(),
                host: "h1".to_owned(),
                port: 5051,
                version: "0.1.0".to_owned(),
                attributes: Vec::new(),
                resources: list(DECLARED).into(),
                shortfall: Vec::new(),
                domain: None,
            },
            applied_seq: Seq(self.executed() as u64),
            resources_digest: self.disk.digest(),
            settled: self.outcomes().collect(),
            unavailable: Vec::new(),
            unavailable_bits: Vec::new(),
            failed_disks: Vec::new(),
            tasks: Vec::new(),
            executors: Vec::new(),
        };
        let response = self.apply(CommandKind::RegisterAgent(Box::new(registration)));
        assert!(matches!(response, Response::Registered { .. }), "{response}");
    }

    /// Folds all orders that are not known to have failed, from the start.
    fn expected(&self) -> Resources {
        let mut total: Resources = list(DECLARED).into_iter().collect();
        for (operation_id, operation, _) in &self.orders {
            let record = self.state.operation(operation_id).unwrap();
            if record.state != master_state::OperationState::Failed {
                total.apply(operation).unwrap();
            }
        }
        total
    }

    fn check(&self) {
        let agent = self.state.agent(&Self::agent_id()).unwrap();
        assert_eq!(agent.status, AgentStatus::Registered, "both sides fold the same");
        assert_eq!(agent.total, self.expected());
        assert_eq!(agent.total.quantities(), agent.base.quantities());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn master_and_agent_converge(steps in prop::collection::vec(step(), 0..80)) {
        let mut simulation = Simulation::new();
        for step in &steps {
            simulation.step(step);
        }
        for _ in 0..simulation.orders.len() {
            simulation.execute_next(false);
        }
        simulation.report();
        simulation.check();
        let agent = simulation.state.agent(&Simulation::agent_id()).unwrap();
        prop_assert_eq!(&agent.total, &simulation.disk);
        prop_assert_eq!(agent.confirmed(), simulation.disk.clone());
        prop_assert_eq!(agent.total.digest(), simulation.disk.digest());
        prop_assert!(agent.pending.is_empty());
    }

    /// Truncated snapshots are rejected, and corrupted ones cause no panic.
    #[test]
    fn damaged_snapshots_are_refused(
        steps in prop::collection::vec(step(), 0..30),
        at in any::<prop::sample::Index>(),
        damage in 1u8..,
        cut in any::<bool>(),
    ) {
        let mut simulation = Simulation::new();
        for step in &steps {
            simulation.step(step);
        }
        let mut bytes: Vec<u8> = codec::chunks(&simulation.state.snapshot()).flatten().collect();
        let at = at.index(bytes.len());
        if cut {
            bytes.truncate(at);
            prop_assert!(codec::from_chunks(std::iter::once(bytes)).is_err());
        } else {
            // Corruption inside a string may go unnoticed here; the store's checksums catch it.
            bytes[at] ^= damage;
            drop(codec::from_chunks(std::iter::once(bytes)));
        }
    }
}
