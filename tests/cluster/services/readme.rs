//! Replays the README's blocks in a shell: a declared volume survives a failover drill, Mesos'
//! calls create another, and a service's data survives `kill -9` of the leader, the agents and the
//! task.

use regex::Regex;
use tempfile::TempDir;

use crate::cli::tour::{Shell, localize, normalize};
use crate::support::harness::{free_port, holdfast};

/// The directory that stands for the clone. Dropping it stops a cluster that a failure has left.
struct Checkout(TempDir);

impl Drop for Checkout {
    fn drop(&mut self) {
        holdfast(&["dev", "stop", "--dir", self.0.path().join("holdfast-dev").to_str().unwrap()]);
    }
}

/// Returns the pattern of an output on the page. `…` stands for any text. Agents, the widths of
/// columns and the drill's measurements vary.
fn pattern(shown: &str) -> Regex {
    let volatile = [
        (r"\d→\d( +\d+)+", r"\d(→\d)+(\s+\d+)+"),
        (r"\d+ ms", r"\d+ ms"),
        ("AGENT", r"\S*AGENT"),
        (" +", " +"),
        ("…", "(?s:.*)"),
    ];
    let text = volatile.iter().fold(regex::escape(&normalize(shown)), |text, (from, to)| {
        Regex::new(from).unwrap().replace_all(&text, *to).into_owned()
    });
    Regex::new(&format!("^{text}$")).unwrap()
}

#[test]
fn blocks_print_what_the_page_shows() {
    let page = include_str!("../../../README.md");
    // The first block builds and tests. `.ci/run` runs that one.
    let blocks: Vec<&str> = page.split("```").skip(3).step_by(2).collect();
    assert_eq!(blocks.len(), 8, "expected four blocks, each with its output");
    let (checkout, port) = (Checkout(tempfile::tempdir().unwrap()), free_port());
    let mut shell = Shell::start(checkout.0.path(), port);
    let started = shell.run(&format!("holdfast dev --detach --port {port}"));
    assert!(started.contains(" leader "), "{started}");
    for pair in blocks.chunks(2) {
        let commands = localize(pair[0].strip_prefix("sh\n").unwrap().trim_end(), port);
        let actual = normalize(&shell.run(&commands));
        let expected = pattern(pair[1].strip_prefix("text\n").unwrap());
        assert!(
            expected.is_match(&actual),
            "{commands}\nprinted:\n{actual}\nexpected:\n{expected}"
        );
    }
}
