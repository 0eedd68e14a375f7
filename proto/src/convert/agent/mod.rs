//! Converts between `holdfast/agent.proto` and `agent_protocol::message`. Resources use the
//! post-refinement format. `tasks.rs` covers the messages about tasks, `transfers.rs` those about
//! moves, `usage.rs` the usage of volumes, and `heartbeat.rs` heartbeats.

mod heartbeat;
mod tasks;
mod transfers;
mod usage;

use std::collections::BTreeMap;
use std::time::Duration;

use agent_protocol::disk::FailedDisk;
use agent_protocol::message::{
    AgentInfo, AgentMessage, AgentRecord, Fence, MasterMessage, Order, OrderResult, Outcome,
    Registration, Retry,
};
use agent_protocol::transfer::Scheme;
use resources::cluster::capability::Features;
use resources::format::wire::Format;
use resources::operation::Operation;
use resources::types::id::{
    AgentId, CheckpointId, ClusterId, Incarnation, InvalidId, OperationId, Seq, Term,
};

use crate::convert::resource::{list_from_wire, list_to_wire};
use crate::convert::{InvalidWire, attribute, domain, operation};
use crate::holdfast::agent as wire;
use crate::holdfast::agent::agent_envelope::Message as FromAgent;
use crate::holdfast::agent::master_envelope::Message as FromMaster;
use crate::holdfast::agent::refused;

/// Our version of `agent.proto`, sent in the first message of each direction.
pub const PROTOCOL_VERSION: u32 = 1;
/// The response metadata with which a master says that it understands `Usage` messages.
pub const ACCEPTS_USAGE: &str = "holdfast-accepts-usage";
/// The same for `Heartbeat` messages.
pub const ACCEPTS_HEARTBEATS: &str = "holdfast-accepts-heartbeats";
/// The response metadata with the leader's `--hostname`, if that is not its advertised host.
pub const MASTER_HOSTNAME: &str = "holdfast-hostname";
/// The metadata key and HTTP header with the term of a master's leader.
pub const TERM: &str = "holdfast-term";
/// The response metadata with a master's `agent_protocol::rivals::Label`.
pub const LABEL: &str = "holdfast-label";
/// The request metadata with an `agent_protocol::rivals::Sighting`, as JSON.
pub const SIGHTING: &str = "holdfast-sighting";
/// The request metadata with the agent's release, from 0.7.0 on.
pub const RELEASE: &str = "holdfast-release";
/// The path on an agent's port at which a new leader announces itself.
pub const LEADER_HINT_PATH: &str = "/leader-hint";
/// The path on an agent's port at which a master asks it to connect back.
pub const PROBE_PATH: &str = "/probe-master";
/// The header of a failed probe with which the agent says that it has no session either.
pub const NO_SESSION: &str = "holdfast-no-session";
/// The request metadata that links a request for secrets to the session of its agent.
pub const SESSION_TOKEN: &str = "holdfast-session";

impl From<&AgentMessage> for wire::AgentEnvelope {
    fn from(message: &AgentMessage) -> Self {
        let message = match message {
            AgentMessage::Register(registration) => {
                FromAgent::Register(registration.as_ref().into())
            }
            AgentMessage::Report { upto, exceptions } => FromAgent::Report(wire::Report {
                upto: upto.0,
                failures: exceptions.iter().map(|(seq, reason)| (seq.0, reason.clone())).collect(),
            }),
            AgentMessage::Resend { from } => FromAgent::Resend(wire::Resend { from: from.0 }),
            AgentMessage::Total { applied_seq, resources } => FromAgent::Total(wire::Total {
                applied_seq: applied_seq.0,
                resources: list_to_wire(resources, Format::Post),
            }),
            AgentMessage::Pong => FromAgent::Pong(wire::Pong {}),
            AgentMessage::Statuses(updates) => FromAgent::Statuses(wire::Statuses {
                updates: updates.iter().map(Into::into).collect(),
            }),
            AgentMessage::Transfer(report) => FromAgent::TransferReport(report.into()),
            AgentMessage::Backup(report) => FromAgent::BackupReport(transfers::to_json(report)),
            AgentMessage::Exited(executors) => FromAgent::Exited(wire::Exited {
                executors: executors.iter().map(Into::into).collect(),
            }),
            AgentMessage::FrameworkMessage { executor, data } => {
                FromAgent::FrameworkMessage(tasks::message_to_wire(executor, data))
            }
            AgentMessage::Unregister => FromAgent::Unregister(wire::Unregister {}),
            AgentMessage::Usage(report) => FromAgent::Usage(usage::to_wire(report)),
            AgentMessage::Heartbeat(it) => FromAgent::Heartbeat(heartbeat::to_wire(it)),
        };
        Self { message: Some(message) }
    }
}

