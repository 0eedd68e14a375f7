//! Runs skopeo and umoci with a deadline, and reports the cause when they fail.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus};
use std::thread;
use std::time::Duration;

use rustix::fs::{MemfdFlags, memfd_create};

use crate::exec::fetch::Cancel;

pub(super) const SKOPEO: &str = "skopeo";
pub(super) const UMOCI: &str = "umoci";
/// Time between checks of a running tool.
const PAUSE: Duration = Duration::from_millis(10);
/// Limit for each of a tool's output streams. A manifest has at most 4 MB.
const OUTPUT_BYTES_MAX: u64 = 8 << 20;
/// Limit for the part of a tool's error that goes into a task status.
const MESSAGE_CHARS_MAX: usize = 600;

/// Returns a program that pulling needs and that is not in `PATH`.
pub(crate) fn missing_tool() -> Option<&'static str> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_found = |name: &str| std::env::split_paths(&path).any(|it| it.join(name).is_file());
    [SKOPEO, UMOCI].into_iter().find(|name| !is_found(name))
}

/// Creates a file that exists in memory only.
pub(super) fn memory_file() -> io::Result<File> {
    Ok(memfd_create("holdfast", MemfdFlags::CLOEXEC)?.into())
}

/// Runs a tool and returns its standard output. The tool is killed when `check` fails.
pub(super) fn run(
    command: &mut Command,
    cancel: &Cancel,
    check: impl Fn() -> io::Result<()>,
) -> io::Result<Vec<u8>> {
    let program = command.get_program().display().to_string();
    let (stdout, stderr) = (memory_file()?, memory_file()?);
    command.stdout(stdout.try_clone()?).stderr(stderr.try_clone()?).process_group(0);
    let mut child = {
        let mut helper = cancel.helper();
        let child = command.spawn().map_err(|error| {
            io::Error::other(format!("cannot run {program}: {error}; is it installed?"))
        })?;
        *helper = Some(child.id());
        child
    };
    let status = wait(&mut child, cancel, || {
        if stdout.metadata()?.len().max(stderr.metadata()?.len()) > OUTPUT_BYTES_MAX {
            return Err(io::Error::other(format!("the output of {program} exceeds 8MB")));
        }
        check()
    })?;
    if status.success() {
        return read(stdout);
    }
    let errors = read(stderr)?;
    let cause = cause(&String::from_utf8_lossy(&errors)).unwrap_or_else(|| status.to_string());
    Err(io::Error::other(format!("{program}: {cause}")))
}

fn wait(
    child: &mut Child,
    cancel: &Cancel,
    check: impl Fn() -> io::Result<()>,
) -> io::Result<ExitStatus> {
    let mut failure = None;
    loop {
        let mut helper = cancel.helper();
        if let Some(status) = child.try_wait().transpose() {
            *helper = None;
            return failure.map_or(status, Err);
        }
        drop(helper);
        if failure.is_none()
            && let Err(error) = check()
        {
            failure = Some(error);
            child.kill()?;
        }
        thread::sleep(PAUSE);
    }
}

fn read(mut file: File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Extracts the message from the last line of a tool's log.
fn cause(log: &str) -> Option<String> {
    let line = log.lines().rfind(|line| !line.trim().is_empty())?;
    let message = line.split_once(" msg=").map_or(line, |(_, message)| message);
    let message = message.trim_start_matches([' ', '⨯']).trim_matches('"').replace("\\\"", "\"");
    // skopeo starts every failed lookup like this, although the name is valid.
    let lookup = message.strip_prefix("Error parsing image name ");
    let message = lookup.and_then(|rest| rest.split_once("\": ")).map_or(&*message, |it| it.1);
    Some(message.chars().filter(|c| !c.is_control()).take(MESSAGE_CHARS_MAX).collect())
}
