//! Starts a container from an image under an OCI runtime.
//!
//! The task's keeper mounts the root file system and the volumes in a namespace of its own, and
//! calls `runc create` and `runc start`. It is a subreaper, so it becomes the parent of the
//! container's first process and learns its exit status. The cgroup and its limits are the
//! supervisor's. The runtime's state is inside the bundle, so `runc delete` is not needed; it would
//! also remove the cgroup before its out-of-memory counter has been read.

use std::fs;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::mount::MountFlags;
use rustix::thread::CapabilitySet;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tracing::warn;

use super::capabilities::CAPABILITIES;
use super::enter::{Launch, Streams, View};
use super::rlimits::Rlimit;
use super::{context, mounts};
use crate::exec::image;
use crate::exec::program::Program;
use crate::exec::system::owner::{Owner, set_access};
use crate::exec::system::paths;
use crate::exec::system::user::User;

/// The directory of a bundle that receives the container's writes to its root file system.
pub(crate) const UPPER: &str = "upper";
/// The directory of a run that holds the bundles.
pub(crate) const BUNDLES: &str = "bundles";
/// The path of the init program in a container.
const INIT: &str = "/dev/init";
/// The id of each container, in a state directory of its own.
const ID: &str = "task";

/// The programs that run containers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Runtime {
    program: PathBuf,
    /// A static program for pid 1, which forwards signals and reaps orphans.
    pub(crate) init: Option<PathBuf>,
    /// The path of the sandbox in a container.
    pub(crate) sandbox_directory: PathBuf,
}

/// The settings of a container that its [`Launch`] lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Container {
    pub(crate) runtime: Runtime,
    /// The container's own directory.
    pub(crate) bundle: PathBuf,
    /// The unpacked image, which is never written.
    pub(crate) image: PathBuf,
    pub(crate) shm_megabytes: u32,
}

impl Runtime {
    /// Finds the programs. The error says which one is missing.
    pub(super) fn probe(program: &str, sandbox_directory: &Path) -> Result<Self, String> {
        let missing = |name: &str| format!("the program {name} was not found; install it");
        let program = find_program(program).ok_or_else(|| missing(program))?;
        image::missing_tool().map_or(Ok(()), |name| Err(missing(name)))?;
        let init = find_program("catatonit");
        if init.is_none() {
            warn!("catatonit was not found: a container that does not handle SIGTERM ignores it");
        }
        Ok(Self { program, init, sandbox_directory: sandbox_directory.to_owned() })
    }
}

fn find_program(name: &str) -> Option<PathBuf> {
    let search_path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&search_path).chain([PathBuf::from("/usr/sbin")]);
    let is_executable = |path: &PathBuf| {
        fs::metadata(path).is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    std::path::absolute(directories.map(|it| it.join(name)).find(is_executable)?).ok()
}

impl Container {
    /// Starts the container and returns the pid of its first process. Moves the calling thread into
    /// a new mount namespace.
    pub(crate) fn start(&self, launch: &Launch, streams: Streams) -> io::Result<u32> {
        let View::New(namespace) = &launch.view else {
            return Err(io::Error::other("a container needs a mount namespace"));
        };
        mounts::unshare()?;
        self.mount_root()?;
        let staged = namespace.stage(&self.bundle, &self.runtime.sandbox_directory)?;
        // The configuration holds the environment, which may hold secrets.
        let config = self.bundle.join("config.json");
        fs::write(&config, self.config(launch, &staged, namespace.dns.as_ref()).to_string())?;
        let pid_file = self.bundle.join("pid");
        let [stdin, stdout, stderr] = streams;
        let mut create = self.command("create");
        create.args(["--no-new-keyring", "--pid-file"]).arg(&pid_file);
        let created = self.run(create.stdin(stdin).stdout(stdout).stderr(stderr));
        fs::remove_file(config)?;
        created?;
        let pid = fs::read_to_string(pid_file)?.trim().parse().map_err(io::Error::other)?;
        self.run(self.command("start").stdin(Stdio::null()))?;
        Ok(pid)
    }

