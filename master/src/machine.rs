//! Adapts the replicated state to the state machine interface of `raft`. One batch is one log
//! entry. The replica also keeps the event history.

use raft::{Batch, Chunk, CorruptSnapshot, Machine};
use resources::types::id::LogIndex;
use resources::types::shared_str::Text;
use tokio::sync::watch;

use crate::history::History;
use crate::state::command::{Command, CommandKind, Effect, Response};
use crate::state::{Frozen, LEVEL, Moment, Rule, State, codec};

/// This master's copy of the state.
#[derive(Debug, Default)]
pub struct Replica {
    state: State,
    history: History,
    /// Publishes the ACLs to subscribers.
    acls: watch::Sender<Option<Text>>,
    /// Notified when a membership change is accepted or completes.
    member_news: watch::Sender<()>,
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

    /// Subscribes to the ACLs. The channel closes when a snapshot replaces this replica.
    #[must_use]
    pub fn acls(&self) -> watch::Receiver<Option<Text>> {
        self.acls.subscribe()
    }

    /// Subscribes to accepted and completed membership changes. Closes like [`Self::acls`].
    pub fn member_news(&self) -> watch::Receiver<()> {
        self.member_news.subscribe()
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
    type Frozen = Frozen;

    fn apply(&mut self, index: LogIndex, batch: &Batch<Command>) -> Vec<(Response, Vec<Effect>)> {
        let now = Moment { index, clock: batch.at, wall: batch.wall };
        let commands = batch.commands.iter();
        let outcomes = commands.map(|command| {
            let (response, effects) = self.state.apply(now, command);
            self.history.follow(&self.state, now, &effects);
            (response, effects)
        });
        let outcomes = outcomes.collect();
        if batch.commands.iter().any(|command| sets_acls(&command.kind)) {
            self.acls.send_replace(self.state.acls().cloned());
        }
        if batch.commands.iter().any(|command| is_about_members(&command.kind)) {
            self.member_news.send_replace(());
        }
        outcomes
    }

    const LEVEL: u32 = LEVEL;

    fn level(&self) -> u32 {
        self.state.level()
    }

    fn needs(command: &Command) -> u32 {
        command.kind.needs()
    }

    fn raises(command: &Command) -> Option<u32> {
        match &command.kind {
            CommandKind::RaiseLevel { level } => Some(*level),
            _ => None,
        }
    }

    fn freeze(&self) -> Frozen {
        self.state.freeze()
    }

    fn chunks(frozen: &Frozen) -> impl Iterator<Item = Chunk> {
        codec::chunks(frozen).map(Chunk)
    }

    fn thaw(chunks: impl Iterator<Item = Chunk>) -> Result<Self, CorruptSnapshot> {
        let state = codec::thaw(chunks.map(|chunk| chunk.0)).map_err(CorruptSnapshot::new)?;
        let acls = watch::Sender::new(state.acls().cloned());
        Ok(Self { state, history: History::anew(), acls, member_news: watch::Sender::default() })
    }
}

fn sets_acls(kind: &CommandKind) -> bool {
    matches!(kind, CommandKind::SetRule(rule) if matches!(**rule, Rule::Acls(_)))
}

const fn is_about_members(kind: &CommandKind) -> bool {
    matches!(kind, CommandKind::ChangeMembers(_) | CommandKind::EndMemberChange { .. })
}
