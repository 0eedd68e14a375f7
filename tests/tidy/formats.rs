//! Pins the serialized names of fields and variants.
//!
//! These names are stored in logs, snapshots and checkpoints, and they enter the state digest, so a
//! changed name makes masters of two builds diverge. To rename one in Rust, add
//! `#[serde(rename = "old")]`. After adding a name, run this test with `HOLDFAST_RECORD=1`.

use std::collections::BTreeSet;
use std::fs;

use regex::{Captures, Regex};

use super::{assert_none, root, sources};

/// One line per type: its crate and its serialized names in order. Type names are not serialized.
const PINNED: &str = "tests/data/serialized-names.txt";

/// Rewrites a `versioned!` block as ordinary items. The newer fields of a struct form one of their
/// own, so that a change to the released ones shows.
fn plain_items(block: &Captures<'_>) -> String {
    let items = block[0].replace("\n    ", "\n").replace("\nopen ", "\npub ");
    items.replace("} + {", "}\n#[derive(Serialize)]\nstruct Newer {")
}

/// Returns the names of each type that derives `Serialize` or `Deserialize`. Relies on rustfmt.
fn serialized_names() -> BTreeSet<String> {
    let derive = r"#\[derive\([^)]*(?:Serialize|Deserialize)[^)]*\)\]\n";
    let head = r"(?:\s*#\[.*\n)*\s*(?:pub.* )?(?:struct|enum) .*\{\n";
    let item = Regex::new(&format!(r"{derive}{head}((?s).*?)\n\}}")).unwrap();
    // Other strings are matched only to skip them.
    let member = r#"(?ms)rename = "(\w+)"|"(?:[^"\\]|\\.)*"|^    ([A-Z]\w*)|\b([a-z]\w*): "#;
    let member = Regex::new(member).unwrap();
    let versioned = Regex::new(r"(?s)\nversioned! \{.*?\n\}").unwrap();
    let mut lines = BTreeSet::new();
    for source in sources().iter().filter(|source| !source.is_test()) {
        let Some((crate_folder, _)) = source.path.split_once("/src/") else { continue };
        // A type may move between the crates of one program.
        let parts = ["/core", "/leader", "/advice", "/state", "/replica", "/storage"];
        let crate_folder = parts.iter().fold(crate_folder, |it, part| it.trim_end_matches(part));
        let code = source.code().map(|(_, line)| line).filter(|line| !line.trim().is_empty());
        let code = code.collect::<Vec<_>>().join("\n");
        let code = versioned.replace_all(&code, plain_items);
        for item in item.captures_iter(&code) {
            let (mut names, mut renamed) = (Vec::new(), None);
            for member in member.captures_iter(item.get(1).unwrap().as_str()) {
                if let Some(name) = member.get(2).or(member.get(3)) {
                    names.push(renamed.take().unwrap_or(name).as_str());
                } else {
                    renamed = member.get(1).or(renamed);
                }
            }
            lines.insert(format!("{crate_folder}: {}", names.join(" ")));
        }
    }
    lines
}

#[test]
fn serialized_names_are_unchanged() {
    let (path, names) = (root().join(PINNED), serialized_names());
    if std::env::var_os("HOLDFAST_RECORD").is_some() {
        fs::write(&path, names.iter().map(|line| format!("{line}\n")).collect::<String>()).unwrap();
    }
    let pinned: BTreeSet<String> =
        fs::read_to_string(path).unwrap().lines().map(str::to_owned).collect();
    let removed = pinned.difference(&names).map(|line| format!("- {line}"));
    let added = names.difference(&pinned).map(|line| format!("+ {line}"));
    assert_none(PINNED, &removed.chain(added).collect::<Vec<_>>());
}
