//! The docs and the packaging name only commands, flags, metrics, alerts and files that exist, and
//! every command and flag of the release is still there.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use regex::Regex;
use serde_json::Value;

use super::{assert_none, root};

const RELEASED_FLAGS: &str = concat!(
    include_str!("../data/release-28d7c57/flags.txt"),
    include_str!("../data/release-604c3a8e/flags.txt"),
    include_str!("../data/release-7a9f6a56/flags.txt"),
    include_str!("../data/release-aa4a335e/flags.txt"),
    include_str!("../data/release-ff94c85b/flags.txt"),
    include_str!("../data/release-0bda1998/flags.txt")
);
pub(crate) const RULES: &str = "packaging/prometheus/alerts.yml";
const CASES: [&str; 2] =
    ["packaging/prometheus/alerts.test.yml", "packaging/prometheus/situations.test.yml"];
const DASHBOARD: &str = "packaging/grafana/holdfast.json";

/// Flags of one command, and whether each takes a value.
type Flags = BTreeMap<String, bool>;

/// The flags of every command, keyed by its full name, such as `holdfast server add`.
struct Manual(BTreeMap<String, Flags>);

impl Manual {
    fn generate() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
        let output = command.args(["man", "--dir"]).arg(folder.path()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let pages = files(folder.path());
        Self(pages.iter().map(|page| read_page(&fs::read_to_string(page).unwrap())).collect())
    }

    fn has_commands(&self, words: &str) -> bool {
        self.0.keys().any(|known| known.starts_with(&format!("{words} ")))
    }

    /// Checks the words after `holdfast` and returns the first error. A word with a capital letter
    /// is a placeholder.
    fn error(&self, words: &[&str]) -> Option<String> {
        let mut command = "holdfast".to_owned();
        // The words after `--` belong to another program.
        let mut words = words.iter().take_while(|word| **word != "--");
        while let Some(word) = words.next() {
            if word.starts_with('-') && *word != "-" {
                let name = flag_of(word);
                let flags = &self.0[&command];
                let is_short = |letter| flags.contains_key(&format!("-{letter}"));
                match flags.get(&name) {
                    // Combined short flags, such as `-it`.
                    None if name.chars().skip(1).all(is_short) => {}
                    None => return Some(format!("{command} has no {name}")),
                    Some(true) if !word.contains('=') => {
                        words.next();
                    }
                    Some(_) => {}
                }
                continue;
            }
            let below = format!("{command} {word}");
            let is_placeholder = word.chars().any(|c| c.is_uppercase() || c == '…');
            if self.0.contains_key(&below) {
                command = below;
            } else if self.has_commands(&command) {
                return (!is_placeholder).then(|| format!("there is no {below}"));
            }
        }
        None
    }
}

/// Normalizes a flag: `--wait[=STATE]` becomes `--wait`, and underscores become dashes.
fn flag_of(word: &str) -> String {
    word.split(['=', '[']).next().unwrap().replace('_', "-")
}

/// Parses a man page into the command's name and flags.
fn read_page(page: &str) -> (String, Flags) {
    let (_, synopsis) = page.split_once(".SH SYNOPSIS\n\\fB").unwrap();
    let words = synopsis.split("\\fR").next().unwrap().replace("\\-", "-");
    let heads = page.split(".TP\n").skip(1).filter_map(|entry| entry.lines().next());
    let mut flags = Flags::new();
    for head in heads.filter(|head| head.starts_with("\\fB\\-")) {
        let has_value = head.contains("\\fR \\fI<");
        let names = head.split("\\fB").skip(1).map(|name| name.split("\\fR").next().unwrap());
        flags.extend(names.map(|name| (name.replace("\\-", "-"), has_value)));
    }
    (words, flags)
}

/// All files below a folder.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found.sort();
    found
}

