//! The key file for secrets, which all masters of a local cluster share.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;

use chaos::cluster::{Cluster, Member};

/// Gives a key file to a master that is about to start without one. A file that a master already
/// names is never made again, because a new key would not decrypt its secrets.
pub(super) fn provide(cluster: &mut Cluster, member: Member) -> io::Result<()> {
    let has_key = cluster.argv(member).iter().any(|it| it.starts_with("--secrets-key"));
    if has_key || matches!(member, Member::Agent(_)) {
        return Ok(());
    }
    let path = cluster.dir().join("secrets.key");
    if !path.try_exists()? {
        let partial = path.with_extension("partial");
        let mut file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&partial)?;
        file.write_all(master::keyring::generate().as_bytes())?;
        file.sync_all()?;
        fs::rename(partial, &path)?;
    }
    cluster.set_flag(member, "secrets-key", &path.to_string_lossy());
    Ok(())
}
