//! Tests a cluster of two versions (field report L19). A new kind of command is rejected until all
//! members support it, and a member downgraded after that stops.

use std::collections::BTreeMap;
use std::sync::Arc;

use raft::{
    Batch, Chunk, CorruptSnapshot, Environment, Leadership, Limits, Machine, Node, NodeConfig,
    ProposeError, StartError,
};
use raft_test_support::recorder::Recorder;
use raft_test_support::register::{Put, Register, Replaced};
use resources::types::id::{LogIndex, MasterId};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use test_support::ports::free_address;
use tokio::runtime::{Builder, Runtime};

use crate::harness::{config, eventually};

/// The next version of the register, which adds a command that doubles a value.
#[derive(Default, Clone)]
struct Newer {
    register: Register,
    level: u32,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct NewerPut {
    key: u64,
    value: u64,
    #[serde(default)]
    padding: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    double: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    raise: Option<u32>,
}

impl Machine for Newer {
    type Command = NewerPut;
    type Response = Replaced;
    type Effect = u64;
    type Snapshot = Newer;

    const LEVEL: u32 = 2;
    fn level(&self) -> u32 {
        self.level.max(1)
    }
    fn required_level(command: &NewerPut) -> u32 {
        if command.double.is_some() { 2 } else { 1 }
    }
    fn activated_level(command: &NewerPut) -> Option<u32> {
        command.raise
    }
    fn apply(
        &mut self,
        index: LogIndex,
        batch: &Batch<NewerPut>,
        _: impl Fn(),
    ) -> Vec<(Replaced, Vec<u64>)> {
        let mut outcomes = Vec::new();
        for command in &batch.commands {
            if let Some(level) = command.raise {
                self.level = level;
                outcomes.push((Replaced(None), Vec::new()));
                continue;
            }
            let value = command.value * if command.double.is_some() { 2 } else { 1 };
            let plain = Put { key: command.key, value, padding: String::new() };
            let batch = Batch { at: batch.at, wall: batch.wall, commands: vec![plain] };
            outcomes.extend(self.register.apply(index, &batch, || ()));
        }
        outcomes
    }
    fn snapshot(&self) -> Newer {
        self.clone()
    }
    fn chunks(snapshot: &Newer) -> impl Iterator<Item = Chunk> {
        Register::chunks(&snapshot.register)
    }
    fn from_chunks(chunks: impl Iterator<Item = Chunk>) -> Result<Self, CorruptSnapshot> {
        Ok(Self { register: Register::from_chunks(chunks)?, level: 1 })
    }
}

fn command(double: Option<bool>, raise: Option<u32>) -> Batch<NewerPut> {
    let at = Timestamp::from_nanos(1);
    let command = NewerPut { key: 1, value: 21, padding: String::new(), double, raise };
    Batch { at, wall: at, commands: vec![command] }
}

/// A member's configuration and directory, on which either version can start.
struct MemberSetup {
    config: NodeConfig,
    _dir: TempDir,
}

struct Running<M: Machine> {
    node: Node<M>,
    runtime: Option<Runtime>,
    fatal: Recorder,
}

impl<M: Machine> Drop for Running<M> {
    /// Dropping a runtime blocks, which is not allowed inside the test's runtime.
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl MemberSetup {
    async fn start<M: Machine>(&self) -> Running<M> {
        self.try_start().await.unwrap()
    }

    async fn try_start<M: Machine>(&self) -> Result<Running<M>, StartError> {
        let fatal = Recorder::default();
        let environment = Environment { fatal: Arc::new(fatal.clone()), ..Environment::os() };
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let starting = runtime.spawn(Node::<M>::start_in(self.config.clone(), environment));
        match starting.await.unwrap() {
            Ok(node) => Ok(Running { node, runtime: Some(runtime), fatal }),
            Err(error) => {
                runtime.shutdown_background();
                Err(error)
            }
        }
    }
}

impl<M: Machine> Running<M> {
    async fn stop(self) {
        self.node.clone().shutdown().await;
    }

    fn leads(&self) -> bool {
        matches!(*self.node.leadership().borrow(), Leadership::Leading { .. })
    }
}

fn setups() -> Vec<MemberSetup> {
    let peers: BTreeMap<MasterId, String> =
        (1..=3).map(|id| (MasterId(id), free_address())).collect();
    let member = |id| {
        let dir = tempfile::tempdir().unwrap();
        MemberSetup { config: config(id, &dir, &peers, Limits::default()), _dir: dir }
    };
    (1..=3).map(member).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_commands_wait_until_all_members_know_them() {
    let members = setups();
    let mut newer = Vec::new();
    for member in &members[..2] {
        newer.push(member.start::<Newer>().await);
    }
    let older = members[2].start::<Register>().await;
    let leader = || newer.iter().find(|running| running.leads());
    eventually("a leader", || {
        if older.leads() {
            // Only the new version can propose the new command.
            let node = older.node.clone();
            tokio::spawn(async move { node.transfer_leadership(None).await });
        }
        leader().map(drop)
    })
    .await;
    let first = leader().unwrap().node.clone();
    eventually("the level of all", || (first.common_level() == 1).then_some(())).await;
    let refused = first.propose(command(Some(true), None)).await.unwrap_err();
    assert_eq!(refused, ProposeError::TooNew { needs: 2, has: 1 });
    let refused = first.propose(command(None, Some(2))).await.unwrap_err();
    assert_eq!(refused, ProposeError::TooNew { needs: 2, has: 1 });
    first.propose(command(None, None)).await.unwrap();
    let index = first.status().last_log;
    eventually("a follower that has it", || (older.node.status().applied >= index).then_some(()))
        .await;
    assert_eq!(older.node.read(|register| register.get(1)).map(|(value, _)| value), Some(21));

    // Upgrade and downgrade before the level is raised.
    older.stop().await;
    let upgraded = members[2].start::<Newer>().await;
    eventually("the new level of all", || (first.common_level() == 2).then_some(())).await;
    upgraded.stop().await;
    let older = members[2].start::<Register>().await;
    eventually("the old level of all", || (first.common_level() == 1).then_some(())).await;
    assert!(older.fatal.errors().is_empty());
    older.stop().await;
    let upgraded = members[2].start::<Newer>().await;
    eventually("the new level of all", || (first.common_level() == 2).then_some(())).await;
    let refused = first.propose(command(Some(true), None)).await.unwrap_err();
    assert_eq!(refused, ProposeError::TooNew { needs: 2, has: 1 }, "the level is not active yet");
    first.propose(command(None, Some(2))).await.unwrap();
    first.propose(command(Some(true), None)).await.unwrap();
    let doubled = |newer: &Newer| newer.register.get(1).is_some_and(|(value, _)| value == 42);
    eventually("the doubled value", || upgraded.node.read(|newer| doubled(newer)).then_some(()))
        .await;

    // Downgrade again. The old version must stop instead of skipping unknown entries.
    upgraded.stop().await;
    let message = match members[2].try_start::<Register>().await {
        Err(error) => error.to_string(),
        Ok(older) => eventually("a refusal", || older.fatal.errors().into_iter().next()).await,
    };
    assert!(message.contains("needs version ≥ 2, and this program supports 1"), "{message}");
}
