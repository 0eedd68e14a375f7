//! The size of the pages that a process' memory lies in. With large ones a call costs a busy master
//! a fifth less, and the system ends the connections of one that is killed, which others wait for,
//! in a few milliseconds and not after fifty. But they are taken whole, which doubles a small
//! process. So all begin with small ones. Next: `files.rs`.

use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

/// Memory of its own, in KiB, from which a master gains by large pages.
const GROWN_KIB: u64 = 16 << 10;

/// Time between two looks at that.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// The allocator's switch for large pages, and the setting with which it gives memory back in whole
/// ones only. Otherwise it breaks them up: a master that has worked for minutes keeps a third.
const WHOLE_PAGES: (&str, &str) = ("MIMALLOC_ALLOW_THP", "2");

/// A size of pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pages {
    /// The system's ordinary ones.
    Small,
    /// Large ones, where the allocator asks for them and the system gives them.
    Large,
}

impl Pages {
    /// Holds for memory that is touched from now on, and for what this process starts.
    pub(crate) fn take(self) {
        // An old kernel knows no such wish; then a small process takes more memory.
        let _is_known = disable_transparent_huge_pages(self == Self::Small);
    }
}

/// Takes small pages from the first byte on. The allocator has touched two large ones before
/// `main`, a sixth of an idle master, so the program begins once more in the same process.
/// `later` are those that it may come to take.
pub(crate) fn begin_small(later: Pages) {
    let is_small = || transparent_huge_pages_are_disabled() == Ok(true);
    if is_small() {
        return;
    }
    Pages::Small.take();
    let mut argv = env::args_os();
    if let (true, Ok(program), Some(name)) = (is_small(), env::current_exe(), argv.next()) {
        let is_ours = later == Pages::Large && env::var_os(WHOLE_PAGES.0).is_none();
        let setting = is_ours.then_some(WHOLE_PAGES);
        // Where that fails it goes on as it is.
        let _error = Command::new(program).arg0(name).args(argv).envs(setting).exec();
    }
}

/// Takes large pages once this process has grown, or where its size cannot be told.
pub(crate) async fn follow_growth() {
    let mut looks = tokio::time::interval(LOOK_INTERVAL);
    while kibibytes("self", "RssAnon").is_ok_and(|own| own < GROWN_KIB) {
        looks.tick().await;
    }
    Pages::Large.take();
}

/// One figure of a process' memory, by its name in `/proc/<process>/status`.
pub(crate) fn kibibytes(process: &str, name: &str) -> Result<u64, String> {
    let path = format!("/proc/{process}/status");
    let bytes = fs::read(&path).map_err(|error| format!("{path}: {error}"))?;
    // The name of the process need not be UTF-8.
    let text = String::from_utf8_lossy(&bytes);
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let number = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
    number.ok_or_else(|| format!("{path} names no {name}"))
}