impl TryFrom<wire::AgentEnvelope> for AgentMessage {
    type Error = InvalidWire;

    fn try_from(envelope: wire::AgentEnvelope) -> Result<Self, InvalidWire> {
        Ok(match envelope.message.ok_or(InvalidWire::Absent("message"))? {
            FromAgent::Register(register) => Self::Register(Box::new(register.try_into()?)),
            FromAgent::Report(wire::Report { upto, failures }) => {
                let exceptions: BTreeMap<_, _> =
                    failures.into_iter().map(|(seq, reason)| (Seq(seq), reason)).collect();
                Self::Report { upto: Seq(upto), exceptions }
            }
            FromAgent::Resend(wire::Resend { from }) => Self::Resend { from: Seq(from) },
            FromAgent::Total(wire::Total { applied_seq, resources }) => Self::Total {
                applied_seq: Seq(applied_seq),
                resources: list_from_wire("resources", resources)?,
            },
            FromAgent::Pong(wire::Pong {}) => Self::Pong,
            FromAgent::Statuses(wire::Statuses { updates }) => {
                let updates = updates.into_iter().map(TryInto::try_into);
                Self::Statuses(updates.collect::<Result<_, _>>()?)
            }
            FromAgent::TransferReport(report) => Self::Transfer(report.into()),
            FromAgent::BackupReport(json) => {
                Self::Backup(transfers::from_json("backup_report", &json)?)
            }
            FromAgent::Exited(wire::Exited { executors }) => {
                let executors = executors.into_iter().map(TryInto::try_into);
                Self::Exited(executors.collect::<Result<_, _>>()?)
            }
            FromAgent::FrameworkMessage(message) => {
                let (executor, data) = tasks::message_from_wire(message)?;
                Self::FrameworkMessage { executor, data }
            }
            FromAgent::Unregister(wire::Unregister {}) => Self::Unregister,
            FromAgent::Usage(report) => Self::Usage(usage::from_wire(report)?),
            FromAgent::Heartbeat(it) => Self::Heartbeat(Box::new(heartbeat::from_wire(it)?)),
        })
    }
}

/// Wraps a master's message in an envelope with the leader's fence.
#[must_use]
pub fn master_to_wire(fence: &Fence, message: &MasterMessage) -> wire::MasterEnvelope {
    let message = match message {
        MasterMessage::Welcome { agent_id, ping_interval, pings_missed_max } => {
            FromMaster::Welcome(wire::Welcome {
                protocol_version: PROTOCOL_VERSION,
                agent_id: agent_id.to_string(),
                ping_interval_ms: milliseconds(*ping_interval),
                pings_missed_max: *pings_missed_max,
            })
        }
        MasterMessage::Refused { reason, retry, end_tasks, retry_after } => {
            FromMaster::Refused(wire::Refused {
                reason: reason.clone(),
                retry: match retry {
                    Retry::Later => refused::Retry::Later.into(),
                    Retry::Never | Retry::Duplicate => refused::Retry::Never.into(),
                },
                end_tasks: *end_tasks,
                is_duplicate: *retry == Retry::Duplicate,
                retry_after_ms: retry_after.map(milliseconds),
            })
        }
        MasterMessage::Orders(orders) => {
            FromMaster::Orders(wire::Orders { orders: orders.iter().map(Into::into).collect() })
        }
        MasterMessage::Acknowledge { upto } => {
            FromMaster::Acknowledge(wire::Acknowledge { upto: upto.0 })
        }
        MasterMessage::Backups(work) => FromMaster::Backups(transfers::to_json(work)),
        MasterMessage::Transfers(transfers) => FromMaster::Transfers(wire::Transfers {
            transfers: transfers.iter().map(Into::into).collect(),
        }),
        MasterMessage::SendTotal => FromMaster::SendTotal(wire::SendTotal {}),
        MasterMessage::Position { term, version } => {
            FromMaster::Position(wire::Position { term: term.0, version: *version })
        }
        MasterMessage::Ping => FromMaster::Ping(wire::Ping::default()),
        MasterMessage::Masters(masters) => {
            FromMaster::Ping(wire::Ping { masters: masters.clone(), volumes: Vec::new() })
        }
        MasterMessage::CheckVolumes(volumes) => FromMaster::Ping(wire::Ping {
            masters: Vec::new(),
            volumes: list_to_wire(volumes, Format::Post),
        }),
        MasterMessage::Instruct(instruction) => tasks::instruction_to_wire(instruction),
        MasterMessage::Unregistered => FromMaster::Unregistered(wire::Unregistered {}),
        MasterMessage::Adopt { applied_seq, digest } => FromMaster::Adopt(wire::Adopt {
            applied_seq: applied_seq.0,
            resources_digest: digest.to_be_bytes().to_vec().into(),
        }),
    };
    wire::MasterEnvelope { fence: Some(fence.into()), message: Some(message) }
}