/// Reads the docs and the packaging files, with continuation lines joined.
pub(crate) fn texts() -> BTreeMap<String, String> {
    let mut paths = vec![root().join("README.md")];
    paths.extend(files(&root().join("docs")));
    paths.extend(files(&root().join("packaging")));
    paths.retain(|path| path.extension().is_none_or(|extension| extension != "png"));
    let read = |path: PathBuf| {
        let name = path.strip_prefix(root()).unwrap().display().to_string();
        (name, fs::read_to_string(path).unwrap().replace("\\\n", " "))
    };
    paths.into_iter().map(read).collect()
}

/// Returns the code in a page: the lines of its blocks (`false`) and its inline spans (`true`).
fn code(text: &str) -> Vec<(&str, bool)> {
    let mut pieces = Vec::new();
    for (place, block) in text.split("```").enumerate() {
        match place % 2 {
            0 => pieces.extend(block.split('`').skip(1).step_by(2).map(|span| (span, true))),
            // The first line names the language.
            _ => pieces.extend(block.lines().skip(1).map(|line| (line, false))),
        }
    }
    pieces
}

/// Returns the arguments of each `holdfast` invocation in a shell line.
fn calls(line: &str) -> Vec<Vec<&str>> {
    let is_argument = |word: &&str| !word.starts_with(['|', '&', '<', '>']);
    let words: Vec<&str> = line.split_whitespace().take_while(|word| *word != "#").collect();
    let mut calls = Vec::new();
    for (place, word) in words.iter().enumerate() {
        let is_program = *word == "holdfast" || word.ends_with("bin/holdfast");
        let rest = words[place + 1..].iter().copied().take_while(is_argument);
        let rest: Vec<&str> = rest.map(|word| word.trim_end_matches([';', ')'])).collect();
        let is_called = rest
            .first()
            .is_some_and(|first| first.starts_with(|c: char| c.is_ascii_lowercase() || c == '-'));
        if is_program && is_called {
            calls.push(rest);
        }
    }
    calls
}

#[test]
fn commands_and_flags_of_the_pages_exist() {
    let manual = Manual::generate();
    let all: BTreeSet<&String> = manual.0.values().flat_map(BTreeMap::keys).collect();
    let mut found = Vec::new();
    for (name, text) in texts() {
        let is_page = name.ends_with(".md");
        let pieces =
            if is_page { code(&text) } else { text.lines().map(|line| (line, false)).collect() };
        for (piece, is_span) in pieces {
            let mut calls = calls(piece);
            let words: Vec<&str> = piece.split_whitespace().collect();
            // `server list` without the program before it.
            let is_short = is_span && words.len() > 1 && calls.is_empty();
            if is_short && manual.0.contains_key(&format!("holdfast {}", words[0])) {
                calls.push(words.clone());
            }
            let errors = calls.iter().filter_map(|words| manual.error(words));
            found.extend(errors.map(|error| format!("{name}: {error}: {piece}")));
            let flag = words.first().filter(|word| is_span && word.starts_with("--"));
            let unknown = flag.map(|word| flag_of(word)).filter(|flag| !all.contains(flag));
            found.extend(unknown.map(|flag| format!("{name}: no command has {flag}")));
        }
    }
    assert_none("commands and flags", &found);
}

/// Each line of the list is a command of the release, a colon, and its flags.
#[test]
fn commands_and_flags_of_the_release_exist() {
    let manual = Manual::generate();
    let mut found = Vec::new();
    for line in RELEASED_FLAGS.lines() {
        let (command, released) = line.split_once(':').unwrap();
        let Some(flags) = manual.0.get(command) else {
            found.push(command.to_owned());
            continue;
        };
        let missing = released.split_whitespace().filter(|flag| !flags.contains_key(*flag));
        found.extend(missing.map(|flag| format!("{command} {flag}")));
    }
    assert_none("removed since the release", &found);
}

