//! Runs the golden scripts of the leader core. The runner replaces the I/O shell and the Raft log.
//!
//! ```text
//! state COMMAND…                     applies a state-script command and drops its effects
//! restored                           marks the state as restored from a backup
//! lead TERM · lost                   this master gains or loses leadership
//! call C AGENT VERB LIST [as=PRINCIPAL] [key=KEY] [if=AGENT:VERSION]
//! rule C quota … (or weigh, maintain, down, up) [as=PRINCIPAL] [key=KEY]
//! transact C AGENT VERB LIST | AGENT VERB LIST … [key=KEY] · wait W OP
//! open S [as=PRINCIPAL] · close S    an agent's stream opens or closes
//! masters ADDRESS…                   sets the members that the leader knows
//! register S WORKDIR …               as in the state scripts
//! report S UPTO [SEQ!reason …] · resend S FROM · pong S · total S SEQ LIST
//! administer C COMMAND…              an agent lifecycle command of the state scripts
//! farewell S                         the agent unregisters
//! commit                             commits and applies all proposals
//! unknown                            fails all proposals with an unknown outcome
//! full                               fails all proposals with a full queue
//! barrier passed|failed · tick SECONDS [noquorum]
//! settings [timeout=SECONDS] [interval=SECONDS] [limit=PERCENT] [rate=N/SECONDS]
//!     [look=SECONDS] [old=SECONDS] [many=N] [weight=N] (of role `ads`)      must be the first line
//! status S FRAMEWORK TASK STATE [uuid=N] [latest=STATE] · exited S FRAMEWORK EXECUTOR STATUS
//! words S FRAMEWORK EXECUTOR TEXT    an executor's message to its framework
//! offers                             lists the outstanding offers
//! ```
//!
//! Scheduler calls are in `scheduler_calls.rs`. The inbox counts as drained after each line.

mod large_offers;
mod large_registrations;
mod moves;
mod scheduler_calls;
mod stalls;
mod statuses;
mod volume_facts;

use std::collections::BTreeMap;
use std::time::Duration;

use agent_protocol::message::{AgentMessage, ExecutorExit};
use agent_protocol::rivals::{Side, Sighting};
use resources::task::{ExecutorName, StatusUpdate};
use resources::types::id::{
    AgentId, ClusterId, Incarnation, LogIndex, MasterId, OperationId, Seq, Term,
};
use resources::types::time::Timestamp;

use master_leader::allocator;
use master_leader::leader::core::{
    AgentGcPolicy, Core, Pings, Rate, RemovalPolicy, Settings, Share,
};
use master_leader::leader::types::event::{
    Action, CallId, Event, Origin, Proposal, SessionId, WaiterId,
};
use master_leader::leader::types::request::{Caller, Mutation, ProposeFailure, Request};
use master_leader::state::command::{Command, CommandKind, SourceAddr};
use master_leader::state::operations::transactions::{Member, TransactionId};
use master_leader::state::{Moment, State};

use super::lines::notation::list;
use super::lines::{Line, failure, members, operation, registration, schedulers};

#[test]
fn leader() {
    crate::golden::run_all("leader", || {
        let mut runner = Runner::new();
        move |line: &str| runner.line(line)
    });
}

/// Parses `sighting WORK_DIRECTORY own=INCARNATION other=INCARNATION`.
fn sighting(line: &Line<'_>) -> Sighting {
    let side = |name| {
        let number = line.number(name, 0);
        Side { incarnation: Incarnation(number), address: format!("m{number}:5050") }
    };
    Sighting {
        checkpoint_id: line.words[1].parse().unwrap(),
        own: side("own"),
        other: side("other"),
    }
}

pub(crate) struct Runner {
    pub(crate) state: State,
    pub(crate) core: Core,
    index: u64,
    now: Timestamp,
    term: Term,
    operations: u64,
    proposed: Vec<(Origin, Proposal)>,
}

impl Runner {
    pub(crate) fn new() -> Self {
        Self {
            state: State::default(),
            core: Core::new(settings(None, None)),
            index: 0,
            now: Timestamp::default(),
            term: Term(0),
            operations: 0,
            proposed: Vec::new(),
        }
    }

