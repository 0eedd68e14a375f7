//! Tests volumes with XFS project quotas. They need a kernel with XFS quota support, so `.ci/full`
//! runs them in the qemu guest.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use tempfile::TempDir;

use super::hard_sizes::{fill_and_grow, run_on};
use super::naming::Cli;
use crate::support::harness::{DEADLINE, DevCluster, assert_success, holdfast, stderr_of};
use crate::support::wait;

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert_success(&output);
    String::from_utf8(output.stdout).unwrap()
}

/// An XFS file system that enforces project quotas. It is unmounted on drop.
struct Xfs(TempDir);

impl Xfs {
    fn mount() -> Self {
        let xfs = Self(tempfile::tempdir().unwrap());
        let image = xfs.0.path().join("image");
        File::create(&image).unwrap().set_len(512 << 20).unwrap();
        fs::create_dir(xfs.path()).unwrap();
        run(Command::new("mkfs.xfs").arg("-q").arg(&image));
        run(Command::new("mount").args(["-o", "loop,prjquota"]).arg(&image).arg(xfs.path()));
        xfs
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("disk")
    }

    /// Starts a cluster whose agent has its work directory here.
    fn cluster(&self, range: &str) -> DevCluster {
        let flags = [
            "--agent-flag=isolation=disk/xfs".to_owned(),
            format!("--agent-flag=xfs-project-range={range}"),
            format!("--agent-flag=work-dir={}", self.path().join("agent").display()),
        ];
        DevCluster::start_with(1, 1, &flags.each_ref().map(String::as_str))
    }

    /// Returns the id and block limit in KiB of each project other than the default.
    fn projects(&self) -> Vec<(String, String)> {
        let report = run(Command::new("xfs_quota").args(["-xc", "report -pnNb"]).arg(self.path()));
        let rows = report.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let rows = rows.filter(|row| row.len() > 3 && row[0] != "#0");
        rows.map(|row| (row[0].to_owned(), row[3].to_owned())).collect()
    }

    fn volume(&self, role: &str, id: &str) -> PathBuf {
        self.path().join("agent/volumes/roles").join(role).join(id)
    }
}

impl Drop for Xfs {
    fn drop(&mut self) {
        // The command fails harmlessly if the mount has failed.
        let _ended = Command::new("umount").arg("--lazy").arg(self.path()).output();
    }
}

fn is_refused(directory: &Path, mb: usize) -> bool {
    let written = fs::write(directory.join("probe"), vec![1; mb << 20]);
    fs::remove_file(directory.join("probe")).unwrap();
    written.is_err_and(|error| error.kind() == std::io::ErrorKind::StorageFull)
}

#[tokio::test]
#[ignore = "needs a kernel with XFS quotas"]
async fn a_full_project_gives_enospc_until_it_grows() {
    let xfs = Xfs::mount();
    let dev = xfs.cluster("[5000-5009]");
    fill_and_grow(&dev, "quota").await;
    let limits = |pairs: [(&str, &str); 2]| pairs.map(|(id, kib)| (id.to_owned(), kib.to_owned()));
    assert_eq!(xfs.projects(), limits([("#5000", "131072"), ("#5001", "65536")]));
    let cli = Cli::new(&dev);
    cli.text("volume shrink v2 --by 48 --wait --timeout 60s");
    run_on(&dev, "v2", "! dd if=/dev/zero of=data/more bs=1M count=9").await;
    assert_eq!(xfs.projects(), limits([("#5000", "131072"), ("#5001", "16384")]));
    dev.assert_no_errors();
}

#[tokio::test]
#[ignore = "needs a kernel with XFS quotas"]
async fn projects_are_restored_at_a_start_and_reused_after_a_destroy() {
    let xfs = Xfs::mount();
    let mut dev = xfs.cluster("[7-7]");
    let cli = Cli::new(&dev);
    let create = "--agent S0 --role eng/web --size 4 --path data --reserve --wait --timeout 60s";
    let volume = xfs.volume("eng web", "v1");
    fs::create_dir_all(&volume).unwrap();
    fs::write(volume.join("seed"), vec![1; 3 << 20]).unwrap();
    cli.text(&format!("volume create v1 {create}"));
    assert!(is_refused(&volume, 2), "the files of an operator count");
    cli.fails(&format!("volume create v2 {create}"), "extend --xfs-project-range");
    assert!(!xfs.volume("eng web", "v2").exists());

    // A restore from a backup loses the project id.
    dev.cluster.signal(Member::Agent(0), Signal::KILL).unwrap();
    dev.cluster.wait_for_exit(&[Member::Agent(0)], DEADLINE).await.unwrap();
    let saved = xfs.0.path().join("saved");
    run(Command::new("mv").arg(&volume).arg(&saved));
    run(Command::new("cp").arg("-a").arg(&saved).arg(&volume));
    assert!(!is_refused(&volume, 8));
    assert_success(&dev.resume());
    assert!(is_refused(&volume, 2));

    cli.text("volume destroy v1 --yes --wait --timeout 60s");
    wait::until("a free project id", DEADLINE, async || {
        let projects = xfs.projects();
        if projects.is_empty() { Ok(()) } else { Err(format!("{projects:?}")) }
    })
    .await
    .unwrap();
    cli.text(&format!("volume create v3 {create}"));
    assert!(is_refused(&xfs.volume("eng web", "v3"), 5));
}

#[test]
fn the_isolator_refuses_a_disk_without_project_quotas() {
    // `/dev/shm` is never XFS.
    let folder = tempfile::tempdir_in("/dev/shm").unwrap();
    let work_dir = format!("--work-dir={}", folder.path().display());
    let flags = ["--master=127.0.0.1:1", "--listen=127.0.0.1:0", "--isolation=disk/xfs"];
    let output = holdfast(&[&["agent", &work_dir, "--resources=disk:16"], &flags[..]].concat());
    let error = stderr_of(&output);
    assert!(!output.status.success() && error.contains("--isolation=disk/xfs: "), "{error}");
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 0, "a refused start writes nothing");
}
