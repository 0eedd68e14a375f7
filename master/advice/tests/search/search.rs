//! A breadth-first search over the states of a cluster, so the first failure is a shortest one.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::{Cluster, Owner};
use crate::digest::Digest;
use crate::invariants::{Invariant, Violation};
use crate::steps::Outcome;

pub(crate) struct Search {
    pub(crate) owner: Owner,
    /// The feature level of the cluster.
    pub(crate) level: u32,
    /// The length of the sequences, without the repair that follows each.
    pub(crate) depth: usize,
    /// Looks for one violation of this invariant, and ignores the others.
    pub(crate) only: Option<Invariant>,
}

pub(crate) struct Found {
    pub(crate) states: usize,
    pub(crate) steps: usize,
    /// The lines of a script for each kind of violation, shortest first.
    pub(crate) failures: Vec<Vec<String>>,
}

#[derive(Default)]
struct Progress {
    seen: BTreeSet<Digest>,
    /// The states from which the advice is known to lead to a healthy cluster.
    repairable: BTreeSet<Digest>,
    steps: usize,
    failures: BTreeMap<String, Vec<String>>,
}

/// A state, and the script that leads to it.
type Node = (Cluster, Vec<String>);

/// Returns a violation without its steps and ids, in which the sequences of one fault differ.
fn kind(violation: &str) -> String {
    let (invariant, detail) = violation.split_once(": ").unwrap();
    let detail =
        detail.strip_prefix("after [").map_or(detail, |it| it.split_once("], ").unwrap().1);
    let words = detail.split(' ').filter(|it| !it.contains(char::is_numeric));
    Vec::from_iter([invariant].into_iter().chain(words)).join(" ")
}

impl Search {
    pub(crate) fn run(&self) -> Found {
        let start = Cluster::start(self.owner, self.level);
        let mut progress = Progress::default();
        progress.seen.insert(start.digest());
        let mut frontier =
            vec![(start, vec![format!("start {} {}", self.owner.name(), self.level)])];
        for depth in 1..=self.depth {
            let mut next = Vec::new();
            for node in frontier {
                for line in node.0.possible_steps() {
                    if self.only.is_none() || progress.failures.is_empty() {
                        let child = self.visit(&node, line, &mut progress);
                        next.extend(child.filter(|_| depth < self.depth));
                    }
                }
            }
            frontier = next;
        }
        let mut failures = Vec::from_iter(progress.failures.into_values());
        failures.sort_by_key(Vec::len);
        Found { states: progress.seen.len(), steps: progress.steps, failures }
    }

    /// Takes one step, and returns its result if that is a new state.
    fn visit(
        &self,
        (parent, script): &Node,
        line: String,
        progress: &mut Progress,
    ) -> Option<Node> {
        let mut cluster = parent.clone();
        let Outcome { is_applied, violation, .. } = cluster.run(&line);
        let script = [&script[..], &[line]].concat();
        progress.steps += 1;
        if violation.is_some_and(|it| self.report(&script, &it, progress)) || !is_applied {
            return None;
        }
        let digest = cluster.digest();
        if !progress.seen.insert(digest) {
            return None;
        }
        if self.only.is_none_or(|it| it == Invariant::DoctorRepairs)
            && let Err(violation) = cluster.clone().follow_doctor(digest, &mut progress.repairable)
        {
            let script = [&script[..], &["follow-doctor".to_owned()]].concat();
            self.report(&script, &violation, progress);
        }
        Some((cluster, script))
    }

    /// Returns whether the violation counts.
    fn report(&self, script: &[String], violation: &Violation, progress: &mut Progress) -> bool {
        if self.only.is_some_and(|it| it != violation.invariant) {
            return false;
        }
        // `search` is itself a line of a script, whose output cannot hold a second separator.
        let separator = self.only.is_none().then(|| "---".to_owned());
        let lines = script.iter().cloned().chain(separator).chain([violation.to_string()]);
        progress.failures.entry(kind(&violation.to_string())).or_insert_with(|| lines.collect());
        true
    }
}
