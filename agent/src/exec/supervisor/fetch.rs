//! Copies a task's files into its sandbox and extracts archives. Each step runs as the task's user,
//! so the fetcher gives a task no access that it does not already have.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

use super::user::User;
use crate::exec::runner::protocol::FilePlan;

const TAR_EXTENSIONS: [&str; 7] =
    [".tar", ".tar.gz", ".tgz", ".tar.bz2", ".tbz2", ".tar.xz", ".txz"];

/// Fetches one file. The error is for the framework.
pub(super) fn fetch(plan: &FilePlan, directory: &Path, user: &User) -> Result<(), String> {
    copy_and_extract(plan, directory, user)
        .map_err(|error| format!("cannot fetch {}: {error}", plan.source.display()))
}

fn copy_and_extract(plan: &FilePlan, directory: &Path, user: &User) -> io::Result<()> {
    // Copying a pipe or a device might never end.
    if !user.run_as(|| fs::metadata(&plan.source))?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let target = directory.join(&plan.name);
    let run = |program: &str, options: &[&OsStr]| {
        let mut command = Command::new(program);
        command.args(options).arg(&target).current_dir(directory);
        run(command, user)
    };
    run("cp", &["-T".as_ref(), plan.source.as_ref()])?;
    if plan.is_executable {
        run("chmod", &["755".as_ref()])?;
    }
    match plan.name.as_str() {
        _ if !plan.is_extracted => Ok(()),
        name if TAR_EXTENSIONS.iter().any(|extension| name.ends_with(extension)) => {
            run("tar", &["--no-same-owner".as_ref(), "-xf".as_ref()])
        }
        name if name.ends_with(".zip") => run("unzip", &["-oq".as_ref()]),
        name if name.ends_with(".gz") => run("gzip", &["-dfk".as_ref()]),
        _ => Ok(()),
    }
}

fn run(mut command: Command, user: &User) -> io::Result<()> {
    // The user can read the environment of its own processes.
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let program = command.get_program().display().to_string();
    let child = user.run_as(|| command.spawn());
    let child =
        child.map_err(|error| io::Error::other(format!("cannot run {program}: {error}")))?;
    let output = child.wait_with_output()?;
    if output.status.success() {
        return Ok(());
    }
    // An archive can produce one line per entry; the first ones name the cause.
    let text = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> = text.lines().take(5).collect();
    Err(io::Error::other(format!("{program} failed ({}): {}", output.status, lines.join("; "))))
}
