//! Controls transparent huge pages. They cut a busy master's CPU time per call by a fifth, and the
//! kernel closes a killed master's connections in a few milliseconds instead of fifty, which speeds
//! up failover. They also double the memory of a small process, so every process starts without
//! them.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use procfs::ProcResult;
use procfs::process::Process;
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
    Huge,
}

impl PageSize {
    /// Applies the setting to memory touched from now on and to child processes.
    pub(crate) fn apply(self) {
        // Old kernels lack this option; a small process then uses more memory.
        let _is_known = disable_transparent_huge_pages(self == Self::Small);
    }
}

/// Disables huge pages and re-executes the program, because the allocator has already touched two
/// huge pages before `main` (a sixth of an idle master). `target_size` is the page size that the
/// process may switch to.
pub(crate) fn restart_with_small_pages(target_size: PageSize) {
    let is_small = || transparent_huge_pages_are_disabled() == Ok(true);
    if is_small() {
        return;
    }
    PageSize::Small.apply();
    let mut argv = env::args_os();
    if let (true, Ok(program), Some(name)) = (is_small(), env::current_exe(), argv.next()) {
        let needs_setting = target_size == PageSize::Huge && env::var_os(WHOLE_PAGES.0).is_none();
        let setting = needs_setting.then_some(WHOLE_PAGES);
        // If exec fails, continue in the current image.
        let _error = Command::new(program).arg0(name).args(argv).envs(setting).exec();
    }
}

/// Enables huge pages once the process has grown, or if its size cannot be read.
pub(crate) async fn enable_when_grown() {
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    while Memory::current().is_ok_and(|memory| memory.anonymous_kib < THRESHOLD_KIB) {
        ticks.tick().await;
    }
    PageSize::Huge.apply();
}

/// The resident memory of a process.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Memory {
    pub(crate) resident_kib: u64,
    /// The part that no file backs.
    anonymous_kib: u64,
}

impl Memory {
    /// Reads the memory of this process.
    pub(crate) fn current() -> Result<Self, String> {
        Self::read(Process::myself())
    }

    /// Reads the memory of a local process.
    pub(crate) fn of_process(pid: u32) -> Result<Self, String> {
        Self::read(Process::new(pid.cast_signed()))
    }

    fn read(process: ProcResult<Process>) -> Result<Self, String> {
        // `status` would fail to parse if the name of the process is not UTF-8.
        let pages = process.and_then(|process| process.statm());
        let pages =
            pages.map_err(|error| format!("cannot read the memory of a process: {error}"))?;
        let page_kib = procfs::page_size() / 1024;
        Ok(Self {
            resident_kib: pages.resident * page_kib,
            anonymous_kib: pages.resident.saturating_sub(pages.shared) * page_kib,
        })
    }
}
