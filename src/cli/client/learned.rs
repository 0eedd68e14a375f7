//! Keeps two things between commands: the members of each context's cluster, and the IP addresses
//! of the masters. Commands work without either file, so errors are ignored.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) use client::context::Masters;
use schema::routes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Client, context};

/// The longest time that listing the members adds to a command.
const LIST_TIMEOUT: Duration = Duration::from_millis(700);
/// Maximum number of entries in a file. A full one starts afresh.
const ENTRIES_MAX: usize = 256;

impl Client {
    /// Returns the masters for a new context of the same cluster.
    pub(crate) async fn lasting_masters(&self) -> Vec<String> {
        let mut masters = self.learned.clone();
        masters.update(&self.members().await);
        masters.bare_addresses()
    }

    /// Saves the members for the context in use, if the command has called the cluster.
    pub(crate) async fn save_members(&mut self) {
        let context = self.context.clone().filter(|_| self.api.leader().is_some());
        let Some((name, path)) = context.zip(Masters::path()) else { return };
        let members = self.members().await;
        self.learned.update(&members);
        edit(&path, |all| drop(all.insert(name, self.learned.clone())));
    }

    async fn members(&self) -> Vec<Option<String>> {
        let listing = Box::pin(self.api.call(routes::list_servers()).send());
        let Ok(Ok(members)) = tokio::time::timeout(LIST_TIMEOUT, listing).await else {
            return Vec::new();
        };
        // A malformed address would make every later command fail.
        let is_valid = |it: &String| {
            let transport = self.api.transport().clone();
            ::client::Client::with_transport(std::slice::from_ref(it), transport).is_ok()
        };
        members.into_iter().map(|it| it.advertise.filter(is_valid)).collect()
    }

    /// Lets this command start without waiting for a silent name server.
    pub(super) fn restore_addresses(&self) {
        let Some(path) = self.addresses_path() else { return };
        for (master, saved) in read::<Vec<IpAddr>>(&path) {
            tls::connect::restore(&master, &saved);
        }
    }

    /// Saves the addresses of the masters that have host names.
    pub(crate) fn save_addresses(&self) {
        let Some(path) = self.addresses_path() else { return };
        let masters = self.masters().iter().cloned().chain(self.api.last_address());
        let found = masters.map(|it| (it.clone(), tls::connect::cached(&it)));
        edit(&path, |all| all.extend(found.filter(|(_, addresses)| !addresses.is_empty())));
    }

    /// Without TLS, an outdated address could lead a command to another cluster.
    fn addresses_path(&self) -> Option<PathBuf> {
        let is_secure = self.api.transport().url("", "").starts_with("https");
        let folder = context::folder("XDG_CACHE_HOME", ".cache").filter(|_| is_secure)?;
        Some(folder.join("addresses.json"))
    }
}

/// Drops the members of a context that is replaced or removed.
pub(crate) fn forget(context: &str) {
    if let Some(path) = Masters::path() {
        edit::<Masters>(&path, |all| drop(all.remove(context)));
    }
}

fn read<T: DeserializeOwned>(path: &Path) -> BTreeMap<String, T> {
    serde_json::from_str(&edge::input::read_file(path).unwrap_or_default()).unwrap_or_default()
}

/// Replaces a file if it changes. The rename keeps concurrent commands from reading half of it.
fn edit<T>(path: &Path, change: impl FnOnce(&mut BTreeMap<String, T>))
where
    T: Clone + PartialEq + Serialize + DeserializeOwned,
{
    let old = read::<T>(path);
    let mut new = old.clone();
    change(&mut new);
    if new == old {
        return;
    }
    if new.len() > ENTRIES_MAX {
        new.retain(|key, _| !old.contains_key(key));
    }
    let written = durable::create_dir_all(path.with_file_name(""), 0o777)
        .and_then(|()| durable::Draft::create_concurrent(path, 0o666))
        .and_then(|draft| draft.commit_with(serde_json::to_vec(&new)?));
    if let Err(error) = written {
        tracing::debug!(path = %path.display(), %error, "cannot save the masters' addresses");
    }
}
