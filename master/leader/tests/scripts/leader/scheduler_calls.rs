//! Parses scheduler calls in the leader's scripts. `A` is the request id, `F` the framework and `X`
//! the stream.
//!
//! ```text
//! subscribe A X NAME …                     the rest is as in the state scripts
//! ended X                                  the scheduler closes the stream
//! teardown A F X
//! accept A F X OFFER,… [refuse=SECONDS] | STEP | STEP …    steps as in the state scripts
//! decline A F X OFFER,… [refuse=SECONDS]
//! leave A F X OFFER,… [refuse=SECONDS]     accepts inverse offers
//! stay A F X OFFER,… [refuse=SECONDS]      declines inverse offers
//! demand A F X AGENT ROLE LIST...          as a service does
//! revive A F X [ROLE,…] · suppress A F X [ROLE,…]
//! kill A F X TASK [agent=AGENT] [grace=SECONDS]
//! shutdown A F X AGENT EXECUTOR · message A F X AGENT EXECUTOR TEXT
//! acknowledge A F X AGENT TASK uuid=N · settle A F X OWNID uuid=HEX
//! reconcile A F X [TASK[@AGENT] …] · operations A F X [OWNID[@AGENT] …]
//! update A F X NAME …
//! ```
//!
//! An offer is written as the part of its id after `-O`, such as `2-1`. `-` means no stream.

use std::collections::BTreeSet;
use std::time::Duration;

use resources::types::id::{
    AgentId, ExecutorId, FrameworkId, OfferId, OperationId, StreamId, TaskId, UpdateId,
};
use resources::types::role::Role;

use master_leader::leader::types::event::{Event, RequestId};
use master_leader::leader::types::scheduler::{SchedulerCall, SchedulerRequest, SubscribeRequest};
use master_leader::state::command::accept::Step;
use master_leader::state::command::{CommandKind, SourceAddr, Subscription};

use crate::lines::notation::list;
use crate::lines::{Line, command};

/// Parses a scheduler call into an event. Returns `None` for any other line.
pub(super) fn event(text: &str, line: &Line<'_>) -> Option<Event> {
    let verb = line.words[0];
    if verb == "ended" {
        return Some(Event::StreamEnded { stream_id: stream(line.words[1]).unwrap() });
    }
    // Only the request ids of scheduler calls start with `a`.
    let request_id = RequestId(line.words.get(1)?.strip_prefix('a')?.parse().ok()?);
    let source = SourceAddr("script".into());
    if verb == "subscribe" {
        let (framework_id, subscription) = subscription(text, line, 3);
        let request = Box::new(SubscribeRequest {
            framework_id,
            subscription,
            principal: line.principal(),
            source,
            stream_id: stream(line.words[2]).unwrap(),
        });
        return Some(Event::SubscribeArrived { request_id, request });
    }
    let call = Box::new(SchedulerCall {
        framework_id: FrameworkId::parse(line.words[2]).unwrap(),
        stream_id: stream(line.words[3]),
        principal: line.principal(),
        source,
        request: scheduler_request(text, line),
    });
    Some(Event::SchedulerCallArrived { request_id, call })
}

fn stream(text: &str) -> Option<StreamId> {
    (text != "-").then(|| StreamId::parse(text).unwrap())
}

/// Parses the subscription after the first `skipped` words of a line.
fn subscription(
    text: &str,
    line: &Line<'_>,
    skipped: usize,
) -> (Option<FrameworkId>, Subscription) {
    let named: Vec<&str> = text.split_whitespace().filter(|word| word.contains('=')).collect();
    let parts = format!("subscribe {} {}", line.words[skipped], named.join(" "));
    match command(&parts).kind {
        CommandKind::Subscribe { framework_id, subscription } => (framework_id, *subscription),
        other => panic!("no subscription: {other}"),
    }
}

