//! Tests image volumes on real loop devices, with the agent killed at every step.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::mount::UnmountFlags;

use agent_protocol::message::Order;
use agent_protocol::usage::MEGABYTE;

use crate::storage::limits::image::{self, IMAGE};
use crate::storage::limits::tools::find_tool;
use crate::storage::volumes::enforcement::possible_paths;
use crate::tests::harness::{Agent, DiskKind, Fixture};

const ENFORCEMENT: &str = "--volume-enforcement=image";

/// A work directory with reserved disk, whose images are unmounted on drop.
struct Images(Fixture);

impl Images {
    fn new() -> Self {
        image::probe().unwrap();
        let mut fixture = Fixture::new(DiskKind::Root);
        let reserve = fixture.reserve(1_000);
        fixture.start().serve(&[vec![reserve]]);
        fixture.flags.push(ENFORCEMENT.to_owned());
        Self(fixture)
    }

    /// Creates the volume `v1` with a file of `mb` MiB.
    fn with_volume(size: i64, mb: usize) -> Self {
        let mut images = Self::new();
        let create = images.0.create(&[("v1", size)]);
        let agent = images.serve(create);
        fs::write(data(&agent, "v1").unwrap().join("file"), contents(mb)).unwrap();
        images
    }

    fn serve(&self, order: Order) -> Agent {
        let mut agent = self.0.start();
        agent.serve(&[vec![order]]);
        agent
    }

    fn mount_points(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.0.work_dir().join("volumes/mounts/ads"));
        entries.into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
    }

    /// Unmounts all images and leaves their empty mount points.
    fn reboot(&self) {
        for path in self.mount_points() {
            image::unmount(&path, UnmountFlags::DETACH).unwrap();
            fs::create_dir(path).unwrap();
        }
    }

    /// Executes an order with the agent killed at failpoint `kill_at`, and again in its recovery.
    /// Every other time the machine also reboots. Returns whether the first run was killed.
    fn kill(&self, order: &Order, kill_at: usize, passed: &mut BTreeSet<&'static str>) -> bool {
        let batches = [vec![order.clone()]];
        let first = self.0.run_until_killed(kill_at, passed, |agent| agent.serve(&batches));
        if kill_at.is_multiple_of(2) {
            self.reboot();
        }
        self.0.run_until_killed(kill_at.div_ceil(2), passed, |_| ());
        first.is_none()
    }

    /// Runs a tool of e2fsprogs on the image of `v1`, and returns its exit code.
    fn run_tool(&self, tool: &str, arguments: &[&str]) -> Option<i32> {
        let mut command = Command::new(find_tool(tool).unwrap());
        command.args(arguments).arg(self.0.directory("v1").join(IMAGE));
        command.output().unwrap().status.code()
    }

    /// Damages `v1` with a request to debugfs, and sets the error flag as the kernel would.
    fn damage(&self, request: &str) {
        self.reboot();
        self.wait_until_detached();
        for request in [request, "set_super_value state 3"] {
            assert_eq!(self.run_tool("debugfs", &["-wR", request]), Some(0));
        }
    }

    fn wait_until_detached(&self) {
        let mut list = Command::new(find_tool("losetup").unwrap());
        list.arg("--associated").arg(self.0.directory("v1").join(IMAGE));
        let deadline = Instant::now() + Duration::from_secs(120);
        while !list.output().unwrap().stdout.is_empty() {
            assert!(Instant::now() < deadline, "the image still has a loop device");
        }
    }

    /// Asserts that `v1` is an image of `size` MiB that holds its file of `mb` MiB.
    fn assert_intact(&self, agent: &Agent, size: u64, mb: usize) {
        assert_eq!(agent.unavailable(), [] as [String; 0]);
        let data = data(agent, "v1").unwrap();
        assert!(fs::read(data.join("file")).unwrap() == contents(mb));
        let capacity = image::space(&data).unwrap().capacity / MEGABYTE;
        assert!((size / 2..size).contains(&capacity), "{capacity} of {size} MiB");
        let directory = self.0.directory("v1");
        let file = fs::metadata(directory.join(IMAGE)).unwrap();
        assert_eq!(file.len(), size * MEGABYTE);
        assert!(file.blocks() * 512 >= file.len(), "the space is reserved");
        assert_eq!(fs::read_dir(directory).unwrap().count(), 1, "no draft is left");
    }
}

impl Drop for Images {
    fn drop(&mut self) {
        self.reboot();
    }
}

fn contents(mb: usize) -> Vec<u8> {
    b"0123456789abcdef".repeat(mb << 16)
}