#[test]
fn links_and_source_paths_of_the_pages_exist() {
    let link = Regex::new(r"\]\(([^):#]+)[)#]").unwrap();
    let path = Regex::new(r"`((?:agent|chaos|common|master|proto|raft|tests)/[\w./-]+[\w/])`");
    let path = path.unwrap();
    let mut found = Vec::new();
    for (name, text) in texts().into_iter().filter(|(name, _)| name.ends_with(".md")) {
        let folder = root().join(&name).with_file_name("");
        let links = link.captures_iter(&text).map(|link| folder.join(&link[1]));
        // Metric names look like paths, but have no extension and no trailing slash.
        let paths = path.captures_iter(&text).map(|path| path[1].to_owned());
        let paths = paths.filter(|path| path.ends_with('/') || path.contains('.'));
        let missing = links.chain(paths.map(|path| root().join(path))).filter(|it| !it.exists());
        found.extend(missing.map(|target| format!("{name}: {}", target.display())));
    }
    assert_none("links and paths", &found);
}

/// Returns the anchor of a heading.
pub(crate) fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
    text.replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "")
}

pub(crate) fn has_section(page: &Path, section: &str) -> bool {
    let text = fs::read_to_string(page).unwrap_or_default();
    text.lines().any(|line| line.starts_with('#') && anchor(line) == section)
}

#[test]
fn links_to_sections_have_a_heading() {
    let link = Regex::new(r"\]\(([^):#]*)#([^)]+)\)").unwrap();
    let mut found = Vec::new();
    for (name, text) in texts().into_iter().filter(|(name, _)| name.ends_with(".md")) {
        for (whole, [file, section]) in link.captures_iter(&text).map(|link| link.extract()) {
            let page = root().join(&name);
            let target = if file.is_empty() { page } else { page.with_file_name(file) };
            if !has_section(&target, section) {
                found.push(format!("{name}: {whole}"));
            }
        }
    }
    assert_none("links to sections", &found);
}

/// The man pages and `--help` come from the same definitions through different code.
#[test]
fn help_names_the_flags_of_the_manual() {
    let mut found = Vec::new();
    let mut program = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    let connection = program.args(["help", "connection"]).output().unwrap().stdout;
    let connection = String::from_utf8(connection).unwrap();
    for (command, flags) in &Manual::generate().0 {
        let mut program = Command::new(env!("CARGO_BIN_EXE_holdfast"));
        let help = program.args(command.split(' ').skip(1)).arg("--help").output().unwrap().stdout;
        let help = String::from_utf8(help).unwrap().replace("help connection", &connection);
        let wanted = flags.keys().filter(|flag| !["-h", "--help"].contains(&flag.as_str()));
        let wanted = wanted.cloned().chain([format!("Usage: {command}")]);
        found.extend(wanted.filter(|it| !help.contains(it)).map(|it| format!("{command}: {it}")));
    }
    assert_none("missing in --help", &found);
}

#[test]
fn example_configurations_have_known_keys() {
    let manual = Manual::generate();
    let mut found = Vec::new();
    for process in ["master", "agent"] {
        let name = format!("packaging/{process}.toml");
        let text = fs::read_to_string(root().join(&name)).unwrap();
        let flags = &manual.0[&format!("holdfast {process}")];
        // Commented-out settings are checked too.
        let lines = text.lines().map(|line| line.strip_prefix("# ").unwrap_or(line));
        let table: String =
            lines.filter(|line| line.contains(" = ")).map(|l| format!("{l}\n")).collect();
        let table: BTreeMap<String, toml::Value> = toml::from_str(&table).unwrap();
        assert!(table.contains_key("work-dir"), "{name}: {table:?}");
        let unknown = table.keys().filter(|key| !flags.contains_key(&format!("--{key}")));
        found.extend(unknown.map(|key| format!("{name}: {key}")));
    }
    assert_none("keys of configurations", &found);
}

