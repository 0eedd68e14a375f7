//! Copies in several passes: only differences are sent, and any interruption is recovered from.

use std::io;
use std::time::SystemTime;

use proptest::collection::vec;
use proptest::prelude::*;
use rustix::fs::FallocateFlags;

use super::super::send::send_as_of;
use super::super::{BLOCK_BYTES, Summary, receive, send, send_final, write_inventory};
use super::*;

impl Fixture {
    fn inventory(&self) -> Vec<u8> {
        let mut inventory = Vec::new();
        write_inventory(&open(&self.target), &self.index(), &mut inventory).unwrap();
        inventory
    }

    fn index(&self) -> PathBuf {
        self.folder.path().join("index")
    }

    fn difference(&self) -> Vec<u8> {
        let mut stream = Vec::new();
        send(&open(&self.source), &self.inventory()[..], &mut stream).unwrap();
        stream
    }

    fn receive(&self, stream: &[u8]) -> io::Result<Summary> {
        receive(&open(&self.target), &self.index(), stream, 8 << 20)
    }

    /// Runs a whole pass and returns the bytes of data that it sent.
    fn pass(&self) -> u64 {
        let summary = self.receive(&self.difference()).unwrap();
        self.assert_identical();
        assert_eq!(summary.unstable, 0);
        summary.copied_bytes
    }

    fn open_source(&self, name: &str) -> File {
        File::options().write(true).open(self.source.join(name)).unwrap()
    }
}

#[test]
fn later_passes_send_only_changed_blocks() {
    let fixture = Fixture::filled();
    assert!(fixture.pass() > 700_000);
    assert_eq!(fixture.pass(), 0);

    // The size and the modification time stay, as for a write within the timestamp granularity.
    let large = fixture.open_source("large");
    let modified = large.metadata().unwrap().modified().unwrap();
    large.write_all_at(b"changed", 200_000).unwrap();
    large.set_modified(modified).unwrap();
    assert_eq!(fixture.pass(), BLOCK_BYTES as u64);

    let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    rustix::fs::fallocate(&large, punch, 0, BLOCK_BYTES as u64).unwrap();
    large.set_len(3 * BLOCK_BYTES as u64).unwrap();
    rustix::fs::fremovexattr(&large, "user.a=b%25").unwrap();
    fs::remove_file(fixture.source.join("sparse")).unwrap();
    assert_eq!(fixture.pass(), 0);

    fs::remove_dir_all(fixture.source.join("dir")).unwrap();
    symlink("/", fixture.source.join("dir")).unwrap();
    assert_eq!(fixture.pass(), "long name".len() as u64);
}

#[test]
fn only_files_that_had_settled_are_skipped_unread() {
    let is_tmpfs = |path: &Path| rustix::fs::statfs(path).unwrap().f_type == 0x0102_1994;
    for (age, is_skipped) in [(0, false), (60, true)] {
        let fixture = Fixture::new();
        let file = fixture.source.join("file");
        fs::write(&file, "data").unwrap();
        let written: SystemTime = fs::metadata(&file).unwrap().modified().unwrap();
        let (root, mut stream) = (open(&fixture.source), Vec::new());
        let now = written + Duration::from_secs(age);
        send_as_of(now, &root, &fixture.inventory()[..], &mut stream).unwrap();
        fixture.receive(&stream).unwrap();

        // The receiver sets the attributes of every file that the sender has read.
        fs::set_permissions(fixture.target.join("file"), Permissions::from_mode(0o400)).unwrap();
        stream.clear();
        send_final(&root, &fixture.inventory()[..], &mut stream).unwrap();
        assert_eq!(fixture.receive(&stream).unwrap().bytes, 4);
        let is_untouched = fs::metadata(fixture.target.join("file")).unwrap().mode() == 0o100_400;
        assert_eq!(is_untouched, is_skipped && !is_tmpfs(&file), "{age} s");
    }
}

#[test]
fn an_interrupted_pass_is_resumed_without_resending() {
    let fixture = Fixture::filled();
    let stream = fixture.difference();
    let error = fixture.receive(&stream[..600_000]).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof, "{error}");
    assert!(fixture.receive(&stream).unwrap_err().to_string().contains("outdated inventory"));
    assert!(fixture.pass() < 300_000);
}

