//! Tests moves of volumes, reservations and the instances of services between real agents.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use rand::Rng as _;
use reqwest::Method;
use serde_json::{Value, json};
use test_support::authority::{Authority, Validity};

use super::naming::Cli;
use crate::support::harness::{DEADLINE, DevCluster, ROLE, assert_success, holdfast, stderr_of};
use crate::support::request::send_once;
use crate::support::scheduler::{Framework, launch};
use crate::support::wait;

const CREATE: &str =
    "volume create v1 --agent S0 --role ads --size 64 --path data --reserve --wait";

/// Appends one line after another, and finishes the current one when it is stopped.
const WRITER: &str = "\
name: log
role: db
instances: 2
command: |
  trap 'echo stopped >> data/lines; exit' TERM
  echo started >> data/lines
  while :; do echo line >> data/lines; sleep 0.05; done
resources: {cpus: 0.1, mem: 32MiB}
ports: [main]
volumes: [{name: data, path: data, size: 64MiB}, {name: wal, path: wal, size: 8MiB}]
";

/// Returns the index in the layout of the agent whose id ends with `suffix`.
async fn index_of(dev: &DevCluster, suffix: &str) -> usize {
    for index in 0..dev.cluster.layout().agents.len() {
        if dev.agent_id(index).await.ends_with(suffix) {
            return index;
        }
    }
    panic!("no agent {suffix}");
}

fn directory(dev: &DevCluster, agent: usize, role: &str, id: &str) -> PathBuf {
    dev.work_dir(agent).join("volumes/roles").join(role).join(id)
}

fn random_bytes(megabytes: usize) -> Vec<u8> {
    let mut bytes = vec![0; megabytes << 20];
    rand::rng().fill_bytes(&mut bytes);
    bytes
}

/// A cluster whose agent S0 has a volume `v1` with one file.
struct Setup {
    dev: DevCluster,
    cli: Cli,
    /// The indexes of S0 and S1, and the volume's directory on each.
    agents: [usize; 2],
    copies: [PathBuf; 2],
    data: Vec<u8>,
}

impl Setup {
    async fn new(dev: DevCluster, megabytes: usize) -> Self {
        let cli = Cli::new(&dev);
        cli.text(CREATE);
        let agents = [index_of(&dev, "S0").await, index_of(&dev, "S1").await];
        let copies = agents.map(|agent| directory(&dev, agent, ROLE, "v1"));
        let data = random_bytes(megabytes);
        fs::write(copies[0].join("file"), &data).unwrap();
        Self { dev, cli, agents, copies, data }
    }

    async fn wait_for(&self, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
        wait_for(&self.dev, path, condition).await
    }

    /// Starts a slow move, and waits until it has copied something.
    async fn start_copying(&self, rate: &str) -> String {
        let job = self.cli.json(&format!("volume move v1 --to S1 --rate-limit {rate}"));
        let path = format!("/api/v1/moves/{}", job["move_id"]);
        self.wait_for(&path, |job| job["copied_bytes"] != 0).await;
        path
    }

    fn assert_data_on(&self, copy: usize) {
        assert!(fs::read(self.copies[copy].join("file")).unwrap() == self.data, "the data differs");
    }

    /// Waits until the target has nothing of the move, and checks that the source is as before.
    async fn assert_undone(&self) {
        self.wait_for("/api/v1/reservations", |all| all[1].is_null()).await;
        let scratch = self.agents.map(|agent| self.dev.work_dir(agent).join("transfers"));
        wait::until("the target's files are deleted", DEADLINE, async || {
            let left = scratch.iter().flat_map(fs::read_dir).flatten().count();
            if left == 0 && !self.copies[1].exists() { Ok(()) } else { Err(format!("{left} left")) }
        })
        .await
        .unwrap();
        let volumes = self.dev.read("/api/v1/volumes").await;
        assert!(volumes[0]["move_id"].is_null() && volumes[1].is_null(), "{volumes}");
        self.assert_data_on(0);
    }
}

