//! The reference model of the cluster. It must not use the logic that it checks.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest_state_machine::ReferenceStateMachine;

use master_state::{OperationState, TransactionState};

use super::agent::{AgentModel, Order, TaskStage};
use super::requests::{Amounts, Request, any_request, try_apply};

pub(super) const AGENTS: usize = 2;
pub(super) const DECLARED: &str = "cpus:6;disk:60";

#[derive(Debug, Clone)]
pub(super) enum Step {
    /// A call or a transaction. Keys come from a small set, so that they repeat.
    Submit { requests: Vec<(usize, Request)>, is_transaction: bool, key: Option<u8> },
    /// The framework launches a task on offered resources.
    Launch { agent: usize, request: Request },
    /// A task ends, and its status may be acknowledged immediately.
    Finish { agent: usize, task: usize, acknowledged: bool },
    /// An agent executes its next order. If `fails` is set, a CREATE fails.
    Execute { agent: usize, fails: bool },
    /// An agent reports its orders, or repeats the report from `ago` orders earlier.
    Report { agent: usize, ago: u64 },
    /// An agent shuts down gracefully, or becomes unreachable but keeps running.
    Leave { agent: usize, is_graceful: bool },
    /// An agent re-registers, possibly after a restart.
    Return { agent: usize, restarts: bool, loses_tasks: bool },
    /// An operator marks an agent gone, and one with an empty disk replaces it.
    Gone { agent: usize },
    /// The state is encoded and decoded.
    Snapshot,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Expected {
    Accepted(Vec<String>),
    /// The position of the rejected operation.
    Rejected(usize),
    KeyReused,
}

#[derive(Debug, Clone)]
pub(super) struct Model {
    pub(super) steps: u64,
    pub(super) agents: Vec<AgentModel>,
    /// Agents that were marked gone.
    pub(super) gone: Vec<AgentModel>,
    pub(super) keys: BTreeMap<u8, (String, Expected)>,
    /// The expected response to the last step.
    pub(super) expected: Option<Expected>,
}

impl ReferenceStateMachine for Model {
    type State = Self;
    type Transition = Step;

    fn init_state() -> BoxedStrategy<Self> {
        let agents = (0..AGENTS).map(AgentModel::new).collect();
        let (gone, keys) = (Vec::new(), BTreeMap::new());
        Just(Self { steps: 0, agents, gone, keys, expected: None }).boxed()
    }

    fn transitions(model: &Self) -> BoxedStrategy<Step> {
        let agent = || 0..AGENTS;
        let key = || prop::option::weighted(0.15, 0u8..6);
        let valid = || prop::sample::select(model.valid_requests());
        // Prefer operations that are valid, with an occasional arbitrary one.
        let request = || prop_oneof![5 => valid(), 1 => (agent(), any_request())];
        prop_oneof![
            6 => (request(), key())
                .prop_map(|(request, key)| {
                    Step::Submit { requests: vec![request], is_transaction: false, key }
                }),
            1 => (agent(), any_request(), key()).prop_map(|(agent, request, key)| {
                Step::Submit { requests: vec![(agent, request)], is_transaction: false, key }
            }),
            4 => (prop::collection::vec(valid(), 1..4), key())
                .prop_map(|(requests, key)| Step::Submit { requests, is_transaction: true, key }),
            1 => (prop::collection::vec(request(), 1..5), key())
                .prop_map(|(requests, key)| Step::Submit { requests, is_transaction: true, key }),
            6 => (agent(), prop::bool::weighted(0.4))
                .prop_map(|(agent, fails)| Step::Execute { agent, fails }),
            2 => (agent(), 0u64..3).prop_map(|(agent, ago)| Step::Report { agent, ago }),
            1 => (agent(), any::<bool>())
                .prop_map(|(agent, is_graceful)| Step::Leave { agent, is_graceful }),
            2 => (agent(), any::<bool>(), prop::bool::weighted(0.3)).prop_map(
                |(agent, restarts, loses_tasks)| Step::Return { agent, restarts, loses_tasks }
            ),
            3 => prop::sample::select(model.launches())
                .prop_map(|(agent, request)| Step::Launch { agent, request }),
            2 => (agent(), 0usize..8, any::<bool>()).prop_map(|(agent, task, acknowledged)| {
                Step::Finish { agent, task, acknowledged }
            }),
            1 => agent().prop_map(|agent| Step::Gone { agent }),
            1 => Just(Step::Snapshot),
        ]
        .boxed()
    }

