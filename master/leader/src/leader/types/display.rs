//! Formats proposals and actions on one line each, for logs and golden scripts.

use std::fmt;

use agent_protocol::message::{MasterMessage, Order};

use super::event::{Action, Origin, Proposal};
use super::request::{Mutation, Request};
use super::scheduler::{InverseOffer, Offer, SchedulerEvent};
use crate::state::command::Response;
use crate::state::operations::describe;

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Propose(origin, proposal) => write!(f, "propose for {origin}: {proposal}"),
            Self::Answer(call_id, Ok(response)) => {
                write!(f, "answer {call_id} ")?;
                response_line(f, response)
            }
            Self::Answer(call_id, Err(error)) => write!(f, "answer {call_id} {error}"),
            Self::AnswerWait(waiter_id, answer) => match &**answer {
                Ok(record) => write!(f, "answer {waiter_id} {record}"),
                Err(not_settled) => write!(f, "answer {waiter_id} {not_settled}"),
            },
            Self::Send(session_id, message) => {
                write!(f, "send {session_id} ")?;
                message_line(f, message)
            }
            Self::Close(session_id) => write!(f, "close {session_id}"),
            Self::RaiseFence(id, term) => write!(f, "fence {id} with term {term}"),
            Self::StartBarrier => f.write_str("start a read barrier"),
            Self::AnswerScheduler(request_id, Ok(())) => write!(f, "answer {request_id} done"),
            Self::AnswerScheduler(request_id, Err(error)) => {
                write!(f, "answer {request_id} {error}")
            }
            Self::AnswerExplain(request_id, Ok(findings)) => {
                write!(f, "answer {request_id} {} findings", findings.len())
            }
            Self::AnswerExplain(request_id, Err(failure)) => {
                write!(f, "answer {request_id} {failure}")
            }
            Self::SendEvent(stream_id, event) => write!(f, "event {stream_id} {event}"),
            Self::Warn(text) => write!(f, "warn {text}"),
            Self::EndStream(stream_id) => write!(f, "end {stream_id}"),
        }
    }
}

impl fmt::Display for SchedulerEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Subscribed(framework_id, _) => write!(f, "SUBSCRIBED {framework_id}"),
            Self::Updated(info) => write!(f, "speaks as '{}'", info.name),
            Self::Heartbeat => f.write_str("HEARTBEAT"),
            Self::Offers(offers) => {
                f.write_str("OFFERS")?;
                offers.iter().try_for_each(|offer| write!(f, " [{offer}]"))
            }
            Self::Rescind(offer_id) => write!(f, "RESCIND {offer_id}"),
            Self::InverseOffers(offers) => {
                f.write_str("INVERSE_OFFERS")?;
                offers.iter().try_for_each(|offer| {
                    let InverseOffer { offer_id, agent_id, unavailability, .. } = offer;
                    write!(f, " [{offer_id} of {agent_id} from {}]", unavailability.start_ns)
                })
            }
            Self::RescindInverse(offer_id) => write!(f, "RESCIND_INVERSE_OFFER {offer_id}"),
            Self::Notice(notice) => notice.fmt(f),
            Self::Message { agent_id, executor, data } => {
                write!(f, "MESSAGE {agent_id} {executor}, {} bytes", data.as_bytes().len())
            }
        }
    }
}

impl fmt::Display for Offer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { offer_id, role, agent_id, resources, .. } = self;
        write!(f, "{offer_id} of {agent_id} as {role}: {resources}")?;
        self.executor_ids.iter().try_for_each(|id| write!(f, " executor {id}"))?;
        match self.unavailability {
            Some(unavailability) => write!(f, " unavailable from {}", unavailability.start_ns),
            None => Ok(()),
        }
    }
}

