//! Tests export and import through the command line, with bad archives, crashes and permissions.

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use serde_json::{Value, json};
use test_support::authority::{Authority, Validity};

use super::naming::Cli;
use crate::containers::support::{Isolated, task, with_resource};
use crate::support::harness::{DEADLINE, DevCluster, assert_success, command, stderr_of};
use crate::support::scheduler::{self, Framework};
use crate::support::wait;

/// More than the buffers between a client and an agent hold.
const LARGE_BYTES: usize = 40 << 20;

/// Creates a volume of role `ads` on the first agent, and returns its directory.
fn create(dev: &DevCluster, caller: &str, id: &str, mb: u32) -> PathBuf {
    let flags = format!("--agent S0 --role ads --size {mb} --path data --reserve --wait");
    Cli::new(dev).text(&format!("{caller} volume create {id} {flags}"));
    dev.work_dir(0).join("volumes/roles/ads").join(id)
}

/// Starts a command with pipes for all its streams.
fn spawn(dev: &DevCluster, line: &str) -> Child {
    let mut command = command(&["--master", &dev.cluster.masters().join(",")]);
    command.args(line.split_whitespace());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// Archives a directory with GNU tar, reproducibly and with all that a volume keeps.
fn tar(directory: &Path, arguments: &[&str]) -> Vec<u8> {
    let flags = "--format=posix --sort=name --xattrs --numeric-owner -cf - \
                 --pax-option=exthdr.name=%f,delete=atime,delete=ctime";
    let mut command = Command::new("tar");
    command.current_dir(directory).args(flags.split_whitespace()).args(arguments);
    let output = command.output().unwrap();
    assert_success(&output);
    output.stdout
}

fn is_empty(directory: &Path) -> bool {
    fs::read_dir(directory).unwrap().next().is_none()
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    wait::until(what, DEADLINE, async || {
        condition().then_some(()).ok_or_else(|| "not yet".to_owned())
    })
    .await
    .unwrap();
}

async fn kill_agent(dev: &mut DevCluster) {
    dev.cluster.signal(Member::Agent(0), Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[Member::Agent(0)], DEADLINE).await.unwrap();
}

#[test]
fn export_destroy_create_and_import_give_an_identical_tree() {
    let dev = DevCluster::start(3, 1);
    let (cli, root) = (Cli::new(&dev), create(&dev, "", "v1", 8));
    fs::create_dir_all(root.join("base/empty")).unwrap();
    fs::write(root.join("base/table"), "rows").unwrap();
    fs::hard_link(root.join("base/table"), root.join("alias")).unwrap();
    symlink("../alias", root.join("base/link")).unwrap();
    fs::File::create(root.join("sparse")).unwrap().write_all_at(b"end", 12 << 20).unwrap();
    let flags = rustix::fs::XattrFlags::empty();
    rustix::fs::setxattr(root.join("alias"), "user.note", b"kept", flags).unwrap();
    let names = ["alias", "base", "sparse"];
    let (before, file) = (tar(&root, &names), dev.dir().join("v1.tar").display().to_string());

    assert!(cli.text(&format!("volume export v1 -f {file}")).starts_with("exported volume v1"));
    assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o600);
    assert!(cli.run("volume export v1 -f -").stdout == fs::read(&file).unwrap());
    cli.fails(&format!("volume import v1 -f {file}"), "the volume is not empty");
    cli.fails(&format!("volume export v1 -f {file}.zip"), "a tar archive, not zip");
    let file = format!("{file}.gz");
    let exported = cli.json(&format!("volume export v1 -f {file}"));
    assert_eq!(exported["bytes"], fs::metadata(&file).unwrap().len());
    assert!(fs::read(&file).unwrap().starts_with(b"\x1f\x8b"));
    cli.text("volume destroy v1 --yes --wait");
    assert!(is_empty(&create(&dev, "", "v1", 8)));
    assert_eq!(cli.json(&format!("volume import v1 -f {file}"))["entries"], 6);

    assert!(tar(&root, &names) == before);
    assert!(fs::metadata(root.join("sparse")).unwrap().blocks() < 1_000);
    dev.assert_no_errors();
}

