//! Resolves command-line names: a full id, an unambiguous abbreviation of one, or a name.
//! `agent.rs` looks up agents, `master.rs` masters, and `volume.rs` volumes.

pub(super) mod agent;
pub(super) mod master;
pub(super) mod volume;

use super::output::abbreviate::RESERVATION;
use crate::exit::Failure;

/// Shortest accepted prefix; with fewer characters a typo could match another reservation.
const RESERVATION_PREFIX_MIN: usize = RESERVATION.len() + 4;

/// Returns whether `name` is a suffix of `id` that follows a dash.
pub(super) fn is_suffix(id: &str, name: &str) -> bool {
    id.strip_suffix(name).is_some_and(|rest| rest.ends_with('-'))
}

/// Returns whether `name` is a long enough prefix of a reservation id.
pub(super) fn is_reservation(id: &str, name: &str) -> bool {
    name.len() >= RESERVATION_PREFIX_MIN && id.starts_with(name)
}

/// Returns the entry with the id `name`, or else the only entry that `matches` accepts.
pub(super) fn unique<'a, T>(
    noun: &str,
    entries: &'a [T],
    name: &str,
    id: fn(&T) -> &str,
    matches: impl Fn(&T) -> bool,
) -> Result<&'a T, Failure> {
    if let Some(entry) = entries.iter().find(|entry| id(entry) == name) {
        return Ok(entry);
    }
    let matching: Vec<&T> = entries.iter().filter(|entry| matches(entry)).collect();
    match matching.as_slice() {
        [entry] => Ok(entry),
        [] => {
            Err(Failure::Refused(format!("no {noun} matches '{name}'; see: holdfast {noun} list")))
        }
        several => {
            let ids: Vec<&str> = several.iter().map(|entry| id(entry)).collect();
            Err(Failure::Usage(format!("'{name}' is ambiguous; it matches {}", ids.join(", "))))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::output::abbreviate::short;

    #[test]
    fn short_ids_match_full_ids() {
        for (id, expected) in [
            ("4ex4si26u2saqzhkral-S0", Some("S0")),
            ("4ex4si26u2saqzhkral-0001", Some("0001")),
            ("rsv-3f7e4ab5d1ff7b7b80a34cb9", Some("rsv-3f7e4ab5")),
            ("rsv-3f7e", None),
            ("rsv-of-somebody-else", None),
            ("4ex4si26u2saqzhkral-data", None),
            ("web-0001", None),
            ("2-1", None),
            ("", None),
        ] {
            assert_eq!(short(id), expected, "{id}");
            let Some(name) = expected else { continue };
            assert!(is_suffix(id, name) || is_reservation(id, name), "{id}");
        }
        assert!(!is_reservation("rsv-3f7e4ab5d1ff7b7b80a34cb9", "rsv-"));
    }

    #[test]
    fn exact_id_wins_over_suffix_match() {
        let entries = ["a-1", "b-a-1", "c-2"];
        let found = |name| unique("thing", &entries, name, |id| id, |id| is_suffix(id, name));
        assert_eq!(found("a-1"), Ok(&"a-1"));
        assert_eq!(found("2"), Ok(&"c-2"));
        assert!(matches!(found("1"), Err(Failure::Usage(_))));
        let unknown = "no thing matches '3'; see: holdfast thing list";
        assert_eq!(found("3"), Err(Failure::Refused(unknown.to_owned())));
    }
}