/// Unwraps the fence and the message of a master's envelope.
///
/// # Errors
/// Fails if either is missing or invalid.
pub fn master_from_wire(
    envelope: wire::MasterEnvelope,
) -> Result<(Fence, MasterMessage), InvalidWire> {
    let fence = envelope.fence.ok_or(InvalidWire::Absent("fence"))?.try_into()?;
    let message = match envelope.message.ok_or(InvalidWire::Absent("message"))? {
        message @ (FromMaster::Kill(_)
        | FromMaster::MemberCommand(_)
        | FromMaster::ShutDownExecutor(_)
        | FromMaster::ShutDownFramework(_)
        | FromMaster::UpdateFramework(_)
        | FromMaster::AcknowledgeStatus(_)
        | FromMaster::RepeatStatus(_)
        | FromMaster::ExecutorMessage(_)) => {
            MasterMessage::Instruct(tasks::instruction_from_wire(message)?)
        }
        FromMaster::Welcome(welcome) => {
            check_version(welcome.protocol_version)?;
            MasterMessage::Welcome {
                agent_id: id("agent_id", AgentId::parse(welcome.agent_id))?,
                ping_interval: Duration::from_millis(welcome.ping_interval_ms),
                pings_missed_max: welcome.pings_missed_max,
            }
        }
        FromMaster::Refused(refused) => {
            let retry = match refused.retry() {
                refused::Retry::Never if refused.is_duplicate => Retry::Duplicate,
                refused::Retry::Never => Retry::Never,
                refused::Retry::Later | refused::Retry::Unspecified => Retry::Later,
            };
            MasterMessage::Refused {
                reason: refused.reason,
                retry,
                end_tasks: refused.end_tasks,
                retry_after: refused.retry_after_ms.map(Duration::from_millis),
            }
        }
        FromMaster::Orders(wire::Orders { orders }) => {
            let orders = orders.into_iter().map(Order::try_from).collect::<Result<_, _>>()?;
            MasterMessage::Orders(orders)
        }
        FromMaster::Acknowledge(wire::Acknowledge { upto }) => {
            MasterMessage::Acknowledge { upto: Seq(upto) }
        }
        FromMaster::Backups(json) => {
            MasterMessage::Backups(transfers::from_json("backups", &json)?)
        }
        FromMaster::Transfers(wire::Transfers { transfers }) => {
            let transfers = transfers.into_iter().map(TryInto::try_into);
            MasterMessage::Transfers(transfers.collect::<Result<_, _>>()?)
        }
        FromMaster::Position(wire::Position { term, version }) => {
            MasterMessage::Position { term: Term(term), version }
        }
        FromMaster::SendTotal(wire::SendTotal {}) => MasterMessage::SendTotal,
        FromMaster::Ping(wire::Ping { volumes, .. }) if !volumes.is_empty() => {
            MasterMessage::CheckVolumes(list_from_wire("volumes", volumes)?)
        }
        FromMaster::Ping(wire::Ping { masters, .. }) if masters.is_empty() => MasterMessage::Ping,
        FromMaster::Ping(wire::Ping { masters, .. }) => MasterMessage::Masters(masters),
        FromMaster::Unregistered(wire::Unregistered {}) => MasterMessage::Unregistered,
        FromMaster::Adopt(wire::Adopt { applied_seq, resources_digest }) => MasterMessage::Adopt {
            applied_seq: Seq(applied_seq),
            digest: digest(&resources_digest)?,
        },
    };
    Ok((fence, message))
}

