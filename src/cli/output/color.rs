//! Colours of states in tables: healthy, in progress or failed. `printable` strips them when the
//! output is not a terminal.

use comfy_table::Color;

/// The column whose cells have a colour.
const COLUMN: &str = "STATE";

/// The health of a state, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    Good,
    Waiting,
    Bad,
}

/// The states that have a colour. Intended endings, such as a killed task, have none.
const WORDS: [(Health, &[&str]); 3] = [
    (Health::Good, &["active", "answering", "finished", "leader", "ready", "running"]),
    (
        Health::Waiting,
        &[
            "absent",
            "away",
            "committed",
            "deactivated",
            "deleting",
            "deploying",
            "down",
            "drained",
            "draining",
            "killing",
            "pending",
            "recovering",
            "staging",
            "starting",
            "stopping",
            "updating",
            "waiting",
        ],
    ),
    (
        Health::Bad,
        &[
            "backoff",
            "degraded",
            "dropped",
            "error",
            "failed",
            "gone",
            "halted",
            "lost",
            "partial",
            "silent",
            "unavailable",
            "unreachable",
        ],
    ),
];

/// The colour of a cell, if it has one.
pub(super) fn colour(header: &str, cell: &str) -> Option<Color> {
    // A cell in parentheses holds an error in place of a value.
    let is_error = cell.starts_with('(') && cell.ends_with(')');
    let level = match header == COLUMN {
        _ if is_error => Health::Bad,
        true => cell.split(|c: char| !c.is_ascii_alphabetic()).filter_map(health).max()?,
        false => return None,
    };
    Some(match level {
        Health::Good => Color::DarkGreen,
        Health::Waiting => Color::DarkYellow,
        Health::Bad => Color::DarkRed,
    })
}

fn health(word: &str) -> Option<Health> {
    let is_match = |known: &&str| known.eq_ignore_ascii_case(word);
    WORDS.iter().find(|(_, words)| words.iter().any(is_match)).map(|(level, _)| *level)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_have_colours_and_the_worst_word_counts() {
        for (header, cell, expected) in [
            ("STATE", "active", Some(Color::DarkGreen)),
            ("STATE", "TASK_RUNNING", Some(Color::DarkGreen)),
            ("STATE", "draining, unreachable", Some(Color::DarkRed)),
            ("STATE", "PENDING", Some(Color::DarkYellow)),
            ("STATE", "TASK_KILLED", None),
            ("STATE", "", None),
            ("NAME", "failed", None),
            ("ROLE", "(connection refused)", Some(Color::DarkRed)),
        ] {
            assert_eq!(colour(header, cell), expected, "{header} {cell}");
        }
    }
}
