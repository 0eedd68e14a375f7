//! Keeps three things between commands: the members of each context's cluster, its authorities, and
//! the IP addresses of the masters. The command itself has ended by then, so no error fails it.
//!
//! The IP addresses are in `~/.cache/holdfast/addresses.json`, and serve when a lookup fails or is
//! slow. They are kept only with TLS.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) use client::context::Masters;
use schema::routes::{self, Endpoint};
use schema::{ConnectionSettings, ReportTimer, build};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Client, authorities, context};

/// The longest time that each call for these purposes adds to a command.
const CALL_TIMEOUT: Duration = Duration::from_millis(700);
/// Maximum number of entries in a file. A full one starts afresh.
const ENTRIES_MAX: usize = 256;

impl Client {
    /// Returns the masters for a new context of the same cluster.
    pub(crate) async fn lasting_masters(&self) -> Vec<String> {
        let mut masters = self.learned.clone();
        masters.update(&self.members().await);
        masters.bare_addresses()
    }

    /// Updates the context in use, if the command has called the cluster.
    pub(crate) async fn update_context(&mut self) {
        let context = self.context.clone().filter(|_| self.api.leader().is_some());
        let Some((name, path)) = context.zip(Masters::path()) else { return };
        let (members, settings) = tokio::join!(self.members(), self.connection_settings());
        self.learned.update(&members);
        if let Some(settings) = &settings {
            let valid = settings.announced.iter().filter(|it| self.is_valid_address(it));
            self.learned.announce(valid.cloned().collect());
        }
        let is_saved = edit(&path, |all| drop(all.insert(name.clone(), self.learned.clone())));
        let Some((settings, tls)) = settings.zip(self.tls.as_ref()) else { return };
        if authorities::follow(&name, tls.files(), &settings) && is_saved && settings.wants_report {
            self.report_timer(settings.generation).await;
        }
    }

    /// Returns `None` without TLS, because only a verified master may name the next authority.
    async fn connection_settings(&self) -> Option<ConnectionSettings> {
        if self.is_secure() { self.try_call(routes::get_connection()).await } else { None }
    }

    /// Tells the masters what this timer has saved. Until then, they list it as behind.
    async fn report_timer(&self, generation: u64) {
        let host = host_name();
        let known = [&self.learned.bare_addresses()[..], self.learned.announced()].concat();
        let masters = self.learned.has_members().then_some(known);
        let report = build!(ReportTimer { host, generation, masters });
        self.try_call(routes::report_timer(&report)).await;
    }

    async fn members(&self) -> Vec<Option<String>> {
        let members = self.try_call(routes::list_servers()).await.unwrap_or_default();
        members.into_iter().map(|it| it.advertise.filter(|it| self.is_valid_address(it))).collect()
    }

    async fn try_call<T: DeserializeOwned>(&self, endpoint: Endpoint<T>) -> Option<T> {
        let call = Box::pin(self.api.call(endpoint).send());
        tokio::time::timeout(CALL_TIMEOUT, call).await.ok()?.ok()
    }

    /// A malformed address would make every later command fail.
    fn is_valid_address(&self, address: &str) -> bool {
        let transport = self.api.transport().clone();
        ::client::Client::with_transport(&[address.to_owned()], transport).is_ok()
    }

    fn is_secure(&self) -> bool {
        self.api.transport().url("", "").starts_with("https")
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
        let folder = context::folder("XDG_CACHE_HOME", ".cache").filter(|_| self.is_secure())?;
        Some(folder.join("addresses.json"))
    }
}

/// Returns the name under which the masters know the timers of this host.
pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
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

/// Replaces a file if it changes, and returns whether it is up to date. The rename keeps concurrent
/// commands from reading half of it.
fn edit<T>(path: &Path, change: impl FnOnce(&mut BTreeMap<String, T>)) -> bool
where
    T: Clone + PartialEq + Serialize + DeserializeOwned,
{
    let old = read::<T>(path);
    let mut new = old.clone();
    change(&mut new);
    if new == old {
        return true;
    }
    if new.len() > ENTRIES_MAX {
        new.retain(|key, _| !old.contains_key(key));
    }
    let written = durable::create_dir_all(path.with_file_name(""), 0o777)
        .and_then(|()| durable::Draft::create_concurrent(path, 0o666))
        .and_then(|draft| draft.commit_with(serde_json::to_vec(&new)?));
    if let Err(error) = &written {
        tracing::debug!(path = %path.display(), %error, "cannot save the masters' addresses");
    }
    written.is_ok()
}
