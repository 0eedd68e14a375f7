//! Interrupts every kind of job at each change. A volume holds a counter, which each task
//! must find as the last task left it, or as the job's source has it once the job has switched.

use std::collections::BTreeMap;

use agent_protocol::backup::{BackupReport, BackupWork, WorkKind, WorkStatus};
use agent_protocol::copy::{Contents, Fill};
use agent_protocol::transfer::{JobId, Scheme, Transfer, TransferReport, TransferStatus};
use master_leader::jobs::backups::Coordinator;
use master_leader::jobs::{Connection, Mover, Output};
use master_leader::state::Agent;
use master_leader::state::command::backup::{BackupCommand, DataSource, JobAction, RestoreRequest};
use master_leader::state::command::moves::MoveCommand;
use master_leader::state::command::restore::RestoreCommand;
use master_leader::state::reservations::volumes::CopyState;
use resources::types::id::VolumeId;

use super::recoveries::current;
use super::world::backups::{KEEP_RETURNED, NEWEST, RECOVER, RESTORE};
use super::*;

/// The data in the backup, the upload, or the volume from before a recovery.
const SOURCE: u32 = 1_000;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Move,
    Restore,
    RestoreElsewhere,
    Upload,
    Recover,
    KeepReturned,
    Clone,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    Cancel,
    Failover,
    AgentsRestart,
    /// The masters are lost at this step, and their snapshot is older than the job.
    RestoreEarlier,
    /// The masters are lost at this step, right after their snapshot.
    RestoreSame,
    /// The snapshot is of this step, and the masters are lost after the job.
    RestoreLater,
}

type Place = (AgentId, VolumeId);

fn place(agent: &Agent, volume: &Resource) -> Place {
    (agent.id.clone(), volume.volume_id().unwrap().clone())
}

impl World {
    pub(super) fn request_move(&mut self, to: u32) -> Result<(), String> {
        let (subject, source) = self.state.locate_instance("db-0").unwrap();
        let request = json!({
            "subject": subject, "source": source, "target": agent(to), "secret": "",
            "grace": Duration::from_secs(1), "scheme": Scheme::Http,
        });
        let request = serde_json::from_value(request).unwrap();
        self.try_apply(CommandKind::Move(MoveCommand::Start(request)))
    }

    fn copies_in(&self, wanted: CopyState) -> Vec<Place> {
        let all =
            self.state.agents().flat_map(|it| it.total.volumes().map(move |volume| (it, volume)));
        all.filter(|(it, volume)| self.state.copy_state(it, volume) == wanted)
            .map(|(it, volume)| place(it, volume))
            .collect()
    }
}

/// Returns the cluster just before a job.
fn prepared(kind: Kind) -> World {
    let mut world = current();
    if kind == Kind::KeepReturned {
        world.recover_and_return();
    } else if kind == Kind::Clone {
        world.request(ServiceAction::Delete { deletes_volumes: true }).unwrap();
        world.settle();
    }
    world
}

struct Run {
    world: World,
    kind: Kind,
    id: JobId,
    steps: usize,
    leader: (Mover, Coordinator),
    transfers: BTreeMap<AgentId, Vec<Transfer>>,
    work: BTreeMap<AgentId, Vec<std::sync::Arc<BackupWork>>>,
    /// The passes that the agents have completed since their start.
    done: BTreeSet<(u64, u32)>,
    /// Proposals that have yet to be committed.
    proposed: Vec<CommandKind>,
    /// The complete copies.
    disks: BTreeMap<Place, u32>,
    expected: u32,
    has_switched: bool,
}