impl From<&Fence> for wire::Fence {
    fn from(fence: &Fence) -> Self {
        Self {
            cluster_id: fence.cluster_id.to_string(),
            incarnation: fence.incarnation.0,
            term: fence.term.0,
        }
    }
}

impl TryFrom<wire::Fence> for Fence {
    type Error = InvalidWire;

    fn try_from(fence: wire::Fence) -> Result<Self, InvalidWire> {
        Ok(Self {
            cluster_id: id("cluster_id", ClusterId::parse(fence.cluster_id))?,
            incarnation: Incarnation(fence.incarnation),
            term: Term(fence.term),
        })
    }
}

impl From<&Registration> for wire::Register {
    fn from(registration: &Registration) -> Self {
        let disk = |FailedDisk { root, path, error }| wire::FailedDisk { root, path, error };
        Self {
            protocol_version: PROTOCOL_VERSION,
            checkpoint_id: registration.checkpoint_id.to_string(),
            boot_counter: registration.boot_counter,
            agent_id: registration.agent_id.as_ref().map(ToString::to_string),
            fence: registration.fence.as_ref().map(Into::into),
            info: Some((&registration.info).into()),
            applied_seq: registration.applied_seq.0,
            resources_digest: registration.resources_digest.to_be_bytes().to_vec().into(),
            settled: registration.settled.iter().map(Into::into).collect(),
            unavailable: list_to_wire(&registration.unavailable, Format::Post),
            failed_disks: registration.failed_disks.iter().cloned().map(disk).collect(),
            tasks: registration.tasks.iter().map(Into::into).collect(),
            executors: registration.executors.iter().map(Into::into).collect(),
            copies: (!registration.copies.is_empty())
                .then(|| transfers::to_json(&registration.copies)),
            process_nonce: registration.process_nonce,
            seen_version: registration.seen_version,
            features: registration.features.0,
            transfers_use_https: registration.transfer_scheme.map(|it| it == Scheme::Https),
            imported: registration
                .imported
                .as_ref()
                .map(|it| wire::Imported { resources: list_to_wire(it, Format::Post) }),
        }
    }
}

impl TryFrom<wire::Register> for Registration {
    type Error = InvalidWire;

    fn try_from(register: wire::Register) -> Result<Self, InvalidWire> {
        check_version(register.protocol_version)?;
        let disk = |wire::FailedDisk { root, path, error }| FailedDisk { root, path, error };
        Ok(Self {
            checkpoint_id: id("checkpoint_id", CheckpointId::parse(register.checkpoint_id))?,
            boot_counter: register.boot_counter,
            copies: transfers::from_json("copies", register.copies.as_deref().unwrap_or("[]"))?,
            process_nonce: register.process_nonce,
            seen_version: register.seen_version,
            ahead_of: None,
            features: Features(register.features),
            transfer_scheme: register.transfers_use_https.map(transfers::scheme),
            imported: register
                .imported
                .map(|it| list_from_wire("imported", it.resources))
                .transpose()?,
            agent_id: id("agent_id", register.agent_id.map(AgentId::parse).transpose())?,
            fence: register.fence.map(Fence::try_from).transpose()?,
            info: register.info.ok_or(InvalidWire::Absent("info"))?.try_into()?,
            applied_seq: Seq(register.applied_seq),
            resources_digest: digest(&register.resources_digest)?,
            settled: register
                .settled
                .into_iter()
                .map(TryInto::try_into)
                .collect::<Result<_, _>>()?,
            unavailable: list_from_wire("unavailable", register.unavailable)?,
            unavailable_bits: Vec::new(),
            failed_disks: register.failed_disks.into_iter().map(disk).collect(),
            tasks: register.tasks.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
            executors: register
                .executors
                .into_iter()
                .map(TryInto::try_into)
                .collect::<Result<_, _>>()?,
        })
    }
}

impl From<&AgentRecord> for wire::AgentRecord {
    fn from(record: &AgentRecord) -> Self {
        Self {
            registration: Some((&record.registration).into()),
            total: list_to_wire(&record.total, Format::Post),
            issued_seq: record.issued_seq.0,
        }
    }
}

impl TryFrom<wire::AgentRecord> for AgentRecord {
    type Error = InvalidWire;

    fn try_from(record: wire::AgentRecord) -> Result<Self, InvalidWire> {
        let registration = record.registration.ok_or(InvalidWire::Absent("registration"))?;
        Ok(Self {
            registration: registration.try_into()?,
            total: list_from_wire("total", record.total)?,
            issued_seq: Seq(record.issued_seq),
        })
    }
}

