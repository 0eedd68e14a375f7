//! State-machine property test of the state against a reference model. Two agents execute orders
//! late, fail some CREATEs, become unreachable, unregister, return and are replaced, while
//! operators send calls and transactions, with and without keys, and a framework runs tasks. After
//! every step, totals, volumes, operations, transactions, tasks and usage must match the model.
//!
//! - `naive.rs`: the reference model and its transitions
//! - `agent.rs`: the model of one agent
//! - `requests.rs`: operations on a plain map of amounts

mod agent;
mod naive;
mod requests;

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest_state_machine::{StateMachineTest, prop_state_machine};

use agent_protocol::message::{OrderResult, Outcome};
use resources::set::Resources;
use resources::task::{TaskReport, TaskState};
use resources::types::id::{AgentId, LogIndex, OperationId, Seq, TaskId};
use resources::types::time::Timestamp;

use master_state::command::{Command, CommandKind};
use master_state::{Agent, Moment, Rejection, Response, State, codec};

use self::agent::{AgentModel, Order, TaskStage};
use self::naive::{AGENTS, DECLARED, Expected, Model, Step};
use self::requests::{Amounts, Request};
use super::lines::notation::list;
use super::lines::schedulers::framework_id;
use super::lines::{Line, command, registration};

/// The system under test.
struct System {
    state: State,
    index: u64,
}

impl System {
    fn apply(&mut self, command: &Command) -> Response {
        self.index += 1;
        let at = Timestamp::from_nanos(self.index);
        let now = Moment { index: LogIndex(self.index), clock: at, wall: at };
        self.state.apply(now, command).0
    }

    fn line(&mut self, text: &str) -> Response {
        self.apply(&command(text))
    }

    fn agent(&self, number: usize) -> &Agent {
        self.state.agent(&agent_id(number)).unwrap()
    }

    /// Marks an agent gone and checks that its work directory can no longer register.
    fn mark_gone(&mut self, gone: &AgentModel) {
        let number = gone.number;
        assert_eq!(self.line(&format!("mark-gone c-S{number}")), Response::Done);
        let line = format!("register w{number} id=c-S{number} declares={DECLARED} boot=99");
        let refused = self.line(&line).to_string();
        assert!(refused.starts_with("rejected: registration refused"), "{refused}");
    }

    fn submit(
        &mut self,
        steps: u64,
        requests: &[(usize, &Request)],
        is_transaction: bool,
        key: Option<u8>,
    ) -> Expected {
        let key = key.map_or_else(String::new, |key| format!(" key=k{key}"));
        let members = requests.iter().map(|(agent, request)| {
            let (verb, words) = request.words();
            if is_transaction {
                format!("c-S{agent} {verb} {words}")
            } else {
                format!("{verb} c-S{agent} 1-{steps} {words}")
            }
        });
        let members: Vec<String> = members.collect();
        let response = if is_transaction {
            self.line(&format!("transact 1-{steps} {}{key}", members.join(" | ")))
        } else {
            self.line(&format!("{}{key}", members[0]))
        };
        match response {
            Response::Accepted { operation_id, .. } => {
                Expected::Accepted(vec![operation_id.to_string()])
            }
            Response::Transacted { operation_ids, .. } => {
                Expected::Accepted(operation_ids.iter().map(ToString::to_string).collect())
            }
            Response::Rejected(Rejection::KeyReused { .. }) => Expected::KeyReused,
            Response::Rejected(Rejection::Member { position, .. }) => {
                Expected::Rejected(usize::try_from(position).unwrap())
            }
            Response::Rejected(_) => Expected::Rejected(0),
            other => panic!("{other}"),
        }
    }

    fn launch(&mut self, steps: u64, agent: usize, request: &Request) -> Expected {
        let (_, list) = request.words();
        let seq_before = self.agent(agent).next_seq;
        let task = format!("1-{steps}.1");
        let line = format!("accept 1-{steps} c-0000 c-S{agent} ads {list} | launch {task} {list}");
        let response = self.line(&line);
        assert!(matches!(response, Response::AcceptApplied { .. }), "{response}");
        let is_issued = self.agent(agent).next_seq > seq_before;
        if is_issued { Expected::Accepted(Vec::new()) } else { Expected::Rejected(0) }
    }

    /// Returns the tasks that are live in the state but not in the model.
    fn ended_tasks(&self, model: &AgentModel) -> Vec<TaskId> {
        let live = |order: &Order| order.task == TaskStage::Live;
        let tasks = model.tasks().filter(|(_, order)| live(order));
        let live: Vec<TaskId> =
            tasks.map(|(_, order)| TaskId::parse(&*order.id).unwrap()).collect();
        let agent = self.agent(model.number);
        let known =
            agent.tasks.keys().map(|name| self.state.task(&name.framework_id, &name.task_id));
        let known = known.map(Option::unwrap).filter(|task| !task.is_ended());
        let gone = known.filter(|task| !live.contains(&task.task_id));
        gone.map(|task| task.task_id.clone()).collect()
    }

