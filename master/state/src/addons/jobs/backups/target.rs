//! Chooses the agent for the new volumes of an instance, and lists what it needs there.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent_protocol::backup::{Method, NamedVolumes, RestoreCommand, WorkKind};
use agent_protocol::usage::size_bytes;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::value::{Range, Scalar, Value};
use resources::types::id::AgentId;

use super::start::Draft;
use super::{Backup, Job, JobKind};
use crate::Agent;
use crate::addons::jobs::target::{Owners, Target};
use crate::addons::services::Service;
use crate::addons::services::borrowed::is_borrowed;
use crate::addons::services::definition::secret_of_instance;
use crate::addons::services::definition::{Content, Definition, Volume};
use crate::addons::services::holdings::{Holdings, Owner, Part, Site, owner};
use crate::command::backup::JobError;
use crate::command::{Code, Effect, level};
use crate::placement::choice::Chooser;
use crate::placement::disks::{DiskPicker, Disks, Fit};
use crate::placement::room::{Room, Want};
use crate::reservations::ownership::locks;
use crate::reservations::safeguards::volume_name;

/// The new volumes that a job should fill.
pub(super) struct Filling<'a> {
    pub(super) kind: JobKind,
    pub(super) service: &'a Service,
    pub(super) index: u32,
    /// The data; `None` for an upload.
    pub(super) backup: Option<&'a Arc<Backup>>,
    /// The names of the uploaded volumes.
    pub(super) only: Option<&'a BTreeSet<String>>,
    /// The instance's current site.
    pub(super) home: Option<Site>,
}

/// Returns the ids of an instance's volumes by their names. A later one replaces an earlier one.
pub(super) fn named<'a>(resources: impl IntoIterator<Item = &'a Resource>) -> NamedVolumes {
    let volumes = resources.into_iter().filter_map(|volume| {
        let Part::Volume(name) = owner(volume)?.part else { return None };
        Some((name, volume.volume_id()?.clone()))
    });
    volumes.collect()
}