fn data(agent: &Agent, id: &str) -> Result<PathBuf, String> {
    let mut volumes = agent.total().volumes();
    let volume = volumes.find(|volume| volume.volume_id().unwrap().as_str() == id).unwrap();
    let path = agent.recovered.volumes.path_of(volume)?;
    assert!(possible_paths(&agent.recovered.launch_context.work_dir, volume).contains(&path));
    Ok(path)
}

#[test]
#[ignore = "system: needs root and loop devices"]
fn killed_anywhere_in_create_and_destroy() {
    let mut images = Images::new();
    let mut passed = BTreeSet::new();
    for kill_at in 1.. {
        let create = images.0.create(&[("v1", 16)]);
        let mut was_killed = images.kill(&create, kill_at, &mut passed);
        let agent = images.serve(create);
        let data = data(&agent, "v1").unwrap();
        assert_eq!(fs::read_dir(&data).unwrap().count(), 0, "killed at {kill_at}");
        fs::write(data.join("file"), contents(1)).unwrap();
        images.assert_intact(&agent, 16, 1);
        drop(agent);

        let destroy = images.0.destroy(&[("v1", 16)]);
        was_killed |= images.kill(&destroy, kill_at, &mut passed);
        assert_eq!(images.serve(destroy).failures(), [] as [String; 0], "killed at {kill_at}");
        assert!(!images.0.directory("v1").exists() && images.0.trash() == 0, "at {kill_at}");
        assert_eq!(images.mount_points(), [] as [PathBuf; 0], "killed at {kill_at}");
        if !was_killed {
            break;
        }
    }
    for name in ["a draft is allocated", "a draft is the image", "an image is unmounted"] {
        assert!(passed.contains(name), "{passed:?}");
    }
}

#[test]
#[ignore = "system: needs root and loop devices"]
fn killed_anywhere_in_grow_and_shrink() {
    let mut images = Images::with_volume(16, 2);
    let mut passed = BTreeSet::new();
    for kill_at in 1.. {
        let mut was_killed = false;
        for (order, size) in
            [(images.0.grow("v1", 16, 16), 32), (images.0.shrink("v1", 32, 16), 16)]
        {
            was_killed |= images.kill(&order, kill_at, &mut passed);
            let agent = images.serve(order);
            assert_eq!(agent.failures(), [] as [String; 0], "killed at {kill_at}");
            images.assert_intact(&agent, size, 2);
        }
        if !was_killed {
            break;
        }
    }
    for name in ["an image is extended", "a draft is complete", "a draft is the image"] {
        assert!(passed.contains(name), "{passed:?}");
    }
}

#[test]
#[ignore = "system: needs root and loop devices"]
fn a_shrink_that_does_not_fit_fails_with_the_orders_that_depend_on_it() {
    let mut images = Images::with_volume(32, 14);
    let orders = vec![
        images.0.shrink("v1", 32, 20),
        images.0.destroy(&[("v1", 12)]),
        // The data would fit, but not with the journal.
        images.0.shrink("v1", 32, 16),
        images.0.shrink("v1", 32, 28),
    ];
    let mut agent = images.0.start();
    agent.serve(&[orders]);
    let failures = agent.failures();
    assert_eq!(failures.len(), 4, "{failures:?}");
    assert!(failures[0].contains("holds 15 MiB, which do not fit into 12 MiB"), "{failures:?}");
    assert!(failures[2].contains("metadata do not fit into 16 MiB"), "{failures:?}");
    assert!(failures[3].contains("at least 8 MiB"), "{failures:?}");
    images.assert_intact(&agent, 32, 14);
}

#[test]
#[ignore = "system: needs root and loop devices"]
fn a_shrink_to_a_fraction_replaces_the_journal_and_fails_while_a_file_is_open() {
    let mut images = Images::with_volume(256, 2);
    let open = File::open(data(&images.0.start(), "v1").unwrap().join("file")).unwrap();
    let shrink = images.0.shrink("v1", 256, 224);
    let failures = images.serve(shrink).failures();
    assert!(failures[0].contains("it is in use"), "{failures:?}");
    drop(open);
    let shrink = images.0.shrink("v1", 256, 224);
    images.assert_intact(&images.serve(shrink), 32, 2);
}

#[test]
#[ignore = "system: needs root and loop devices"]
fn an_image_that_cannot_be_mounted_is_unavailable_until_it_can() {
    let images = Images::with_volume(16, 1);
    images.reboot();
    let path = images.0.directory("v1").join(IMAGE);
    let saved = images.0.work_dir().join("saved");
    fs::rename(&path, &saved).unwrap();
    fs::write(&path, contents(1)).unwrap();
    let mut agent = images.0.start();
    assert!(agent.unavailable()[0].contains("cannot mount its image"), "{:?}", agent.unavailable());
    assert!(data(&agent, "v1").unwrap_err().contains("not mounted"));

    fs::rename(&saved, &path).unwrap();
    agent.check_volumes();
    images.assert_intact(&agent, 16, 1);
}

