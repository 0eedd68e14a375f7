//! Who may see the instances of a service, and the values in its file.

use std::fs;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use chaos::client::wait;
use reqwest::Method;
use serde_json::json;

use super::cli::{IDLE, apply, run, stdout};
use crate::support::harness::{DEADLINE, DevCluster, command, stderr_of};
use crate::support::request::send_once;

#[tokio::test]
#[ignore = "system: needs root"]
async fn the_rights_for_a_user_open_its_instances_and_no_others() {
    test_support::require::root();
    let rules = [json!({"values": ["nobody"]}), json!({"type": "NONE"})]
        .map(|users| json!({"principals": {"type": "ANY"}, "users": users}));
    let acls = json!({"view_frameworks": rules, "view_tasks": rules, "view_executors": rules,
        "access_sandboxes": rules});
    let flags = ["master", "agent"].map(|kind| format!("--{kind}-flag=acls={acls}"));
    let dev = DevCluster::start_with(1, 1, &flags.each_ref().map(String::as_str));
    fs::set_permissions(dev.dir().parent().unwrap(), fs::Permissions::from_mode(0o711)).unwrap();
    stdout(apply(&dev, &IDLE.replace("idle", "foreign"), &[]));
    let own = IDLE.replace("exec sleep", "echo hello; touch up; exec sleep");
    stdout(apply(&dev, &(own.replace("'true'", "test -e up") + "user: nobody"), &["--wait"]));

    let agent = dev.slave(0).await["pid"].as_str().unwrap().split_once('@').unwrap().1.to_owned();
    let on_agent = send_once(Method::GET, &agent, "/state", &[], "").await.unwrap().json();
    for state in [dev.read("/state").await, on_agent] {
        let names: Vec<_> =
            state["frameworks"].as_array().unwrap().iter().map(|it| &it["name"]).collect();
        assert_eq!(names, ["service:idle"]);
    }
    let tasks = stdout(run(&dev, &["task", "list"]));
    assert!(tasks.contains("idle-1") && !tasks.contains("foreign"), "{tasks}");
    assert!(stdout(run(&dev, &["task", "logs", "idle-0"])).contains("hello"));
    assert_eq!(stdout(run(&dev, &["task", "exec", "idle-0", "--", "id", "-un"])), "nobody\n");
}

#[tokio::test]
async fn values_stay_out_of_the_audit_log_the_logs_and_the_bundle() {
    const VALUE: &str = "k9private";
    let flags = ["--master-flag=audit-trail-mb=8"];
    let dev = DevCluster::start_with_env(&[("HOLDFAST_LOG", "master::api=debug")], 1, 1, &flags);
    stdout(apply(&dev, IDLE, &[]));
    stdout(apply(&dev, &format!("{IDLE}env: {{DSN: {VALUE}}}"), &["--wait"]));
    for (path, body) in [
        ("/api/v1/services", format!("{IDLE}env: {{DSN: a,{VALUE}}}")),
        ("/api/v1/services", json!({VALUE: 1}).to_string()),
        ("/api/v1/services/idle/scale", json!({"instances": VALUE}).to_string()),
    ] {
        // The caller still learns which part is wrong.
        dev.request(Method::POST, path, &[], &body).await.expect(&body, 400, VALUE);
    }
    wait::until("the audit records", DEADLINE, async || {
        let audit = dev.read("/api/v1/audit").await.to_string();
        if audit.contains("idle/scale") { Ok(()) } else { Err(audit) }
    })
    .await
    .unwrap();
    let out = dev.dir().join("bundle.tar.gz").display().to_string();
    stdout(run(&dev, &["debug", "bundle", "--agent", "S0", "--out", &out]));
    let bundle = stdout(Command::new("tar").args(["-xzOf", &out]).output().unwrap());
    for part in ["400: line 9", "env.DSN: changed", "request refused"] {
        assert!(bundle.contains(part), "the bundle lacks '{part}'");
    }
    assert_eq!(bundle.lines().find(|line| line.contains(VALUE)), None);
}

/// A cluster that authenticates and has no ACLs, with a context for `ops`, `ann`, `bob` and `eve`.
struct Teams {
    dev: DevCluster,
    home: tempfile::TempDir,
}