#[test]
fn a_bad_archive_gives_a_clear_error_and_leaves_the_volume_empty() {
    let dev = DevCluster::start(1, 1);
    let (cli, root) = (Cli::new(&dev), create(&dev, "", "v1", 2));
    let folder = tempfile::tempdir().unwrap();
    let source = folder.path();
    fs::write(source.join("small"), [1; 5_000]).unwrap();
    fs::write(source.join("large"), vec![1; LARGE_BYTES]).unwrap();
    symlink(source, source.join("external")).unwrap();
    let file = source.join("archive");
    let import = format!("volume import v1 -f {}", file.display());
    for (archive, expected) in [
        (tar(source, &["small"])[..4_000].to_vec(), "the archive is truncated"),
        (tar(source, &["-P", "--transform=s,^,../,", "small"]), "contains '..'"),
        (tar(source, &["small", "large"]), "but the volume has 2 MiB"),
        (tar(source, &["-z", "small"])[..60].to_vec(), "the gzip stream is truncated"),
        (tar(source, &["small", "external"]), "can point outside the volume"),
    ] {
        fs::write(&file, archive).unwrap();
        cli.fails(&import, expected);
        assert!(is_empty(&root) && is_empty(&dev.work_dir(0).join("imports")), "{expected}");
    }
    assert!(!root.with_file_name("small").exists());
    cli.text(&format!("{import} --allow-external-links"));
    assert_eq!(fs::read_link(root.join("external")).unwrap(), source);
    dev.assert_no_errors();
}

#[tokio::test]
async fn an_import_excludes_others_and_is_undone_when_either_side_dies() {
    let mut dev = DevCluster::start(1, 1);
    let (cli, root) = (Cli::new(&dev), create(&dev, "", "v1", 8));
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("file"), vec![1; 1 << 20]).unwrap();
    let archive = tar(folder.path(), &["file"]);
    let begin = async |dev: &DevCluster| {
        let mut import = spawn(dev, "volume import v1 -f -");
        import.stdin.as_mut().unwrap().write_all(&archive[..600_000]).unwrap();
        until("the import writes", || !is_empty(&root)).await;
        import
    };

    let mut import = begin(&dev).await;
    cli.fails("volume export v1 -f -", "is being imported into");
    cli.fails("volume destroy v1 --yes --wait", "is being imported into");
    let mut framework = Framework::subscribe(&dev, "ads").await;
    let offer = framework.offers().await.remove(0);
    let mut resources = offer["resources"].as_array().unwrap().clone();
    resources.retain(|resource| resource["name"] != "ports");
    framework.accept(&[&offer], &[scheduler::launch("t", &offer, &resources, "true")]).await;
    let status = framework.status("t").await;
    assert!(status["message"].to_string().contains("is being imported into"), "{status}");
    import.kill().unwrap();
    import.wait().unwrap();
    until("the volume is released", || cli.run("volume export v1 -f -").status.success()).await;
    assert!(is_empty(&root));

    let import = begin(&dev).await;
    kill_agent(&mut dev).await;
    assert!(stderr_of(&import.wait_with_output().unwrap()).contains("all of the data or none"));
    assert!(!is_empty(&root));
    assert_success(&dev.resume());
    until("the agent is back", || cli.run("volume export v1 -f -").status.success()).await;
    assert!(is_empty(&root));

    let mut import = begin(&dev).await;
    import.stdin.take().unwrap().write_all(&archive[600_000..]).unwrap();
    assert_success(&import.wait_with_output().unwrap());
    assert!(tar(&root, &["file"]) == archive);
}

