//! Chooses and changes the password of a repository.

use std::fs::File;
use std::io::{self, ErrorKind, Seek as _, Write as _};

use agent_protocol::backup::Repository;
use rustix::fs::{MemfdFlags, memfd_create};

use super::fail;
use super::locks::unlocking;
use super::restic::{Call, Restic};

async fn try_open(restic: &Restic<'_>) -> io::Result<()> {
    restic.output(&Call::new(["cat", "config", "--json", "--no-lock"])).await.map(drop)
}

/// Returns a secret as restic reads it from a file, without a byte order mark or outer white space.
fn as_in_file(secret: &str) -> &str {
    secret.strip_prefix('\u{feff}').unwrap_or(secret).trim()
}

/// Sets the password. A repository of 0.3.0 has the secret unchanged.
pub(super) async fn choose(restic: &mut Restic<'_>, secret: &str) -> io::Result<()> {
    restic.set_password(secret);
    let password = as_in_file(secret);
    if password == secret || password.is_empty() {
        return Ok(());
    }
    match try_open(restic).await {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {
            restic.set_password(password);
            Ok(())
        }
        result => result,
    }
}

/// Replaces the key of each repository. All are opened first, so that a target which is down leaves
/// all with the same password.
pub(super) async fn change(
    first: &Restic<'_>,
    repositories: &[Repository],
    new_password: &str,
) -> io::Result<()> {
    let (password, mut unchanged) = (first.secrets.text(new_password).or_else(fail)?, Vec::new());
    if as_in_file(password).is_empty() {
        return fail("the new password is empty");
    }
    for repository in repositories {
        let new = Repository { password: new_password.to_owned(), ..repository.clone() };
        match try_open(&first.open(&new).await?).await {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                try_open(&first.open(repository).await?).await?;
                unchanged.push(repository);
            }
            result => result?,
        }
    }
    for repository in unchanged {
        let restic = first.open(repository).await?;
        let attempt = async || {
            // The password must reach neither the disk nor a command line.
            let mut file = File::from(memfd_create("password", MemfdFlags::CLOEXEC)?);
            file.write_all(password.as_bytes())?;
            file.rewind()?;
            let call = Call::new(["key", "passwd", "--new-password-file=/dev/stdin"]);
            restic.output(&Call { input: Some(&file.into()), ..call }).await
        };
        unlocking(&restic, attempt).await?;
    }
    Ok(())
}
