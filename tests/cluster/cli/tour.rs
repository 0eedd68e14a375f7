//! Replays the commands of the tutorial and of the guides to reservations and files in a shell
//! against a fresh cluster. Their output must match the page, apart from ids and counts.

use std::env;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use regex::{Captures, Regex};

use crate::support::harness::{DevCluster, free_port, without_holdfast_env};

const TUTORIAL: &str = include_str!("../../../docs/start/tutorial.md");

/// `curl` does not retry, so a busy machine must not cause an election.
const ELECTION_TIMEOUT: &str = "2s";
/// Time limit for the shell and its children, because the page has polling loops.
const SHELL_SECONDS_MAX: &str = "300";

/// Patterns for output that varies between runs, and their replacements.
const VOLATILE: [(&str, &str); 5] = [
    (r"(…-|\w+-|\b)S\d\b", "AGENT"),
    (r"at [1-9]\d*", "at COUNT"),
    (r"operation \d+-\d+", "operation ID"),
    (r"\d+ B\b", "BYTES"),
    // The widths of columns follow the ids.
    (" +", " "),
];

/// Stops the processes and tasks that a failure has left.
const CLEANUP: &str = "jobs -rp | xargs -r kill; wait; for dir in trial/data/*/agent; do \
                       [ ! -d $dir ] || holdfast stop-tasks --work-dir $dir 2> stderr; done; \
                       [ ! -d holdfast-dev ] || holdfast dev stop &> stderr";

/// Marker that the shell prints after each command.
const END_MARKER: &str = "--- the command has ended";

/// A command on the page and its expected output.
#[derive(Debug, PartialEq, Eq)]
struct Step {
    command: String,
    expected: String,
}

/// Extracts the commands of a page. A command continues on the next line while a quote is open.
fn steps(page: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let blocks = page.split("```").skip(1).step_by(2);
    // The first line names the language.
    for line in blocks.flat_map(|block| block.lines().skip(1)) {
        let is_open = steps.last().is_some_and(|step| step.command.matches('\'').count() % 2 == 1);
        if let Some(command) = line.strip_prefix("$ ").filter(|_| !is_open) {
            steps.push(Step { command: command.to_owned(), expected: String::new() });
        } else if let Some(step) = steps.last_mut() {
            let text = if is_open { &mut step.command } else { &mut step.expected };
            text.push('\n');
            text.push_str(line);
        }
    }
    steps
}

/// Hides the parts of an output that vary between runs.
pub(crate) fn normalize(text: &str) -> String {
    VOLATILE.iter().fold(text.trim().to_owned(), |text, (pattern, replacement)| {
        Regex::new(pattern).unwrap().replace_all(&text, *replacement).into_owned()
    })
}

/// Replaces the page's public and peer ports with those of a cluster at `port`.
pub(crate) fn localize(text: &str, port: u16) -> String {
    let shift = |found: &Captures<'_>| (found[0].parse::<u16>().unwrap() - 5050 + port).to_string();
    Regex::new(r"\b[56]05[0-2]\b").unwrap().replace_all(text, shift).into_owned()
}

/// A shell that keeps its variables from one command to the next.
pub(crate) struct Shell {
    process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Shell {
    /// Starts a shell in `folder`, with the examples, and the built binary on its `PATH`.
    pub(crate) fn start(folder: &Path, port: u16) -> Self {
        let programs = folder.join("bin");
        fs::create_dir(&programs).unwrap();
        symlink(env!("CARGO_BIN_EXE_holdfast"), programs.join("holdfast")).unwrap();
        symlink(concat!(env!("CARGO_MANIFEST_DIR"), "/examples"), folder.join("examples")).unwrap();
        let path = env::var("PATH").unwrap();
        let mut command = Command::new("timeout");
        without_holdfast_env(&mut command)
            .args([SHELL_SECONDS_MAX, "bash"])
            .env("HOLDFAST_ELECTION_TIMEOUT", ELECTION_TIMEOUT)
            .env("PATH", format!("{}:{path}", programs.display()))
            .env("HOLDFAST_MASTER", format!("127.0.0.1:{port}"))
            .env("XDG_CONFIG_HOME", folder)
            .current_dir(folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let input = process.stdin.take().unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let mut shell = Self { process, input, output };
        shell.run(&format!("trap '{CLEANUP}' EXIT"));
        shell
    }

    /// Runs a command and returns its output. Standard error is included only after a failure,
    /// because progress lines depend on timing.
    pub(crate) fn run(&mut self, command: &str) -> String {
        let script = format!("{{ {command}; }} 2> stderr || cat stderr");
        writeln!(self.input, "{script}\nprintf '\\n%s\\n' '{END_MARKER}'").unwrap();
        let mut actual = String::new();
        while !actual.ends_with(&format!("\n{END_MARKER}\n")) {
            let count = self.output.read_line(&mut actual).unwrap();
            assert!(count > 0, "the shell has ended: $ {command}\n{actual}");
        }
        actual.replace(END_MARKER, "")
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // The write fails if the shell has reached its time limit.
        writeln!(self.input, "exit").ok();
        self.process.wait().unwrap();
    }
}

/// Returns a section of a page.
fn section(page: &'static str, heading: &str) -> &'static str {
    page.split("\n## ").find(|part| part.starts_with(heading)).unwrap()
}

fn cluster() -> DevCluster {
    DevCluster::start_with(3, 2, &[&format!("--master-flag=election-timeout={ELECTION_TIMEOUT}")])
}

/// Replays the commands of a text, with `port` as the first port.
fn replay(text: &str, port: u16) {
    let (steps, folder) = (steps(text), tempfile::tempdir().unwrap());
    assert!(steps.len() > 5, "too few commands in this section: {steps:#?}");
    let mut shell = Shell::start(folder.path(), port);
    for Step { command, expected } in &steps {
        let actual = shell.run(&localize(command, port));
        assert_eq!(normalize(&actual), normalize(&localize(expected, port)), "$ {command}");
    }
}

#[test]
fn tour_of_a_failover_matches_the_page() {
    // The page starts the cluster in its text, on the default port.
    let start = "```text\n$ holdfast dev --detach --port 5050 >/dev/null\n```\n";
    replay(&[start, section(TUTORIAL, "A volume and a failover")].concat(), free_port());
}

#[test]
fn tour_of_a_secured_cluster_matches_the_page() {
    replay(section(TUTORIAL, "A secured cluster"), free_port());
}

#[tokio::test]
#[ignore = "system: needs jq"]
async fn guide_to_reservations_matches_the_page() {
    test_support::require::programs(&["curl", "jq"]);
    let dev = cluster();
    replay(section(include_str!("../../../docs/volumes/declaring.md"), "Desired state"), dev.port);
    replay(include_str!("../../../docs/start/reservations.md"), dev.port);
}

#[test]
fn commands_end_with_their_quotes() {
    let page =
        "Text `$ no`\n```text\n$ echo 'a\nb'\na\nb\n\n$ true\n```\nand\n```text\n$ x\ny\n```\n";
    let step = |command: &str, expected: &str| Step {
        command: command.to_owned(),
        expected: expected.to_owned(),
    };
    assert_eq!(steps(page), [step("echo 'a\nb'", "\na\nb\n"), step("true", ""), step("x", "\ny")]);
}
