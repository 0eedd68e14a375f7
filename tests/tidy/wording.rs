//! Sources and docs use standard terms and refer only to files in this repository. The rules are in
//! `docs/contributing.md`.

use std::fs;

use regex::Regex;

use super::{Source, assert_none, docs, root, sources};

/// Each rule with the pattern that breaks it.
const RULES: [(&str, &str); 5] = [
    ("header that points to the next file or lists prohibitions", r"^//!.*\b(Next: |Must not\b)"),
    (
        "comment without a subject",
        r"^\s*//[/!]?\s*(What|Which|Who|Whose|Where|When|How|Why)(\.$| (is|are|a|an|the)\b[^,:]*$)",
    ),
    ("reference outside the repository", r"spec §|\(contract[,)]|\bdecisions? [A-E]\d|\.\./shared"),
    (
        "metaphor as a type name",
        r"\b(struct|enum|trait|type) (Office|Company|Desk|Asked|Said|Told|Standing|Books)\b",
    ),
    (
        "retired phrase",
        r"[Ww]hoever|\bin office\b|\btakes? office\b|\bcomes? about\b|\bthe trail\b|\bsays? no\b",
    ),
];

#[test]
fn retired_wording_is_not_used() {
    let rules = RULES.map(|(rule, pattern)| (rule, Regex::new(pattern).unwrap()));
    let mut files = sources();
    files.retain(|source| source.path != file!());
    files.extend(docs::texts().into_iter().map(|(path, text)| Source { path, text }));
    let changelog = fs::read_to_string(root().join("CHANGELOG.md")).unwrap();
    files.push(Source { path: "CHANGELOG.md".to_owned(), text: changelog });
    let mut found = Vec::new();
    for Source { path, text } in &files {
        for (line, number) in text.lines().zip(1..) {
            let broken = rules.iter().filter(|(_, pattern)| pattern.is_match(line));
            found.extend(broken.map(|(rule, _)| format!("{path}:{number}: {rule}")));
        }
    }
    assert_none("wording", &found);
}