async fn wait_for(dev: &DevCluster, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let probe = async || {
        let found = dev.read(path).await;
        if condition(&found) { Ok(found) } else { Err(found.to_string()) }
    };
    wait::until(path, DEADLINE, probe).await.unwrap()
}

#[tokio::test]
async fn a_volume_moves_with_its_tree_and_its_reservation_and_moves_back() {
    let dev = DevCluster::start_with(1, 2, &["--master-flag=audit-trail-mb=1"]);
    let setup = Setup::new(dev, 1).await;
    let Setup { dev, cli, copies: [source, target], .. } = &setup;
    fs::create_dir(source.join("private")).unwrap();
    fs::set_permissions(source.join("private"), fs::Permissions::from_mode(0o710)).unwrap();
    fs::hard_link(source.join("file"), source.join("private/link")).unwrap();
    symlink("/etc/hostname", source.join("outside")).unwrap();
    File::create(source.join("sparse")).unwrap().write_all_at(b"end", 1 << 30).unwrap();
    cli.text("volume protect v1");

    assert!(cli.text("volume move v1 --dry-run").contains("would move from S0 to S1"));
    assert_eq!(cli.json("move list"), json!([]));
    let job = cli.json("volume move v1 --to S1 --wait --key once");
    assert_eq!((&job["move_id"], &job["state"]), (&json!(1), &json!("FINISHED")));
    setup.assert_data_on(1);
    let metadata = |name: &str| fs::symlink_metadata(target.join(name)).unwrap();
    assert_eq!(metadata("private").mode() & 0o777, 0o710);
    assert_eq!(metadata("private/link").ino(), metadata("file").ino());
    assert!(metadata("sparse").len() > 1 << 30 && metadata("sparse").blocks() < 1_000);
    assert_eq!(fs::read_link(target.join("outside")).unwrap(), Path::new("/etc/hostname"));

    let current = cli.json("volume inspect v1");
    assert_eq!((&current["agent_id"], &current["protected"]), (&job["to"], &json!(true)));
    cli.fails("volume restore v1 --agent S0", "left behind by a move");
    cli.fails("move cancel 1", "has finished already");
    let audit = dev.read("/api/v1/audit").await.to_string();
    assert!(audit.contains("move volume ads/v1 from"), "{audit}");

    fs::remove_file(target.join("sparse")).unwrap();
    cli.text("volume move v1 --to S0 --wait --keep-source 0s");
    setup.assert_undone().await;
    assert!(!source.join("sparse").exists());
    dev.assert_no_errors();
}

#[tokio::test]
async fn a_move_back_from_a_directory_that_has_just_gone_keeps_the_old_copy() {
    let setup = Setup::new(DevCluster::start(1, 2), 1).await;
    let Setup { cli, copies: [_, target], .. } = &setup;
    cli.text("volume move v1 --to S1 --wait");
    fs::remove_dir_all(target).unwrap();

    assert!(!cli.run("volume move v1 --to S0").status.success());
    setup.wait_for("/api/v1/volumes", |all| all[1]["unavailable"] == true).await;
    assert_eq!(cli.json("move list").as_array().unwrap().len(), 1);
    setup.assert_data_on(0);
}

#[tokio::test]
async fn neither_copy_can_be_used_during_a_move_and_a_cancel_undoes_it() {
    let setup = Setup::new(DevCluster::start(1, 2), 16).await;
    let Setup { dev, cli, .. } = &setup;
    setup.start_copying("64KiB").await;
    for agent in ["S0", "S1"] {
        for command in ["destroy v1 --yes", "destroy v1 --grace 1h", "shrink v1 --by 1 --force"] {
            cli.fails(&format!("volume {command} --agent {agent}"), "locked by a move");
        }
    }
    cli.fails("volume move v1 --to S1", "locked by a move");
    let mut framework = Framework::subscribe(dev, ROLE).await;
    let mut offers = framework.offers().await;
    assert!(!json!(offers).to_string().contains("persistence"), "{offers:?}");

    let source = &dev.cluster.layout().agents[setup.agents[0]].http;
    for headers in [&[][..], &[("authorization", "Bearer ")], &[("authorization", "Bearer 00")]] {
        let response = send_once(Method::POST, source, "/api/v1/transfers/1/1/0", headers, "");
        response.await.unwrap().expect("a request without the secret", 403, "No transfer");
    }

    assert_eq!(cli.json("move cancel 1")["state"], "CANCELLED");
    setup.assert_undone().await;
    while !json!(offers).to_string().contains("persistence") {
        framework.decline(0.0, &offers).await;
        offers = framework.offers().await;
    }
    dev.assert_no_errors();
}

