//! Copies on one machine.

use std::io::{Read as _, Write as _};
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use super::{Fixture, open};
use crate::archive::mirror::Mirror;

/// Runs a first pass in which every file gets a version, then `change`, then a final pass.
fn copy_around(fixture: &Fixture, change: impl FnOnce()) {
    let mut mirror = Mirror::new(open(&fixture.target), fixture.folder.path().join("index"));
    let later = SystemTime::now() + Duration::from_secs(60);
    mirror.update(&open(&fixture.source), Some(later), &|_| Ok(())).unwrap();
    fixture.assert_identical();
    // Real passes give a version only to files whose change time is in the past.
    fixture.shell("touch a b; until [ b -nt a ]; do touch b; done");
    change();
    assert_eq!(mirror.update(&open(&fixture.source), None, &|_| Ok(())).unwrap().unstable, 0);
    fixture.assert_identical();
}

#[test]
fn a_mirror_follows_every_kind_of_change() {
    let fixture = Fixture::filled();
    let script = "cd source; printf x | dd of=large bs=1 seek=300000 conv=notrunc; echo more >>hard
        truncate -s 300000 sparse; rm empty soft fifo; mkdir empty; mv dir.txt empty; echo >soft";
    copy_around(&fixture, || drop(fixture.shell(script)));
}

#[test]
#[ignore = "system: needs python3"]
fn a_mirror_sees_a_second_write_to_a_mapped_page() {
    let fixture = Fixture::filled();
    let script = "import mmap, os\n\
                  memory = mmap.mmap(os.open('large', os.O_RDWR), 0)\n\
                  while byte := os.read(0, 1): memory[:1] = byte; os.write(1, byte)";
    let mut command = Command::new("python3");
    command.args(["-c", script]).current_dir(&fixture.source);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("this test needs python3");
    let mut write = |byte: u8| {
        child.stdin.as_mut().unwrap().write_all(&[byte]).unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    };
    write(1);
    copy_around(&fixture, || write(2));
    child.wait().unwrap();
}
