//! Tests terminal features: colours, table width, progress lines, shell completion and the escaping
//! of control characters.

use std::io::{Read as _, Write as _};
use std::process::{Child, Command, Stdio};

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::{Value, json};

use crate::cli::operator::Operator;
use crate::support::harness::{
    DevCluster, ROLE, assert_success, command, holdfast, reserved, stderr_of, volume,
    without_holdfast_env,
};

const PROGRAM: &str = env!("CARGO_BIN_EXE_holdfast");

/// Returns a `PATH` that starts with the directory of the built binary.
fn path() -> String {
    let folder = PROGRAM.trim_end_matches("/holdfast");
    format!("{folder}:{}", std::env::var("PATH").unwrap_or_default())
}

/// A command running in a pseudo-terminal.
struct Terminal {
    child: Child,
    /// The output so far.
    output: String,
}

impl Terminal {
    /// Runs `line` under `script`.
    fn open(line: &str) -> Self {
        let mut command = Command::new("script");
        // Limit the wait for output that never appears.
        let line = format!("timeout --foreground 120 {line}");
        without_holdfast_env(&mut command).args(["-qec", &line, "/dev/null"]);
        command.env("TERM", "xterm").env_remove("NO_COLOR");
        command.env("PATH", path());
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        Self { child: child.expect("this test needs script"), output: String::new() }
    }

    fn press(&mut self, keys: &str) {
        self.child.stdin.as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
    }

    /// Reads until new output contains `text`. Returns false if the command exits first.
    fn wait_for(&mut self, text: &str) -> bool {
        let start = self.output.len();
        let mut bytes = [0; 4096];
        while !self.output[start..].contains(text) {
            let count = self.child.stdout.as_mut().unwrap().read(&mut bytes).unwrap();
            if count == 0 {
                return false;
            }
            self.output.push_str(&String::from_utf8_lossy(&bytes[..count]));
        }
        true
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.kill();
        self.child.wait().unwrap();
    }
}