    fn report(&mut self, model: &AgentModel, upto: usize) {
        let agent = model.number;
        let orders = model.orders.iter().zip(1..).take(upto);
        let failed = orders.filter(|(order, _)| order.outcome == Some(false));
        let exceptions = failed.map(|(_, seq)| (Seq(seq), "no".to_owned())).collect();
        let line = command(&format!("confirm c-S{agent} {upto}"));
        let CommandKind::Confirm { agent_id, upto, .. } = line.kind else { panic!("a confirm") };
        let kind = CommandKind::Confirm { agent_id, upto, exceptions };
        assert_eq!(self.apply(&Command { kind, ..line }), Response::Done);
    }

    fn leave(&mut self, agent: usize, is_graceful: bool) {
        let is_counted = self.agent(agent).is_counted();
        if is_graceful && is_counted {
            assert_eq!(self.line(&format!("unregister c-S{agent}")), Response::Done);
        } else if is_counted {
            self.line(&format!("depart c-S{agent}@1"));
            let agent = self.agent(agent);
            let (agent_id, expected) = (agent.id.clone(), agent.presence.away().unwrap());
            let kind = CommandKind::MarkUnreachable { agent_id, expected };
            self.apply(&Command { kind, ..command("form c") });
        }
    }

    fn register(&mut self, model: &AgentModel) {
        let agent = model.number;
        let line = format!("register w{agent} declares={DECLARED} boot={}", model.boots);
        let mut registration = registration(&format!("w{agent}"), &Line::new(&line));
        let executed = model.orders.iter().zip(1..).take(model.executed());
        registration.settled = executed
            .map(|(order, seq)| OrderResult {
                seq: Seq(seq),
                operation_id: OperationId::parse(&*order.id).unwrap(),
                outcome: match order.outcome {
                    Some(true) => Outcome::Finished,
                    _ => Outcome::Failed { reason: "no".to_owned() },
                },
            })
            .collect();
        let running = model.tasks().filter(|(_, order)| order.outcome == Some(true));
        registration.tasks = running
            .map(|(_, order)| TaskReport {
                framework_id: framework_id("c-0000"),
                task_id: TaskId::parse(&*order.id).unwrap(),
                state: match order.task {
                    TaskStage::Live => TaskState::Running,
                    TaskStage::Ended | TaskStage::Forgotten => TaskState::Finished,
                },
                acknowledged: None,
            })
            .collect();
        registration.applied_seq = Seq(model.executed() as u64);
        registration.resources_digest = resources(&model.disk).digest();
        let kind = CommandKind::RegisterAgent(Box::new(registration));
        let response = self.apply(&Command { kind, ..command(&line) });
        assert_eq!(response.to_string(), format!("registered c-S{agent} IN_STEP"));
    }
}

fn agent_id(number: usize) -> AgentId {
    AgentId::parse(format!("c-S{number}")).unwrap()
}

/// Formats an amount in the scripts' resource notation.
fn text((name, role, id): &(&str, &str, &str), amount: i64) -> String {
    let role = if role.is_empty() { String::new() } else { format!("@{role}") };
    let id = if id.is_empty() { String::new() } else { format!("#{id}") };
    format!("{name}:{amount}{role}{id}")
}

fn resources(amounts: &Amounts) -> Resources {
    let texts = amounts.iter().map(|(key, amount)| text(key, *amount));
    texts.flat_map(|text| list(&text)).collect()
}

impl StateMachineTest for System {
    type SystemUnderTest = Self;
    type Reference = Model;

    fn init_test(model: &Model) -> Self {
        let mut system = Self { state: State::default(), index: 0 };
        system.line("form c");
        system.line("subscribe f1 roles=ads");
        for model in &model.agents {
            system.register(model);
        }
        system
    }

