//! What a run of drills notes down while it goes on: answers by the second, times without one,
//! faults, leaders, and how often each invariant was checked. Shared by all that take part; judges
//! nothing. Next: `record/invariant.rs`, `monitor.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::client::Outcome;

pub mod invariant;

use self::invariant::Invariant;

/// A time without an accepted call that is worth a mark.
const GAP_MIN: Duration = Duration::from_millis(100);

/// Violations of one invariant that are kept in words.
const TEXTS_MAX: usize = 20;

/// The notes, to be shared.
#[derive(Debug, Clone)]
pub struct Record(Arc<Mutex<Notes>>);

/// All that was noted. Times count from the beginning.
#[derive(Debug, Clone)]
pub struct Notes {
    /// The beginning.
    pub begun: Instant,
    /// Answers, by the second.
    pub seconds: Vec<Second>,
    /// Times under load without an accepted call.
    pub gaps: Vec<Span>,
    /// What was broken.
    pub faults: Vec<Fault>,
    /// Who led.
    pub leads: Vec<Lead>,
    /// What was checked.
    pub checks: BTreeMap<Invariant, Checks>,
    /// Whether somebody has ended the run before its time.
    pub is_called_off: bool,
    /// The last accepted call, while there is load.
    accepted_at: Option<Duration>,
    /// Leads that belong to a history which the masters no longer have.
    forgotten_leads: usize,
}

/// From when until when.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// Since the beginning.
    pub from: Duration,
    /// Since the beginning too.
    pub until: Duration,
}

impl Span {
    /// How long it is.
    #[must_use]
    pub fn length(&self) -> Duration {
        self.until.saturating_sub(self.from)
    }
}

/// Answers of one second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Second {
    /// Calls that were accepted.
    pub accepted: u32,
    /// Calls that were refused.
    pub refused: u32,
    /// Calls that nobody knows the end of.
    pub unknown: u32,
    /// Reads.
    pub read: u32,
}

/// Something that was broken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// Whom it was about, as in the cluster's list.
    pub on: String,
    /// What it was, in a word or two.
    pub what: String,
    /// How long; until the last look while it lasts.
    pub span: Span,
    /// Whether it lasts.
    pub is_open: bool,
}

/// Time that a master led.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lead {
    /// Its number.
    pub master: u64,
    /// The term.
    pub term: u64,
    /// From the first look to the last one.
    pub span: Span,
}

/// How often something was checked, and what did not hold.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Checks {
    /// How often.
    pub count: u64,
    /// How often it did not hold.
    pub violated: u64,
    /// The first of these, in words.
    pub texts: Vec<String>,
}

impl Default for Record {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Notes {
            begun: Instant::now(),
            seconds: Vec::new(),
            gaps: Vec::new(),
            faults: Vec::new(),
            leads: Vec::new(),
            checks: BTreeMap::new(),
            is_called_off: false,
            accepted_at: None,
            forgotten_leads: 0,
        })))
    }
}

impl Record {
    /// Everything so far.
    #[must_use]
    pub fn notes(&self) -> Notes {
        self.0.lock().clone()
    }