impl Run {
    fn start(kind: Kind, base: &World) -> Self {
        let mut world = World::new(&[]);
        (world.state, world.index, world.now) = (base.state.clone(), base.index, base.now);
        let old =
            [(CopyState::Current, 0), (CopyState::Trashed, 0), (CopyState::Superseded, SOURCE)];
        let old =
            old.map(|(state, data)| base.copies_in(state).into_iter().map(move |it| (it, data)));
        world.disconnected.extend((kind == Kind::Recover).then(|| agent(0)));
        let (target, source) = (Some(agent(1)), DataSource::Upload(["data".to_owned()].into()));
        let started = match kind {
            Kind::Move => world.request_move(1),
            Kind::Restore => world.start_job(RESTORE),
            Kind::RestoreElsewhere => {
                world.start_job(JobAction::Restore(RestoreRequest { target, ..NEWEST }))
            }
            Kind::Upload => {
                world.start_job(JobAction::Restore(RestoreRequest { source, ..NEWEST }))
            }
            Kind::Recover => world.start_job(RECOVER),
            Kind::KeepReturned => world.start_job(KEEP_RETURNED),
            Kind::Clone => world.start_job(world.clone_as("db")),
        };
        started.unwrap();
        let id = JobId(base.state.jobs().count() as u64 + 1);
        let (steps, leader, transfers, work, done, proposed, has_switched) = Default::default();
        let disks = old.into_iter().flatten().collect();
        let expected = if kind == Kind::Clone { SOURCE } else { 0 };
        Self {
            world,
            kind,
            id,
            steps,
            leader,
            transfers,
            work,
            done,
            proposed,
            disks,
            expected,
            has_switched,
        }
    }

