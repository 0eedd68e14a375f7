//! Keeps a caller who rotates its own secret from being locked out. The new secret is stored as
//! `FILE.next` beside the file of `--credential` before the masters learn of it. If their answer is
//! lost, any later command finds out which of the two they accept.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use clap::ArgMatches;
use client::{Credential, Request, StatusCode};
use edge::auth::secret_digest;
use futures::future::join_all;
use schema::routes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::cli::client::Client;
use crate::cli::client::store::store;

/// The content of `FILE.next`.
#[derive(Serialize, Deserialize)]
struct Next {
    #[serde(flatten)]
    credential: Credential,
    /// The digest of the secret in `FILE`. If that has changed since, this file is a leftover.
    replaces: String,
}

/// The file from which the caller has its credential.
pub(super) struct OwnFile {
    path: PathBuf,
    next: PathBuf,
    current: Credential,
}

impl OwnFile {
    /// Returns `None` if the secret comes from a flag, the environment or a pipe.
    pub(super) fn of(client: &Client, matches: &ArgMatches) -> Option<Self> {
        let given = matches.get_one::<PathBuf>("credential")?.to_str()?;
        let path = PathBuf::from(edge::flag_value::path(given));
        let current = read::<Credential>(&path).filter(|it| Some(it) == client.credential())?;
        Some(Self { next: path.with_added_extension("next"), path, current })
    }

    /// Returns the secret of a rotation with an unknown outcome. That rotation may still take
    /// effect, so a repeated one must use the same secret.
    pub(super) fn pending(&self) -> Option<Credential> {
        let Next { credential, replaces } = read(&self.next)?;
        (replaces == secret_digest(&self.current.secret)).then_some(credential)
    }

    /// Stores the new secret, unless the file could not take it later.
    pub(super) fn prepare(&self, new: &Credential) -> io::Result<()> {
        File::options().append(true).open(&self.path)?;
        let next = Next { credential: new.clone(), replaces: secret_digest(&self.current.secret) };
        durable::write(&self.next, text(&next), 0o600)
    }

    /// Makes the new secret the current one.
    pub(super) fn commit(&self, new: &Credential) -> io::Result<()> {
        store(&self.path, text(new), 0o600)?;
        self.discard()
    }

    pub(super) fn discard(&self) -> io::Result<()> {
        durable::remove_file(&self.next)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let text = edge::input::read_file(Some(path).filter(|it| it.is_file())?).ok()?;
    serde_json::from_str(&text).ok()
}

fn text(value: &impl Serialize) -> String {
    format!("{:#}\n", serde_json::json!(value))
}

/// Returns whether a master refuses the caller's secret and accepts `new`. A master applies only a
/// committed rotation, so one is enough.
pub(super) async fn has_taken_effect(client: &Client, new: &Credential) -> bool {
    let old = client.api().transport();
    let (new, request) = (old.clone().with_credential(new.clone()), routes::list_principals());
    let request = Request::from(request);
    let verdicts = client.masters().iter().map(async |address| {
        let (old, new) = tokio::join!(old.probe(address, &request), new.probe(address, &request));
        old.is_ok_and(|it| it.status == StatusCode::UNAUTHORIZED)
            && new.is_ok_and(|it| it.status != StatusCode::UNAUTHORIZED)
    });
    join_all(verdicts).await.contains(&true)
}

/// Completes a rotation whose answer was lost, and returns whether the credential has changed.
pub(crate) async fn complete_rotation(client: &Client, matches: &ArgMatches) -> bool {
    let Some(file) = OwnFile::of(client, matches) else { return false };
    let Some(new) = file.pending() else { return false };
    if !has_taken_effect(client, &new).await {
        return false;
    }
    let result = file.commit(&new);
    let (path, next) = (file.path.display(), file.next.display());
    match &result {
        Ok(()) => anstream::eprintln!("note: {path} now has the secret of the last rotation"),
        Err(error) => anstream::eprintln!("warning: {path}: {error}; its new secret is in {next}"),
    }
    result.is_ok()
}
