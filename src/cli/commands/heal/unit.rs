//! Runs `heal --test` in a transient copy of `holdfast-heal.service`. The copy has the text of that
//! unit and of its drop-ins, so its flags, user, credentials and sandbox are the timer's own.

use std::path::Path;
use std::{fs, io};

use tokio::process::Command;

use crate::cli::commands::volume::backup::interrupted;
use crate::cli::output::Output;
use crate::exit::{Failure, INTERRUPTED, with_code};

/// Turns the unit's command into a test, even if a drop-in has replaced that command.
pub(super) const TEST_VARIABLE: &str = "HOLDFAST_HEAL_TEST";
const TIMER: &str = "holdfast-heal.service";
const COPY: &str = "holdfast-heal-test.service";
/// systemd names a dynamic user after its unit, so the copy must ask for the timer's.
const USER: &str = "holdfast-heal";

pub(super) async fn test(agent: &str, output: Output) -> Result<(), Failure> {
    let usage = |problem: &str| {
        Failure::Usage(format!(
            "without --cycle, --test runs in a copy of {TIMER}, {problem}; with --cycle PROGRAM, \
             it runs as you"
        ))
    };
    if output.is_data() {
        return Err(usage("which prints only text"));
    }
    if !rustix::process::geteuid().is_root() || !Path::new("/run/systemd/system").is_dir() {
        return Err(usage("so run it as root on a host of that timer"));
    }
    if let Some(file) = ["heal.toml", "power.conf"].into_iter().find(|it| is_missing(it)) {
        return Err(usage(&format!("which needs /etc/holdfast/{file}")));
    }
    if systemctl(&["show", "--value", "-p", "ActiveState", COPY]).await?.trim() == "activating" {
        return Err(Failure::Conflict(format!("another test is running, as {COPY}")));
    }
    let folder = Path::new("/run/systemd/system").join(format!("{COPY}.d"));
    let failed = |error: io::Error| Failure::Refused(format!("{}: {error}", folder.display()));
    let text = systemctl(&["cat", TIMER]).await?;
    fs::create_dir_all(&folder).map_err(failed)?;
    fs::write(folder.join("timer.conf"), text).map_err(failed)?;
    let result = run_copy(agent).await;
    fs::remove_dir_all(&folder).map_err(failed)?;
    result
}

/// systemd's own error would name no file.
fn is_missing(file: &str) -> bool {
    !Path::new("/etc/holdfast").join(file).exists()
}

async fn run_copy(agent: &str) -> Result<(), Failure> {
    systemctl(&["daemon-reload"]).await?;
    let failed = |error| Failure::Refused(format!("cannot run systemd-run: {error}"));
    let mut command = Command::new("systemd-run");
    command.args(["--quiet", "--pipe", "--collect", "--service-type=oneshot", "--unit", COPY]);
    command.args(["--uid", USER, "--setenv", &format!("{TEST_VARIABLE}={agent}")]);
    // The drop-in adds the timer's commands after this one.
    command.arg("true").stdin(std::process::Stdio::null());
    let mut child = command.spawn().map_err(failed)?;
    tokio::select! {
        biased;
        // The stop lets the program switch the machine on again.
        _ = interrupted() => systemctl(&["stop", COPY]).await.and(with_code(INTERRUPTED)),
        status = child.wait() => with_code((!status.map_err(failed)?.success()).into()),
    }
}

async fn systemctl(words: &[&str]) -> Result<String, Failure> {
    let failed = |cause: &str| Failure::Refused(format!("systemctl {}: {cause}", words.join(" ")));
    let output = Command::new("systemctl").args(words).output().await;
    let output = output.map_err(|error| failed(&error.to_string()))?;
    if !output.status.success() {
        return Err(failed(String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