#[tokio::test]
#[ignore = "system: needs script"]
async fn colours_are_for_terminals() {
    let dev = DevCluster::start(1, 1);
    let masters = dev.cluster.masters().join(",");
    let list = ["--master", &masters, "agent", "list"];
    let piped = |variable: &str| {
        let mut command = command(&list);
        command.env_remove("NO_COLOR").env_remove("CLICOLOR_FORCE").env(variable, "1");
        let output = command.output().unwrap();
        assert_success(&output);
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(!piped("NO_COLOR").contains('\x1b') && !piped("UNRELATED").contains('\x1b'));
    assert!(piped("CLICOLOR_FORCE").contains('\x1b'));
    let line = format!("holdfast {}", list.join(" "));
    let mut terminal = Terminal::open(&line);
    assert!(terminal.wait_for("active\x1b"), "{}", terminal.output);
    let mut terminal = Terminal::open(&format!("env NO_COLOR=1 {line}"));
    assert!(!terminal.wait_for("active\x1b"), "{}", terminal.output);
    assert!(terminal.output.contains("active"), "{}", terminal.output);
}

#[tokio::test]
#[ignore = "system: needs script"]
async fn tables_fit_80_columns() {
    let dev = DevCluster::start_with(1, 1, &["--master-flag=audit-trail-mb=1"]);
    let (operator, long) = (Operator::new(&dev), "long".repeat(25));
    let reserve_flags = format!("--role {long} --resources cpus:1;mem:64;disk:64");
    let volume = format!("--agent S0 --role {long} --id {long}");
    operator.text(&format!("reservation create --agent S0 {reserve_flags}"));
    operator.text(&format!("volume create {volume} --size 8 --path {long} --wait"));
    operator.text(&format!("weight set {long}=2"));
    operator.text(&format!("purge label {long} --yes"));
    let nouns = "agent reservation volume operation framework task role quota weight purge \
                 server audit";
    let others = [
        "status".to_owned(),
        "maintenance status".to_owned(),
        format!("purge role {long} --dry-run"),
        "explain reservation --role ads --resources cpus:999".to_owned(),
    ];
    for line in nouns.split(' ').map(|noun| format!("{noun} list")).chain(others) {
        let master = &dev.cluster.masters()[0];
        let script = format!("stty cols 80 && NO_COLOR=1 holdfast --master {master} {line}");
        let mut terminal = Terminal::open(&format!("{script} && echo DONE"));
        assert!(terminal.wait_for("DONE"), "{line}: {}", terminal.output);
        let widest = terminal.output.lines().map(|row| row.chars().count()).max();
        assert!(widest <= Some(80), "{line}:\n{}", terminal.output);
    }
}

#[tokio::test]
#[ignore = "system: needs script"]
async fn slow_commands_show_progress_on_a_terminal() {
    let dev = DevCluster::start(1, 1);
    let agent = dev.agent_id(0).await;
    let operator = Operator::new(&dev);
    // Pause the agent so that the reservation stays pending.
    dev.cluster.signal(Member::Agent(0), Signal::STOP).unwrap();
    let line = format!("reservation create --agent {agent} --role {ROLE} --resources cpus:1");
    let id = operator.json(&line)["operation_id"].as_str().unwrap().to_owned();
    let masters = dev.cluster.masters().join(",");
    let wait = ["--master", &masters, "operation", "wait", &id, "--timeout"];
    let mut terminal = Terminal::open(&format!("holdfast {} 10mins", wait.join(" ")));
    let has_progress = terminal.wait_for(&format!("{id} is pending ("));
    drop(terminal);
    let piped = holdfast(&[&wait[..], &["1s"]].concat());
    dev.cluster.signal(Member::Agent(0), Signal::CONT).unwrap();
    assert!(has_progress);
    assert_eq!(piped.status.code(), Some(4));
    assert_eq!(stderr_of(&piped).lines().count(), 1, "{}", stderr_of(&piped));
}

#[tokio::test]
#[ignore = "system: needs script"]
async fn shell_completes_ids_from_the_cluster() {
    let dev = DevCluster::start(1, 1);
    let operator = Operator::new(&dev);
    operator.text(&format!("reservation create --agent S0 --role {ROLE} --resources disk:64"));
    operator.text(&format!(
        "volume create --agent S0 --role {ROLE} --id v1 --size 32 --path data --wait"
    ));
    let masters = dev.cluster.masters().join(",");
    let completions = |line: &str| -> Vec<String> {
        let prefix = ["__complete", "holdfast", "--master", &masters].into_iter();
        let output = holdfast(&prefix.chain(line.split(' ')).collect::<Vec<_>>());
        assert_success(&output);
        let text = String::from_utf8(output.stdout).unwrap();
        text.lines().map(|line| line.split('\t').next().unwrap().to_owned()).collect()
    };
    let agent = dev.agent_id(0).await;
    assert_eq!(completions("agent inspect "), ["S0"]);
    assert_eq!(completions(&format!("agent drain {}", &agent[..4])), [agent]);
    assert_eq!(completions("volume inspect v"), ["v1"]);
    assert_eq!(completions("volume create --id "), [] as [&str; 0]);
    assert_eq!(completions("quota set "), [ROLE]);
    assert_eq!(completions("server promote "), ["1"]);
    let operations = operator.json("operation list");
    let operations = operations.as_array().unwrap().iter().map(|entry| &entry["operation_id"]);
    let completed_ids = completions("operation wait ");
    assert_eq!(completed_ids.iter().collect::<Vec<_>>(), operations.collect::<Vec<&Value>>());
    assert_eq!(completions("reservation delete rsv-").len(), 1);
    assert_eq!(completions("statu"), ["status"]);
    // If no master responds, completion prints nothing.
    let output =
        holdfast(&["__complete", "holdfast", "--master=127.0.0.1:1", "volume", "inspect", "v"]);
    assert!(output.status.success() && output.stdout.is_empty() && output.stderr.is_empty());

    // Repeat with the Tab key in a real bash, which splits the address at its colon.
    let mut shell = Terminal::open("env 'PS1=ready> ' bash --norc --noprofile -i");
    assert!(shell.wait_for("ready> "));
    shell.press("source <(holdfast completion bash)\n");
    assert!(shell.wait_for("ready> "));
    shell.press(&format!("holdfast --master {masters} ag\tinsp\t\t\n"));
    assert!(shell.wait_for("unreserved"), "{}", shell.output);
}

#[tokio::test]
async fn control_characters_of_a_label_are_escaped_everywhere() {
    const LABEL: &str = "x\x1b[31mRED\x1b]0;T\x07\u{9b}\u{202e}\r\nFORGED 1";
    const ESCAPED: &str = r"x\u001b[31mRED\u001b]0;T\u0007\u009b\u202e\r\nFORGED 1";
    let dev = DevCluster::start(1, 1);
    let mut resources = [reserved("disk", 64.0), volume("v1", 64.0)];
    for (kind, resource) in ["RESERVE_RESOURCES", "CREATE_VOLUMES"].iter().zip(&mut resources) {
        resource["reservations"][0]["labels"] = json!({"labels": [{"key": "k", "value": LABEL}]});
        dev.call(0, kind, std::slice::from_ref(resource)).await.expect(kind, 202, "");
    }
    let check = |what: &str, text: &str| {
        let is_raw = |c: char| (c.is_control() && c != '\n') || c == '\u{202e}';
        assert!(text.contains(ESCAPED) && !text.contains(is_raw), "{what}: {text:?}");
        assert!(!text.contains("\nFORGED"), "{what}: {text:?}");
    };
    let master = &dev.cluster.masters()[0];
    let run = |line: &str| {
        let mut command = command(&["--master", master]);
        command.args(line.split(' ')).env("NO_COLOR", "1").stdout(Stdio::piped());
        command
    };
    let volume = format!("--agent S0 --role {ROLE} --id v1");
    for line in [
        "reservation list -o wide".to_owned(),
        "reservation list -o json".to_owned(),
        format!("volume destroy {volume} --dry-run"),
        format!("volume grow {volume} --by 9999"),
    ] {
        let output = run(&line).output().unwrap();
        check(&line, &String::from_utf8([output.stdout, output.stderr].concat()).unwrap());
    }
    for line in ["events --after 1", "events --after 1 -o json", "reservation list -o wide --watch"]
    {
        let mut streaming = Terminal { child: run(line).spawn().unwrap(), output: String::new() };
        assert!(streaming.wait_for("FORGED 1"), "{line}");
        check(line, &streaming.output);
    }
    let listed = Operator::new(&dev).json("reservation list");
    assert!(listed.to_string().contains(&json!(LABEL).to_string()), "{listed}");
    // The logging library uses its own escapes for some characters.
    let log = std::fs::read_to_string(dev.cluster.log(Member::Master(0))).unwrap();
    check("log", &log.replace(r"\x", r"\u00").replace(r"\u{9b}", r"\u009b"));
}