    pub(crate) fn line(&mut self, text: &str) -> Vec<String> {
        let line = Line::new(text);
        let events = match line.words[0] {
            "state" => {
                let (_, command) = text.split_once(' ').unwrap();
                let (response, _) = self.apply(&super::lines::command(command));
                return vec![response.to_string()];
            }
            "settings" => {
                let seconds = |name| line.named.get(name).map(|text| text.parse().unwrap());
                let settings = settings(seconds("timeout"), seconds("interval"));
                let (removal, agent_gc) = (removal(&line), gc_settings(&line));
                let weight = line.named.get("weight").map(|text| text.parse().unwrap());
                let weights = weight.map(|it| ("ads".parse().unwrap(), it)).into_iter().collect();
                self.core = Core::new(Settings { removal, agent_gc, weights, ..settings });
                return Vec::new();
            }
            "restored" => {
                self.state.mark_restored();
                return Vec::new();
            }
            "label" => return vec![format!("{}", self.state.label().unwrap())],
            "offers" => {
                let offers = self.core.outstanding_offers();
                return offers.iter().map(|offer| format!("{offer}")).collect();
            }
            "commit" => self.commit(),
            "unknown" => self.fail_with_unknown_outcome(),
            "full" => self.fail_with_full_queue(),
            "transact" => vec![transact(text, &line)],
            "rule" => vec![rule_event(text, &line)],
            "administer" => vec![administer(text, &line)],
            _ => match scheduler_calls::event(text, &line) {
                Some(event) => vec![event],
                None => vec![self.event(&line)],
            },
        };
        let mut actions = Vec::new();
        for event in events.into_iter().chain([Event::InboxDrained]) {
            actions.extend(self.core.step(&self.state, event, self.now));
        }
        let mut lines = Vec::new();
        for action in actions {
            lines.push(action.to_string());
            if let Action::Propose(origin, proposal) = action {
                self.proposed.push((origin, proposal));
            }
        }
        lines
    }

    fn event(&mut self, line: &Line<'_>) -> Event {
        let session_id = || SessionId(line.words[1][1..].parse().unwrap());
        let seq = |at: usize| Seq(line.words[at].parse().unwrap());
        let from_agent = |message| Event::AgentMessage { session_id: session_id(), message };
        match line.words[0] {
            "lead" => {
                self.term = Term(line.words[1].parse().unwrap());
                self.operations = 0;
                Event::BecameLeader { term: self.term, wall: self.now }
            }
            "lost" => Event::SteppedDown,
            "call" => {
                let agent_id = AgentId::parse(line.words[2]).unwrap();
                let version = line.versions().into_values().next();
                let if_versions = version.map(|it| (agent_id.clone(), it)).into_iter().collect();
                let operation = operation(line.words[3], line.words[4], line);
                call(line, if_versions, Mutation::Operate(agent_id, operation))
            }
            "wait" => Event::WaitArrived {
                waiter_id: WaiterId(line.words[1][1..].parse().unwrap()),
                operation_id: OperationId::parse(line.words[2]).unwrap(),
            },
            "open" => Event::SessionOpened {
                session_id: session_id(),
                principal: line.principal(),
                address: SourceAddr(line.words[1].into()),
            },
            "close" => Event::SessionClosed { session_id: session_id() },
            "register" => {
                from_agent(AgentMessage::Register(Box::new(registration(line.words[2], line))))
            }
            "report" => from_agent(AgentMessage::Report {
                upto: seq(2),
                exceptions: line.words[3..].iter().map(|word| failure(word)).collect(),
            }),
            "resend" => from_agent(AgentMessage::Resend { from: seq(2) }),
            "pong" => from_agent(AgentMessage::Pong),
            "farewell" => from_agent(AgentMessage::Unregister),
            "status" => from_agent(AgentMessage::Statuses(updates(line).0)),
            "exited" => from_agent(AgentMessage::Exited(updates(line).1)),
            "words" => from_agent(AgentMessage::FrameworkMessage {
                executor: executor(line.words[2], line.words[3]),
                data: line.words[4].as_bytes().to_vec().into(),
            }),
            "total" => from_agent(AgentMessage::Total {
                applied_seq: seq(2),
                resources: list(line.words[3]),
            }),
            "masters" => Event::MastersKnown {
                addresses: line.words[1..].iter().map(ToString::to_string).collect(),
            },
            "sighting" => Event::Sighted(Box::new(sighting(line))),
            "lineage" => Event::LineageKnown { has_departed_member: line.words[1] == "differs" },
            "barrier" => Event::BarrierEnded { passed: line.words[1] == "passed" },
            "tick" => {
                self.now = self.now + Duration::from_secs(line.words[1].parse().unwrap());
                Event::Tick { has_quorum: line.words.get(2) != Some(&"noquorum") }
            }
            other => panic!("no such line: {other}"),
        }
    }

