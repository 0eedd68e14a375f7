//! The scenario of a replicated database, and the model of that database. It commits a write,
//! elects a primary and changes its voters only with a majority of them. A replica lags for as long
//! as the majority can do without it. A new member votes once it has copied the primary's data.
//!
//! - `operator.rs`: the faults, and an operator who follows `doctor`
//! - `safety.rs`: checks stops, removals and advice against the quorum and the newest data
//! - `snapshots.rs`: the backups, of which the last good one must survive

pub(super) mod operator;
mod safety;
mod snapshots;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent_protocol::message::MemberCommand;
use prost::Message as _;
use proto::mesos::v1;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use resources::task::TaskInfo;
use resources::task::labels::StatusLabels;
use resources::task::membership::{CommandResult, Membership};
use resources::types::id::TaskId;
use resources::types::raw_message::RawMessage;

use self::snapshots::Snapshots;
use super::index_of;
use crate::checks::Violation;
use crate::checks::moves::Directory;

/// The time between two writes, and between two runs of a member's checks.
pub(crate) const INTERVAL: Duration = Duration::from_millis(50);

/// The contents of a volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Data {
    /// The number of the cluster. A restore founds the next one.
    cluster: u64,
    /// The id with which it votes. Empty and restored volumes have none.
    voter: Option<u64>,
    /// The number of writes.
    position: u64,
}

/// An entry in the list of members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Entry {
    /// It counts as a voter, but has not started yet.
    Founder,
    /// It was admitted, and has yet to copy the data.
    Learner,
    /// A voter, with the data that it has acknowledged.
    Voter(Data),
}

/// A running task.
#[derive(Debug)]
struct Process {
    index: u64,
    directory: Directory,
    is_founder: bool,
    /// The end of its startup.
    serves_at: Duration,
    ready_since: Option<Duration>,
    /// The last `members` command, and the time at which it arrived.
    command: Option<(MemberCommand, Duration)>,
    result: Option<CommandResult>,
    reported: Option<(bool, Membership)>,
}

#[derive(Debug)]
pub(crate) struct Database {
    random: StdRng,
    has_primary_check: bool,
    /// True as in etcd. Otherwise a replica is ready without a primary, as in Patroni.
    readiness_needs_quorum: bool,
    now: Duration,
    disks: BTreeMap<Directory, Data>,
    processes: BTreeMap<TaskId, Process>,
    cluster: u64,
    members: BTreeMap<u64, Entry>,
    primary: Option<u64>,
    committed: u64,
    lagging: Option<u64>,
    /// The id of a voter whose process runs, but serves nothing.
    corrupt: Option<u64>,
    /// Whether the operator has agreed to take this cluster back to its backups.
    may_go_back: bool,
    /// The last time at which a fault hit a member, or the quorum returned.
    changed_at: Duration,
    /// The time at which the log first had the kill of each task.
    kills: BTreeMap<TaskId, Duration>,
    snapshots: Snapshots,
    /// The events since the last step, by their names in the coverage.
    pub(super) events: Vec<&'static str>,
}

fn variable(task: &TaskInfo, name: &str) -> String {
    let command = v1::TaskInfo::decode(task.wire.as_bytes()).unwrap().command.unwrap();
    let mut variables = command.environment.unwrap().variables.into_iter();
    variables.find(|it| it.name == name).unwrap().value.unwrap()
}