impl Teams {
    fn start() -> Self {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("users.json").display().to_string();
        fs::write(&file, r#"{"credentials": [{"principal": "ops", "secret": "s"}]}"#).unwrap();
        let flags = [
            &format!("--master-flag=credentials={file}"),
            &format!("--agent-flag=http-credentials={file}"),
            "--master-flag=authenticate-http",
            "--master-flag=audit-trail-mb=8",
            "--agent-flag=authenticate-http-readonly",
            "--agent-flag=authenticate-http-readwrite",
        ];
        let dev = DevCluster::start_with(1, 1, &flags);
        fs::set_permissions(dev.dir().parent().unwrap(), fs::Permissions::from_mode(0o711))
            .unwrap();
        let ops =
            format!("[context.ops]\nmaster='127.0.0.1:{}'\nprincipal='ops'\nsecret='s'", dev.port);
        let teams = Self { dev, home };
        teams.with_file("context import file", &ops);
        for rest in ["ann --role ads", "bob --role shop", "eve --role ads --read-only"] {
            let context = teams.ok(&format!("--context=ops principal create {rest}"));
            teams.with_file("context import file", &context);
        }
        teams
    }

    fn command(&self, line: &str) -> Command {
        let mut command = command(&line.split(' ').collect::<Vec<_>>());
        command.env("XDG_CONFIG_HOME", self.home.path()).current_dir(self.home.path());
        command
    }

    fn ok(&self, line: &str) -> String {
        stdout(self.command(line).output().unwrap())
    }

    fn with_file(&self, line: &str, text: &str) {
        fs::write(self.home.path().join("file"), text).unwrap();
        self.ok(line);
    }

    async fn until(&self, line: &str, part: &str) {
        let check = async || {
            let output = format!("{:?}", self.command(line).output().unwrap());
            if output.contains(part) { Ok(()) } else { Err(output) }
        };
        wait::until(line, DEADLINE, check).await.unwrap();
    }
}

#[tokio::test]
async fn teams_that_share_a_user_are_separate_and_a_revocation_ends_their_streams() {
    let teams = Teams::start();
    let service = "{name: db, role: ads, user: nobody, command: 'echo hello; exec sleep 600', \
                   resources: {cpus: 0.1}}";
    teams.with_file("--context=ann service apply -f file --wait", service);
    teams.until("--context=eve task logs db-0", "hello").await;
    fs::write(teams.home.path().join("file"), service.replace("nobody", "root")).unwrap();
    assert!(!teams.ok("--context=bob service list").contains("db"));
    // The masters find the task for `ops`, so that it is the agent that refuses `bob`.
    let bob = "ops --agent-credential=holdfast/imported/bob.json";
    for (context, line, reason) in [
        ("bob", "task logs db-0", "no task matches"),
        (bob, "task logs db-0", "Not authorized"),
        (bob, "task exec db-0 -- true", "Not authorized"),
        ("eve", "task exec db-0 -- true", "Not authorized"),
        ("ann", "service apply -f file", "as root"),
        ("ann", "principal create joe --admin", "manage_acls"),
        ("ops", "principal delete ops", "last administrator"),
        ("ops", "principal delete ann", "--new-owner"),
    ] {
        let output = teams.command(&format!("--context={context} {line}")).output().unwrap();
        assert!(
            !output.status.success() && stderr_of(&output).contains(reason),
            "{line}: {output:?}"
        );
    }

    let streams = ["logs db-0 --follow", "exec db-0 -- tail -f /etc/passwd"].map(|line| {
        let mut command = teams.command(&format!("--context=ann task {line}"));
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        child
    });
    teams.ok("--context=ops principal delete ann --new-owner ops");
    for mut child in streams {
        let status = async || child.try_wait().unwrap().ok_or_else(|| "it runs".to_owned());
        assert!(!wait::until("a stream's end", DEADLINE, status).await.unwrap().success());
    }
    teams.until("--context=ops audit list -o json", "of role ads as nobody: tail").await;
    teams.dev.assert_no_errors();
}
