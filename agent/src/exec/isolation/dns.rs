//! Points tasks at the agent's DNS server, and runs the standby server in one of their supervisors.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::Duration;

use super::context;
use super::enter::{Launch, View};
use super::entry::{Confinement, Entry};
use super::mounts::{EtcFiles, NSSWITCH_CONF, RESOLV_CONF, attach_etc, detach_etc, identity};
use crate::exec::run_dir::run_directory;
use crate::names::resolver::{Resolver, host_file, host_name, nsswitch_conf};
use crate::names::serve_standby;

/// The variable that gives a container its hostname.
const HOSTNAME_VARIABLE: &str = "HOLDFAST_HOSTNAME";
/// The kernel's limit for a hostname.
const HOSTNAME_BYTES_MAX: usize = 64;
/// The directory of a run or bundle with the files that replace those in `/etc`.
const ETC: &str = "etc";
/// The file in the work directory that the supervisor with the standby server has locked.
const STANDBY_LOCK: &str = "meta/names.lock";
/// The time between checks whether the host has replaced its files.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Points a launch at the agent's server. `bundle` is that of its container, if it has one.
pub(crate) fn configure(
    resolver: &Resolver,
    launch: &mut Launch,
    run_dir: &Path,
    bundle: Option<&Path>,
) -> io::Result<()> {
    let View::New(namespace) = &mut launch.view else { return Ok(()) };
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let hostname = bundle.and(launch.environment.get(HOSTNAME_VARIABLE)).cloned();
    let hostname = hostname
        .filter(|it| (1..=HOSTNAME_BYTES_MAX).contains(&it.len()) && it.bytes().all(is_allowed));
    if let Some(name) = &hostname {
        launch.environment.entry("HOSTNAME".to_owned()).or_insert_with(|| name.clone());
    }
    let directory = bundle.unwrap_or(run_dir).join(ETC);
    // These make the task's own short name resolve, and those of instances and services.
    let own = hostname.as_ref().and_then(|name| Some(name.split_once('.')?.1.to_owned()));
    let service =
        launch.environment.get("HOLDFAST_SERVICE").filter(|it| it.bytes().all(is_allowed));
    let of_service = service.map(|name| [format!("{name}.holdfast"), "holdfast".to_owned()]);
    let domains: Vec<String> = own.into_iter().chain(of_service.into_iter().flatten()).collect();
    write_files(resolver, &directory, hostname.as_deref(), &domains)?;
    namespace.dns = Some(EtcFiles { directory, hostname });
    Ok(())
}

/// Writes the files, unless an earlier process of the run has mounted them.
fn write_files(
    resolver: &Resolver,
    etc: &Path,
    hostname: Option<&str>,
    domains: &[String],
) -> io::Result<()> {
    let files = [
        (RESOLV_CONF, Some(resolver.resolv_conf([&host_file(RESOLV_CONF), &host_name()], domains))),
        (NSSWITCH_CONF, nsswitch_conf(&host_file(NSSWITCH_CONF))),
        ("hostname", hostname.map(|name| format!("{name}\n"))),
    ];
    fs::create_dir_all(etc).map_err(context("create", etc))?;
    for (name, text) in files {
        let path = etc.join(name);
        if let Some(text) = text.filter(|_| !path.metadata().is_ok_and(|it| it.len() > 0)) {
            fs::write(&path, text).map_err(context("write", &path))?;
            fs::set_permissions(path, Permissions::from_mode(0o644))?;
        }
    }
    fs::set_permissions(etc, Permissions::from_mode(0o755))
}

/// Mounts the files again in the tasks that see the host's. The kernel detaches a mount in every
/// namespace when its mount point is replaced, as DHCP clients do with `resolv.conf`.
fn restore_mounts(work_dir: &Path) {
    for run in fs::read_dir(run_directory(work_dir, "")).into_iter().flatten().flatten() {
        let entries = Entry::list(work_dir, &run.file_name().to_string_lossy()).unwrap_or_default();
        for entry in entries.iter().filter(|it| it.confinement == Confinement::Mounts) {
            for mount in detach_etc(&run.path().join(ETC)).unwrap_or_default() {
                let of_host = identity(&mount.1);
                let restore =
                    || if identity(&mount.1) == of_host { attach_etc(&mount) } else { Ok(()) };
                // This fails if the task has just ended.
                let _restored = entry.in_mount_namespace(restore);
            }
        }
    }
}

/// Waits until no other supervisor of the agent runs the standby server, and then runs it for the
/// life of this process. So there is one for as long as any task needs it.
pub(crate) fn run_standby(resolver: &Resolver) -> io::Result<()> {
    let path = resolver.work_dir.join(STANDBY_LOCK);
    let lock = File::options().append(true).create(true).mode(0o600).open(path)?;
    while let Err(error) = lock.lock() {
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let _server = serve_standby(resolver)?;
        let mut known = None;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let found =
                [RESOLV_CONF, NSSWITCH_CONF].map(|it| identity(&Path::new("/etc").join(it)));
            if known.replace(found) != Some(found) {
                restore_mounts(&resolver.work_dir);
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::super::{mounts, on_own_thread};
    use super::*;

    #[test]
    #[ignore = "system: needs root"]
    fn a_task_gets_its_file_whatever_the_host_has() {
        test_support::require::root();
        let (own, path) = (tempfile::tempdir().unwrap(), Path::new("/etc/resolv.conf"));
        fs::write(own.path().join(RESOLV_CONF), "own").unwrap();
        for kind in ["file", "link", "broken link", "absent"] {
            let in_task = || {
                mounts::unshare()?;
                mounts::mount_etc(own.path())?;
                Ok(fs::read_to_string(path)? + &fs::read_to_string("/etc/other")?)
            };
            let on_host = || {
                mounts::unshare()?;
                mounts::cover(Path::new("/etc"))?;
                fs::write("/etc/other", " other")?;
                match kind {
                    "file" => fs::write(path, "host")?,
                    "link" => std::os::unix::fs::symlink("other", path)?,
                    "broken link" => std::os::unix::fs::symlink("missing", path)?,
                    _ => {}
                }
                let before = fs::read(path).ok();
                Ok((on_own_thread(in_task)?, fs::read(path).ok() == before))
            };
            assert_eq!(on_own_thread(on_host).unwrap(), ("own other".to_owned(), true), "{kind}");
        }
    }
}