    fn apply(mut model: Self, step: &Step) -> Self {
        model.steps += 1;
        model.expected = None;
        match step {
            Step::Submit { requests, is_transaction, key } => {
                model.expected = Some(model.submit_keyed(requests, *is_transaction, *key));
            }
            Step::Launch { agent, request } => {
                let known = &model.agents[*agent];
                let fits = known.is_counted && try_apply(&mut known.free(), request);
                if fits {
                    let id = format!("1-{}.1", model.steps);
                    model.agents[*agent].orders.push(Order::new(id, request.clone(), None));
                }
                model.expected =
                    Some(if fits { Expected::Accepted(Vec::new()) } else { Expected::Rejected(0) });
            }
            Step::Finish { agent, task, acknowledged } => {
                let known = &model.agents[*agent];
                let running = if known.is_counted { known.running() } else { Vec::new() };
                if let Some(index) = running.get(*task % running.len().max(1)) {
                    model.agents[*agent].orders[*index].task =
                        if *acknowledged { TaskStage::Forgotten } else { TaskStage::Ended };
                }
            }
            Step::Execute { agent, fails } => model.agents[*agent].execute_next(*fails),
            Step::Report { agent, ago: _ } if !model.agents[*agent].is_counted => {}
            Step::Report { agent, ago } => {
                let agent = &mut model.agents[*agent];
                let upto = agent.executed().saturating_sub(usize::try_from(*ago).unwrap());
                agent.report(upto);
            }
            Step::Return { agent, restarts, loses_tasks } => {
                let agent = &mut model.agents[*agent];
                agent.boots += u64::from(*restarts);
                agent.is_counted = true;
                agent.report(agent.executed());
                if *loses_tasks {
                    let confirmed = agent.confirmed;
                    for order in &mut agent.orders[..confirmed] {
                        order.task = TaskStage::Forgotten;
                    }
                }
            }
            Step::Leave { agent, is_graceful } => model.agents[*agent].leave(*is_graceful),
            Step::Gone { agent } => {
                let next = AgentModel::new(AGENTS + model.gone.len());
                let gone = std::mem::replace(&mut model.agents[*agent], next);
                model.gone.push(gone.into_gone());
            }
            Step::Snapshot => {}
        }
        model
    }
}

impl Model {
    /// Returns candidate launches, one of which may exceed the free resources.
    fn launches(&self) -> Vec<(usize, Request)> {
        let mut launches = vec![(0, Request::Launch { name: "cpus", role: "", id: "", amount: 5 })];
        for (number, agent) in self.agents.iter().enumerate() {
            for ((name, role, id), available) in agent.free() {
                let amount = if id.is_empty() { available.min(2) } else { available };
                launches.push((number, Request::Launch { name, role, id, amount }));
            }
        }
        launches
    }