fn message_line(f: &mut fmt::Formatter<'_>, message: &MasterMessage) -> fmt::Result {
    match message {
        MasterMessage::Welcome { agent_id, ping_interval, pings_missed_max } => {
            write!(f, "Welcome {agent_id} ping {ping_interval:?} missed {pings_missed_max}")
        }
        MasterMessage::Refused { reason, retry, end_tasks, retry_after } => {
            write!(f, "Refused {retry:?}")?;
            retry_after.map_or(Ok(()), |delay| write!(f, " after {delay:?}"))?;
            f.write_str(if *end_tasks { ", its tasks end" } else { "" })?;
            write!(f, ": {reason}")
        }
        MasterMessage::Orders(orders) => {
            f.write_str("Orders")?;
            let line = |order: &Order| format!(" #{} {}", order.seq, describe(&order.operation));
            orders.iter().try_for_each(|order| f.write_str(&line(order)))
        }
        MasterMessage::Acknowledge { upto } => write!(f, "Acknowledge upto {upto}"),
        MasterMessage::Backups(all) => {
            f.write_str("Backups")?;
            all.iter().try_for_each(|work| write!(f, " [{work}]"))
        }
        MasterMessage::Transfers(transfers) => {
            f.write_str("Transfers")?;
            transfers.iter().try_for_each(|transfer| write!(f, " [{transfer}]"))
        }
        MasterMessage::SendTotal => f.write_str("SendTotal"),
        MasterMessage::Position { term, version } => write!(f, "Position {term}/{version}"),
        MasterMessage::Ping => f.write_str("Ping"),
        MasterMessage::CheckVolumes(volumes) => write!(f, "CheckVolumes {}", volumes.len()),
        MasterMessage::Masters(addresses) => write!(f, "Masters {}", addresses.join(",")),
        MasterMessage::Instruct(instruction) => write!(f, "Instruct {instruction}"),
        MasterMessage::Unregistered => f.write_str("Unregistered"),
        MasterMessage::Adopt { applied_seq, digest } => {
            write!(f, "Adopt {applied_seq} digest {digest:032x}")
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Call(call_id) => call_id.fmt(f),
            Self::Session(session_id) => session_id.fmt(f),
            Self::Report(agent_id) => write!(f, "a report of {agent_id}"),
            Self::Tasks(agent_id) => write!(f, "tasks of {agent_id}"),
            Self::Subscribe(request_id)
            | Self::Scheduler(request_id)
            | Self::Accept(request_id) => request_id.fmt(f),
            Self::Suppress(request_id, _) => request_id.fmt(f),
            Self::Disconnects => f.write_str("disconnected frameworks"),
            Self::LaterTerm => f.write_str("a later term"),
            Self::MarkAway => f.write_str("silent agents"),
            Self::Presence(agent_id) => write!(f, "the presence of {agent_id}"),
            Self::Unregister(session_id) => write!(f, "the unregistration of {session_id}"),
            Self::Removal(framework_id) => write!(f, "the removal of {framework_id}"),
            Self::Internal | Self::TermStart => f.write_str("the leader"),
        }
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FormCluster => f.write_str("form-cluster"),
            Self::AnnounceLeader => f.write_str("announce-leader"),
            Self::Register { registration, .. } => write!(
                f,
                "register-agent {} boot {} applied {}",
                registration.checkpoint_id, registration.boot_counter, registration.applied_seq
            ),
            Self::Request(request) => request.fmt(f),
            Self::Accept { accept, .. } => accept.fmt(f),
            Self::EmptyTrash { agent_id, volume: (role, id), until: _ } => {
                write!(f, "empty-trash {agent_id} {role}/{id}")
            }
            Self::Reclaim { agent_id } => write!(f, "reclaim {agent_id}"),
            Self::Command { kind, .. } => kind.fmt(f),
            Self::Confirm { agent_id, upto, exceptions } => {
                write!(f, "confirm {agent_id} upto {upto}")?;
                exceptions.iter().try_for_each(|(seq, why)| write!(f, " {seq}=FAILED({why})"))
            }
            Self::RecordDivergence { agent_id, foreign, missing, held: _ } => {
                let (foreign, missing) = (foreign.len(), missing.len());
                write!(f, "record-divergence {agent_id}: {foreign} foreign, {missing} missing")
            }
            Self::RaiseAlarm { agent_id: Some(agent_id), text } => {
                write!(f, "raise-alarm {agent_id}: {text}")
            }
            Self::RaiseAlarm { agent_id: None, text } => write!(f, "raise-alarm {text}"),
        }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            Mutation::Operate(agent_id, operation) => {
                write!(f, "operate {agent_id} {}", describe(operation))?
            }
            Mutation::Transact(members) | Mutation::Declare(members, _) => {
                f.write_str("transact")?;
                for (agent_id, operation) in members {
                    write!(f, " [{agent_id} {}]", describe(operation))?;
                }
            }
            Mutation::SetRule(rule) => rule.fmt(f)?,
            Mutation::Admin(kind) => return kind.fmt(f),
        }
        self.caller.key.as_ref().map_or(Ok(()), |key| write!(f, " key {key}"))?;
        self.if_versions.values().try_for_each(|version| write!(f, " if version {version}"))
    }
}

fn response_line(f: &mut fmt::Formatter<'_>, response: &Response) -> fmt::Result {
    match response {
        Response::Accepted { operation_id, resource_version, .. } => {
            write!(f, "accepted {operation_id} version {resource_version}")
        }
        Response::MoveStarted { move_id } => write!(f, "move {move_id}"),
        Response::Transacted { transaction_id, versions, .. } => {
            write!(f, "transacted {transaction_id}")?;
            versions.iter().try_for_each(|(id, version)| write!(f, " {id} version {version}"))
        }
        Response::RuleSet | Response::Amended(_) => f.write_str("ruled"),
        Response::PurgeStarted { purge_id } => write!(f, "purge {purge_id}"),
        Response::MemberChangeAccepted { change_id } => write!(f, "{change_id}"),
        Response::Done
        | Response::Registered { .. }
        | Response::Subscribed { .. }
        | Response::AcceptApplied { .. }
        | Response::Reclaimed(_)
        | Response::Declared(_)
        | Response::Service(_)
        | Response::Rejected(_) => write!(f, "{response}"),
    }
}
