//! Compares each pass with the index of sites, the agenda and a pass over the whole service.

use master_leader::state::services::Scope;
use master_leader::state::services::budget::Budget;
use master_leader::state::services::holdings::{Site, owner};
use master_services::agenda::Agenda;
use master_services::names::Names;
use master_services::status::ServiceCounts;

use super::*;

/// Compares the index with a scan of all resources, including the order of sites and parts.
pub(crate) fn check_index(state: &State) {
    let live = state.agents().flat_map(|agent| {
        let active = agent.total.iter().filter(|it| !agent.is_inactive_copy(it));
        active.map(|it| (&agent.id, &agent.checkpoint_id, it))
    });
    let gone = state
        .gone_agents()
        .flat_map(|gone| gone.resources.iter().map(|it| (&gone.agent_id, &gone.checkpoint_id, it)));
    let mut sites: Vec<Site> = Vec::new();
    for (agent_id, place, resource) in live.chain(gone) {
        let Some(owner) = owner(resource).filter(|it| it.service == "db") else { continue };
        let (index, role) = (owner.index, resource.reservation_role().unwrap().clone());
        let (agent_id, checkpoint_id) = (agent_id.clone(), place.clone());
        let parts = vec![(owner.part, resource.clone())];
        let is_same =
            |it: &&mut Site| (it.index, &it.agent_id, &it.role) == (index, &agent_id, &role);
        match sites.iter_mut().find(is_same) {
            Some(site) => site.parts.extend(parts),
            None => sites.push(Site { index, agent_id, checkpoint_id, role, parts }),
        }
    }
    sites.sort_by_key(|it| (it.index, it.agent_id.clone()));
    let mut indexed = Vec::from_iter(Holdings::of(state, "db").all_sites().cloned());
    // Borrowed volumes come from the record.
    indexed.retain_mut(|site| {
        let count = site.parts.len();
        site.parts.retain(|it| owner(&it.1).is_some());
        count == 0 || !site.parts.is_empty()
    });
    assert_eq!(indexed, sites);
    let holders = state.agents().filter(|agent| {
        agent.total.iter().filter_map(owner).any(|it| (it.service, it.index) == ("db", 0))
    });
    assert!(holders.map(|it| &it.id).eq(state.agents_of_instance("db", 0).map(|it| &it.id)));
    let volumes = state.agents().flat_map(|agent| agent.total.volumes());
    let volumes =
        volumes.filter(|it| owner(it).is_some_and(|it| (it.service, it.index) == ("db", 0)));
    assert!(volumes.eq(state.volumes_of_instance("db", 0).into_iter().map(|it| it.1)));
    for agent in state.agents() {
        let owners = agent.total.iter().filter_map(owner);
        let owners: BTreeSet<_> = owners.map(|it| (it.service.to_owned(), it.index)).collect();
        assert_eq!(state.instances_on(&agent.id), Vec::from_iter(owners));
    }
    let with_backups = state.services().filter(|it| it.definition.backup.is_some());
    assert!(with_backups.eq(state.services_with_backups()));
}

/// An agenda, with the sessions that it has last seen.
#[derive(Default)]
pub(crate) struct Wakeups {
    /// Whether the driver would have run the last pass.
    pub(crate) was_due: bool,
    pub(crate) agenda: Agenda,
    names: Names,
    sessions: BTreeSet<(AgentId, [bool; 3], String)>,
}

impl Wakeups {
    /// Checks that a pass which the driver would have skipped had no effect.
    pub(crate) fn check(&mut self, is_due: bool, plan: &Plan, [before, after]: [&Memory; 2]) {
        // A new leader, which has counted nothing yet, plans every service.
        self.was_due = is_due || before.counts == ServiceCounts::default();
        if self.was_due {
            after.next_pass.into_iter().for_each(|at| self.agenda.wake_at("db", at));
        } else {
            assert!(!plan.has_work(), "a wake-up was missed: {plan:?}");
            assert_eq!(format!("{before:?}"), format!("{after:?}"), "a wake-up was missed");
        }
    }
}

impl World {
    pub(crate) fn due(&mut self) -> BTreeSet<String> {
        let sessions = self.state.agents().map(|it| {
            let (is_away, is_old) =
                (self.disconnected.contains(&it.id), self.outdated.contains(&it.id));
            (
                it.id.clone(),
                [is_away, is_old, self.is_new_leader],
                format!("{:?}", self.confirmations.get(&it.id)),
            )
        });
        let seen = std::mem::replace(&mut self.wakeups.sessions, sessions.collect());
        let changed = seen.symmetric_difference(&self.wakeups.sessions).map(|(id, ..)| id);
        let due = self.wakeups.agenda.take_due(&self.state.snapshot(), changed, self.now).0;
        let scope = due.get("db").cloned().unwrap_or(Scope::NONE);
        self.memory.unsettled.include(scope.clone());
        if self.state.service("db").is_some() {
            let names = std::mem::take(&mut self.wakeups.names);
            self.wakeups.names = self.refreshed(names, scope);
            assert_eq!(self.wakeups.names.endpoints, self.names().endpoints);
        }
        due.into_keys().collect()
    }

    pub(crate) fn names(&self) -> Names {
        self.refreshed(Names::default(), Scope::All)
    }

    pub(crate) fn refreshed(&self, mut names: Names, scope: Scope) -> Names {
        self.read(|it, _| {
            let is_connected =
                |task: &master_leader::state::Task| (it.is_connected)(&task.agent_id);
            names.refresh(
                it.state,
                it.service,
                scope,
                &|task| it.is_confirmed(task),
                &is_connected,
            );
        });
        names
    }

    pub(crate) fn is_due(&mut self) -> bool {
        // Some tests plan repeatedly without advancing the clock.
        let is_polled =
            self.memory.next_pass == Some(self.now + master_services::agenda::POLL_INTERVAL);
        self.due().contains("db") || is_polled
    }
}

/// Returns a pass with the memory after it. Every test of the scheduler plans through this.
pub(crate) fn checked_plan(
    context: &Context<'_>,
    memory: &Memory,
    offers: &[Offer],
    number: u64,
) -> (Plan, Memory) {
    let Context { state, service, .. } = *context;
    assert_eq!(state.budget(service), Budget::new(state, service, &state.roster(service)));
    let (mut partial, mut full) = (memory.clone(), memory.clone());
    let planned = plan(context, &mut partial, offers, number);
    if state.sample(service, &memory.unsettled) != state.sample(service, &Scope::All) {
        full.unsettled = Scope::All;
        assert_eq!(planned, plan(context, &mut full, offers, number));
        assert_eq!(format!("{partial:?}"), format!("{full:?}"));
    }
    (planned, partial)
}
