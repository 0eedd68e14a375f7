//! The record of a volume has one owner, `master/state/src/reservations/volumes/`.

use super::{assert_none, sources};

const OWNER: &str = "master/state/src/reservations/volumes/";
/// The stored fields of the record, and the files that only carry them.
const FIELDS: [&str; 2] = [".tags", "reservations.losses"];
const CARRIERS: [&str; 4] = [
    "master/state/src/codec/mod.rs",
    "master/state/src/codec/ownership.rs",
    "master/state/src/agents/adoption.rs",
    "master/state/src/addons/services/affected.rs",
];
/// The parts that the state of a copy is derived from, and the code that must ask for that state.
const PARTS: [&str; 5] =
    ["LockKind", "moved_to", "Safeguard::Trashed", ".ownership.locks", ".discarded"];
const ASKERS: [&str; 3] = ["master/state/src/desired/", "master/advice/src/", "master/leader/src/"];

#[test]
fn only_its_owner_reads_the_parts_of_a_record() {
    let mut found = Vec::new();
    for source in sources().iter().filter(|it| !it.is_test() && !it.path.starts_with(OWNER)) {
        let path = source.path.as_str();
        let is_state = path.starts_with("master/state/") && !CARRIERS.contains(&path);
        let asks = ASKERS.iter().any(|it| path.starts_with(it));
        let banned = FIELDS.iter().filter(|_| is_state).chain(PARTS.iter().filter(|_| asks));
        for text in banned {
            let lines = source.code().filter(|(_, line)| line.contains(text));
            found.extend(lines.map(|(number, _)| format!("{path}:{number}: {text}")));
        }
    }
    assert_none("reads of a volume's record that bypass its owner", &found);
}