    fn phase(&self) -> &'static str {
        let state = &self.world.state;
        let moving = state.find_move(self.id).map(|job| job.phase.name());
        moving.or(state.find_job(self.id).map(|job| job.phase.name())).unwrap_or("LOST")
    }

    /// Lets the leader, the agents or the scheduler take its turn.
    fn step(&mut self) {
        match self.steps % 3 {
            0 => self.lead(),
            1 => self.fill(),
            _ => self.world.run_passes(1),
        }
        self.steps += 1;
        if self.phase() == "FINISHED"
            && !std::mem::replace(&mut self.has_switched, true)
            && self.kind != Kind::Move
        {
            self.expected = SOURCE;
        }
        let world = &self.world;
        for agent in world.state.agents().filter(|it| !world.disconnected.contains(&it.id)) {
            let existing = Vec::from_iter(agent.confirmed().volumes().map(|it| place(agent, it)));
            self.disks.retain(|it, _| it.0 != agent.id || existing.contains(it));
            for used in agent.used.volumes().map(|it| place(agent, it)) {
                let found = self.disks.insert(used, self.expected + 1);
                assert_eq!(found, Some(self.expected), "a task on {} has other data", agent.id);
                self.expected += 1;
            }
        }
    }

    fn run(&mut self, steps: usize) {
        (0..steps).for_each(|_| self.step());
    }

    fn lead(&mut self) {
        self.proposed.drain(..).for_each(|command| self.world.apply(command));
        let World { state, now, disconnected, .. } = &self.world;
        let connection = |id: &AgentId| {
            if disconnected.contains(id) { Connection::None } else { Connection::Ready }
        };
        for output in self.leader.0.tick(state, connection, *now) {
            match output {
                Output::Propose(command) => self.proposed.push(CommandKind::Move(command)),
                Output::Send(id, all) => _ = self.transfers.insert(id, all),
            }
        }
        let sessions = |id: &AgentId| (!disconnected.contains(id)).then_some(Features::BACKUPS);
        for output in self.leader.1.tick(state, &sessions, *now) {
            match output {
                Output::Propose(command) => self.proposed.push(CommandKind::Backup(command)),
                Output::Send(id, all) => _ = self.work.insert(id, all),
            }
        }
    }

    fn fill(&mut self) {
        let (state, now) = (&self.world.state, self.world.now);
        for Transfer { move_id, pass, is_final, volumes, .. } in
            self.transfers.get(&agent(1)).cloned().unwrap_or_default()
        {
            let volume = volumes[0].volume_id().unwrap();
            if self.done.insert((move_id.0, pass)) && is_final {
                self.disks
                    .insert((agent(1), volume.clone()), self.disks[&(agent(0), volume.clone())]);
            }
            let report = TransferReport { move_id, pass, bytes: 0, status: TransferStatus::Done };
            if let Some(Output::Propose(it)) = self.leader.0.report(state, &agent(1), &report, now)
            {
                self.proposed.push(CommandKind::Move(it));
            }
        }
        for (id, work) in self.work.iter().flat_map(|(id, all)| all.iter().map(move |it| (id, it)))
        {
            let WorkKind::Restore { volumes, .. } = &work.kind else { continue };
            let (job, pass, status) = (work.job, work.pass, WorkStatus::Done);
            if self.done.insert((job, pass)) {
                self.disks.insert((id.clone(), volumes["data"].clone()), SOURCE);
            }
            let report = BackupReport {
                job,
                pass,
                bytes: 0,
                total_bytes: 0,
                status,
                found_damage: false,
                is_queued: false,
            };
            if let Some(Output::Propose(it)) =
                self.leader.1.report(state, &|_| None, (id, &report), now)
            {
                self.proposed.push(CommandKind::Backup(it));
            }
        }
        if let Some(job) = state.find_job(self.id).filter(|_| self.phase() == "UPLOADING") {
            self.disks.insert((agent(0), job.volumes["data"].clone()), SOURCE);
            self.world.apply(CommandKind::Backup(BackupCommand::Uploaded(self.id)));
        }
    }

    /// Starts an agent's process again, with what it has on its disk.
    fn register(&mut self, lost: &State, number: u32) {
        let (real, is_restored) =
            (lost.agent(&agent(number)).unwrap(), self.world.state.is_restore_open());
        self.world.register_with(lost, number, !is_restored, |it| {
            (it.boot_counter, it.info.port) = (real.boot_counter + 1, real.info.port);
            for (copy, volume) in it.copies.iter_mut().zip(real.confirmed().volumes()) {
                copy.stamp.contents = match self.kind {
                    _ if self.disks.contains_key(&place(real, volume)) => Contents::Complete,
                    Kind::Move => Contents::Filling(Fill::Transfer),
                    _ if is_restored => Contents::Abandoned,
                    _ => Contents::Filling(Fill::Restore),
                };
                it.unavailable
                    .extend((copy.stamp.contents == Contents::Abandoned).then(|| volume.clone()));
            }
        });
        self.leader.0.session_changed(&real.id);
        self.leader.1.session_changed(&real.id);
        (self.transfers, self.work, self.done) = Default::default();
    }

    fn fail_over(&mut self) {
        self.world.state = codec::from_chunks(codec::chunks(&self.world.state.snapshot())).unwrap();
        (self.world.memory, self.leader, self.proposed) = Default::default();
    }

    /// Follows the runbook. If the masters ask, it keeps the copy that the lost ones used.
    fn restore_masters(&mut self, snapshot: State) {
        let current = self.world.copies_in(CopyState::Current).pop();
        let lost = self.world.restore(snapshot);
        self.fail_over();
        // The ids of lost jobs are issued again.
        (self.world.fails_over, self.has_switched) = (false, true);
        (0..3).for_each(|number| self.register(&lost, number));
        (0..3).for_each(|number| self.world.reconcile(number));
        // This switch sends no order, so it is lost with the masters until a task has started.
        if let [kept] = &self.world.copies_in(CopyState::Current)[..]
            && (self.kind, self.expected) == (Kind::KeepReturned, SOURCE)
            && !self.world.copies_in(CopyState::Superseded).is_empty()
        {
            self.expected = self.disks[kept];
        }
        // Nothing may start on a wrong copy while the operator thinks.
        self.run(6);
        let filled = self.disks.iter().find(|(_, data)| **data == SOURCE).map(|(it, _)| it.clone());
        if let Some((agent_id, id)) = current.or(filled)
            && !self.world.state.restore_conflicts().is_empty()
        {
            let volume = (Role::parse("data").unwrap(), id);
            self.world.apply(CommandKind::Restore(RestoreCommand::Keep { agent_id, volume }));
        }
        self.world.finish(self.kind == Kind::Clone).unwrap();
    }

    fn inject(&mut self, fault: Fault, earlier: State) {
        let (now, id) = (self.world.state.clone(), self.id);
        match fault {
            Fault::Cancel if self.kind == Kind::Move => {
                self.world.apply(CommandKind::Move(MoveCommand::Cancel(id)))
            }
            Fault::Cancel => self.world.apply(CommandKind::Backup(BackupCommand::Cancel(id))),
            Fault::Failover => self.fail_over(),
            Fault::AgentsRestart => {
                // The new process repeats its pass, while the old one's report may still commit.
                if matches!(self.phase(), "RUNNING" | "SYNCING") {
                    let filling = self.world.copies_in(CopyState::Filling);
                    self.disks.retain(|it, _| !filling.contains(it));
                }
                let first = u32::from(self.kind == Kind::Recover);
                (first..3).for_each(|number| self.register(&now, number));
            }
            Fault::RestoreEarlier => self.restore_masters(earlier),
            Fault::RestoreSame => self.restore_masters(now),
            Fault::RestoreLater => {
                self.run_job();
                self.run(6);
                self.restore_masters(now);
            }
        }
    }

    /// Runs until no job can switch, and returns the phase and the agents' progress at each step.
    fn run_job(&mut self) -> Vec<(&'static str, usize)> {
        let is_busy = |it: &State| {
            it.running_moves().count() > 0 || it.running_jobs().any(|job| job.kind.switches())
        };
        let mut phases = Vec::new();
        while is_busy(&self.world.state) {
            assert!(phases.len() < 100, "the job stays {}", self.phase());
            let busy = self.world.state.agents().map(|it| it.pending.len() + it.tasks.len());
            phases.push((self.phase(), self.done.len() + busy.sum::<usize>()));
            self.step();
        }
        phases
    }

    /// Does what is left to an operator, empties the trash, and checks what remains.
    fn check_end(&mut self) {
        self.world.disconnected.clear();
        self.world.obey();
        if !self.world.copies_in(CopyState::Superseded).is_empty() {
            self.world.start_job(JobAction::KeepRecovered(0)).unwrap();
        }
        if self.kind == Kind::Clone && self.world.copies_in(CopyState::Current).is_empty() {
            let source = DataSource::Backup(JobId(1));
            self.world.start_job(JobAction::Restore(RestoreRequest { source, ..NEWEST })).unwrap();
            self.run_job();
        }
        for _ in 0..2 {
            self.world.pass_minutes(25 * 60);
            self.world.reclaim();
            self.run(9);
        }
        let [(home, id)] = &self.world.copies_in(CopyState::Current)[..] else {
            panic!("not one current copy: {}", self.world.status())
        };
        for (it, number) in self.world.state.agents().zip(0..) {
            let own = (it.id == *home).then(|| format!("data/cpus:1 data/{id}:64 data/ports:1"));
            assert_eq!(self.world.reserved(number), own.unwrap_or_default());
            assert_eq!(
                it.used.volumes().count(),
                usize::from(it.id == *home),
                "{}",
                self.world.status()
            );
            assert!(
                it.withheld().is_empty() && it.total.iter().all(|one| it.job_of(one).is_none())
            );
        }
    }
}