#[tokio::test]
async fn a_move_resumes_after_the_death_of_the_target_the_source_and_the_leader() {
    let mut setup = Setup::new(DevCluster::start(3, 2), 24).await;
    let path = setup.start_copying("8MiB").await;
    let leader = Member::Master(setup.dev.leader().await);
    for victim in [Member::Agent(setup.agents[1]), Member::Agent(setup.agents[0]), leader] {
        setup.dev.cluster.terminate(&[victim], &[Signal::KILL]).await.unwrap();
        setup.dev.cluster.start(victim).unwrap();
        setup.wait_for(&path, |job| job["copied_bytes"] != 0 && job["reason"].is_null()).await;
    }
    let job = setup.wait_for(&path, |job| !job["ended_at"].is_null()).await;
    assert_eq!(job["state"], "FINISHED", "{job}");
    setup.assert_data_on(1);
    setup.dev.assert_no_errors();
}

#[tokio::test]
async fn a_move_that_cannot_succeed_says_why_and_leaves_the_source_intact() {
    let setup = Setup::new(DevCluster::start(1, 2), 8).await;
    let cli = &setup.cli;
    cli.fails("volume move v1 --to S0", "is on this agent already");
    cli.fails("volume move v1 --to S1 --rate-limit 1KiB", "the minimum is 65536");
    cli.fails("service move nothing-0", "No agent has an instance 'nothing-0'");
    cli.text("agent deactivate S1");
    cli.fails("volume move v1 --to S1", "reactivate it first");
    cli.fails("volume move v1", "no other active agent");
    cli.text("agent reactivate S1");
    cli.text("quota set ads --limit disk:100");
    cli.fails(
        "volume move v1 --to S1",
        "would have disk 128 MiB, and its quota limit is disk 100 MiB",
    );
    cli.text("quota set ads --limit disk:128");

    cli.text("volume shrink v1 --by 60 --force --wait");
    cli.fails("volume move v1 --to S1 --wait", "grow the volume");
    setup.assert_undone().await;
    cli.text("volume grow v1 --by 60 --wait");

    let path = setup.start_copying("64KiB").await;
    setup.dev.cluster.terminate(&[Member::Agent(setup.agents[1])], &[Signal::KILL]).await.unwrap();
    setup.wait_for(&path, |job| job["reason"].to_string().contains("to connect")).await;
    setup.cli.text("agent gone S1 --yes");
    let job = setup.wait_for(&path, |job| job["state"] == "FAILED").await;
    assert_eq!(job["reason"], "the target was marked gone");
    setup.assert_data_on(0);
    setup.cli.text("volume destroy v1 --yes --wait");
}

