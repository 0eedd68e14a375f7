//! Colours of states in tables: healthy, in progress or failed. `printable` strips them when the
//! output is not a terminal.

use comfy_table::Color;

/// The column whose cells have a colour.
const COLUMN: &str = "STATE";

/// The health of a state, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tone {
    Well,
    Waiting,
    Wrong,
}

/// The states that have a colour. Intended endings, such as a killed task, have none.
const WORDS: [(Tone, &[&str]); 3] = [
    (Tone::Well, &["active", "answering", "finished", "leader", "ready", "running"]),
    (
        Tone::Waiting,
        &[
            "away",
            "committed",
            "deactivated",
            "down",
            "drained",
            "draining",
            "killing",
            "pending",
            "recovering",
            "staging",
            "starting",
        ],
    ),
    (
        Tone::Wrong,
        &[
            "dropped",
            "error",
            "failed",
            "gone",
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
    let is_excuse = cell.starts_with('(') && cell.ends_with(')');
    let tone = match header == COLUMN {
        _ if is_excuse => Tone::Wrong,
        true => cell.split(|c: char| !c.is_ascii_alphabetic()).filter_map(tone).max()?,
        false => return None,
    };
    Some(match tone {
        Tone::Well => Color::DarkGreen,
        Tone::Waiting => Color::DarkYellow,
        Tone::Wrong => Color::DarkRed,
    })
}

fn tone(word: &str) -> Option<Tone> {
    let is_it = |known: &&str| known.eq_ignore_ascii_case(word);
    WORDS.iter().find(|(_, words)| words.iter().any(is_it)).map(|(tone, _)| *tone)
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