/// Expressions of the alert rules and of the dashboard, each with its file.
fn expressions() -> Vec<(&'static str, String)> {
    fn collect(value: &Value, found: &mut Vec<(&'static str, String)>) {
        match value {
            Value::Array(list) => list.iter().for_each(|value| collect(value, found)),
            Value::Object(object) => {
                let expression = object.get("expr").and_then(Value::as_str);
                found.extend(expression.map(|text| (DASHBOARD, text.to_owned())));
                object.values().for_each(|value| collect(value, found));
            }
            _ => {}
        }
    }
    let rules = fs::read_to_string(root().join(RULES)).unwrap();
    let expression = Regex::new(r"expr: .*(\n {10}.*)*").unwrap();
    let mut found: Vec<_> =
        expression.find_iter(&rules).map(|it| (RULES, it.as_str().to_owned())).collect();
    let dashboard = fs::read_to_string(root().join(DASHBOARD)).unwrap();
    collect(&serde_json::from_str(&dashboard).unwrap(), &mut found);
    assert!(found.len() > 20, "found too few expressions");
    found
}

#[test]
fn metrics_of_alerts_and_dashboard_are_published() {
    let mut sources = fs::read_to_string(root().join("agent/src/metrics.rs")).unwrap();
    sources.push_str(&fs::read_to_string(root().join("raft/src/progress.rs")).unwrap());
    for path in files(&root().join("master/src/metrics")) {
        sources.push_str(&fs::read_to_string(path).unwrap());
    }
    let is_published = |name: &str| sources.contains(&format!("\"{name}\""));
    let mut found = Vec::new();
    for (place, text) in expressions() {
        let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let names = text.split(|c| !is_part(c)).filter(|word| {
            ["master_", "agent_", "process_"].iter().any(|process| word.starts_with(process))
        });
        // Labels and their values, as in {state=~"connected|disconnected"}; Prometheus gives `job`.
        let matchers = text.split('{').skip(1).filter_map(|rest| rest.split('}').next());
        let matchers =
            matchers.flat_map(|all| all.split(',')).filter(|one| !one.starts_with("job="));
        let labels = matchers.flat_map(|one| one.split(['=', '!', '~', '"', '|']));
        // Grafana's variables start with `$`.
        let labels = labels.filter(|word| !word.starts_with('$'));
        let unknown = names.chain(labels).filter(|name| !name.is_empty() && !is_published(name));
        found.extend(unknown.map(|name| format!("{place}: {name}: {text}")));
    }
    assert_none("metrics", &found);
}

/// The metrics' megabytes are MiB, which Grafana calls `mbytes`.
#[test]
fn dashboard_has_no_decimal_megabytes() {
    let dashboard = fs::read_to_string(root().join(DASHBOARD)).unwrap();
    for decimal in ["decmbytes", "1e6"] {
        assert!(!dashboard.contains(decimal), "{DASHBOARD}: {decimal}");
    }
}

#[test]
fn every_alert_has_a_test_case() {
    let read = |path: &str| fs::read_to_string(root().join(path)).unwrap();
    let named = |text: &str, prefix: &str| -> BTreeSet<String> {
        let name = Regex::new(&format!(r"{prefix}(?i)(holdfast\w+)")).unwrap();
        name.captures_iter(text).map(|it| it[1].to_lowercase()).collect()
    };
    let alerts = named(&read(RULES), "- alert: ");
    assert!(!alerts.is_empty(), "found no alerts");
    let tested = named(&CASES.map(read).concat(), "(?:  alertname: |alertname=\")");
    let apart = Vec::from_iter(alerts.symmetric_difference(&tested).cloned());
    assert_none(&format!("alerts in {RULES} or its tests alone"), &apart);
}

/// Runs the alert rules' unit tests with `promtool`.
#[test]
#[ignore = "system: needs promtool"]
fn alerts_fire_and_end() {
    let output =
        Command::new("promtool").args(["test", "rules"]).args(CASES).current_dir(root()).output();
    let output = output.expect("this test needs promtool");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