fn scheduler_request(text: &str, line: &Line<'_>) -> SchedulerRequest {
    let word = |at: usize| line.words[at];
    let agent_id = |text: &str| AgentId::parse(text).unwrap();
    let seconds =
        |name: &str| line.named.get(name).map(|text| Duration::from_secs(text.parse().unwrap()));
    let refuse = seconds("refuse").unwrap_or(Duration::from_secs(5));
    match word(0) {
        "teardown" => SchedulerRequest::Teardown,
        "accept" => {
            SchedulerRequest::Accept { offer_ids: offers(word(4)), steps: steps(text), refuse }
        }
        "decline" => SchedulerRequest::Decline { offer_ids: offers(word(4)), refuse },
        "leave" | "stay" => SchedulerRequest::RespondToInverseOffers {
            offer_ids: offers(word(4)),
            is_accepted: word(0) == "leave",
            refuse,
        },
        "demand" => {
            let (agent, role) = (agent_id(word(4)), Role::parse(word(5)).unwrap());
            let lists = line.words[6..].iter().map(|it| list(it).iter().collect());
            SchedulerRequest::Demand(lists.map(|it| (agent.clone(), role.clone(), it)).collect())
        }
        "revive" => SchedulerRequest::Revive(roles(line)),
        "suppress" => SchedulerRequest::Suppress(roles(line)),
        "kill" => SchedulerRequest::Kill {
            task_id: TaskId::parse(word(4)).unwrap(),
            agent_id: line.named.get("agent").map(|id| agent_id(id)),
            grace: seconds("grace"),
        },
        "shutdown" => SchedulerRequest::Shutdown {
            agent_id: agent_id(word(4)),
            executor_id: ExecutorId::parse(word(5)).unwrap(),
        },
        "message" => SchedulerRequest::Message {
            agent_id: agent_id(word(4)),
            executor_id: ExecutorId::parse(word(5)).unwrap(),
            data: word(6).as_bytes().to_vec().into(),
        },
        "acknowledge" => SchedulerRequest::Acknowledge {
            agent_id: agent_id(word(4)),
            task_id: TaskId::parse(word(5)).unwrap(),
            uuid: uuid(line),
        },
        "settle" => SchedulerRequest::AcknowledgeOperation {
            framework_operation_id: OperationId::parse(word(4)).unwrap(),
            uuid: uuid(line),
        },
        "reconcile" => {
            let parts = line.words[4..].iter().map(|word| {
                let (id, at) = split_agent(word);
                (TaskId::parse(id).unwrap(), at)
            });
            SchedulerRequest::Reconcile(parts.collect())
        }
        "operations" => {
            let parts = line.words[4..].iter().map(|word| {
                let (id, at) = split_agent(word);
                (OperationId::parse(id).unwrap(), at)
            });
            SchedulerRequest::ReconcileOperations(parts.collect())
        }
        "update" => SchedulerRequest::Update(Box::new(subscription(text, line, 4).1)),
        other => panic!("no such call: {other}"),
    }
}

fn split_agent(word: &str) -> (&str, Option<AgentId>) {
    match word.split_once('@') {
        Some((id, at)) => (id, Some(AgentId::parse(at).unwrap())),
        None => (word, None),
    }
}

fn uuid(line: &Line<'_>) -> UpdateId {
    UpdateId(u128::from_str_radix(line.named["uuid"], 16).unwrap().to_be_bytes())
}

fn roles(line: &Line<'_>) -> BTreeSet<Role> {
    let text = line.words.get(4).copied().unwrap_or_default();
    let roles = text.split(',').filter(|role| !role.is_empty());
    roles.map(|role| Role::parse(role).unwrap()).collect()
}

fn offers(text: &str) -> Vec<OfferId> {
    let ids = text.split(',').filter(|id| *id != "none");
    ids.map(|id| OfferId::parse(format!("c-O{id}")).unwrap()).collect()
}

/// Parses the steps after the first `|`, using the state scripts' notation.
fn steps(text: &str) -> Vec<Step> {
    let Some((_, steps)) = text.split_once(" | ") else { return Vec::new() };
    match command(&format!("accept 0-0 f a r cpus:1 | {steps}")).kind {
        CommandKind::Accept { accept, .. } => accept.steps,
        other => panic!("no ACCEPT: {other}"),
    }
}
