//! The jobs of operators and owners: files, the framework's operations, moves and backups.

use std::collections::BTreeSet;
use std::time::Duration;

use agent_protocol::backup::{BackupReport, BackupWork, WorkKind, WorkStatus};
use agent_protocol::copy::{CopyReport, CopyStamp};
use agent_protocol::transfer::Scheme;
use master_leader::jobs::backups::{Coordinator, Output};
use master_leader::state::command::backup::{BackupCommand, JobAction, JobRequest, Unusable};
use master_leader::state::command::moves::{MoveCommand, MoveSubject};
use master_leader::state::command::service::ServiceAction;
use master_leader::state::command::{CommandKind, VolumeCommand};
use master_leader::state::desired::{self, Catalog};
use master_leader::state::jobs::Phase;
use master_leader::state::operations::transactions::Member;
use resources::operation::Operation;
use resources::resource::{
    Disk, Label, Persistence, Reservation, ReservationKind, Resource, VolumeMode, VolumeMount,
};
use resources::types::id::{AgentId, Principal};
use serde_json::{Value, json};

use crate::agents::{directory, id_of, number};
use crate::cluster::{Cluster, Owner, free, role};
use crate::data::{Directory, Place, Volume};
use crate::world::backups::{RESTORE, policy, snapshot, succeed};
use crate::world::{agent, file, plain};

/// The time that an old copy stays in the trash.
pub(crate) const GRACE: Duration = Duration::from_secs(24 * 3_600);

fn declared(volume: Volume) -> Value {
    json!({"id": volume.id(), "size": "64MiB", "path": volume.id()})
}

fn named_reservation(volumes: &[Value]) -> Value {
    json!({"name": "r", "role": "data", "resources": {"mem": "8MiB"}, "volumes": volumes})
}

fn of_framework(amount: &str) -> Resource {
    plain(amount).remove(0).push_reservation(Reservation {
        kind: ReservationKind::Dynamic,
        role: role(),
        principal: Some(Principal::new("f")),
        labels: vec![Label { key: "app".into(), value: Some("a".into()) }].into(),
    })
}

impl Cluster {
    pub(crate) fn deploy(&mut self) {
        match self.owner {
            Owner::File | Owner::Borrower => self.apply_file().unwrap(),
            Owner::Service => {}
            Owner::Framework => {
                let info = json!({
                    "name": "f", "user": "u", "roles": ["data"], "capabilities": [],
                    "principal": "f", "checkpoint": true, "failover_timeout": GRACE * 100,
                });
                let subscription = serde_json::from_value(json!({"info": info})).unwrap();
                self.apply(CommandKind::Subscribe { framework_id: None, subscription });
                self.create_as_framework().unwrap();
            }
        }
        if self.owner.is_service() {
            self.obey();
            self.apply_service().unwrap();
        }
        self.settle();
    }

    pub(crate) fn apply_file(&mut self) -> Result<(), String> {
        let listed = Volume::BOTH.into_iter().filter(|it| !self.undeclared.contains(it));
        self.declare(&named_reservation(&Vec::from_iter(listed.map(declared))))
    }

    fn declare(&mut self, reservation: &Value) -> Result<(), String> {
        let text = json!({"reservations": [reservation]}).to_string();
        let items = master_services::file::desired::parse(&text).unwrap();
        let context = desired::Context {
            principal: None,
            allows_data_loss: false,
            can_view: &|_| true,
            is_connected: &|id| self.is_connected(id),
            used_bytes: &|_, _| None,
            disks: &|_| Default::default(),
        };
        let plan = Catalog::default().plan(self.state(), &items, context);
        if let Some((item, refusal)) = plan.refusals.first() {
            return Err(format!("{item} {refusal}"));
        }
        let (plan, id) = (desired::Plan::join(plan.generation, &plan.items), self.world.fresh_id());
        if !plan.declaration.has_changes() {
            return Ok(());
        }
        let members = plan.operations.into_iter().enumerate().map(|(at, (agent_id, operation))| {
            Member { agent_id, operation_id: format!("{id}.{at}").parse().unwrap(), operation }
        });
        let (members, declaration) = (members.collect(), Box::new(plan.declaration));
        self.try_apply(CommandKind::Declare { transaction_id: id.into(), members, declaration })
    }

    pub(crate) fn apply_service(&mut self) -> Result<(), String> {
        let mut keys = policy(&json!({}));
        keys["ready"] = json!({"tcp": "main"});
        keys["volumes"] = json!([{"name": "a", "size": "64MiB"}, {"name": "b", "size": "64MiB"}]);
        let definition = Box::new(master_services::file::parse(&file(&keys)).unwrap());
        self.request(ServiceAction::Apply { definition, allows_data_loss: false, based_on: None })
    }

    /// Returns the volumes of which every copy was given up or is gone.
    fn absent_volumes(&self) -> BTreeSet<Volume> {
        let kept = self.kept_copies().map(|(_, it)| Volume::of(&id_of(it)));
        &BTreeSet::from(Volume::BOTH) - &kept.collect()
    }