    /// Mounts the image with a writable layer on top.
    fn mount_root(&self) -> io::Result<()> {
        for name in ["rootfs", UPPER, "work"] {
            let directory = self.bundle.join(name);
            fs::create_dir_all(&directory).map_err(context("create", &directory))?;
        }
        // The root of an overlay has the owner and mode of the upper directory.
        let top = fs::metadata(&self.image).map_err(context("open", &self.image))?;
        set_access(&self.bundle.join(UPPER), Owner { uid: top.uid(), gid: top.gid() }, 0o755)?;
        // These paths need no escaping, whatever the name of the work directory.
        let image = paths::open(&self.image)?;
        std::env::set_current_dir(&self.bundle)?;
        let lower = format!("/proc/self/fd/{}", image.as_raw_fd());
        let options =
            std::ffi::CString::new(format!("lowerdir={lower},upperdir={UPPER},workdir=work"))?;
        rustix::mount::mount("overlay", "rootfs", "overlay", MountFlags::NODEV, options.as_c_str())
            .map_err(context("mount the image as an overlay in", &self.bundle))
    }

    fn command(&self, verb: &str) -> Command {
        let mut command = Command::new(&self.runtime.program);
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.current_dir(&self.bundle).arg("--root").arg(self.bundle.join("state"));
        command.args(["--log-format", "json", "--log"]).arg(self.bundle.join("log")).arg(verb);
        command
    }

    /// Runs the runtime. The error is the last one in its log.
    fn run(&self, command: &mut Command) -> io::Result<()> {
        let program = &self.runtime.program;
        let status = command.arg(ID).status().map_err(context("run", program))?;
        if status.success() {
            return Ok(());
        }
        let log = fs::read_to_string(self.bundle.join("log")).unwrap_or_default();
        let last = log.lines().rev().find_map(|line| serde_json::from_str::<Value>(line).ok());
        let message = last.as_ref().and_then(|line| line["msg"].as_str());
        let reason = message.map_or_else(|| status.to_string(), str::to_owned);
        Err(io::Error::other(format!("{}: {reason}", program.display())))
    }

    /// Builds the configuration in the format of the OCI runtime specification.
    fn config(
        &self,
        launch: &Launch,
        staged: &[(PathBuf, PathBuf)],
        dns: Option<&mounts::EtcFiles>,
    ) -> Value {
        let cgroup = launch.cgroup.as_ref();
        let mut namespaces = vec!["mount", "pid", "ipc"];
        let hostname = dns.and_then(|files| files.hostname.as_ref());
        namespaces.extend(hostname.map(|_| "uts"));
        // On v2 this makes the task's own cgroup the root of `/sys/fs/cgroup`.
        namespaces.extend(cgroup.filter(|cgroup| cgroup.is_unified).map(|_| "cgroup"));
        let namespaces: Vec<Value> = namespaces.iter().map(|name| json!({"type": name})).collect();
        json!({
            "ociVersion": "1.0.2",
            "root": {"path": "rootfs"},
            "process": self.process(launch),
            "hostname": hostname,
            "mounts": self.mounts(staged, dns),
            "linux": {
                "namespaces": namespaces,
                "cgroupsPath": cgroup.map(|cgroup| text(&Path::new("/").join(&cgroup.path))),
                "resources": {"devices": [{"allow": false, "access": "rwm"}]},
                "maskedPaths": [
                    "/proc/acpi", "/proc/kcore", "/proc/keys", "/proc/scsi", "/proc/timer_list",
                    "/sys/firmware",
                ],
                "readonlyPaths": [
                    "/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger",
                ],
            },
        })
    }

