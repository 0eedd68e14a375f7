//! Colours of states: what is well, what is on its way, and what somebody has to look at. Every
//! table has them; `output.rs` takes them out where nobody would see them. Pure.

use comfy_table::Color;

/// The column whose cells have a colour.
const COLUMN: &str = "STATE";

/// How a state is to be taken; the worst comes last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tone {
    Well,
    Waiting,
    Wrong,
}

/// Words of all states that have a colour. What ended as it was meant to, such as a task that was
/// killed, has none.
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
    // In brackets stands why there is no value.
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