    /// Returns the connected agents, first those that have a current part of the reservation.
    fn homes(&self) -> Vec<AgentId> {
        let mut all = Vec::from_iter(self.connected());
        all.sort_by_key(|it| !free(it).iter().any(Resource::is_dynamically_reserved));
        all.into_iter().map(|it| it.id.clone()).collect()
    }

    /// Creates the volumes that the framework lacks. It thereby decides to start empty.
    pub(crate) fn create_as_framework(&mut self) -> Result<(), String> {
        let framework_id = self.state().frameworks().next().unwrap().id.clone();
        for volume in self.absent_volumes() {
            let (id, principal) = (volume.id().parse().unwrap(), Some(Principal::new("f")));
            let homes = self.homes().into_iter().map(|it| self.state().agent(&it).unwrap());
            let mut homes = homes.filter(|it| it.total.find_volume(&role(), &id).is_none());
            let Some(home) = homes.next() else { continue };
            let mut resources = vec![of_framework("mem:8"), of_framework("disk:64")];
            resources.retain(|it| !free(home).contains_one(it));
            let disk = Disk {
                persistence: Some(Persistence { id: id.clone(), principal }),
                volume: Some(VolumeMount {
                    container_path: volume.id().to_owned(),
                    mode: VolumeMode::Rw,
                }),
                ..Disk::default()
            };
            let volumes = vec![Resource { disk: Some(disk.into()), ..of_framework("disk:64") }];
            let reserve = Some(resources).filter(|it| !it.is_empty());
            let reserve = reserve.map(|resources| Operation::Reserve { resources, source: vec![] });
            let operations = reserve.into_iter().chain([Operation::Create { volumes }]).collect();
            self.accept((framework_id.clone(), home.id.clone()), operations, Vec::new());
            self.data.may_be_empty.insert(volume);
        }
        Ok(())
    }

    pub(crate) fn move_all(&mut self, target: u32) -> Result<(), String> {
        let found = if self.owner.is_service() {
            self.state().locate_instance("db-0")
        } else {
            let mut sources = self.kept_copies().filter(|it| it.0.id != agent(target));
            let source = sources.find(|it| self.is_readable(&directory(it.0, it.1)));
            source
                .map(|(on, it)| (MoveSubject::reservation(&on.id, &it.reservations), on.id.clone()))
        };
        let (subject, source) = found.ok_or("nothing can move")?;
        self.start_move(&subject, &source, target)
    }

    pub(crate) fn move_volume(&mut self, target: u32) -> Result<(), String> {
        let found = self.in_use().into_iter().find(|it| Volume::of(&it.1) == Volume::B);
        self.move_directory(found.ok_or("nothing can move")?, target)
    }

    pub(crate) fn move_directory(
        &mut self,
        (source, id): Directory,
        target: u32,
    ) -> Result<(), String> {
        self.start_move(&MoveSubject::Volume(role(), id.parse().unwrap()), &agent(source), target)
    }

    fn start_move(&mut self, subject: &MoveSubject, from: &AgentId, to: u32) -> Result<(), String> {
        let request = json!({
            "subject": subject, "source": from, "target": agent(to), "secret": "", "grace": GRACE,
            "scheme": Scheme::Http,
        });
        let request = serde_json::from_value(request).unwrap();
        self.try_apply(CommandKind::Move(MoveCommand::Start(request)))
    }

    pub(crate) fn advance_moves(&mut self) {
        let state = self.state().snapshot();
        for job in state.running_moves() {
            let is_copying = job.phase == Phase::Copying && job.copied_at.is_none();
            if state.can_advance(job) {
                self.apply(CommandKind::Move(MoveCommand::Advance(job.id)));
            } else if is_copying || job.phase == Phase::Syncing {
                let [source, target] =
                    [&job.source, &job.target].map(|it| state.agent_by_checkpoint(it).unwrap());
                for (old, new) in job.volumes.iter().zip(target.volumes_of_job(job.id)) {
                    let (from, to) = (directory(source, old), directory(target, &new));
                    self.data.copy(Volume::of(&from.1), &Place::Disk(from), &Place::Disk(to));
                }
                let (move_id, pass, boot_counter) = (job.id, job.pass, target.boot_counter);
                let copied = MoveCommand::Copied { move_id, pass, boot_counter, bytes: 0 };
                self.apply(CommandKind::Move(copied));
            }
        }
    }

    pub(crate) fn start_job(&mut self, action: JobAction) -> Result<(), String> {
        let away = self.world.disconnected.iter().map(|id| (id.clone(), Unusable::Disconnected));
        let (service, unusable) = ("db".to_owned(), away.collect());
        let request =
            JobRequest { service, role: role(), action, unusable, disks: Default::default() };
        self.try_apply(CommandKind::Backup(BackupCommand::Start(Box::new(request))))
    }

