//! Adapts the replicated state to the state machine interface of `raft`. One batch is one log
//! entry. The replica also keeps the event history.

use std::sync::Arc;

use agent_protocol::account::Accounts;
use raft::{Batch, Chunk, CorruptSnapshot, Machine, Section};
use resources::types::id::{LogIndex, Term};
use resources::types::shared_str::SharedStr;
use tokio::sync::watch;

use crate::history::History;
use crate::state::command::{Command, CommandKind, Effect, Response};
use crate::state::values::{DrillCommand, DrillStep};
use crate::state::{LEVEL, Moment, Rule, State, StateSnapshot, codec};

/// This master's copy of the state.
#[derive(Debug, Default)]
pub struct Replica {
    state: State,
    history: History,
    /// Publishes the ACLs to subscribers.
    acls: watch::Sender<Option<SharedStr>>,
    accounts: watch::Sender<Arc<Accounts>>,
    /// Notified when a membership change is accepted or completes.
    member_updates: watch::Sender<()>,
    /// Like the history, this is not part of the state.
    drill_fault: Option<(u32, Term)>,
}

impl Replica {
    /// Returns the state as of the last applied entry.
    #[must_use]
    pub const fn state(&self) -> &State {
        &self.state
    }

    /// Returns the recent events.
    #[must_use]
    pub const fn history(&self) -> &History {
        &self.history
    }

    /// Returns the drill and the term of the last fault that the log has admitted.
    pub(crate) const fn drill_fault(&self) -> Option<(u32, Term)> {
        self.drill_fault
    }

    /// Subscribes to the ACLs. The channel closes when a snapshot replaces this replica.
    #[must_use]
    pub fn acls(&self) -> watch::Receiver<Option<SharedStr>> {
        self.acls.subscribe()
    }

    /// Subscribes to the principals. Closes like [`Self::acls`].
    #[must_use]
    pub fn accounts(&self) -> watch::Receiver<Arc<Accounts>> {
        self.accounts.subscribe()
    }

    /// Subscribes to accepted and completed membership changes. Closes like [`Self::acls`].
    pub fn member_updates(&self) -> watch::Receiver<()> {
        self.member_updates.subscribe()
    }

    /// Returns a copy of the state marked as restored, for a cluster that restarts from a backup or
    /// a single survivor.
    #[must_use]
    pub fn restored(&self) -> State {
        let mut state = self.state.clone();
        state.mark_restored();
        state
    }
}

impl Machine for Replica {
    type Command = Command;
    type Response = Response;
    type Effect = Effect;
    type Snapshot = StateSnapshot;

    fn apply(
        &mut self,
        index: LogIndex,
        batch: &Batch<Command>,
        on_progress: impl Fn(),
    ) -> Vec<(Response, Vec<Effect>)> {
        let now = Moment { index, clock: batch.at, wall: batch.wall };
        let commands = batch.commands.iter();
        let outcomes = commands.map(|command| {
            let (response, effects) = self.state.apply(now, command);
            self.history.record(&self.state, now, &command.kind, &effects);
            if let CommandKind::Drill(DrillCommand { id, step }) = command.kind
                && let DrillStep::Transfer(term) | DrillStep::Isolate(term, _) = step
                && matches!(response, Response::Done)
            {
                self.drill_fault = Some((id, term));
            }
            on_progress();
            (response, effects)
        });
        let outcomes = outcomes.collect();
        self.history.finish_entry(&self.state, index);
        self.state.refresh_index();
        if batch.commands.iter().any(|command| sets_acls(&command.kind)) {
            self.acls.send_replace(self.state.acls().cloned());
        }
        if !Arc::ptr_eq(&self.accounts.borrow(), self.state.accounts()) {
            self.accounts.send_replace(Arc::clone(self.state.accounts()));
        }
        if batch.commands.iter().any(|command| is_membership_change(&command.kind)) {
            self.member_updates.send_replace(());
        }
        outcomes
    }

    const LEVEL: u32 = LEVEL;

    fn level(&self) -> u32 {
        self.state.level()
    }

    fn required_level(command: &Command) -> u32 {
        command.kind.required_level()
    }

    fn activated_level(command: &Command) -> Option<u32> {
        match &command.kind {
            CommandKind::RaiseLevel { level } => Some(*level),
            _ => None,
        }
    }

    fn snapshot(&self) -> StateSnapshot {
        self.state.snapshot()
    }

    fn chunks(snapshot: &StateSnapshot) -> impl Iterator<Item = Chunk> {
        codec::chunks(snapshot).map(Chunk)
    }

    fn sections(snapshot: &StateSnapshot) -> impl Iterator<Item = Section<'_>> {
        let sections = codec::sections(snapshot).into_iter();
        sections.map(|it| Section { id: it.id, chunks: Box::new(it.chunks.map(Chunk)) })
    }

    fn from_chunks(chunks: impl Iterator<Item = Chunk>) -> Result<Self, CorruptSnapshot> {
        let state =
            codec::from_chunks(chunks.map(|chunk| chunk.0)).map_err(CorruptSnapshot::new)?;
        let acls = watch::Sender::new(state.acls().cloned());
        Ok(Self {
            accounts: watch::Sender::new(Arc::clone(state.accounts())),
            history: History::from_snapshot(&state),
            state,
            acls,
            member_updates: watch::Sender::default(),
            drill_fault: None,
        })
    }
}

fn sets_acls(kind: &CommandKind) -> bool {
    matches!(kind, CommandKind::SetRule(rule) if matches!(**rule, Rule::Acls(_)))
}

const fn is_membership_change(kind: &CommandKind) -> bool {
    matches!(kind, CommandKind::ChangeMembers(_) | CommandKind::EndMemberChange { .. })
}