    /// Time since the beginning.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.0.lock().begun.elapsed()
    }

    /// Nothing more is to be broken: drills judge what there is, and clean up.
    pub fn call_off(&self) {
        self.0.lock().is_called_off = true;
    }

    /// Whether the run was not called off.
    #[must_use]
    pub fn goes_on(&self) -> bool {
        !self.0.lock().is_called_off
    }

    /// The numbers of so many rounds, from 1, while the run goes on.
    pub fn rounds(&self, count: usize) -> impl Iterator<Item = usize> + use<> {
        let record = self.clone();
        (1..=count).take_while(move |_| record.goes_on())
    }

    /// One call that wanted a change has ended.
    pub fn answered(&self, outcome: &Outcome) {
        let mut notes = self.0.lock();
        let now = notes.begun.elapsed();
        match outcome {
            Outcome::Accepted => {
                notes.second(now).accepted += 1;
                notes.accepted(now);
            }
            Outcome::Refused { .. } => notes.second(now).refused += 1,
            Outcome::Unknown { .. } => notes.second(now).unknown += 1,
            Outcome::NotExecuted { .. } => {}
        }
    }

    /// One read was answered.
    pub fn read(&self) {
        let mut notes = self.0.lock();
        let now = notes.begun.elapsed();
        notes.second(now).read += 1;
    }

    /// From now on somebody always calls, so that a time without an accepted call is a gap.
    pub fn load_begins(&self) {
        let mut notes = self.0.lock();
        notes.accepted_at = Some(notes.begun.elapsed());
    }

    /// Nobody calls any more.
    pub fn load_ends(&self) {
        let mut notes = self.0.lock();
        let now = notes.begun.elapsed();
        notes.accepted(now);
        notes.accepted_at = None;
    }

    /// Something is broken from now on.
    pub fn breaks(&self, on: &str, what: &str) {
        let mut notes = self.0.lock();
        let now = notes.begun.elapsed();
        let (on, what) = (on.to_owned(), what.to_owned());
        let span = Span { from: now, until: now };
        notes.faults.push(Fault { on, what, span, is_open: true });
    }

    /// What was broken so is mended.
    pub fn mends(&self, on: &str, what: &str) {
        let mut notes = self.0.lock();
        let now = notes.begun.elapsed();
        let lasting = |fault: &&mut Fault| fault.is_open && fault.on == on && fault.what == what;
        if let Some(fault) = notes.faults.iter_mut().rfind(lasting) {
            fault.span.until = now;
            fault.is_open = false;
        }
    }

    /// The masters get other directories: terms that were may come again.
    pub fn history_ends(&self) {
        let mut notes = self.0.lock();
        notes.forgotten_leads = notes.leads.len();
    }

    /// A master said that it leads. Gives the number of another one that led in the same term.
    pub fn leads(&self, master: u64, term: u64) -> Option<u64> {
        let mut notes = self.0.lock();
        let now = notes.begun.elapsed();
        let first = notes.forgotten_leads;
        if let Some(lead) = notes.leads[first..].iter_mut().rfind(|lead| lead.term == term) {
            lead.span.until = now;
            return (lead.master != master).then_some(lead.master);
        }
        notes.leads.push(Lead { master, term, span: Span { from: now, until: now } });
        None
    }

    /// An invariant was checked `count` times; `violations` are those times that it did not hold.
    pub fn checked(&self, invariant: Invariant, count: usize, violations: &[String]) {
        let mut notes = self.0.lock();
        let checks = notes.checks.entry(invariant).or_default();
        checks.count += count as u64;
        checks.violated += violations.len() as u64;
        let room = TEXTS_MAX.saturating_sub(checks.texts.len());
        checks.texts.extend(violations.iter().take(room).cloned());
    }
}

impl Notes {
    fn second(&mut self, now: Duration) -> &mut Second {
        let place = usize::try_from(now.as_secs()).unwrap_or(usize::MAX - 1);
        if self.seconds.len() <= place {
            self.seconds.resize(place + 1, Second::default());
        }
        &mut self.seconds[place]
    }

    fn accepted(&mut self, now: Duration) {
        if let Some(before) = self.accepted_at {
            let gap = Span { from: before, until: now };
            if gap.length() >= GAP_MIN {
                self.gaps.push(gap);
            }
            self.accepted_at = Some(now);
        }
    }

    /// Answers of all kinds.
    #[must_use]
    pub fn answers(&self) -> Second {
        self.seconds.iter().fold(Second::default(), |sum, second| Second {
            accepted: sum.accepted + second.accepted,
            refused: sum.refused + second.refused,
            unknown: sum.unknown + second.unknown,
            read: sum.read + second.read,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_end_where_they_began_and_one_leads_a_term() {
        let record = Record::default();
        record.breaks("master 1", "killed");
        record.breaks("master 2", "killed");
        record.mends("master 1", "killed");
        record.mends("master 1", "stopped");
        assert_eq!(record.leads(1, 5), None);
        assert_eq!(record.leads(1, 5), None);
        assert_eq!(record.leads(2, 5), Some(1));
        assert_eq!(record.leads(2, 6), None);
        let notes = record.notes();
        let open: Vec<bool> = notes.faults.iter().map(|fault| fault.is_open).collect();
        assert_eq!(open, [false, true]);
        assert_eq!(notes.leads.len(), 2);
    }

    #[test]
    fn answers_and_violations_are_counted() {
        let record = Record::default();
        record.answered(&Outcome::Accepted);
        record.answered(&Outcome::NotExecuted { leader: None });
        record.read();
        let answers = record.notes().answers();
        assert_eq!((answers.accepted, answers.read, answers.unknown), (1, 1, 0));
        record.checked(Invariant::MastersAgree, 3, &["no".to_owned()]);
        record.checked(Invariant::MastersAgree, 1, &[]);
        let checks = &record.notes().checks[&Invariant::MastersAgree];
        assert_eq!((checks.count, checks.violated, checks.texts.len()), (4, 1, 1));
    }
}