    fn apply(mut system: Self, model: &Model, step: Step) -> Self {
        let number = |agent: usize| model.agents[agent].number;
        match step {
            Step::Submit { requests, is_transaction, key } => {
                let requests = requests.iter().map(|(agent, request)| (number(*agent), request));
                let requests: Vec<(usize, &Request)> = requests.collect();
                let answer = system.submit(model.steps, &requests, is_transaction, key);
                assert_eq!(Some(&answer), model.expected.as_ref());
            }
            Step::Launch { agent, request } => {
                let answer = system.launch(model.steps, number(agent), &request);
                assert_eq!(Some(&answer), model.expected.as_ref());
            }
            Step::Finish { agent, acknowledged, .. } => {
                // The model has already taken this step, so end the tasks that ended there.
                let (framework_id, ended) =
                    (framework_id("c-0000"), system.ended_tasks(&model.agents[agent]));
                let number = number(agent);
                for task in ended {
                    system.line(&format!("status c-S{number} c-0000 {task} TASK_FINISHED uuid=1"));
                    assert!(system.state.task(&framework_id, &task).unwrap().is_ended());
                    if acknowledged {
                        system.line(&format!("acknowledge c-0000 {task} uuid=1"));
                    }
                }
            }
            Step::Execute { .. } => {}
            Step::Leave { agent, is_graceful } => system.leave(number(agent), is_graceful),
            Step::Report { agent, ago: _ } if !model.agents[agent].is_counted => {}
            Step::Report { agent, ago } => {
                let known = &model.agents[agent];
                let ago = usize::try_from(ago).unwrap();
                system.report(known, known.executed().saturating_sub(ago));
            }
            Step::Return { agent, .. } => system.register(&model.agents[agent]),
            Step::Gone { agent } => {
                system.mark_gone(model.gone.last().unwrap());
                system.register(&model.agents[agent]);
            }
            Step::Snapshot => {
                let decoded = codec::from_chunks(codec::chunks(&system.state.snapshot())).unwrap();
                assert_eq!(decoded, system.state);
                system.state = decoded;
            }
        }
        system
    }

    fn check_invariants(system: &Self, model: &Model) {
        assert_eq!(system.state.agents_len(), AGENTS);
        for known in &model.gone {
            let gone = system.state.gone_agent(&agent_id(known.number)).unwrap();
            assert_eq!(gone.resources, resources(&known.reserved()));
        }
        for known in &model.agents {
            let agent = system.agent(known.number);
            let expected = resources(&known.total());
            assert_eq!(agent.total, expected);
            assert!(agent.total.volumes().eq(expected.volumes()));
            assert_eq!(agent.total.quantities(), agent.base.quantities());
            assert_eq!(agent.is_counted(), known.is_counted);
            assert_eq!(agent.confirmed_seq, Seq(known.confirmed as u64));
            assert_eq!(agent.pending.len(), known.orders.len() - known.confirmed);
            assert_eq!(agent.used, resources(&known.used()));
            let tasks = agent.tasks.iter().map(|(name, launch)| (launch.0, name.task_id.as_str()));
            let tasks: BTreeMap<u64, &str> = tasks.collect();
            let expected = known.tasks().map(|(seq, order)| (seq, order.id.as_str()));
            assert_eq!(tasks, expected.collect());
        }
        for known in model.agents.iter().chain(&model.gone) {
            let mut version = 0;
            for order in
                known.orders.iter().filter(|o| !matches!(o.request, Request::Launch { .. }))
            {
                let id = OperationId::parse(&*order.id).unwrap();
                let record = system.state.operation(&id).unwrap();
                assert_eq!(record.state, order.state, "{}", order.id);
                assert_eq!(record.transaction_id.as_ref().map(|id| id.as_str()), {
                    order.transaction.as_deref()
                });
                version = version.max(record.index.0);
            }
            let agent = system.state.agent(&agent_id(known.number));
            assert!(agent.is_none_or(|agent| agent.resource_version >= version));
        }
        let framework = system.state.frameworks().next().unwrap();
        for task in framework.tasks.values() {
            assert!(system.state.agent(&task.agent_id).is_some(), "its agent is gone: {task}");
        }
        let transactions = system.state.transactions();
        let found = transactions.map(|record| (record.transaction_id.as_str(), record.state()));
        assert_eq!(found.collect::<BTreeMap<_, _>>(), model.transactions());
        assert_eq!(system.state.keys().len(), model.keys.len() as u64);
        assert_eq!(system.state.alarms().count(), 0);
    }

    /// Checks that master and agents agree once every order is executed and reported.
    fn teardown(mut system: Self, mut model: Model) {
        for agent in &mut model.agents {
            for _ in 0..agent.orders.len() {
                agent.execute_next(false);
            }
            agent.report(agent.orders.len());
            agent.is_counted = true;
            system.register(agent);
            system.report(agent, agent.orders.len());
            let expected = resources(&agent.disk);
            let agent = system.agent(agent.number);
            assert_eq!((&agent.total, &agent.confirmed()), (&expected, &expected));
        }
        Self::check_invariants(&system, &model);
    }
}

prop_state_machine! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn state_matches_reference_model(sequential 1..90 => System);
}
