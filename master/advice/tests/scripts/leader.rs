//! Gives the advice what a leader would know of a [`World`].

use std::sync::Arc;
use std::time::Duration;

use agent_protocol::transfer::Scheme;
use edge::auth::{Authorizer, Viewer};
use master_advice::{Adviser, Facts, Memories, report};
use master_leader::leader::types::event::{SessionView, SessionViews};
use master_leader::leader::types::view::{Leadership, MasterIdentity, View};
use master_leader::state::Moment;
use master_leader::state::command::{CommandKind, SourceAddr};
use master_leader::state::services::Service;
use master_services::status::status;
use resources::cluster::capability::Features;
use resources::types::id::{LogIndex, MasterId, Term};
use resources::types::time::Timestamp;
use schema::{Diagnostics, ServiceStatus};

use crate::world::{World, rig};

const AGENT_TIMEOUT: Duration = Duration::from_secs(1);

impl World {
    /// Returns the view at a time when all disconnected agents are lost, except the awaited ones.
    pub(crate) fn view(&self) -> View {
        let (mut state, mut sessions) = (self.state.clone(), SessionViews::default());
        let lost = self.disconnected.iter().filter(|id| !self.awaited.contains(id));
        let agents = lost.map(|id| (id.clone(), self.now)).collect();
        let moment = Moment { index: LogIndex(self.index + 1), clock: self.now, wall: self.now };
        state.apply(moment, &rig::command(CommandKind::MarkAway { agents, since: Vec::new() }));
        for id in state.agents().map(|it| &it.id) {
            sessions
                .registered
                .insert(id.clone(), self.confirmations.get(id).cloned().unwrap_or_default());
            if !self.disconnected.contains(id) {
                sessions.live.insert(id.clone(), session());
            }
        }
        let (now, term) = (self.now + AGENT_TIMEOUT, Term(1));
        let advertise = "m1:5050".to_owned();
        View {
            state: Arc::new(state.snapshot()),
            applied: moment.index,
            now,
            wall: now,
            agent_timeout: AGENT_TIMEOUT,
            contacts: sessions.contacts,
            term,
            sessions: sessions.live,
            registered: sessions.registered,
            usage: sessions.usage,
            are_deletions_paused: false,
            rivals: Vec::new(),
            identity: MasterIdentity {
                id: MasterId(1),
                advertise,
                started_at: Timestamp::default(),
            },
            elected_at: None,
            leadership: Leadership::Leading { term },
        }
    }

    pub(crate) fn with_facts<T>(&self, ask: impl FnOnce(&Facts<'_>) -> T) -> T {
        let authorizer = &Authorizer::default();
        ask(&Facts {
            view: &self.view(),
            authorizer,
            viewer: Viewer::new(authorizer, None),
            memories: Memories::default().insert("db".to_owned(), Arc::new(self.memory.clone())),
            returned: Default::default(),
            refusals: Arc::default(),
        })
    }

    pub(crate) fn report(&self) -> Diagnostics {
        self.with_facts(|facts| report::of_cluster(facts, &[]))
    }

    pub(crate) fn advise<T>(&self, ask: impl FnOnce(&Adviser<'_>, &Service) -> T) -> T {
        let service = self.state.service("db").unwrap();
        self.with_facts(|facts| ask(&Adviser::new(facts, [service]), service))
    }

    /// Returns the status of the service, with the steps after each reason.
    pub(crate) fn advised_status(&self) -> ServiceStatus {
        let mut report = self.read(|context, memory| status(context, memory, &[]).0);
        self.advise(|adviser, service| adviser.annotate(service, &mut report));
        report
    }

    pub(crate) fn advised_reason(&self, index: usize) -> String {
        self.advised_status().instances[index].reason.clone().unwrap()
    }
}

fn session() -> SessionView {
    SessionView {
        transfer_scheme: Some(Scheme::Http),
        features: Features::BUILT_IN,
        transfers: Vec::new(),
        backups: Vec::new(),
        clock_offset_ms: None,
        failed_creates: Vec::new(),
        connected_at: Timestamp::default(),
        address: SourceAddr("agent".into()),
    }
}