#[test]
fn damage_and_excess_data_are_detected() {
    let fixture = Fixture::filled();
    for from_end in [3, 100_000] {
        let mut stream = fixture.difference();
        let position = stream.len() - from_end;
        stream[position] ^= 1;
        let error = fixture.receive(&stream).unwrap_err();
        assert!(error.to_string().contains("wrong checksum"), "{error}");
        fs::write(fixture.source.join("zzz"), noise(200_000)).unwrap();
    }
    fs::write(fixture.index(), "damaged").unwrap();
    fixture.pass();
    let error = receive(&open(&fixture.target), &fixture.index(), &fixture.difference()[..], 9_000);
    assert_eq!(error.unwrap_err().kind(), io::ErrorKind::FileTooLarge);
}

/// A small file system, which is unmounted on drop.
struct SmallDisk<'a>(&'a Path);

impl Drop for SmallDisk<'_> {
    fn drop(&mut self) {
        rustix::mount::unmount(self.0, rustix::mount::UnmountFlags::DETACH).unwrap();
    }
}

#[test]
#[ignore = "system: needs root"]
fn a_pass_that_runs_out_of_space_makes_room_for_the_next() {
    let cases = [
        ("fill z", "mv z a"),
        ("mkdir z; fill z/f", "mv z a"),
        ("fill z", "fill a; truncate -s 1 z"),
        ("fill z", "fill a; fallocate -p -l 600K z"),
        ("fill z", "ln z a"),
        ("fill z", "mv z a; ln -s a z"),
        ("fill z", "mv z a; mkdir z"),
        ("fill y; ln y z", "rm y z; fill a; touch y; ln y z"),
        ("truncate -s 1M z; fill z", "rm z; fill z; truncate -s 2M z"),
        ("mkdir z; cd z; touch $(seq 30)", "mv z a"),
    ];
    for (before, change) in cases {
        let fixture = Fixture::new();
        let (flags, options) = (rustix::mount::MountFlags::empty(), c"size=1200k,nr_inodes=50");
        rustix::mount::mount("tmpfs", &fixture.target, "tmpfs", flags, options)
            .expect("this test needs the right to mount a tmpfs");
        let _disk = SmallDisk(&fixture.target);
        let run = |script| {
            fixture.shell(&format!(
                "cd source; fill() {{ head -c 600K /dev/urandom >>$1; }}; {script}"
            ))
        };
        fs::write(fixture.source.join("kept"), noise(200_000)).unwrap();
        run(before);
        fixture.pass();
        run(change);
        let error = fixture.receive(&fixture.difference()).expect_err(change);
        assert_eq!(error.kind(), io::ErrorKind::StorageFull, "{change}: {error}");
        assert!(fixture.pass() < 300_000, "{change}: what has arrived is not sent again");
    }
}

/// Few paths, so that changes meet. `a-` sorts before `a/a` as a string, but not as a path.
const PATHS: &str = "[ab](/[ab])?|a-";

/// Applies one change. Many are impossible in the current tree, and fail harmlessly.
fn change(kind: u8, path: &Path, other: &Path) -> io::Result<()> {
    match kind {
        0 => fs::write(path, noise(100)),
        1 => fs::create_dir_all(path),
        2 => fs::remove_dir_all(path).or_else(|_| fs::remove_file(path)),
        3 => fs::hard_link(other, path),
        4 => symlink("/nonexistent/target", path),
        _ => fs::rename(other, path),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, ..ProptestConfig::default() })]

    #[test]
    fn any_changes_and_interruptions_converge(
        rounds in vec((vec((0..6_u8, PATHS, PATHS), 1..12), 0..200_usize), 3),
    ) {
        let fixture = Fixture::new();
        for (changes, percent) in rounds {
            for (kind, path, other) in changes {
                drop(change(kind, &fixture.source.join(path), &fixture.source.join(other)));
            }
            let mut stream = fixture.difference();
            stream.truncate(stream.len() * percent / 100);
            prop_assert_eq!(fixture.receive(&stream).is_ok(), percent >= 100);
        }
        fixture.pass();
    }
}
