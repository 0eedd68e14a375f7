//! The key file for secrets, which all masters of a local cluster share.

use std::io;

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
        durable::write(&path, master::keyring::generate(), 0o600)?;
    }
    cluster.set_flag(member, "secrets-key", &path.to_string_lossy());
    Ok(())
}
