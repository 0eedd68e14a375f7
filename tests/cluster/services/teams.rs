//! The separation of teams, on masters and agents.

use std::fs;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use super::cli::stdout;
use crate::support::harness::{DEADLINE, DevCluster, command, stderr_of};
use crate::support::wait;

/// A cluster that authenticates and has no ACLs, with a context for each of its principals.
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
        for rest in
            ["ann --role ads", "bob --role shop", "eve --role ads --read-only", "drill --drill"]
        {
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

    fn refuses(&self, line: &str, reason: &str) {
        let output = self.command(line).output().unwrap();
        let words = stderr_of(&output).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(!output.status.success() && words.contains(reason), "{line}: {output:?}");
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
                   resources: {cpus: 0.1}, volumes: [{name: data, size: 16MiB}]}";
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
        ("drill", "service inspect db", "no service matches"),
        ("drill", "principal create joe --admin", "manage_acls"),
        ("ann", "volume destroy db-0-data --yes", "used by tasks"),
        ("ops", "principal delete ops", "last administrator"),
        ("ops", "principal delete ann", "--new-owner"),
    ] {
        teams.refuses(&format!("--context={context} {line}"), reason);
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

#[tokio::test]
async fn a_team_is_confined_to_its_users_quota_and_share() {
    let teams = Teams::start();
    let service = "{name: db, user: nobody, command: exec sleep 600, resources: {cpus: 0.1}}";
    teams.until("--context=ops team set ads --user nobody --share 1", "team ads updated").await;
    teams.until("--context=ops doctor", "team shop is not confined").await;
    let create = "--context=ops principal create joe --role shop --user games --file";
    teams.refuses(&format!("{create} absent/joe.toml"), "--file absent/joe.toml");
    teams.ok(&format!("{create} joe.toml"));
    let written = fs::read(teams.home.path().join("joe.toml")).unwrap();
    teams.refuses(&format!("{create} joe.toml"), "already exists");
    assert_eq!(fs::read(teams.home.path().join("joe.toml")).unwrap(), written);
    teams.ok("context import joe.toml");
    // The exit code also depends on the speed of the disk.
    let report = format!("{:?}", teams.command("--context=ops doctor").output().unwrap());
    assert!(report.contains("FSYNC") && !report.contains("not confined"), "{report}");
    teams.ok("--context=ops quota set shop --limit mem:100");

    // None of these names the role.
    teams.with_file("--context=ann service apply -f file --wait", service);
    teams.with_file("--context=ann secret set key --from-file file", "value");
    teams.ok("--context=joe reservation create --agent S0 --resources mem:100");
    let of_root = "{name: tool, role: ads, instances: 0, command: 'true', resources: {cpus: 1}, \
                   env: {KEY: {secret: key}}}";
    teams.with_file("--context=ops service apply -f file", of_root);

    let other = |user| service.replace("db", "other").replace("nobody", user);
    for (context, line, file, reason) in [
        ("ann", "service apply -f file", &*other("games"), "as user 'games'"),
        ("ann", "service apply -f file", &other("daemon"), "as user 'daemon'"),
        ("bob", "service apply -f file", &other("nobody"), "as user 'nobody'"),
        ("bob", "service apply -f file", &service.replace("nobody", "games"), "name 'db' is taken"),
        ("bob", "service delete typo", "", "does not exist"),
        ("bob", "volume create v --agent S0 --size 1 --path v", "", "reserved for 'shop'"),
        ("bob", "reservation create --agent S0 --resources mem:1", "", "quota limit of 100"),
        ("ann", "task exec -u games db-0 -- true", "", "as user 'games'"),
        ("ann", "task exec db-0 --", "", "<COMMAND>"),
        ("ann", "service scale db 101", "", "its limit of 100 instances"),
        ("ann", "secret set key --from-file file", "new", "runs as 'root'"),
        ("ann", "team set ads --share 100", "", "manage_acls"),
        ("ops", "team set shop --user 0", "", "'0' is root"),
        ("ops", "team set shop --user nobody", "", "belongs to team 'ads'"),
        ("ops", "team set ads --user daemon", "", "service 'db' could no longer start"),
        ("ops", "principal create ann --role ads --user daemon", "", "already exists"),
        ("ops", "principal create kim --role a,b --user daemon", "", "exactly one role"),
    ] {
        fs::write(teams.home.path().join("file"), file).unwrap();
        teams.refuses(&format!("--context={context} {line}"), reason);
    }
    let own = teams.ok("--context=ann team list");
    assert!(own.contains("nobody") && !own.contains("daemon") && !own.contains("shop"), "{own}");

    let context = teams.ok("--context=ops principal create kim --role shop,ads");
    teams.with_file("context import file", &context);
    teams.ok("--context=kim task exec db-0 -- true");
    teams.refuses("--context=kim task exec -u games db-0 -- true", "as user 'games'");
    teams.refuses("--context=kim secret set new --from-file file", "--role");
    teams.ok("--context=joe reservation delete --agent S0");
    teams.ok("--context=ops principal rotate kim");
    teams.refuses("--context=kim service list", "the secret was revoked");
    teams.dev.assert_no_errors();
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn an_agent_refuses_the_uid_of_another_team() {
    test_support::require::root();
    let teams = Teams::start();
    let service = "{name: db, user: daemon, command: exec sleep 600, resources: {cpus: 0.1}}";
    teams.until("--context=ops team set shop --user nobody", "team shop updated").await;
    teams.with_file("--context=ann service apply -f file --wait", service);
    // The masters cannot know that this is `nobody`.
    let refusal = "a user of another team";
    teams.until("--context=ann task exec -u 65534 db-0 -- true", refusal).await;
    teams.with_file("--context=ann service apply -f file", &service.replace("daemon", "'65534'"));
    teams.until("--context=ann service inspect db", refusal).await;
}