    fn commit(&mut self) -> Vec<Event> {
        let mut events = Vec::new();
        let mut effects = Vec::new();
        for (origin, proposal) in std::mem::take(&mut self.proposed) {
            let command = self.build_command(proposal);
            let (response, command_effects) = self.apply(&command);
            effects.extend(command_effects);
            events.push(Event::Decided { origin, response });
        }
        events.push(Event::Applied { effects });
        events
    }

    fn fail_with_unknown_outcome(&mut self) -> Vec<Event> {
        let proposed = std::mem::take(&mut self.proposed);
        let events = proposed.into_iter().map(|(origin, proposal)| {
            self.build_command(proposal);
            let id = format!("{}-{}", self.term, self.operations);
            let operation_id = OperationId::parse(id).unwrap();
            Event::Undecided {
                origin,
                failure: ProposeFailure::Unknown { operation_id: Some(operation_id) },
            }
        });
        events.collect()
    }

    fn fail_with_full_queue(&mut self) -> Vec<Event> {
        let proposed = std::mem::take(&mut self.proposed).into_iter();
        let failure = ProposeFailure::Overloaded { retry_after: Duration::from_secs(1) };
        let undecided =
            |(origin, _): (Origin, _)| Event::Undecided { origin, failure: failure.clone() };
        proposed.map(undecided).collect()
    }

    fn build_command(&mut self, proposal: Proposal) -> Command {
        let kind = match proposal {
            Proposal::FormCluster => {
                CommandKind::FormCluster { cluster_id: ClusterId::parse("c").unwrap() }
            }
            Proposal::AnnounceLeader => {
                let (master_id, advertise) = (MasterId(1), "m1:5050".to_owned());
                CommandKind::AnnounceLeader { master_id, advertise, term: self.term }
            }
            Proposal::Register { registration, .. } => CommandKind::RegisterAgent(registration),
            Proposal::Request(request) => match request.kind {
                Mutation::Admin(kind) => kind,
                Mutation::Declare(..) => unreachable!("no script declares a state"),
                _ => {
                    self.operations += 1;
                    let name = format!("{}-{}", self.term, self.operations);
                    return request_command(*request, &name);
                }
            },
            Proposal::Accept { accept, .. } => {
                self.operations += 1;
                let name = format!("{}-{}", self.term, self.operations);
                CommandKind::Accept { name: OperationId::parse(name).unwrap(), accept }
            }
            Proposal::EmptyTrash { agent_id, volume, until } => {
                self.operations += 1;
                let name = format!("{}-{}", self.term, self.operations);
                let operation_id = OperationId::parse(name).unwrap();
                CommandKind::EmptyTrash { agent_id, operation_id, volume, until }
            }
            Proposal::Reclaim { agent_id } => {
                self.operations += 1;
                let name = format!("{}-{}", self.term, self.operations);
                CommandKind::Reclaim { agent_id, name: OperationId::parse(name).unwrap() }
            }
            Proposal::Command { kind, .. } => *kind,
            Proposal::Confirm { agent_id, upto, exceptions } => {
                CommandKind::Confirm { agent_id, upto, exceptions }
            }
            Proposal::RecordDivergence { agent_id, foreign, missing, held } => {
                let held = Some(held);
                CommandKind::RecordDivergence { agent_id, foreign, missing, held }
            }
            Proposal::RaiseAlarm { agent_id, text } => CommandKind::RaiseAlarm { agent_id, text },
        };
        let source = SourceAddr("script".into());
        Command {
            principal: None,
            source,
            key: None,
            if_versions: BTreeMap::new(),
            kind,
            details: None,
        }
    }

    fn apply(
        &mut self,
        command: &Command,
    ) -> (master_leader::state::Response, Vec<master_leader::state::Effect>) {
        self.index += 1;
        let now = Moment { index: LogIndex(self.index), clock: self.now, wall: self.now };
        self.state.apply(now, command)
    }
}

/// Parses an operator's command on an agent.
fn administer(text: &str, line: &Line<'_>) -> Event {
    let command = text.splitn(3, ' ').nth(2).unwrap();
    let Command { principal, source, kind, .. } = super::lines::command(command);
    let call_id = CallId(line.words[1][1..].parse().unwrap());
    let caller = Caller { principal, source, key: None, details: None };
    Event::CallArrived { call_id, request: Box::new(Request::new(caller, Mutation::Admin(kind))) }
}