    /// Returns operations that are valid on the agents' current resources.
    fn valid_requests(&self) -> Vec<(usize, Request)> {
        let request = Request::Reserve { name: "cpus", role: "web", amount: 1 };
        let mut valid = vec![(0, request)];
        for (number, agent) in self.agents.iter().enumerate().filter(|(_, a)| a.is_counted) {
            let (total, free) = (agent.total(), agent.free());
            let mut requests = vec![
                Request::Reserve { name: "disk", role: "ads", amount: 20 },
                Request::Reserve { name: "disk", role: "web", amount: 10 },
                Request::Reserve { name: "cpus", role: "ads", amount: 1 },
                Request::Unreserve { name: "disk", role: "ads", amount: 5 },
                Request::Unreserve { name: "cpus", role: "ads", amount: 1 },
                Request::Move { role: "ads", to: "web", amount: 3 },
            ];
            for (role, id) in [("ads", "v1"), ("ads", "v2"), ("web", "v1"), ("web", "v3")] {
                let size = total.get(&("disk", role, id)).copied().unwrap_or_default();
                requests.extend([
                    Request::Create { role, id, size: 10 },
                    Request::Create { role, id, size: 10 },
                    Request::Destroy { role, id, size },
                    Request::Grow { role, id, size, by: 2 },
                    Request::Shrink { role, id, size, by: 1 },
                ]);
            }
            requests.retain(|request| {
                let is_empty = matches!(
                    request,
                    Request::Destroy { size: 0, .. } | Request::Grow { size: 0, .. }
                );
                // A volume in use is not free, but its id is still taken, so check both maps.
                let fits =
                    try_apply(&mut total.clone(), request) && try_apply(&mut free.clone(), request);
                !is_empty && !request.is_malformed() && fits
            });
            valid.extend(requests.into_iter().map(|request| (number, request)));
        }
        valid
    }

    fn submit_keyed(
        &mut self,
        requests: &[(usize, Request)],
        is_transaction: bool,
        key: Option<u8>,
    ) -> Expected {
        let named = requests.iter().map(|(agent, request)| (self.agents[*agent].number, request));
        let body = format!("{is_transaction} {:?}", named.collect::<Vec<_>>());
        if let Some((known, expected)) = key.and_then(|key| self.keys.get(&key)) {
            return if *known == body { expected.clone() } else { Expected::KeyReused };
        }
        let expected = self.decide(requests, is_transaction);
        // An absent agent is rejected before the operation is validated.
        let is_invalid = |index: usize| {
            requests[index].1.is_malformed() && self.agents[requests[index].0].is_counted
        };
        let is_kept = !matches!(expected, Expected::Rejected(index) if is_invalid(index));
        if let Some(key) = key.filter(|_| is_kept) {
            self.keys.insert(key, (body, expected.clone()));
        }
        expected
    }

    fn decide(&mut self, requests: &[(usize, Request)], is_transaction: bool) -> Expected {
        let both = |agent: &AgentModel| (agent.total(), agent.free());
        let mut amounts: Vec<(Amounts, Amounts)> = self.agents.iter().map(both).collect();
        let mut ids = Vec::new();
        for (index, (agent, request)) in requests.iter().enumerate() {
            let (total, free) = &mut amounts[*agent];
            if !self.agents[*agent].is_counted {
                return Expected::Rejected(index);
            }
            if request.is_malformed() || !(try_apply(total, request) && try_apply(free, request)) {
                return Expected::Rejected(index);
            }
            ids.push(if is_transaction {
                format!("1-{}.{}", self.steps, index + 1)
            } else {
                format!("1-{}", self.steps)
            });
        }
        for ((agent, request), id) in requests.iter().zip(&ids) {
            let transaction = is_transaction.then(|| format!("1-{}", self.steps));
            let order = Order::new(id.clone(), request.clone(), transaction);
            self.agents[*agent].orders.push(order);
        }
        Expected::Accepted(ids)
    }

    pub(super) fn transactions(&self) -> BTreeMap<&str, TransactionState> {
        let mut members: BTreeMap<&str, Vec<OperationState>> = BTreeMap::new();
        for order in self.agents.iter().chain(&self.gone).flat_map(|agent| &agent.orders) {
            if let Some(id) = &order.transaction {
                members.entry(id).or_default().push(order.state);
            }
        }
        let state = |states: Vec<OperationState>| {
            let count = |wanted| states.iter().filter(|state| **state == wanted).count();
            let ended = count(OperationState::Failed) + count(OperationState::GoneByOperator);
            match (ended, count(OperationState::Pending)) {
                (0, 0) => TransactionState::Finished,
                (0, _) => TransactionState::Committed,
                (failed, _) if failed == states.len() => TransactionState::Failed,
                _ => TransactionState::Partial,
            }
        };
        members.into_iter().map(|(id, states)| (id, state(states))).collect()
    }
}