/// A small tmpfs, unmounted when dropped.
struct SmallDisk(PathBuf);

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let status = Command::new("umount").arg("-l").arg(&self.0).status();
        assert!(status.is_ok_and(|status| status.success()) || std::thread::panicking());
    }
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn a_target_whose_disk_fills_up_fails_the_move() {
    let folder = tempfile::tempdir().unwrap();
    let mut mount = Command::new("mount");
    mount.args(["-t", "tmpfs", "-o", "size=4m", "holdfast-test"]).arg(folder.path());
    assert!(mount.status().unwrap().success(), "this test needs the right to mount a tmpfs");
    let _disk = SmallDisk(folder.path().to_owned());
    // Both agents declare the PATH disk. The volume goes there once S1's ROOT disk is taken.
    let disk = json!({"name": "disk", "type": "SCALAR", "scalar": {"value": 64}});
    let mut small = disk.clone();
    small["disk"] = json!({"source": {"type": "PATH", "path": {"root": folder.path()}}});
    let dev =
        DevCluster::start_with(1, 2, &["--agent-resources", &json!([disk, small]).to_string()]);
    let mut setup = Setup::new(dev, 8).await;
    setup.copies[1] = folder.path().join("volumes/roles").join(ROLE).join("v1");
    let other = "reservation create --agent S1 --role other --resources disk:1 --wait";
    setup.cli.text(other);
    setup.cli.fails("volume move v1 --to S1 --wait", "No space left on device");
    setup.cli.text("purge role other --yes --wait");
    setup.assert_undone().await;
}

#[tokio::test]
async fn agents_copy_over_tls_and_a_move_needs_permission() {
    let files = tempfile::tempdir().unwrap();
    let authority = Authority::new(files.path(), "ca");
    let pair = authority.issue(files.path(), "server", Validity::Valid);
    let (credentials, acls) = (files.path().join("credentials"), files.path().join("acls"));
    let users = ["ops", "guest"].map(|name| json!({"principal": name, "secret": "s"}));
    fs::write(&credentials, json!({"credentials": users}).to_string()).unwrap();
    let rule = json!({"principals": {"values": ["guest"]}, "roles": {"type": "NONE"}});
    fs::write(&acls, json!({"move_volumes": [rule]}).to_string()).unwrap();
    let mut flags = vec![
        "--master-flag=authenticate-http".to_owned(),
        format!("--master-flag=credentials={}", credentials.display()),
        format!("--master-flag=acls={}", acls.display()),
    ];
    for process in ["master", "agent"] {
        for (name, path) in [("cert", &pair.cert), ("key", &pair.key), ("ca", &authority.ca)] {
            flags.push(format!("--{process}-flag=tls-{name}={}", path.display()));
        }
    }
    let dev = DevCluster::start_with(1, 2, &flags.iter().map(String::as_str).collect::<Vec<_>>());
    let run = |principal: &str, line: &str| {
        let (master, ca) = (&dev.cluster.masters()[0], authority.ca.display());
        let line =
            format!("--master {master} --tls-ca {ca} --principal {principal} --secret s {line}");
        holdfast(&line.split_whitespace().collect::<Vec<_>>())
    };
    assert_success(&run("ops", CREATE));
    let mut copies = [0, 1].map(|agent| directory(&dev, agent, ROLE, "v1").join("file"));
    copies.sort_by_key(|file| !file.parent().unwrap().exists());
    fs::write(&copies[0], "data").unwrap();
    let denied = stderr_of(&run("guest", "volume move v1 --to S1"));
    assert!(denied.contains("volumes of role 'ads' (403)"), "{denied}");
    assert_success(&run("ops", "volume move v1 --to S1 --wait"));
    assert_eq!(fs::read_to_string(&copies[1]).unwrap(), "data");

    assert_success(&run("guest", &format!("{} --label app=a", CREATE.replace("v1", "v2"))));
    let refusal = stderr_of(&run("ops", "volume grow v2 --by 8"));
    assert!(refusal.contains("volume grow --reserve"), "{refusal}");
    assert_success(&run("ops", "volume grow v2 --by 8 --reserve --wait"));
    let listed = run("ops", "-o json reservation list --label app=a");
    let listed: Value = serde_json::from_slice(&listed.stdout).unwrap();
    assert_eq!(listed[0]["principal"], "guest");
    assert_eq!(listed[0]["quantities"]["disk"], 72.0);
    let whole = format!("reservation move {}", listed[0]["reservation_id"].as_str().unwrap());
    for line in [whole.as_str(), "agent drain S0 --move-reservations --yes"] {
        let denied = stderr_of(&run("guest", line));
        assert!(denied.contains("volumes of role 'ads' (403)"), "{line}: {denied}");
    }
}

