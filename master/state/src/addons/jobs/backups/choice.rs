//! Chooses among the backups of an instance. Each caller states its purpose, and one table says
//! what that purpose requires.

use std::cmp::Reverse;
use std::sync::Arc;

use agent_protocol::backup::Health;

use super::{Backup, Catalog, Proof};
use crate::State;
use crate::command::backup::JobError;
use crate::command::level;

/// The use that a backup is chosen for.
#[derive(Debug, Clone, Copy)]
pub enum Purpose<'a> {
    /// To date or order backups: any will do.
    Latest,
    /// To verify or describe the instance's current data.
    Current,
    /// To restore the current data: no attempt to read it has failed.
    Restore,
    /// The same, if there is none: the cause of a failed attempt may be gone.
    LastResort,
    /// To state what the loss of a machine would cost.
    Proven,
    /// To count for `keep`.
    Retain(Needs),
    /// To be the last good backup of the current data, which `keep` leaves.
    Preserve(Needs),
    /// To go back together with this backup of the same service: one of its round, or else the
    /// nearest that was captured before this Unix time in milliseconds.
    Beside(&'a Backup, u64),
    /// The same below `level::ONE_VIEW`: any that is not later.
    AsOf(&'a Backup),
}

/// The qualities that a retained backup must have.
#[derive(Debug, Clone, Copy)]
pub struct Needs {
    /// Another agent has read it.
    pub proof: bool,
    /// Its instance was healthy. One that has lost its data goes on being backed up.
    pub health: bool,
}

/// What the attempts to read a backup have shown, worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    Damaged,
    /// Its verification failed, perhaps because the target was down.
    Failed,
    /// No other agent could read it.
    Unreadable,
    Unproven,
    Proven,
}

/// The relation of a backup to the instance's current data, most distant first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Descent {
    Abandoned,
    /// A scan has found it.
    Unknown,
    Ancestor,
}

impl Backup {
    fn evidence(&self) -> Evidence {
        match (&self.verify_error, &self.proof) {
            (Some(JobError::Damaged(_)), _) => Evidence::Damaged,
            (Some(_), _) => Evidence::Failed,
            (None, Some(Proof::Unreadable(error))) if error.is_verdict() => Evidence::Unreadable,
            (None, None | Some(Proof::Local | Proof::Unreadable(_))) => Evidence::Unproven,
            (None, Some(Proof::Read(_))) => Evidence::Proven,
        }
    }
}

impl Catalog {
    /// Returns whether one of this catalog's backups is good enough for a purpose.
    pub(super) fn admits(&self, purpose: Purpose<'_>, backup: &Backup) -> bool {
        use Descent::{Abandoned, Ancestor, Unknown};
        use Evidence::{Damaged, Failed, Proven, Unproven, Unreadable};
        let (evidence, descent, needs_health) = match purpose {
            Purpose::Latest | Purpose::AsOf(_) => (Damaged, Abandoned, false),
            Purpose::Current => (Damaged, Unknown, false),
            Purpose::Restore => (Unproven, Unknown, false),
            Purpose::Beside(it, _) if it.abandoned_by.is_some() => (Failed, Abandoned, false),
            Purpose::LastResort | Purpose::Beside(..) => (Failed, Unknown, false),
            // While the target fails its probe, an earlier proof says nothing.
            Purpose::Proven if self.target_error().is_some() => return false,
            Purpose::Proven => (Proven, Ancestor, false),
            Purpose::Retain(Needs { proof: false, health }) => (Unreadable, Abandoned, health),
            Purpose::Retain(Needs { proof: true, health }) => (Proven, Abandoned, health),
            Purpose::Preserve(Needs { proof: false, health }) => (Unreadable, Unknown, health),
            Purpose::Preserve(Needs { proof: true, health }) => (Proven, Unknown, health),
        };
        let found = match backup.abandoned_by {
            Some(_) => Abandoned,
            None if backup.origin().is_none_or(|it| self.descends_from(it)) => Ancestor,
            None => Unknown,
        };
        backup.evidence() >= evidence
            && found >= descent
            && (!needs_health || backup.health() == Health::Healthy)
    }

    /// Returns the best backup for a purpose, which for most is the newest that is good enough.
    #[must_use]
    pub fn choose(&self, purpose: Purpose<'_>) -> Option<&Arc<Backup>> {
        let all = self.backups().filter(|it| self.admits(purpose, it));
        match purpose {
            Purpose::Beside(named, _) | Purpose::AsOf(named) if named.index == self.index => {
                self.entries.get(&named.id)
            }
            Purpose::Beside(named, end) => {
                let is_in_round = |it: &Backup| it.round().is_some() && it.round() == named.round();
                let is_early = |it: &Backup| it.date() <= named.date() || it.date().0 < end;
                let all = all.filter(|it| is_in_round(it) || is_early(it) && named.shares_line(it));
                all.max_by_key(|it| {
                    let is_usable = it.evidence() >= named.evidence().min(Evidence::Unproven);
                    let distance = it.date().0.abs_diff(named.date().0);
                    (is_usable, is_in_round(it), Reverse(distance), it.recency())
                })
            }
            Purpose::AsOf(named) => all
                .filter(|it| it.date() <= named.date() && named.shares_line(it))
                .max_by_key(|it| it.recency()),
            Purpose::Latest
            | Purpose::Current
            | Purpose::Restore
            | Purpose::LastResort
            | Purpose::Proven
            | Purpose::Retain(_)
            | Purpose::Preserve(_) => all.max_by_key(|it| it.recency()),
        }
    }
}

impl State {
    /// Returns an instance's backup for a request that names one of its service, or none.
    pub(super) fn requested_backup<'a>(
        &self,
        catalog: Option<&'a Catalog>,
        named: Option<&Arc<Backup>>,
        instance: String,
    ) -> Result<&'a Arc<Backup>, JobError> {
        let Some(catalog) = catalog.filter(|it| it.choose(Purpose::Latest).is_some()) else {
            return Err(JobError::NoBackup(instance));
        };
        let is_old_level = self.level < level::ONE_VIEW;
        if let Some(named) = named {
            let purpose = if is_old_level {
                Purpose::AsOf(named)
            } else {
                Purpose::Beside(named, self.end_of_round(named))
            };
            return catalog.choose(purpose).ok_or(JobError::NoBackup(instance));
        }
        let rivals = Vec::from_iter(self.rival_backups(catalog).iter().map(|it| it.id));
        match catalog.choose(Purpose::Current) {
            _ if !rivals.is_empty() => Err(JobError::SeveralLines(instance, rivals)),
            None => Err(JobError::OnlyAbandoned(instance)),
            Some(current) if is_old_level => Ok(current),
            Some(_) => (catalog.choose(Purpose::Restore))
                .or_else(|| catalog.choose(Purpose::LastResort))
                .ok_or(JobError::OnlyDamaged(instance)),
        }
    }
}