/// Parses an agent's task updates, using the state scripts' notation.
fn updates(line: &Line<'_>) -> (Vec<StatusUpdate>, Vec<ExecutorExit>) {
    let named = line.named.iter().map(|(name, value)| format!("{name}={value}"));
    let words = line.words[2..].iter().map(|word| (*word).to_owned());
    let rest: Vec<String> = words.chain(named).collect();
    let script_line = format!("{} agent {}", line.words[0], rest.join(" "));
    match super::lines::command(&script_line).kind {
        CommandKind::UpdateTasks { updates, exited, .. } => (updates, exited),
        other => panic!("no update: {other}"),
    }
}

fn executor(framework: &str, executor: &str) -> ExecutorName {
    schedulers::executor_names(&format!("{framework}/{executor}")).remove(0)
}

fn settings(timeout: Option<u64>, interval: Option<u64>) -> Settings {
    let allocator = allocator::Settings {
        allocation_interval: Duration::from_secs(interval.unwrap_or(1)),
        ..allocator::Settings::default()
    };
    Settings {
        pings: Pings { interval: Duration::from_secs(15), missed_max: 2 },
        allocator,
        offer_timeout: timeout.map(Duration::from_secs),
        agent_reregister_timeout: Duration::from_secs(600),
        weights: BTreeMap::new(),
        removal: RemovalPolicy::default(),
        agent_gc: AgentGcPolicy::default(),
    }
}

/// Parses the agent garbage collection settings: `look=SECONDS old=SECONDS many=N`.
fn gc_settings(line: &Line<'_>) -> AgentGcPolicy {
    let seconds = |name, other| Duration::from_secs(line.number(name, other));
    AgentGcPolicy {
        interval: seconds("look", 900),
        age_max: seconds("old", 1_209_600),
        count_max: usize::try_from(line.number("many", 102_400)).unwrap(),
    }
}

/// Parses the agent removal limits: `limit=PERCENT rate=N/SECONDS spans=1`.
fn removal(line: &Line<'_>) -> RemovalPolicy {
    let rate = line.named.get("rate").map(|text| {
        let (count, per) = text.split_once('/').unwrap();
        let per = Duration::from_secs(per.parse().unwrap());
        Rate { count: count.parse().unwrap(), per }
    });
    let percent = u32::try_from(line.number("limit", 100)).unwrap();
    RemovalPolicy {
        limit: Share(percent * 10_000),
        rate,
        spans_elections: line.number("spans", 0) == 1,
    }
}

/// Builds the arrival of a request with the line's call id, principal and key.
fn call(line: &Line<'_>, if_versions: BTreeMap<AgentId, u64>, kind: Mutation) -> Event {
    let source = SourceAddr("script".into());
    let caller = Caller { principal: line.principal(), source, key: line.key(), details: None };
    let call_id = CallId(line.words[1][1..].parse().unwrap());
    Event::CallArrived { call_id, request: Box::new(Request { caller, if_versions, kind }) }
}

fn transact(text: &str, line: &Line<'_>) -> Event {
    call(line, line.versions(), Mutation::Transact(members(text, 2)))
}

/// Parses `rule C quota …` or `rule C weigh …`, using the state scripts' notation.
fn rule_event(text: &str, line: &Line<'_>) -> Event {
    let rule = super::lines::rule(text.splitn(3, ' ').nth(2).unwrap());
    call(line, BTreeMap::new(), Mutation::SetRule(rule))
}

fn request_command(request: Request, name: &str) -> Command {
    let id = |text: String| OperationId::parse(text).unwrap();
    let kind = match request.kind {
        Mutation::Operate(agent_id, operation) => {
            CommandKind::Operate { agent_id, operation_id: id(name.to_owned()), operation }
        }
        Mutation::Transact(operations) => {
            let members = operations.into_iter().zip(1..).map(|((agent_id, operation), number)| {
                Member { agent_id, operation_id: id(format!("{name}.{number}")), operation }
            });
            let transaction_id = TransactionId::parse(name).unwrap();
            CommandKind::Transact { transaction_id, members: members.collect() }
        }
        Mutation::SetRule(rule) => CommandKind::SetRule(Box::new(rule)),
        Mutation::Admin(kind) => kind,
        Mutation::Declare(..) => unreachable!("scripts have no desired states"),
    };
    request.caller.command(request.if_versions, kind)
}