#[test]
fn every_job_leaves_one_copy_with_the_right_data_after_any_fault_in_any_phase() {
    use Fault::{AgentsRestart, Cancel, Failover, RestoreEarlier, RestoreLater, RestoreSame};
    let mut failed = Vec::new();
    for (kind, expected) in [
        (Kind::Move, "PREPARING COPYING STOPPING SYNCING"),
        (Kind::Restore, "PREPARING RUNNING STOPPING"),
        (Kind::RestoreElsewhere, "PREPARING RUNNING STOPPING"),
        (Kind::Upload, "PREPARING UPLOADING STOPPING"),
        (Kind::Recover, "PREPARING RUNNING"),
        (Kind::KeepReturned, "STOPPING"),
        (Kind::Clone, "PREPARING RUNNING"),
    ] {
        let base = prepared(kind);
        let trace = Run::start(kind, &base).run_job();
        let (steps, mut phases) = (trace.len(), Vec::from_iter(trace.iter().map(|it| it.0)));
        phases.dedup();
        assert_eq!(phases.join(" "), expected, "{kind:?}");
        let faults = [Cancel, Failover, AgentsRestart, RestoreEarlier, RestoreSame, RestoreLater];
        let changes = (0..=steps).filter(|at| *at == 0 || trace.get(*at) != trace.get(at - 1));
        for (step, fault) in changes.flat_map(|step| faults.map(|fault| (step, fault))) {
            let case = std::panic::AssertUnwindSafe(|| {
                let mut run = Run::start(kind, &base);
                // A snapshot from before a clone would lack its service.
                let earlier = if kind == Kind::Clone { &run.world } else { &base }.state.clone();
                run.run(step);
                run.inject(fault, earlier);
                run.run_job();
                match fault {
                    Cancel if step < steps => assert_eq!(run.phase(), "CANCELLED"),
                    Cancel | Failover | AgentsRestart => assert_eq!(run.phase(), "FINISHED"),
                    RestoreEarlier | RestoreSame | RestoreLater => {}
                }
                run.check_end();
            });
            if std::panic::catch_unwind(case).is_err() {
                failed.push(format!("{kind:?}: {fault:?} after step {step} of {steps}"));
            }
        }
    }
    assert!(failed.is_empty(), "{failed:#?}");
}