impl Filling<'_> {
    fn definition(&self) -> &Definition {
        self.service.target(self.index).1
    }

    fn is_home(&self, agent: &Agent) -> bool {
        self.home.as_ref().is_some_and(|site| site.agent_id == agent.id)
    }

    /// Returns the size of a borrowed volume, whose data may exceed the size in the definition.
    fn borrowed_size(&self, name: &str) -> Scalar {
        let part = Part::Volume(name.to_owned());
        let mut parts = self.home.iter().flat_map(|site| &site.parts);
        let found = parts.find(|(own, it)| *own == part && is_borrowed(it));
        found.map(|(_, it)| it.value.quantity()).unwrap_or_default()
    }

    /// Returns the resources other than volumes that the instance needs on a new agent, each with
    /// whether it is required. The scheduler picks another port if the old one is taken.
    fn plain_needs(&self) -> Vec<(Part, Resource, bool)> {
        let definition = self.definition();
        let amounts = definition.total_resources().into_iter().map(|(name, amount)| {
            (Part::Amounts, Resource::plain(name.as_str(), Value::Scalar(amount)), true)
        });
        let ports = definition.ports.iter().filter_map(|name| {
            let part = Part::Port(name.clone());
            if let Some(port) = definition.fixed_ports.get(name).copied().map(u64::from) {
                let value = Value::Ranges(vec![Range { begin: port, end: port }].into());
                return Some((part, Resource::plain("ports", value), true));
            }
            let (_, old) = self.home.as_ref()?.parts.iter().find(|(own, _)| *own == part)?;
            Some((part, old.to_unreserved(), false))
        });
        amounts.chain(ports).filter(|(_, resource, _)| !resource.value.is_empty()).collect()
    }

    fn reserved(&self, part: Part, resource: &Resource) -> Resource {
        let owner = Owner { service: self.service.name(), index: self.index, part };
        let reservation =
            owner.reservation(&self.definition().role, self.service.principal.as_ref());
        resource.clone().push_reservation(reservation)
    }

    /// Returns the reservations to make apart from volumes.
    pub(super) fn place_plain(
        &self,
        free: &mut Room,
        agent: &Agent,
    ) -> Result<Vec<Resource>, JobError> {
        let (service, index, mut placed) = (self.service, self.index, Vec::new());
        // A lock on amounts would also cover those that the instance has here already.
        let mut own = agent.total.iter().filter_map(owner);
        let is_here = own.any(|it| {
            (it.service, it.index) == (service.name(), index) && !matches!(it.part, Part::Volume(_))
        });
        for (part, resource, is_required) in self.plain_needs().into_iter().filter(|_| !is_here) {
            if free.take(&resource).is_some() {
                placed.push(self.reserved(part, &resource));
            } else if is_required {
                return Err(JobError::NoRoom(agent.id.clone(), Box::new(resource)));
            }
        }
        Ok(placed)
    }

    /// Returns the reservations and volumes to make from an agent's unreserved resources.
    fn place(
        &self,
        mut free: Room,
        picker: &mut DiskPicker,
        agent: &Agent,
    ) -> Result<Vec<Resource>, JobError> {
        let (service, index, definition) = (self.service, self.index, self.definition());
        let mut placed = self.place_plain(&mut free, agent)?;
        let mut volumes: Vec<&Volume> = definition.volumes.iter().collect();
        volumes.sort_by_key(|volume| volume.placement_rank());
        for volume in volumes {
            if self.only.is_some_and(|only| !only.contains(&volume.name)) {
                if self.kind == JobKind::Restore && self.is_home(agent) {
                    continue;
                }
                return Err(JobError::IncompleteUpload(volume.name.clone()));
            }
            // A lost instance gets no turn in the update that makes room for its backup.
            let latest = service.definition.volume(&volume.name).unwrap_or(volume);
            let size = volume.size.max(latest.size).max(self.borrowed_size(&volume.name));
            let volume = Volume { size, ..latest.clone() };
            let id = definition.new_volume_id(service, index, agent, &volume);
            let (disk, id) =
                free.take_with(Want::Disk(&volume), picker).zip(id).ok_or_else(|| {
                    let needed = Resource::plain("disk", Value::Scalar(volume.size));
                    JobError::NoRoom(agent.id.clone(), Box::new(needed))
                })?;
            let disk = self.reserved(Part::Volume(volume.name.clone()), &disk);
            placed.push(volume.created_from(&disk, id, service));
        }
        Ok(placed)
    }

    /// Returns the agent's work.
    fn work(&self, backup: &Backup, volumes: NamedVolumes) -> Result<WorkKind, JobError> {
        let snapshot = backup.snapshot.id.clone();
        if backup.snapshot.method != Method::Command {
            return Ok(WorkKind::Restore { snapshot, volumes, command: None });
        }
        let (definition, policy) = (self.definition(), self.service.definition.backup.as_ref());
        let script = policy.and_then(|it| it.restore_command.clone());
        let variables = |value: fn(&Content) -> Option<&str>| -> BTreeMap<String, String> {
            let all = definition.env.iter();
            all.filter_map(|(name, it)| Some((name.clone(), value(it)?.to_owned()))).collect()
        };
        let mut environment = variables(Content::plain);
        environment.extend([
            ("HOLDFAST_SERVICE".to_owned(), definition.name.clone()),
            ("HOLDFAST_INSTANCE".to_owned(), definition.instance_name(self.index)),
            ("HOLDFAST_INDEX".to_owned(), self.index.to_string()),
        ]);
        let mut secrets: BTreeMap<String, String> = variables(Content::secret);
        secrets.values_mut().for_each(|name| *name = secret_of_instance(name, self.index));
        let command = RestoreCommand {
            script: script.ok_or(JobError::NoRestoreCommand(backup.id))?,
            user: definition.user.clone(),
            image: definition.image.clone(),
            environment,
            secrets,
            paths: definition.volumes.iter().map(|it| (it.name.clone(), it.path.clone())).collect(),
        };
        Ok(WorkKind::Restore { snapshot, volumes, command: Some(command) })
    }
}

impl<'a> Draft<'a> {
    /// Returns the job for a filling, after ordering and locking its resources.
    pub(super) fn prepare(
        &mut self,
        filling: &Filling<'_>,
        wanted: Option<&AgentId>,
    ) -> Result<Job, JobError> {
        let Filling { kind, service, index, backup, only, .. } = *filling;
        let definition = filling.definition();
        // After the renaming of a volume, the instance would start without its data.
        let mut names = only.or(backup.map(|it| &it.volumes)).into_iter().flatten();
        if let Some(name) = names.find(|name| definition.volume(name).is_none()) {
            return Err(JobError::UnknownVolume(name.clone()));
        }
        let (agent, placed) = self.choose_target(filling, wanted)?;
        let mut job = self.job(kind, index, agent)?;
        (job.service, job.volumes) = (definition.name.clone(), named(&placed));
        if job.volumes.is_empty() {
            return Err(JobError::NoVolumes(job.instance()));
        }
        if let Some(backup) = backup {
            job.backup = Some(Arc::clone(backup));
            let volumes = job.restored().map(|(name, id)| (name.clone(), id.clone())).collect();
            job.assign(self.before.repository_of(backup), filling.work(backup, volumes)?);
        }
        // The other kinds release as much as they take.
        if kind == JobKind::Clone {
            let reserve = Operation::Reserve { resources: placed.clone(), source: Vec::new() };
            self.state.check_team_quota(service.principal.as_ref(), [&reserve])?;
        }
        let parts =
            Vec::from_iter(placed.into_iter().map(|resource| locks::Part { resource, depth: 0 }));
        let restored = job.restored().map(|(_, id)| id).collect();
        let owners = Owners::Framework(&service.framework_id);
        let new = Target { agent_id: &agent.id, parts: &parts, restored, owners };
        job.operation_ids = self.state.open_target(self.now, job.id, &new, &mut self.effects)?;
        self.continue_volumes(filling, &job, &agent.id);
        // The lost reservations still count, and must not keep the instance down.
        if kind != JobKind::Recover
            && let Some((role, name, consumed, limit)) =
                self.state.exceeded_quota(&job.role, &parts)
        {
            return Err(JobError::Quota(role, name, consumed, limit));
        }
        self.effects.push(Effect::CapacityChanged(agent.id.clone()));
        Ok(job)
    }