#[tokio::test]
async fn doctor_reports_what_moves_have_left_until_its_advice_is_followed() {
    let dev = DevCluster::start(1, 2);
    let (cli, _framework) = (Cli::new(&dev), Framework::subscribe(&dev, ROLE).await);
    // A restore of the masters can leave this: the CPUs beside an outdated copy in the trash.
    cli.text("reservation create --agent S1 --role ads --label app=a --resources cpus:0.1");
    for agent in ["S0", "S1"] {
        cli.text(&format!("{} --label app=a", CREATE.replace("S0", agent)));
    }
    cli.text("volume destroy v1 --agent S1 --grace 1h");
    let report = || String::from_utf8(cli.run("-o json doctor").stdout).unwrap();
    let found = report();
    for command in ["volume destroy", "reservation move"] {
        let (_, rest) = found.split_once(&format!("holdfast {command}")).expect(&found);
        let arguments = rest.split(['`', '"', '(']).next().unwrap();
        let yes = if command == "volume destroy" { "--yes" } else { "" };
        cli.text(&format!("{command}{arguments} {yes} --wait"));
    }
    assert!(found.contains("reservation_split") && !report().contains("reservation_split"));

    let follow = |text: &str, command: &str, flags: &str| {
        let found = report();
        let (_, rest) = found.split_once(&format!("holdfast {command}")).expect(&found);
        cli.text(&format!("{command}{} {flags}", rest.split([';', '"']).next().unwrap()));
        assert!(found.contains(text) && !report().contains(text), "{found}");
    };
    // It can also leave the CPUs on both agents.
    cli.text("reservation create --agent S1 --role ads --label app=a --resources cpus:0.1");
    follow("an unused duplicate", "reservation delete", "--wait");

    let id = cli.json("volume inspect v1")["reservation_id"].clone();
    cli.text("volume protect v1");
    cli.text("volume move v1 --wait");
    follow("the rest of its reservation", "reservation move", "--wait");
    cli.fails(&format!("reservation move {}", id.as_str().unwrap()), "left behind by a move");

    assert!(!report().contains("last_copy_trashed"));
    cli.text("agent gone S1 --yes");
    follow("last_copy_trashed", "volume restore", "");
    assert_eq!(cli.json("volume inspect v1")["protected"], true);
}

/// Waits for an offer of the reserved CPU, memory and volume, and allows none with only a part.
async fn whole_offer(framework: &mut Framework) -> (Value, Vec<Value>) {
    loop {
        for offer in framework.offers().await {
            let mut reserved = offer["resources"].as_array().unwrap().clone();
            reserved.retain(|it| it["reservations"][0].is_object());
            if !reserved.is_empty() {
                assert_eq!(reserved.len(), 3, "{offer}");
                return (offer, reserved);
            }
        }
    }
}

#[tokio::test]
async fn a_framework_finds_its_reservation_whole_after_a_drain_and_a_move() {
    let dev = DevCluster::start(1, 2);
    let cli = Cli::new(&dev);
    cli.text("reservation create --agent S0 --role ads --label app=a --resources cpus:0.1;mem:32");
    cli.text(&format!("{CREATE} --label app=a"));
    let warnings = |line: &str| stderr_of(&cli.run(&format!("{line} --dry-run")));
    let whole = || {
        let volume = cli.json("volume inspect v1");
        format!("reservation move {}", volume["reservation_id"].as_str().unwrap())
    };
    assert!(warnings("volume move v1").contains(&whole()));
    assert!(warnings("agent drain S0 --move-volumes").contains("stays on agent S0"));
    assert!(warnings("agent gone S0").contains("--move-reservations"));

    let mut framework = Framework::subscribe(&dev, ROLE).await;
    let (first, reserved) = whole_offer(&mut framework).await;
    let command = "trap 'echo last > data/file; exit' TERM; while :; do sleep 0.05; done";
    framework.accept(&[&first], &[launch("t1", &first, &reserved, command)]).await;
    framework.wait_for_state("t1", "TASK_RUNNING").await;
    cli.fails(&whole(), "is in use");
    cli.text("agent drain S0 --move-reservations --detach --yes");
    framework.wait_for_state("t1", "TASK_KILLED").await;
    let (second, moved) = whole_offer(&mut framework).await;
    assert!(second["agent_id"] != first["agent_id"] && moved == reserved, "{second}");
    cli.text("agent drain S0 --move-reservations --wait --yes");
    assert_eq!(warnings("agent gone S0"), "");

    cli.text("agent reactivate S0");
    let back = format!("{} --wait --key once", whole());
    assert_eq!(cli.json(&back), cli.json(&back));
    assert_eq!(whole_offer(&mut framework).await.0["agent_id"], first["agent_id"]);
    let file = directory(&dev, index_of(&dev, "S0").await, ROLE, "v1").join("file");
    assert_eq!(fs::read_to_string(file).unwrap(), "last\n");
    dev.assert_no_errors();
}

