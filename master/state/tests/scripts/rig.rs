//! Applies commands to a state in sequence, without a cluster. Shared by the benchmarks and the
//! tests of several crates.
#![allow(dead_code, reason = "each user of this module needs only part of it")]

use std::collections::BTreeMap;

use agent_protocol::message::{AgentInfo, Registration};
use master_state::command::{Command, CommandKind, Effect, Response, SourceAddr};
use master_state::{Moment, State};
use resources::operation::Operation;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{AgentId, CheckpointId, ClusterId, LogIndex, OperationId, Seq};
use resources::types::time::Timestamp;

/// A state and the index of its last entry.
pub(crate) struct Log {
    pub(crate) state: State,
    pub(crate) index: u64,
}

impl Log {
    /// Creates a cluster with one agent.
    pub(crate) fn new(declared: Vec<Resource>) -> Self {
        let mut log = Self { state: State::default(), index: 0 };
        log.apply(CommandKind::FormCluster { cluster_id: ClusterId::parse("c").unwrap() });
        log.apply(CommandKind::RegisterAgent(Box::new(registration("w1", declared))));
        log
    }

    pub(crate) fn apply(&mut self, kind: CommandKind) -> (Response, Vec<Effect>) {
        self.index += 1;
        let at = Timestamp::from_nanos(self.index);
        let now = Moment { index: LogIndex(self.index), clock: at, wall: at };
        self.state.apply(now, &command(kind))
    }

    pub(crate) fn confirm(&mut self, upto: u64) {
        assert_eq!(self.apply(confirm(agent_id(), upto)).0, Response::Done);
    }
}

/// Returns the id of the cluster's first agent.
pub(crate) fn agent_id() -> AgentId {
    AgentId::parse("c-S0").unwrap()
}

pub(crate) fn command(kind: CommandKind) -> Command {
    let (source, if_versions) = (SourceAddr("127.0.0.1:43210".into()), BTreeMap::new());
    Command { principal: None, source, key: None, if_versions, kind, details: None }
}

pub(crate) fn operate(agent_id: AgentId, id: &str, operation: Operation) -> CommandKind {
    let operation_id = OperationId::parse(id).unwrap();
    CommandKind::Operate { agent_id, operation_id, operation }
}

pub(crate) fn confirm(agent_id: AgentId, upto: u64) -> CommandKind {
    CommandKind::Confirm { agent_id, upto: Seq(upto), exceptions: BTreeMap::new() }
}

pub(crate) fn registration(directory: &str, declared: Vec<Resource>) -> Registration {
    let total: Resources = declared.iter().collect();
    Registration {
        checkpoint_id: CheckpointId::parse(directory).unwrap(),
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
            resources: declared.into(),
            shortfall: Vec::new(),
            domain: None,
        },
        applied_seq: Seq(0),
        resources_digest: total.digest(),
        settled: Vec::new(),
        unavailable: Vec::new(),
        unavailable_bits: Vec::new(),
        failed_disks: Vec::new(),
        tasks: Vec::new(),
        executors: Vec::new(),
    }
}