#[tokio::test]
async fn a_volume_that_awaits_an_import_is_withheld_until_one_succeeds() {
    let dev = DevCluster::start(1, 2);
    let (cli, folder) = (Cli::new(&dev), tempfile::tempdir().unwrap());
    let (file, archive) = (folder.path().join("file.yaml"), folder.path().join("archive"));
    let text = "volumes: [{id: v1, role: ads, size: 8MiB, agent: S0, await_import: true}]";
    fs::write(&file, text).unwrap();
    let apply = format!("apply -f {} --wait", file.display());
    let import = format!("volume import v1 -f {}", archive.display());
    cli.text(&apply);
    let whole = tar(folder.path(), &["file.yaml"]);
    fs::write(&archive, &whole[..600]).unwrap();
    cli.fails(&import, "truncated");
    cli.fails("volume export v1 -f -", "waiting for an import");
    cli.fails("volume move v1 --to S1", "waiting for an import");
    let mut framework = Framework::subscribe(&dev, "ads").await;
    let has_volume = |offer: &Value| offer["resources"].to_string().contains("persistence");
    let mut offers = Vec::new();
    while offers.len() < 2 {
        offers.extend(framework.offers().await);
    }
    assert!(!offers.iter().any(has_volume));

    fs::write(&archive, whole).unwrap();
    cli.text(&import);
    while !framework.offers().await.iter().any(has_volume) {}
    assert!(cli.text(&apply).contains("unchanged"));
    assert!(cli.json("volume list")[0]["incoming"].is_null());
}

#[tokio::test]
#[ignore = "system: needs root"]
async fn freeze_pauses_the_task_and_always_resumes_it() {
    let mut isolated = Isolated::start(&["--isolation=auto"]).await;
    let (volume, root) = (isolated.volume("v1", 64.0).await, isolated.volume_path("v1"));
    // This file comes first in the archive, and keeps the export waiting for its client.
    fs::write(root.join("large"), vec![1; LARGE_BYTES]).unwrap();
    let line = "while :; do echo >>data/ticks; sleep 0.01; done";
    isolated.run(with_resource(task("t", line, 32.0), &volume)).await;
    isolated.running("t").await;
    let ticks = || fs::metadata(root.join("ticks")).map_or(0, |found| found.len());
    let runs = async || {
        let before = ticks();
        until("the task writes", || ticks() > before).await;
    };
    let begin = |dev: &DevCluster| {
        let mut export = spawn(dev, "volume export v1 -f - --freeze");
        let mut first = [0; 512];
        if export.stdout.as_mut().unwrap().read_exact(&mut first).is_err() {
            panic!("{}", stderr_of(&export.wait_with_output().unwrap()));
        }
        (export, first)
    };
    runs().await;
    let cli = Cli::new(&isolated.dev);
    cli.fails("volume export v1 -f -", "pause it for the export with --freeze");
    cli.fails("volume import v1 -f /dev/null", "is in use by task");

    let finish = |(export, first): (Child, [u8; 512])| {
        let rest = export.wait_with_output().unwrap();
        assert_success(&rest);
        let mut archive = ::tar::Archive::new(first.as_slice().chain(&rest.stdout[..]));
        let size = archive.entries().unwrap().last().unwrap().unwrap().size();
        (size, stderr_of(&rest).contains("pause for the whole export"))
    };
    let (before, export, after) = (ticks(), begin(&isolated.dev), ticks());
    runs().await;
    let (size, has_warned) = finish(export);
    assert!((before..=after).contains(&size) && !has_warned, "{before} {size} {after}");

    // The capture has been removed. Without a place for another, the task stays frozen.
    let staging = isolated.dev.work_dir(0).join(".staging");
    assert!(fs::read_dir(&staging).unwrap().all(|it| is_empty(&it.unwrap().path())));
    fs::remove_dir_all(&staging).unwrap();
    fs::write(&staging, "").unwrap();
    let (export, at_start) = (begin(&isolated.dev), ticks());
    assert_eq!(finish(export), (at_start, true));
    runs().await;

    let (mut export, _) = begin(&isolated.dev);
    export.kill().unwrap();
    export.wait().unwrap();
    runs().await;
    let is_released = || !stderr_of(&cli.run("volume export v1 -f -")).contains("being exported");
    until("the volume is released", is_released).await;

    let (export, _) = begin(&isolated.dev);
    kill_agent(&mut isolated.dev).await;
    runs().await;
    assert!(stderr_of(&export.wait_with_output().unwrap()).contains("the export broke off"));
    assert_success(&isolated.dev.resume());
}

