//! Identifies the states from which the same steps have the same results. Times, uids and the ids
//! of jobs and backups count only by their order.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use master_leader::state::Agent;
use master_leader::state::reservations::safeguards::volume_name;
use resources::resource::Resource;

use crate::agents::id_of;
use crate::cluster::Cluster;
use crate::data::Place;

pub(crate) type Digest = u64;

/// Returns the position of a value among all that occur.
fn rank<T: Ord>(all: &BTreeSet<T>, value: &T) -> usize {
    all.range(..value).count()
}

fn sorted<'a>(resources: impl Iterator<Item = &'a Resource>) -> Vec<String> {
    let reserved = resources.filter(|it| it.is_dynamically_reserved());
    let mut all = Vec::from_iter(reserved.map(Resource::to_string));
    all.sort();
    all
}

impl Cluster {
    pub(crate) fn digest(&self) -> Digest {
        let (state, hasher) = (self.state(), &mut DefaultHasher::new());
        for agent in state.agents() {
            (agent.id.as_str(), self.is_connected(&agent.id), agent.pending.len()).hash(hasher);
            (sorted(agent.total.iter()), sorted(agent.withheld_by_jobs().iter())).hash(hasher);
            Vec::from_iter(agent.unavailable.iter().map(id_of)).hash(hasher);
            agent.used.is_empty().hash(hasher);
        }
        for gone in state.gone_agents() {
            let (all, kept) = (sorted(gone.resources.iter()), sorted(gone.kept_volumes()));
            (gone.agent_id.as_str(), all, kept).hash(hasher);
        }
        self.hash_copies(hasher);
        self.hash_service(hasher);
        self.hash_data(hasher);
        hasher.finish()
    }

    fn hash_copies(&self, hasher: &mut DefaultHasher) {
        let state = self.state();
        let mut copies = Vec::from_iter(self.copies());
        copies.sort_by_key(|(agent, it)| (agent.id.clone(), id_of(it)));
        let uids = copies.iter().map(|(agent, it)| agent.uid_of(it));
        // A uid says nothing about age, so it is named by the first copy that has it.
        let uids = Vec::from_iter(uids.chain(state.losses().map(|it| Some(it.uid))));
        Vec::from_iter(uids.iter().map(|uid| uids.iter().position(|it| it == uid))).hash(hasher);
        let jobs = BTreeSet::from_iter(copies.iter().map(|(agent, it)| agent.job_of(it)));
        for (agent, volume) in copies {
            let record = state.record_of(agent, volume);
            let age =
                record.copies.iter().position(|it| it.agent.id == agent.id && it.volume == volume);
            let job = agent.job_of(volume).map(|id| rank(&jobs, &Some(id)));
            (state.copy_state(agent, volume).name(), agent.awaits_import(volume)).hash(hasher);
            (age, job, record.saved_at.is_some(), self.deadline(agent, volume)).hash(hasher);
        }
        for loss in state.losses() {
            let cause = format!("{:?}", loss.cause);
            (id_of(&loss.volume), loss.agent_id.as_str(), cause, loss.saved_at.is_some())
                .hash(hasher);
        }
    }

    /// Returns whether a copy in the trash is due, is set aside, and would be destroyed if due.
    fn deadline(&self, agent: &Agent, volume: &Resource) -> Option<[bool; 3]> {
        let (state, name) = (self.state(), volume_name(volume)?);
        let (_, until) = agent.trash().find(|it| *it.0 == name)?;
        let is_spare = state.may_empty_trash(agent, &name, |_| true);
        Some([until <= self.world.now, state.copy_of(agent, volume).is_set_aside, is_spare])
    }

    fn hash_service(&self, hasher: &mut DefaultHasher) {
        let state = self.state();
        let Some(service) = state.service("db") else { return };
        let start = (service.start_reason(0), service.data_state(0));
        let replaced = Vec::from_iter(service.replaced.iter().map(|it| &it.volumes));
        let record = (&service.abandoned, &service.discarded, &service.borrowed, replaced, start);
        (format!("{record:?}"), service.never_ready.len(), state.running_jobs().count())
            .hash(hasher);
        for backup in state.catalogs().flat_map(|it| it.backups()) {
            (backup.abandoned_by.is_some(), backup.proof.is_some()).hash(hasher);
        }
    }

    fn hash_data(&self, hasher: &mut DefaultHasher) {
        let data = &self.data;
        let backups = self.state().catalogs().flat_map(|it| it.backups());
        let backups = Vec::from_iter(backups.map(|it| &it.snapshot.id));
        let rename = |place: &Place| match place {
            Place::Snapshot(id) => {
                Place::Snapshot(format!("{:?}", backups.iter().position(|it| *it == id)))
            }
            Place::Disk(_) | Place::Archive => place.clone(),
        };
        let writes = data.writes.iter().map(|it| {
            (it.volume, it.is_given_up, BTreeSet::from_iter(it.holders.iter().map(rename)))
        });
        BTreeSet::from_iter(writes).hash(hasher);
        (&data.given_up, &data.may_go_back, &data.may_be_empty, &self.undeclared).hash(hasher);
        self.machines.iter().for_each(|it| it.missing.hash(hasher));
    }
}