#[tokio::test]
async fn instances_move_while_they_write_and_a_drain_takes_them_all() {
    let dev = DevCluster::start(1, 2);
    let (cli, file) = (Cli::new(&dev), dev.dir().join("log.yaml"));
    fs::write(&file, WRITER).unwrap();
    cli.text("agent deactivate S1");
    cli.text(&format!("service apply -f {} --wait", file.display()));
    cli.text("agent reactivate S1");
    let agents = [index_of(&dev, "S0").await, index_of(&dev, "S1").await];
    let copies = agents.map(|agent| directory(&dev, agent, "db", "log-0-data"));
    let target = dev.agent_id(agents[1]).await;
    let runs_on_target = |index: usize| {
        let target = &target;
        move |it: &Value| it["state"] == "ready" && it["instances"][index]["agent_id"] == *target
    };
    cli.fails("volume move log-0-data --to S1", "holdfast service move log-0");

    // The instance keeps running through a move that is cancelled during its first pass.
    fs::write(copies[0].join("large"), random_bytes(16)).unwrap();
    let task = cli.json("service inspect log")["instances"][0]["task_id"].clone();
    cli.text("service move log-0 --to S1 --rate-limit 64KiB");
    wait_for(&dev, "/api/v1/moves/1", |job| job["copied_bytes"] != 0).await;
    cli.text("move cancel 1");
    assert_eq!(cli.json("service inspect log")["instances"][0]["task_id"], task);

    let job = cli.json("service move log-0 --to S1 --wait");
    assert_eq!(job["volumes"], json!(["log-0-data", "log-0-wal"]));
    assert!(job["copied_bytes"].as_u64().unwrap() < 20 << 20, "the file was sent twice: {job}");
    let service = wait_for(&dev, "/api/v1/services/log", runs_on_target(0)).await;
    assert_eq!(service["instances"][0]["failures"], 0);
    let [old, new] = copies.map(|copy| fs::read_to_string(copy.join("lines")).unwrap());
    assert!(old.ends_with("stopped\n") && new.starts_with(&old), "{old}\n---\n{new}");

    let plan = cli.text("agent drain S0 --move-volumes --dry-run");
    assert!(plan.contains("would move log-1 from S0 to S1") && !plan.contains("log-0"), "{plan}");
    let drained = cli.text("agent drain S0 --move-volumes --keep-source 0s --yes --wait");
    assert!(drained.contains("moved log-1") && drained.contains("is drained"), "{drained}");
    wait_for(&dev, "/api/v1/services/log", runs_on_target(1)).await;
    // Only the disks under the trashed volumes of log-0 stay reserved on the source.
    let path = format!("/api/v1/reservations?agent_id={}", dev.agent_id(agents[0]).await);
    wait_for(&dev, &path, |left| left.as_array().unwrap().len() == 2).await;
    cli.text("service delete log --delete-volumes --wait");
    dev.assert_no_errors();
}