impl From<&AgentInfo> for wire::AgentInfo {
    fn from(info: &AgentInfo) -> Self {
        Self {
            hostname: info.hostname.clone(),
            host: info.host.clone(),
            port: info.port.into(),
            version: info.version.clone(),
            attributes: info.attributes.iter().map(attribute::to_wire).collect(),
            resources: list_to_wire(&*info.resources, Format::Post),
            shortfall: list_to_wire(&*info.shortfall, Format::Post),
            domain: info.domain.as_deref().map(domain::to_wire),
        }
    }
}

impl TryFrom<wire::AgentInfo> for AgentInfo {
    type Error = InvalidWire;

    fn try_from(info: wire::AgentInfo) -> Result<Self, InvalidWire> {
        Ok(Self {
            hostname: info.hostname,
            host: info.host,
            port: u16::try_from(info.port).map_err(|_| InvalidWire::Port { found: info.port })?,
            version: info.version,
            attributes: attribute::list_from_wire(info.attributes)?,
            resources: list_from_wire("resources", info.resources)?.into(),
            shortfall: list_from_wire("shortfall", info.shortfall)?,
            domain: info.domain.and_then(domain::from_wire).map(Box::new),
        })
    }
}

impl From<&OrderResult> for wire::Settled {
    fn from(result: &OrderResult) -> Self {
        Self {
            seq: result.seq.0,
            operation_id: result.operation_id.to_string(),
            failure: match &result.outcome {
                Outcome::Finished => None,
                Outcome::Failed { reason } => Some(reason.clone()),
            },
        }
    }
}

impl TryFrom<wire::Settled> for OrderResult {
    type Error = InvalidWire;

    fn try_from(result: wire::Settled) -> Result<Self, InvalidWire> {
        Ok(Self {
            seq: Seq(result.seq),
            operation_id: id("operation_id", OperationId::parse(result.operation_id))?,
            outcome: match result.failure {
                None => Outcome::Finished,
                Some(reason) => Outcome::Failed { reason },
            },
        })
    }
}

impl From<&Order> for wire::Order {
    fn from(order: &Order) -> Self {
        let id = Some(&order.operation_id);
        let operation = operation::to_wire(&order.operation, id, Format::Post);
        let launch = match &order.operation {
            Operation::Launch(launch) => Some(launch.as_ref().into()),
            Operation::Reserve { .. }
            | Operation::Unreserve { .. }
            | Operation::Create { .. }
            | Operation::Destroy { .. }
            | Operation::Grow { .. }
            | Operation::Shrink { .. } => None,
        };
        let stamping = order.stamping.as_ref().map(transfers::to_json);
        let facts = (!order.facts.is_empty()).then(|| transfers::to_json(&order.facts));
        Self { seq: order.seq.0, operation: Some(operation), launch, stamping, facts }
    }
}

impl TryFrom<wire::Order> for Order {
    type Error = InvalidWire;

    fn try_from(order: wire::Order) -> Result<Self, InvalidWire> {
        let operation = order.operation.ok_or(InvalidWire::Absent("operation"))?;
        Ok(Self {
            seq: Seq(order.seq),
            stamping: order.stamping.map(|it| transfers::from_json("stamping", &it)).transpose()?,
            facts: transfers::from_json("facts", order.facts.as_deref().unwrap_or("[]"))?,
            operation_id: operation::id_from_wire(&operation)?.ok_or(InvalidWire::Absent("id"))?,
            operation: match order.launch {
                Some(launch) => tasks::launch_from_wire(launch, &operation)?,
                None => operation::from_wire(operation)?,
            },
        })
    }
}

fn check_version(found: u32) -> Result<(), InvalidWire> {
    if found == PROTOCOL_VERSION { Ok(()) } else { Err(InvalidWire::ProtocolVersion { found }) }
}

fn digest(bytes: &[u8]) -> Result<u128, InvalidWire> {
    let digest = <[u8; 16]>::try_from(bytes);
    digest.map(u128::from_be_bytes).map_err(|_| InvalidWire::Digest { bytes: bytes.len() })
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn id<T>(field: &'static str, parsed: Result<T, InvalidId>) -> Result<T, InvalidWire> {
    parsed.map_err(|source| InvalidWire::Id { field, source })
}