#[test]
#[ignore = "system: needs root and loop devices"]
fn a_damaged_image_is_repaired_before_it_is_mounted() {
    let images = Images::with_volume(16, 1);
    images.damage("set_inode_field /data/file links_count 7");
    let agent = images.0.start();
    images.assert_intact(&agent, 16, 1);
    assert_eq!(fs::metadata(data(&agent, "v1").unwrap().join("file")).unwrap().nlink(), 1);
}

#[test]
#[ignore = "system: needs root and loop devices"]
fn an_image_that_needs_an_operator_is_unavailable_and_left_alone() {
    let images = Images::with_volume(16, 1);
    fs::create_dir(data(&images.0.start(), "v1").unwrap().join("lost")).unwrap();
    images.damage("unlink /data/lost");
    let mut agent = images.0.start();
    let image = File::open(images.0.directory("v1").join(IMAGE)).unwrap();
    image.set_modified(std::time::UNIX_EPOCH).unwrap();
    agent.check_volumes();
    assert!(agent.unavailable()[0].contains("run `e2fsck -f /"), "{:?}", agent.unavailable());
    assert!(data(&agent, "v1").unwrap_err().contains("not mounted"));
    assert_eq!(image.metadata().unwrap().mtime(), 0);

    assert_eq!(images.run_tool("e2fsck", &["-fy"]), Some(1));
    agent.check_volumes();
    images.assert_intact(&agent, 16, 1);
}

#[test]
#[ignore = "system: needs root and loop devices"]
fn an_error_in_a_mounted_image_stops_writes_until_it_is_unused_and_repaired() {
    let images = Images::with_volume(16, 1);
    fs::write(data(&images.0.start(), "v1").unwrap().join("lost"), "x").unwrap();
    images.damage("clri /data/lost");
    assert_eq!(images.run_tool("debugfs", &["-wR", "set_super_value state 1"]), Some(0));
    let mut agent = images.0.start();
    let root = data(&agent, "v1").unwrap();
    let open = File::open(root.join("file")).unwrap();
    fs::read(root.join("lost")).unwrap_err();
    let refused = fs::write(root.join("new"), "x").unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::ReadOnlyFilesystem);
    // First the mount is busy. Then it is out of sight, like one in the namespace of a task.
    for _ in 0..2 {
        agent.check_volumes();
        assert!(agent.unavailable()[0].contains("has errors"), "{:?}", agent.unavailable());
        images.reboot();
    }

    drop(open);
    images.wait_until_detached();
    agent.check_volumes();
    images.assert_intact(&agent, 16, 1);
    fs::write(root.join("new"), "x").unwrap();
}

#[test]
#[ignore = "system: needs root and loop devices"]
fn a_volume_keeps_its_kind_when_the_flag_changes() {
    let mut images = Images::with_volume(16, 1);
    images.0.flags.retain(|flag| flag != ENFORCEMENT);
    images.reboot();
    let create = images.0.create(&[("plain", 16)]);
    images.assert_intact(&images.serve(create), 16, 1);

    // A file with the name of an image does not turn a directory volume into one.
    let plain = images.0.directory("plain");
    fs::copy(images.0.directory("v1").join(IMAGE), plain.join(IMAGE)).unwrap();
    images.0.flags.push(ENFORCEMENT.to_owned());
    let shrink = images.0.shrink("plain", 16, 15);
    let agent = images.serve(shrink);
    assert_eq!((agent.failures(), data(&agent, "plain")), (Vec::new(), Ok(plain)));
    assert_eq!(images.mount_points().len(), 1);
}

#[test]
#[ignore = "system: needs root and loop devices"]
fn a_failed_create_leaves_nothing_and_spares_the_files_of_an_operator() {
    let mut images = Images::new();
    let filled = images.0.directory("filled");
    fs::create_dir_all(&filled).unwrap();
    fs::write(filled.join("file"), "x").unwrap();
    let orders =
        vec![images.0.create(&[("v1", 16), ("tiny", 4)]), images.0.create(&[("filled", 16)])];
    let mut agent = images.0.start();
    agent.serve(&[orders]);
    let failures = agent.failures();
    assert!(failures[0].contains("at least 8 MiB"), "{failures:?}");
    assert!(failures[1].contains("holds files"), "{failures:?}");
    assert_eq!(fs::read_dir(filled.parent().unwrap()).unwrap().count(), 1);
    assert_eq!(fs::read_dir(images.0.work_dir().join("volumes/stamps/ads")).unwrap().count(), 0);
    assert_eq!(fs::read_to_string(filled.join("file")).unwrap(), "x");
    assert_eq!(images.mount_points(), [] as [PathBuf; 0]);
}
