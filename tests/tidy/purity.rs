//! Boundaries between the parts: pure modules do no I/O, the Raft crate knows no domain types, and
//! only `proto::convert` turns wire messages into domain values.

use super::{assert_none, sources};

/// Modules without clock, randomness, hash map, float arithmetic, lock, thread, `async` or I/O:
/// the root file, which carries the `deny` block, and the imports allowed besides `std`.
const PURE: [(&str, &[&str]); 11] = [
    ("common/agent-protocol/src/lib.rs", &["resources", "serde", "crate"]),
    (
        "common/resources/src/lib.rs",
        &[
            "forms",
            "lean_string",
            "prost",
            "rpds",
            "serde",
            "thiserror",
            "triomphe",
            "twox_hash",
            "crate",
            "super",
            "self",
        ],
    ),
    (
        "master/state/src/lib.rs",
        &[
            "resources",
            "agent_protocol",
            "serde",
            "thiserror",
            "msgpack",
            "sha2",
            "jiff::tz::Offset",
            "crate",
            "super",
            "self",
        ],
    ),
    (
        "master/leader/src/allocator/mod.rs",
        &[
            "regex",
            "resources",
            "agent_protocol",
            "crate::state",
            "crate::hooks",
            "crate::allocator",
            "super",
            "self",
        ],
    ),
    ("master/leader/src/leader/types/mod.rs", LEADER_IMPORTS),
    ("master/leader/src/leader/core/mod.rs", LEADER_IMPORTS),
    ("master/leader/src/hooks.rs", &["resources", "agent_protocol", "crate::state"]),
    ("master/leader/src/jobs/mod.rs", &["resources", "agent_protocol", "crate::state", "super"]),
    (
        "master/services/src/lib.rs",
        &[
            "resources",
            "agent_protocol",
            "serde",
            "serde_json",
            "serde_saphyr",
            "minijinja",
            "schema",
            "edge::auth::user",
            "edge::input::closest",
            "crate",
            "master_leader::state",
            "master_leader::allocator",
            "master_leader::leader::types",
            "super",
            "self",
        ],
    ),
    (
        "master/advice/src/lib.rs",
        &[
            "resources",
            "agent_protocol",
            "schema",
            "edge::auth",
            "edge::address",
            "master_leader::state",
            "master_leader::jobs",
            "master_leader::leader::types",
            "master_services",
            "crate",
            "super",
            "self",
        ],
    ),
    ("agent/core/src/lib.rs", &["resources", "agent_protocol", "serde", "crate", "super", "self"]),
];

const LEADER_IMPORTS: &[&str] = &[
    "resources",
    "agent_protocol",
    "serde",
    "thiserror",
    "crate::state",
    "crate::allocator",
    "crate::leader::constraints",
    "crate::hooks",
    "crate::jobs",
    "crate::leader::types",
    "crate::leader::core",
    "super",
    "self",
];

/// The lints that each pure module denies right after its header.
const DENIED: [&str; 5] = [
    "clippy::disallowed_types",
    "clippy::disallowed_methods",
    "clippy::float_arithmetic",
    "clippy::wildcard_enum_match_arm",
    "clippy::match_wildcard_for_single_variants",
];

/// Names that must not appear in a pure module.
const IMPURE: [&str; 11] = [
    "async fn",
    ".await",
    "tokio",
    "tokio_stream",
    "tokio_util",
    "std::fs",
    "std::net",
    "std::env",
    "std::thread",
    "SystemTime",
    "Instant",
];

/// Domain terms that must not appear in the Raft crate.
const DOMAIN_WORDS: [&str; 8] = [
    "agent_id",
    "framework",
    "reservation",
    "volume",
    "mesos",
    "principal",
    "resource::",
    "operation::",
];

/// The modules of `resources` that the Raft crate may use: membership, ids and time.
const RAFT_IMPORTS: [&str; 3] =
    ["resources::cluster::members", "resources::types::id", "resources::types::time"];

/// Whether `path` belongs to the module whose root file is `head`.
fn is_part_of(path: &str, head: &str) -> bool {
    let folder = head.strip_suffix("mod.rs").or_else(|| head.strip_suffix("lib.rs"));
    folder.map_or(path == head, |folder| path.starts_with(folder))
}