#[tokio::test]
async fn access_needs_permission_and_is_audited() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "ca");
    let pair = authority.issue(folder.path(), "server", Validity::Valid);
    let credentials = folder.path().join("credentials.json");
    let users = ["ops", "guest"].map(|name| json!({"principal": name, "secret": "s"}));
    fs::write(&credentials, json!({"credentials": users}).to_string()).unwrap();
    let only_ops = json!([
        {"principals": {"values": ["ops"]}, "roles": {"type": "ANY"}},
        {"principals": {"type": "ANY"}, "roles": {"type": "NONE"}},
    ]);
    let acls = json!({"export_volumes": only_ops, "import_volumes": only_ops});
    let mut flags = vec![
        format!("--master-flag=acls={acls}"),
        format!("--master-flag=credentials={}", credentials.display()),
        format!("--agent-flag=http-credentials={}", credentials.display()),
        "--master-flag=authenticate-http-readwrite".to_owned(),
        "--agent-flag=authenticate-http-readwrite".to_owned(),
        "--master-flag=audit-trail-mb=8".to_owned(),
    ];
    for (name, path) in [("cert", &pair.cert), ("key", &pair.key), ("ca", &authority.ca)] {
        let flag = |process| format!("--{process}-flag=tls-{name}={}", path.display());
        flags.extend(["master", "agent"].map(flag));
    }
    let dev = DevCluster::start_with(1, 1, &flags.iter().map(String::as_str).collect::<Vec<_>>());
    let caller =
        |name| format!("--tls-ca {} --principal {name} --secret s", authority.ca.display());
    let (cli, ops, guest) = (Cli::new(&dev), caller("ops"), caller("guest"));
    create(&dev, &ops, "v1", 8);
    let file = folder.path().join("v1.tar").display().to_string();

    cli.fails(&format!("{guest} volume export v1 -f {file}"), "(403)");
    assert!(!Path::new(&file).exists());
    cli.text(&format!("{ops} volume export v1 -f {file}"));
    cli.fails(&format!("{guest} volume import v1 -f {file}"), "(403)");
    cli.text(&format!("{ops} volume import v1 -f {file}"));
    let is_recorded = |log: &Value, call: &str, (principal, outcome): (&str, &str)| {
        log.as_array().unwrap().iter().any(|it| {
            it["call"] == call
                && it["principal"] == principal
                && it["outcome"] == outcome
                && it["before"][0] == "volume ads:v1"
        })
    };
    until("all four calls are in the audit log", || {
        let log = cli.json(&format!("{ops} audit list"));
        ["EXPORT_VOLUME", "IMPORT_VOLUME"].iter().all(|call| {
            is_recorded(&log, call, ("ops", "begun"))
                && is_recorded(&log, call, ("guest", "refused"))
        })
    })
    .await;
}

#[tokio::test]
async fn the_agent_serves_only_a_fresh_ticket_for_the_same_access() {
    let dev = DevCluster::start(1, 1);
    create(&dev, "", "v1", 8);
    let (http, agent_id) = (reqwest::Client::builder().no_proxy().build(), dev.agent_id(0).await);
    let (http, leader) = (http.unwrap(), dev.leader_address().await);
    let agent = dev.cluster.listen_addresses(Member::Agent(0))[0];
    let issue = async |access: &str| {
        let query = format!("agent_id={agent_id}&role=ads&id=v1&access={access}");
        let response = http.post(format!("http://{leader}/api/v1/volume-tickets?{query}")).send();
        let body: Value = response.await.unwrap().json().await.unwrap();
        body["ticket"].as_str().unwrap().to_owned()
    };
    let request = || http.post(format!("http://{agent}/api/v1/volumes/export?role=ads&id=v1"));
    let export = async |ticket: &str| {
        request().header("holdfast-ticket", ticket).send().await.unwrap().status().as_u16()
    };
    assert_eq!(request().send().await.unwrap().status(), 403);
    assert_eq!(export("made-up").await, 403);
    assert_eq!(export(&issue("import").await).await, 403);
    let ticket = issue("export").await;
    assert_eq!([export(&ticket).await, export(&ticket).await], [200, 403]);
}