    /// Gives the new volumes of a job the uids of those that they replace, or of the lost ones.
    fn continue_volumes(&mut self, filling: &Filling<'_>, job: &Job, target: &AgentId) {
        for (name, id) in job.volumes.iter().filter(|_| job.kind != JobKind::Clone) {
            let new = (job.role.clone(), id.clone());
            let old = filling.home.as_ref().and_then(|site| {
                let own = filling.service.volumes(self.before, site);
                Some((&site.agent_id, volume_name(own.iter().find(|it| it.0 == name)?.1)?))
            });
            old.and_then(|(holder, old)| self.state.share_uid((holder, &old), (target, &new)))
                .or_else(|| self.state.continue_lost(target, &new));
        }
    }

    /// Returns the request's report of an agent's disks, with the volumes that its earlier jobs
    /// have placed there.
    fn disks(&self, agent: &Agent) -> Disks {
        let Some(mut disks) = self.request.disks.get(&agent.id).cloned() else {
            return Disks::default();
        };
        let before = self.before.agent(&agent.id);
        let is_new = |it: &&Resource| before.is_none_or(|old| old.volume_named_like(it).is_none());
        agent.total.volumes().filter(is_new).for_each(|it| disks.promise(it, size_bytes(it)));
        disks
    }

    /// Returns the wanted agent, or else the one whose disks fit best, and then the one with the
    /// most unreserved disk. An agent that has lost a disk of the instance, or could not read its
    /// backups, comes only before those on which a CREATE would fail.
    fn choose_target(
        &self,
        filling: &Filling<'_>,
        wanted: Option<&AgentId>,
    ) -> Result<(&'a Agent, Vec<Resource>), JobError> {
        let (state, service) = (&self.state, filling.service);
        let holdings = Holdings::of(state, service.name());
        let taken = state.taken_domains(service, &holdings, |other, _| other != filling.index);
        let chooser = Chooser { state, placement: &service.definition.placement, taken: &taken };
        let admits = |agent: &Agent| {
            self.check_usable(agent)?;
            agent.check_no_holds()?;
            let unsuitable = |code: Code| JobError::Unsuitable(agent.id.clone(), code.into());
            if !agent.activation.is_active() {
                return Err(unsuitable(Code::AgentInactive));
            }
            let home = filling.home.as_ref().filter(|_| filling.is_home(agent));
            let stays = home.is_some_and(|site| state.may_stay(service, site));
            let broken = chooser.check(agent).err().filter(|_| !stays);
            broken.map_or(Ok(()), |rule| Err(unsuitable(Code::BreaksPlacement(rule.into()))))
        };
        let mut candidates: Vec<&Agent> = match wanted {
            Some(id) => vec![state.known_agent(id)?],
            None => state.agents().filter(|agent| self.check_usable(agent).is_ok()).collect(),
        };
        let catalog = filling.backup.and_then(|it| state.catalog(&it.role, &it.service, it.index));
        let failed = catalog.map_or(&[][..], |it| &it.failed_readers);
        let doubt = |agent: &Agent| {
            (failed.iter().position(|it| *it == agent.checkpoint_id), filling.is_home(agent))
        };
        candidates.sort_by_cached_key(|agent| {
            let disks = agent.total.iter().filter(|it| it.name == "disk" && !it.is_reserved());
            let free = disks.map(|disk| disk.value.quantity()).max();
            (admits(agent).is_err(), doubt(agent), Reverse(free))
        });
        let (mut fitting, mut first_error) = (Vec::new(), None);
        for agent in candidates {
            let place =
                |picker: &mut DiskPicker| filling.place(Room::unreserved(agent), picker, agent);
            match admits(agent).and_then(|()| self.disks(agent).pick(place)) {
                Ok((placed, fit)) => {
                    fitting.push((agent, placed, fit));
                    if fit == Fit::default() || state.level < level::REAL_DISKS {
                        break;
                    }
                }
                Err(error) => _ = first_error.get_or_insert((agent, error)),
            }
        }
        let best =
            fitting.into_iter().min_by_key(|(agent, _, fit)| (fit.risk.fault, doubt(agent), *fit));
        if let Some((agent, placed, _)) = best {
            return Ok((self.before.known_agent(&agent.id)?, placed));
        }
        let (agent, error) = first_error.ok_or(JobError::NoAgent)?;
        let fits = |room| {
            admits(agent).is_ok() && filling.place(room, &mut DiskPicker::default(), agent).is_ok()
        };
        Err(state.room_in_trash(agent, &filling.definition().role, fits).unwrap_or(error))
    }
}
