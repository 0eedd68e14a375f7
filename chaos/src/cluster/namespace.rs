//! Linux namespaces that give selected processes their own disk or network. A holder
//! process keeps each one alive and exits with this process; others enter through `nsenter`.
//! Requires root or unprivileged user namespaces.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, bail};

/// The line that a holder prints when its setup is complete.
const READY: &str = "ready";

/// Mounts a small disk on the directory `$1`, `$2` kilobytes of it.
const SMALL_DISK: &str =
    "mount -t tmpfs -o size=$2k,nr_inodes=1024,mode=0755 none \"$1\" && echo ready && exec cat";

/// Mounts the image `$2` on the directory `$1`. The loop device is released with the mount.
const IMAGE: &str = "mount -o loop \"$2\" \"$1\" && echo ready && exec cat";

/// Brings up the loopback interface of a new network namespace.
const NETWORK: &str = "ip link set lo up && echo ready && exec cat";

/// Bytes written at once while a disk is filled.
const FILL_BYTES: usize = 64 << 10;

/// A namespace, for as long as this value lives or a process runs in it.
#[derive(Debug)]
pub struct Namespace {
    holder: Child,
    kind: &'static str,
    is_user: bool,
}

impl Namespace {
    /// Creates a mount namespace in which `dir` is an empty tmpfs of the given size.
    ///
    /// # Errors
    /// Fails if the kernel or the installed tools do not support it.
    pub fn with_small_disk(dir: &Path, kilobytes: u64) -> anyhow::Result<Self> {
        let dir = dir.to_str().context("the directory name is not UTF-8")?;
        Self::spawn_holder("--mount", SMALL_DISK, &[dir, &kilobytes.to_string()])
    }

    /// Creates a mount namespace in which the file system in `image` is mounted on `dir`.
    pub(super) fn with_image(dir: &Path, image: &Path) -> anyhow::Result<Self> {
        let (dir, image) = dir.to_str().zip(image.to_str()).context("the path is not UTF-8")?;
        Self::spawn_holder("--mount", IMAGE, &[dir, image])
    }

    /// Creates a network namespace with only a loopback interface.
    ///
    /// # Errors
    /// As [`Namespace::with_small_disk`].
    pub fn with_own_network() -> anyhow::Result<Self> {
        Self::spawn_holder("--net", NETWORK, &[])
    }

    fn spawn_holder(kind: &'static str, script: &str, arguments: &[&str]) -> anyhow::Result<Self> {
        let is_user = !rustix::process::geteuid().is_root();
        let mut command = Command::new("unshare");
        if is_user {
            command.args(["--user", "--map-root-user"]);
        }
        command.args([kind, "--", "sh", "-c", script, "sh"]).args(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // A drill needs its namespaces to finish the round after Ctrl-C.
        command.process_group(0);
        let mut holder = command.spawn().context("unshare cannot be started")?;
        let mut line = String::new();
        if let Some(stdout) = holder.stdout.take() {
            BufReader::new(stdout).read_line(&mut line)?;
        }
        if line.trim() != READY {
            let mut reason = String::new();
            if let Some(mut stderr) = holder.stderr.take() {
                stderr.read_to_string(&mut reason)?;
            }
            holder.wait()?;
            bail!("no namespace: {}", reason.trim());
        }
        Ok(Self { holder, kind, is_user })
    }

    /// Process id of the holder.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.holder.id()
    }

    /// Returns the command prefix that runs a program inside the namespace.
    #[must_use]
    pub fn wrapper(&self) -> Vec<String> {
        let mut words = vec!["nsenter".to_owned(), format!("--target={}", self.pid())];
        if self.is_user {
            words.extend(["--user", "--preserve-credentials"].map(str::to_owned));
        }
        words.extend([self.kind.to_owned(), "--".to_owned()]);
        words
    }

    /// Runs a program inside the namespace and waits for it.
    ///
    /// # Errors
    /// Fails if it cannot be started or exits with an error.
    pub fn run(&self, program: &str, arguments: &[&str]) -> anyhow::Result<()> {
        run(self.command(program, arguments), program)
    }

    /// Returns the command that runs a program inside the namespace.
    pub(super) fn command(&self, program: &str, arguments: &[&str]) -> Command {
        let wrapper = self.wrapper();
        let mut command = Command::new(&wrapper[0]);
        command.args(&wrapper[1..]).arg(program).args(arguments);
        command
    }

    /// Maps a path inside the namespace to one that is reachable from outside.
    #[must_use]
    pub fn path(&self, inside: &Path) -> PathBuf {
        let relative = inside.strip_prefix("/").unwrap_or(inside);
        PathBuf::from(format!("/proc/{}/root", self.pid())).join(relative)
    }
}

/// Runs a command and waits for it. An error has `program` and its standard error.
pub(super) fn run(mut command: Command, program: &str) -> anyhow::Result<()> {
    let output = command.output()?;
    if !output.status.success() {
        bail!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // The holder may already have exited.
        let _ended = self.holder.kill();
        let _reaped = self.holder.wait();
    }
}

/// The resource that a full disk has run out of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Space {
    /// Data blocks.
    Bytes,
    /// Inodes.
    Inodes,
}

/// Creates the directory `ballast` and fills its disk completely.
///
/// # Errors
/// Fails on any error other than a full disk.
pub fn fill(ballast: &Path, space: Space) -> anyhow::Result<()> {
    fs::create_dir(ballast).context("cannot create the ballast directory")?;
    match space {
        Space::Bytes => fill_bytes(&ballast.join("bytes")),
        Space::Inodes => fill_inodes(ballast),
    }
}

fn fill_inodes(ballast: &Path) -> anyhow::Result<()> {
    for number in 0.. {
        match File::create(ballast.join(number.to_string())) {
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::StorageFull => break,
            Err(error) => return Err(error).context("cannot write a ballast file"),
        }
    }
    Ok(())
}

fn fill_bytes(path: &Path) -> anyhow::Result<()> {
    let mut file = File::create(path)?;
    let block = vec![0xA5; FILL_BYTES];
    let mut size = block.len();
    while size > 0 {
        match file.write(&block[..size]) {
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::StorageFull => size /= 2,
            Err(error) => return Err(error).context("cannot write a ballast file"),
        }
    }
    Ok(())
}

/// Removes the ballast.
///
/// # Errors
/// Fails if the directory cannot be removed.
pub fn free(ballast: &Path) -> anyhow::Result<()> {
    fs::remove_dir_all(ballast).with_context(|| format!("cannot remove {}", ballast.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "system: needs root"]
    fn a_small_disk_is_full_inside_only() {
        let folder = tempfile::tempdir().unwrap();
        let namespace = Namespace::with_small_disk(folder.path(), 256)
            .expect("this test needs a mount namespace");
        let ballast = namespace.path(folder.path()).join("ballast");
        fill(&ballast, Space::Inodes).unwrap();
        assert!(fs::write(namespace.path(folder.path()).join("more"), "").is_err());
        free(&ballast).unwrap();
        fill(&ballast, Space::Bytes).unwrap();
        assert!(!folder.path().join("ballast").exists());
        assert!(fs::write(namespace.path(folder.path()).join("more"), [1; 8192]).is_err());
        let wrapper = namespace.wrapper();
        let inside = Command::new(&wrapper[0])
            .args(&wrapper[1..])
            .arg("ls")
            .arg(folder.path())
            .output()
            .unwrap();
        assert!(String::from_utf8_lossy(&inside.stdout).contains("ballast"));
        free(&ballast).unwrap();
        fs::write(namespace.path(folder.path()).join("more"), [1; 8192]).unwrap();
    }
}