    pub(crate) fn advance_backups(&mut self) {
        if self.state().running_jobs().next().is_none() {
            return;
        }
        let (mut leader, sessions, now) =
            (Coordinator::default(), self.world.sessions(), self.world.now);
        for output in leader.tick(self.state(), &sessions, now) {
            let (id, all) = match output {
                Output::Send(id, all) => (id, all),
                Output::Propose(command) => {
                    self.apply(CommandKind::Backup(command));
                    continue;
                }
            };
            for work in all {
                let report = BackupReport {
                    job: work.job,
                    pass: work.pass,
                    bytes: 0,
                    total_bytes: 0,
                    status: self.work(number(&id), &work),
                    found_damage: false,
                    is_queued: false,
                };
                let output = leader.report(self.state(), &sessions, (&id, &report), now);
                if let Some(Output::Propose(command)) = output {
                    self.apply(CommandKind::Backup(command));
                }
            }
        }
    }

    fn work(&mut self, number: u32, work: &BackupWork) -> WorkStatus {
        let disk = |id: &str| Place::Disk((number, id.to_owned()));
        match &work.kind {
            WorkKind::Backup(capture) => {
                let stored = Place::Snapshot(snapshot(work.job).id);
                for id in capture.volumes.values().map(|it| it.as_str()) {
                    self.data.copy(Volume::of(id), &disk(id), &stored);
                }
            }
            WorkKind::Restore { snapshot, volumes, .. } => {
                for id in volumes.values().map(|it| it.as_str()) {
                    self.data.copy(Volume::of(id), &Place::Snapshot(snapshot.clone()), &disk(id));
                }
            }
            WorkKind::Forget { snapshots } => {
                for place in snapshots.iter().cloned().map(Place::Snapshot) {
                    Volume::BOTH.into_iter().for_each(|it| self.data.remove(it, &place));
                }
            }
            _ => {}
        }
        succeed(work)
    }

    /// Runs `holdfast backup create`, or `holdfast-volume-backup save`.
    pub(crate) fn back_up(&mut self) -> Result<(), String> {
        if self.owner.is_service() {
            return self.start_job(JobAction::Backup(0));
        }
        for (number, id) in self.in_use() {
            let (agent_id, volume) = (agent(number), (role(), id.parse().unwrap()));
            let uid = self.state().agent(&agent_id).unwrap().uid(&volume);
            self.data.copy(Volume::of(&id), &Place::Disk((number, id)), &Place::Archive);
            if let Some(uid) = uid {
                self.apply(CommandKind::Volume(VolumeCommand::NoteBackup {
                    agent_id,
                    volume,
                    uid,
                }));
            }
        }
        self.settle();
        Ok(())
    }

    fn restorable(&self) -> Vec<Volume> {
        self.absent_volumes().into_iter().filter(|it| self.data.has(*it, &Place::Archive)).collect()
    }

    pub(crate) fn can_restore(&self) -> bool {
        // The advice has the restore of an instance that is down.
        let has_backups = self.owner.is_service() && !self.world.listed().is_empty();
        has_backups && self.is_in_service() || !self.restorable().is_empty()
    }

    /// Runs `holdfast service restore`, or `holdfast-volume-backup restore` for each lost volume.
    pub(crate) fn restore(&mut self) -> Result<(), String> {
        if self.owner.is_service() {
            self.start_job(RESTORE)?;
            self.data.may_go_back.extend(Volume::BOTH);
            return Ok(());
        }
        self.restorable().into_iter().try_for_each(|it| self.restore_archive(it))
    }

    /// Declares a volume with `await_import` on the first agent that takes it, and fills it.
    pub(crate) fn restore_archive(&mut self, volume: Volume) -> Result<(), String> {
        if !self.data.has(volume, &Place::Archive) {
            return Err(format!("{} has no backup", volume.id()));
        }
        let mut awaited = declared(volume);
        awaited["await_import"] = json!(true);
        let mut reservation = named_reservation(&[awaited]);
        if self.owner == Owner::Framework {
            reservation.as_object_mut().unwrap().remove("name");
            (reservation["principal"], reservation["labels"]) = (json!("f"), json!({"app": "a"}));
        }
        let mut refusals = Vec::new();
        for id in self.homes() {
            let mut reservation = reservation.clone();
            reservation["agent"] = json!(id);
            // The script reserves no amounts that another agent still has.
            let is_amount = |it: &Resource| it.is_dynamically_reserved() && it.name != "disk";
            if self.state().agents().any(|it| it.id != id && free(it).iter().any(is_amount)) {
                reservation.as_object_mut().unwrap().remove("resources");
            }
            if let Err(refusal) = self.declare(&reservation) {
                refusals.push(refusal);
                continue;
            }
            self.obey();
            let known = self.state().agent(&id).unwrap();
            if known.awaiting_import().next().is_none() {
                return Err(format!("{} exists", volume.id()));
            }
            let stamp = CopyStamp { used_seq: known.next_seq, ..CopyStamp::default() };
            let (role, volume_id) = (role(), volume.id().parse().unwrap());
            let to = Place::Disk((number(&id), volume.id().to_owned()));
            self.data.copy(volume, &Place::Archive, &to);
            self.data.may_go_back.insert(volume);
            let report = CopyReport { role, volume_id, stamp, is_in_use: false };
            self.register(number(&id), vec![report]);
            return Ok(());
        }
        Err(refusals.join("; "))
    }
}