#[test]
fn pure_modules_are_pure() {
    let sources = sources();
    let mut found = Vec::new();
    for (head, allowed) in PURE {
        let first = sources.iter().find(|source| source.path == head);
        let first = first.unwrap_or_else(|| panic!("{head} is missing"));
        let block: String = first
            .text
            .lines()
            .skip_while(|line| line.starts_with("//!"))
            .take_while(|line| !line.is_empty())
            .collect();
        for lint in DENIED {
            if !(block.starts_with("#![deny(") && block.contains(lint)) {
                found.push(format!("{head}: does not open with a deny of {lint}"));
            }
        }
        for source in sources.iter().filter(|s| is_part_of(&s.path, head) && !s.is_test()) {
            for (number, line) in source.code() {
                let place = format!("{}:{number}", source.path);
                for word in IMPURE.iter().filter(|word| mentions(line, word)) {
                    found.push(format!("{place}: names {word}"));
                }
                if let Some(import) = import(line)
                    && !["std", "core"].contains(&import.split("::").next().unwrap())
                    && !allowed.iter().any(|allowed| is_below(import, allowed))
                {
                    found.push(format!("{place}: imports {import}"));
                }
            }
        }
    }
    assert_none("pure modules", &found);
}

/// Whether `word` occurs in the line other than as the start of a longer name.
fn mentions(line: &str, word: &str) -> bool {
    let continues = |next: char| next.is_alphanumeric() || next == '_';
    line.match_indices(word).any(|(at, _)| !line[at + word.len()..].starts_with(continues))
}

/// The path of a `use` line at the left margin.
fn import(line: &str) -> Option<&str> {
    let rest = line.strip_prefix("pub ").unwrap_or(line);
    let rest = rest.strip_prefix("pub(crate) ").unwrap_or(rest);
    let path = rest.strip_prefix("use ")?;
    Some(path.trim_end_matches(';').trim())
}

fn is_below(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

#[test]
fn openraft_and_redb_are_used_only_by_their_adapters() {
    let mut found = Vec::new();
    for source in sources() {
        let is_raft = source.path.starts_with("raft/");
        let is_checkpoint = source.path.starts_with("agent/storage/src/checkpoint");
        for (number, line) in source.code() {
            for library in ["openraft", "redb"] {
                let is_allowed = is_raft || (library == "redb" && is_checkpoint);
                let is_named = line.contains(&format!("{library}::"));
                if is_named && !is_allowed {
                    found.push(format!("{}:{number}: names {library}", source.path));
                }
            }
        }
    }
    assert_none("libraries", &found);
}

#[test]
fn raft_crate_uses_no_domain_terms() {
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| source.path.starts_with("raft/")) {
        for (number, line) in source.code() {
            let line = line.to_lowercase();
            let rest = RAFT_IMPORTS.iter().fold(line.clone(), |l, w| l.replace(w, ""));
            if rest.contains("resources::") {
                found.push(format!("{}:{number}: imports {}", source.path, line.trim()));
            }
            for word in DOMAIN_WORDS.iter().filter(|word| line.contains(**word)) {
                found.push(format!("{}:{number}: uses the term {word}", source.path));
            }
        }
    }
    assert_none("domain words in raft", &found);
}

#[test]
fn only_convert_parses_wire_messages() {
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test()) {
        let is_convert = source.path.starts_with("proto/src/convert");
        let is_inside = PURE.iter().any(|(head, _)| is_part_of(&source.path, head));
        for (number, line) in source.code() {
            let defines = line.contains("fn from_wire") || line.contains("fn from_call");
            // The Raft crate parses its own messages, which hold no domain values.
            if defines && !is_convert && !source.path.starts_with("raft/") {
                found.push(format!("{}:{number}: parses a wire message", source.path));
            }
            if is_inside && (line.contains("mesos::v1") || line.contains("proto::")) {
                found.push(format!("{}:{number}: names a wire type", source.path));
            }
        }
    }
    assert_none("wire to domain", &found);
}
