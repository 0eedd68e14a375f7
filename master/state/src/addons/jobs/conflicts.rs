//! Decides what happens when an operation on an instance meets a running job of that instance.

use super::backups::{Job, JobKind, JobPhase};
use super::{Move, Phase};
use crate::command::backup::JobError;
use crate::command::{Code, Effect};
use crate::{Moment, State};

/// An operation on the volumes of an instance.
#[derive(Clone, Copy)]
pub(super) enum Activity {
    Move,
    /// A restore, a clone, or the return to the volumes from before a recovery.
    Restore,
    Recover,
    Backup,
    Replace,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Proceed,
    Refuse,
    /// The running job fails.
    Overtake,
}

/// The table of conflicts.
const fn verdict(new: Activity, running: Activity) -> Verdict {
    use Activity::{Backup, Move, Recover, Replace, Restore};
    match (new, running) {
        (Move | Restore, Move | Restore) | (Move | Restore | Recover | Backup, Recover) => {
            Verdict::Refuse
        }
        // The job would wait for the lost agent, or work on data that is given up.
        (Recover, Move | Restore | Backup) | (Replace, Restore | Recover | Backup) => {
            Verdict::Overtake
        }
        // A backup starts again after a switch. A move fails by itself when its site is given up,
        // and a replacement is never a running job.
        (Move | Restore | Backup, Backup)
        | (Backup, Move | Restore)
        | (Replace, Move)
        | (_, Replace) => Verdict::Proceed,
    }
}

impl Activity {
    fn meets(self, job: &Job, instance: &str) -> Verdict {
        let running = match job.kind {
            JobKind::Backup => Self::Backup,
            JobKind::Restore | JobKind::Clone | JobKind::KeepReturned(_) => Self::Restore,
            JobKind::Recover => Self::Recover,
            JobKind::Verify
            | JobKind::Scan
            | JobKind::KeepRecovered
            | JobKind::Delete
            | JobKind::Rekey => return Verdict::Proceed,
        };
        if job.instance() == instance { verdict(self, running) } else { Verdict::Proceed }
    }

    /// Returns whether this operation on an instance ends a job.
    pub(super) fn overtakes(self, job: &Job, instance: &str) -> bool {
        self.meets(job, instance) == Verdict::Overtake
    }
}

impl State {
    /// Refuses an operation that a running job of the instance rules out.
    pub(super) fn check_conflicts(&self, new: Activity, instance: &str) -> Result<(), JobError> {
        if let Some(job) = self.running_jobs().find(|it| new.meets(it, instance) == Verdict::Refuse)
        {
            return Err(JobError::BeingRestored(instance.to_owned(), job.id));
        }
        let moving = self.move_with(Verdict::Refuse, new, instance);
        moving.map_or(Ok(()), |job| Err(JobError::BeingMoved(instance.to_owned(), job.id)))
    }

    /// Fails the jobs of an instance over which an operation takes precedence.
    pub(super) fn overtake(
        &mut self,
        now: Moment,
        new: Activity,
        instance: &str,
        error: &JobError,
    ) -> Vec<Effect> {
        let (before, mut effects) = (self.snapshot(), Vec::new());
        for job in before.running_jobs().filter(|job| new.overtakes(job, instance)) {
            effects.extend(self.abandon::<Job>(now, job.id, JobPhase::Failed(error.clone())));
        }
        if let Some(job) = before.move_with(Verdict::Overtake, new, instance) {
            let reason = Code::BeingReplaced(job.request.subject.clone()).into();
            effects.extend(self.abandon_move(now, job.id, Phase::Failed(reason)));
        }
        effects
    }

    fn move_with(&self, wanted: Verdict, new: Activity, instance: &str) -> Option<&Move> {
        self.move_of_instance(instance).filter(|_| verdict(new, Activity::Move) == wanted)
    }
}
