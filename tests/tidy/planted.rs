//! The simulation's planted bugs still apply.

use std::fs;

use super::{assert_none, root};

/// Catches an outdated patch now, instead of an hour into `tests/sim/planted/run`.
#[test]
fn planted_bugs_apply_to_the_sources() {
    let mut found = Vec::new();
    for entry in fs::read_dir(root().join("tests/sim/planted")).unwrap() {
        let path = entry.unwrap().path();
        let patch = fs::read_to_string(&path).unwrap();
        for part in patch.split("\n--- a/").skip(1) {
            let source = fs::read_to_string(root().join(part.lines().next().unwrap())).unwrap();
            let fits = |hunk: &str| {
                let before = hunk.lines().skip(1).filter_map(|it| it.strip_prefix([' ', '-']));
                source.contains(&before.collect::<Vec<_>>().join("\n"))
            };
            if !part.split("\n@@").skip(1).all(fits) {
                found.push(path.display().to_string());
            }
        }
    }
    assert_none("planted bugs that do not apply", &found);
}
