//! Controls transparent huge pages. They cut a busy master's CPU time per call by a fifth, and the
//! kernel closes a killed master's connections in a few milliseconds instead of fifty, which speeds
//! up failover. They also double the memory of a small process, so every process starts without
//! them.

use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

/// Anonymous memory, in KiB, above which a master enables huge pages.
const THRESHOLD_KIB: u64 = 16 << 10;

/// Interval between memory checks.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Makes mimalloc release memory only in whole huge pages. Otherwise it splits them, and after some
/// minutes of load only a third remain.
const WHOLE_PAGES: (&str, &str) = ("MIMALLOC_ALLOW_THP", "2");

/// A page size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PageSize {
    /// Ordinary pages.
    Small,
    /// Transparent huge pages, where the kernel grants them.
    Large,
}

impl PageSize {
    /// Applies the setting to memory touched from now on and to child processes.
    pub(crate) fn apply(self) {
        // Old kernels lack this option; a small process then uses more memory.
        let _is_known = disable_transparent_huge_pages(self == Self::Small);
    }
}

/// Disables huge pages and re-executes the program, because the allocator has already touched two
/// huge pages before `main` (a sixth of an idle master). `later` is the page size that the process
/// may switch to.
pub(crate) fn begin_small(later: PageSize) {
    let is_small = || transparent_huge_pages_are_disabled() == Ok(true);
    if is_small() {
        return;
    }
    PageSize::Small.apply();
    let mut argv = env::args_os();
    if let (true, Ok(program), Some(name)) = (is_small(), env::current_exe(), argv.next()) {
        let is_ours = later == PageSize::Large && env::var_os(WHOLE_PAGES.0).is_none();
        let setting = is_ours.then_some(WHOLE_PAGES);
        // If exec fails, continue in the current image.
        let _error = Command::new(program).arg0(name).args(argv).envs(setting).exec();
    }
}

/// Enables huge pages once the process has grown, or if its size cannot be read.
pub(crate) async fn enable_when_grown() {
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    while kibibytes("self", "RssAnon").is_ok_and(|own| own < THRESHOLD_KIB) {
        ticks.tick().await;
    }
    PageSize::Large.apply();
}

/// Reads a memory field, in KiB, from `/proc/<process>/status`.
pub(crate) fn kibibytes(process: &str, name: &str) -> Result<u64, String> {
    let path = format!("/proc/{process}/status");
    let bytes = fs::read(&path).map_err(|error| format!("{path}: {error}"))?;
    // The name of the process need not be UTF-8.
    let text = String::from_utf8_lossy(&bytes);
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let number = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
    number.ok_or_else(|| format!("{path} has no {name} field"))
}