impl Database {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        Self {
            has_primary_check: random.random_ratio(3, 4),
            readiness_needs_quorum: random.random_bool(0.5),
            random,
            now: Duration::ZERO,
            disks: BTreeMap::new(),
            processes: BTreeMap::new(),
            cluster: 0,
            members: BTreeMap::new(),
            primary: None,
            committed: 0,
            lagging: None,
            corrupt: None,
            may_go_back: false,
            changed_at: Duration::ZERO,
            kills: BTreeMap::new(),
            snapshots: Snapshots::default(),
            events: Vec::new(),
        }
    }

    fn data(&self, directory: &Directory) -> Data {
        self.disks.get(directory).copied().unwrap_or_default()
    }

    fn votes(&self, process: &Process) -> bool {
        let data = self.data(&process.directory);
        self.members.get(&process.index) == Some(&Entry::Voter(data))
            && process.serves_at <= self.now
            && data.voter != self.corrupt
    }

    fn voting(&self) -> impl Iterator<Item = &Process> {
        self.processes.values().filter(|it| self.votes(it))
    }

    fn majority(&self) -> usize {
        self.members.values().filter(|it| **it != Entry::Learner).count() / 2 + 1
    }

    fn is_newest(&self, directory: &Directory) -> bool {
        let data = self.data(directory);
        data.cluster == self.cluster && data.position >= self.committed
    }

    /// Returns whether the voters outside a machine have a primary, or could elect one.
    fn works_without(&self, machine: Option<u64>) -> bool {
        let others = || self.voting().filter(|it| Some(it.directory.0) != machine);
        others().count() >= self.majority() && others().any(|it| self.is_newest(&it.directory))
    }

    fn works(&self) -> bool {
        self.works_without(None)
    }

    pub(crate) fn start(&mut self, task: &TaskInfo, directory: Directory) -> Result<(), Violation> {
        let (index, data) = (index_of(&directory.1), self.data(&directory));
        let is_founder = variable(task, "HOLDFAST_START") == "bootstrap";
        self.check_start(&directory)?;
        if is_founder && (self.cluster == 0 || data.cluster > self.cluster) {
            self.check_founding()?;
            let size: u64 = variable(task, "HOLDFAST_INSTANCES").parse().unwrap();
            self.members = (0..size).map(|index| (index, Entry::Founder)).collect();
            (self.cluster, self.committed, self.primary) = (self.cluster + 1, 0, None);
        }
        if self.disks.insert(directory.clone(), data).is_none() {
            self.snapshots.record_empty_start(index);
        }
        let process = Process {
            index,
            directory,
            is_founder,
            serves_at: self.now + INTERVAL * self.random.random_range(1..8),
            ready_since: None,
            command: None,
            result: None,
            reported: None,
        };
        self.processes.insert(task.task_id.clone(), process);
        Ok(())
    }

    pub(crate) fn cut_power(&mut self, machine: u64) {
        if self.processes.extract_if(.., |_, it| it.directory.0 == machine).count() > 0 {
            self.changed_at = self.now;
        }
    }

    pub(crate) fn erase(&mut self, machine: u64) {
        self.disks.retain(|it, _| it.0 != machine);
    }

    /// Starts a `members` command in place of the last one.
    pub(crate) fn run_command(&mut self, task_id: &TaskId, command: &MemberCommand) {
        if let Some(process) = self.processes.get_mut(task_id)
            && process.command.as_ref().is_none_or(|it| it.0.number != command.number)
        {
            process.command = Some((command.clone(), self.now));
        }
    }

    /// Returns the fields of a task's status, if they have changed.
    pub(crate) fn report(&mut self, task_id: &TaskId) -> Option<RawMessage> {
        let process = self.processes.get_mut(task_id)?;
        let is_ready = process.ready_since.is_some();
        let is_primary = self.has_primary_check && is_ready && self.primary == Some(process.index);
        let membership =
            Membership { is_primary, command: process.result.clone(), stop_error: None };
        if process.reported.replace((is_ready, membership.clone())) == process.reported {
            return None;
        }
        let mut labels = StatusLabels::default();
        membership.add_to(&mut labels);
        let check = v1::CheckStatusInfo {
            r#type: Some(v1::check_info::Type::Command.into()),
            command: Some(v1::check_status_info::Command { exit_code: Some((!is_ready).into()) }),
            ..Default::default()
        };
        let status = v1::TaskStatus { check_status: Some(check), ..Default::default() };
        Some([labels.into_field(), status.encode_to_vec()].concat().into())
    }

    /// Runs the database up to `now`.
    pub(super) fn advance(&mut self, now: Duration) -> Result<(), Violation> {
        if now < self.now + INTERVAL {
            return Ok(());
        }
        let has_worked = self.works();
        self.now = now;
        let tasks: Vec<TaskId> = self.processes.keys().cloned().collect();
        self.elect();
        tasks.iter().for_each(|task_id| self.admit(task_id));
        if !has_worked && self.works() {
            self.changed_at = now;
        }
        tasks.iter().try_for_each(|task_id| self.finish_command(task_id))?;
        self.elect();
        self.commit();
        let has_quorum = !self.readiness_needs_quorum || self.primary.is_some();
        for task_id in &tasks {
            let is_ready = has_quorum && self.votes(&self.processes[task_id]);
            let since = &mut self.processes.get_mut(task_id).unwrap().ready_since;
            *since = since.or(Some(now)).filter(|_| is_ready);
        }
        Ok(())
    }

    fn elect(&mut self) {
        let rank =
            |it: &&Process| (self.data(&it.directory).position, Some(it.index) == self.primary);
        let best = self.voting().max_by_key(rank).filter(|_| self.works());
        let (primary, position) = best.map(|it| (it.index, rank(&it).0)).unzip();
        if primary != self.primary {
            self.events.push(if primary.is_some() { "elections" } else { "lost quorums" });
        }
        (self.primary, self.committed) = (primary, position.unwrap_or(self.committed));
    }

    /// Makes a voter of a founder or a learner.
    fn admit(&mut self, task_id: &TaskId) {
        let process = &self.processes[task_id];
        let position = match self.members.get(&process.index) {
            _ if self.now < process.serves_at => return,
            Some(Entry::Founder | Entry::Learner) if self.primary.is_some() => self.committed,
            Some(Entry::Founder) if process.is_founder && self.committed == 0 => {
                self.data(&process.directory).position
            }
            Some(Entry::Founder) if process.is_founder => 0,
            _ => return,
        };
        let data = Data { cluster: self.cluster, voter: Some(self.random.random()), position };
        self.acknowledge(process.directory.clone(), data);
    }

    fn acknowledge(&mut self, directory: Directory, data: Data) {
        self.members.insert(index_of(&directory.1), Entry::Voter(data));
        self.disks.insert(directory, data);
    }

    fn commit(&mut self) {
        let Some(primary) = self.primary else { return };
        let can_spare_one = self.voting().count() > self.majority();
        let lagging = self.lagging.filter(|it| can_spare_one && *it != primary);
        let prompt = self.voting().filter(|it| Some(it.index) != lagging);
        let directories: BTreeSet<Directory> = prompt.map(|it| it.directory.clone()).collect();
        self.committed += 1;
        for directory in directories {
            let data = Data { position: self.committed, ..self.data(&directory) };
            self.acknowledge(directory, data);
        }
    }

    fn finish_command(&mut self, task_id: &TaskId) -> Result<(), Violation> {
        let process = &self.processes[task_id];
        let Some((command, since)) = &process.command else { return Ok(()) };
        let (number, since) = (command.number, *since);
        let is_done = process.result.as_ref().is_some_and(|it| it.number == number);
        if is_done || self.random.random_ratio(2, 3) {
            return Ok(());
        }
        let subject = || command.environment["HOLDFAST_MEMBER_INDEX"].parse::<u64>().unwrap();
        let mut error = None;
        match command.script.as_str() {
            "join" | "leave" if !self.works() || !self.votes(process) => {
                if self.now < since + command.timeout {
                    return Ok(());
                }
                error = Some("no quorum".to_owned());
                self.events.push("commands without a quorum");
            }
            "join" => {
                self.members.entry(subject()).or_insert(Entry::Learner);
                self.events.push("joins");
            }
            "leave" => self.leave(subject(), since)?,
            _ => self.events.push("withdrawn commands"),
        }
        self.processes.get_mut(task_id).unwrap().result = Some(CommandResult { number, error });
        Ok(())
    }

    /// Describes the members for the trace.
    fn describe(&self) -> String {
        let members = self.members.iter().map(|(index, entry)| {
            match (entry, self.voting().find(|it| it.index == *index)) {
                (Entry::Voter(_), Some(it)) => format!("{index} on a{}", it.directory.0),
                (Entry::Voter(_), None) => format!("{index} down"),
                (other, _) => format!("{index} {other:?}"),
            }
        });
        format!("the members are {}", members.collect::<Vec<_>>().join(", "))
    }
}