    fn process(&self, launch: &Launch) -> Value {
        let mut arguments = if self.runtime.init.is_some() { vec![INIT, "--"] } else { vec![] };
        match &launch.program {
            Program::Shell(line) => arguments.extend(["/bin/sh", "-c", line.as_str()]),
            // The specification has no separate `argv[0]`.
            Program::Exec(path, all) => {
                arguments.extend([path].into_iter().chain(all.iter().skip(1)).map(String::as_str));
            }
            Program::Entrypoint(all) => arguments.extend(all.iter().map(String::as_str)),
        }
        let names = |set: CapabilitySet| -> Vec<String> {
            set.iter_names().map(|(name, _)| format!("CAP_{name}")).collect()
        };
        let added = launch.capabilities.set();
        let (bounding, added) = (names(CAPABILITIES | added), names(added));
        let (user, held) = match &launch.user {
            User::Agent => (json!({"uid": 0, "gid": 0}), bounding.as_slice()),
            User::Other { uid, gid, groups } => {
                let held = if *uid == 0 { bounding.as_slice() } else { added.as_slice() };
                (json!({"uid": uid, "gid": gid, "additionalGids": groups}), held)
            }
        };
        let variables = launch.environment.iter().map(|(name, value)| format!("{name}={value}"));
        // The runtime raises its own limit on open files, which the container would inherit.
        let open_files = Some(Rlimit::open_files())
            .filter(|own| launch.rlimits.iter().all(|it| it.kind != own.kind));
        let rlimits = launch.rlimits.iter().chain(&open_files);
        let rlimits =
            rlimits.map(|it| json!({"type": it.name(), "soft": it.soft, "hard": it.hard}));
        json!({
            "args": arguments,
            "cwd": text(&launch.directory),
            "env": variables.collect::<Vec<_>>(),
            "user": user,
            "rlimits": rlimits.collect::<Vec<_>>(),
            "noNewPrivileges": true,
            "capabilities": {
                "bounding": bounding, "effective": held, "permitted": held,
                "inheritable": added, "ambient": added,
            },
        })
    }

    fn mounts(&self, staged: &[(PathBuf, PathBuf)], dns: Option<&mounts::EtcFiles>) -> Vec<Value> {
        let mount = |kind: &str, source: &str, target: &str, options: &str| {
            let options: Vec<&str> = options.split(',').collect();
            json!({"type": kind, "source": source, "destination": target, "options": options})
        };
        let shm = format!("nosuid,noexec,nodev,mode=1777,size={}m", self.shm_megabytes);
        let terminals = "nosuid,noexec,newinstance,ptmxmode=0666,mode=0620";
        let mut all = vec![
            mount("proc", "proc", "/proc", "nosuid,noexec,nodev"),
            mount("tmpfs", "tmpfs", "/dev", "nosuid,mode=755,size=64m"),
            mount("devpts", "devpts", "/dev/pts", terminals),
            mount("tmpfs", "shm", "/dev/shm", &shm),
            mount("mqueue", "mqueue", "/dev/mqueue", "nosuid,noexec,nodev"),
            mount("sysfs", "sysfs", "/sys", "nosuid,noexec,nodev,ro"),
            mount("cgroup", "cgroup", "/sys/fs/cgroup", "nosuid,noexec,nodev,ro"),
        ];
        all.extend(
            self.runtime.init.iter().map(|init| mount("bind", &text(init), INIT, "bind,ro")),
        );
        for name in ["hosts", "hostname", "resolv.conf"] {
            let (own, path) = (dns.map(|it| it.directory.join(name)), Path::new("/etc").join(name));
            let source = own.iter().chain([&path]).find(|it| it.exists());
            all.extend(source.map(|it| mount("bind", &text(it), &text(&path), "bind,ro")));
        }
        // A bind mount is read-only if its source is.
        let volumes = staged.iter();
        all.extend(
            volumes.map(|(path, target)| mount("bind", &text(path), &text(target), "rbind")),
        );
        all
    }
}

fn text(path: &Path) -> String {
    path.display().to_string()
}
