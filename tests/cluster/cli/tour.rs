//! Replays the commands of `docs/getting-started.md` in a shell against a fresh cluster. Their
//! output must match the page, apart from times and versions. Ids may differ, but must map one to
//! one.

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use regex::{Captures, Regex};

use crate::support::harness::{DevCluster, free_port, without_holdfast_env};

/// The master, agent and peer ports that the page uses.
const PORTS: [u16; 10] = [5050, 5051, 5052, 5053, 5061, 5062, 6050, 6051, 6052, 6053];
/// The page sends commands to one leader, so a busy machine must not cause an election.
const ELECTION_TIMEOUT: &str = "2s";
/// Time limit for the shell and its children, because the page has polling loops.
const SHELL_SECONDS_MAX: &str = "300";

/// Patterns for output that varies between runs, and their replacements.
const VOLATILE: [(&str, &str); 8] = [
    (r"entry \d+", "entry INDEX"),
    (r"date: .*", "date: DATE"),
    (r#"etag: "\d+""#, "etag: VERSION"),
    (r"agent\d/", "agentN/"),
    // Any master may be the leader.
    (r"127\.0\.0\.1:505\d", "MASTER"),
    (r"(?m)^(\d) +(?:leader|follower) +MASTER +\d+ +\d+ +[0-9a-f]{12}$", "$1 ROLE MASTER"),
    // Some versions of jq drop the `.0`.
    (r":(\d+)\.0\b", ":$1"),
    // Column widths depend on their content.
    (r" {2,}", "  "),
];

/// Ids of agents, reservations and operations.
const IDS: &str = r"[a-z2-7]{19}-S\d+|rsv-[0-9a-f]{24}|\b\d+-\d+\b";

/// Marker that the shell prints after each command.
const END_MARKER: &str = "--- the command has ended";

/// A command on the page and its expected output.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) command: String,
    pub(crate) expected: String,
}

/// Extracts the commands of a page. A command continues on the next line while a quote is open.
pub(crate) fn steps(page: &str) -> Vec<Step> {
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

/// Compares the output on the page with the cluster's.
struct Comparison {
    port: u16,
    volatile: Vec<(Regex, &'static str)>,
    ids: Regex,
    /// Maps ids on the page to ids in the cluster.
    id_map: BTreeMap<String, String>,
}

impl Comparison {
    fn new(port: u16) -> Self {
        let volatile =
            VOLATILE.map(|(pattern, replacement)| (Regex::new(pattern).unwrap(), replacement));
        let ids = Regex::new(IDS).unwrap();
        Self { port, volatile: volatile.into(), ids, id_map: BTreeMap::new() }
    }

    /// Returns pairs of an address on the page and the matching address in the cluster.
    fn addresses(&self) -> impl Iterator<Item = (String, String)> + use<> {
        let port = self.port;
        let pair = move |page: u16| {
            (format!("127.0.0.1:{page}"), format!("127.0.0.1:{}", port + page - PORTS[0]))
        };
        PORTS.into_iter().map(pair)
    }

    /// Rewrites a command from the page with this cluster's ids and addresses.
    fn localize(&self, command: &str) -> String {
        let command = self.with_known_ids(command);
        self.addresses().fold(command, |command, (page, local)| command.replace(&page, &local))
    }

    /// Asserts that a command's output matches the page, and records new id mappings.
    fn check(&mut self, step: &Step, actual: &str) {
        let actual = self
            .addresses()
            .fold(actual.to_owned(), |actual, (page, local)| actual.replace(&local, &page));
        let (expected, actual) = (self.normalize(&step.expected), self.normalize(&actual));
        for (page, local) in self.ids.find_iter(&expected).zip(self.ids.find_iter(&actual)) {
            self.id_map.entry(page.as_str().to_owned()).or_insert(local.as_str().to_owned());
        }
        assert_eq!(actual, self.with_known_ids(&expected), "$ {}", step.command);
    }

    fn normalize(&self, text: &str) -> String {
        let text = text.replace('\r', "");
        let volatile = self.volatile.iter();
        volatile.fold(text.trim().to_owned(), |text, (pattern, replacement)| {
            pattern.replace_all(&text, *replacement).into_owned()
        })
    }

    fn with_known_ids(&self, text: &str) -> String {
        let local =
            |id: &Captures<'_>| self.id_map.get(&id[0]).map_or(&id[0], String::as_str).to_owned();
        self.ids.replace_all(text, local).into_owned()
    }
}

/// A shell that keeps its variables from one command to the next.
pub(crate) struct Shell {
    process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Shell {
    /// Starts a shell in `folder`, with the built binary on its `PATH` as `holdfast`.
    pub(crate) fn start(folder: &Path, port: u16) -> Self {
        let programs = folder.join("bin");
        fs::create_dir(&programs).unwrap();
        symlink(env!("CARGO_BIN_EXE_holdfast"), programs.join("holdfast")).unwrap();
        let path = env::var("PATH").unwrap();
        let mut command = Command::new("timeout");
        without_holdfast_env(&mut command)
            .args([SHELL_SECONDS_MAX, "bash"])
            .env("HOLDFAST_ELECTION_TIMEOUT", ELECTION_TIMEOUT)
            .env("PATH", format!("{}:{path}", programs.display()))
            .env("HOLDFAST_MASTER", format!("127.0.0.1:{port}"))
            .current_dir(folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let input = process.stdin.take().unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let mut shell = Self { process, input, output };
        shell.run("exec 2>&1; trap 'jobs -rp | xargs -r kill' EXIT");
        shell
    }

    /// Runs a command and returns its output.
    pub(crate) fn run(&mut self, command: &str) -> String {
        writeln!(self.input, "{command}\nprintf '\\n%s\\n' '{END_MARKER}'").unwrap();
        let mut actual = String::new();
        while !actual.ends_with(&format!("\n{END_MARKER}\n")) {
            let count = self.output.read_line(&mut actual).unwrap();
            assert!(count > 0, "the shell has ended: $ {command}\n{actual}");
        }
        actual.replace(END_MARKER, "")
    }

    pub(crate) fn end(self) {
        let Self { mut process, input, .. } = self;
        drop(input);
        assert!(process.wait().unwrap().success());
    }
}

/// Replays one section of the page, with `port` as the first port. Skips the test if a required
/// tool is missing.
fn replay(heading: &str, folder: &Path, port: u16) {
    for tool in ["bash", "curl", "jq", "openssl"] {
        if let Err(error) = Command::new(tool).arg("--version").output() {
            test_support::skip(format!("needs {tool}: {error}"));
            return;
        }
    }
    let page = include_str!("../../../docs/getting-started.md");
    let steps = steps(page.split("\n## ").find(|part| part.starts_with(heading)).unwrap());
    assert!(steps.len() > 10, "too few commands in this section: {steps:#?}");
    let mut shell = Shell::start(folder, port);
    let mut comparison = Comparison::new(port);
    for step in &steps {
        let actual = shell.run(&comparison.localize(&step.command));
        comparison.check(step, &actual);
    }
    shell.end();
}

#[tokio::test]
async fn tour_with_curl_matches_the_page() {
    let dev = DevCluster::start_with(
        3,
        2,
        &[&format!("--master-flag=election-timeout={ELECTION_TIMEOUT}")],
    );
    let folder = tempfile::tempdir().unwrap();
    symlink(dev.dir(), folder.path().join("holdfast-dev")).unwrap();
    replay("Reservations and volumes", folder.path(), dev.port);
}

#[test]
fn tour_of_a_secured_cluster_matches_the_page() {
    replay("A secured cluster", tempfile::tempdir().unwrap().path(), free_port());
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
