//! The members that the command line has learned for each context, and saves in `members.json`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use forms::text::read_file;
use serde::{Deserialize, Serialize};

/// The masters of one context.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Masters {
    configured: Vec<String>,
    members: Vec<String>,
    /// Configured addresses of former members, which `status` and `doctor` would report as down.
    retired: Vec<String>,
    /// The members' next addresses, from `server readdress --prepare`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    announced: Vec<String>,
}

impl Masters {
    /// Returns the path of the file that maps the names of contexts to their masters.
    #[must_use]
    pub fn path() -> Option<PathBuf> {
        Some(super::path().ok()?.with_file_name("members.json"))
    }

    /// Adds what a context has learned, unless its addresses have been edited since.
    #[must_use]
    pub fn load(context: Option<&str>, configured: &[String]) -> Self {
        let saved = context.and_then(|name| {
            let text = read_file(Self::path()?).ok()?;
            serde_json::from_str::<BTreeMap<String, Self>>(&text).ok()?.remove(name)
        });
        let saved = saved.filter(|it| it.configured == configured);
        saved.unwrap_or_else(|| Self { configured: configured.to_vec(), ..Self::default() })
    }

    /// Returns the addresses in the order in which to try them.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        let is_new = |member: &&String| self.configured.iter().all(|it| bare(it) != *member);
        let mut all = self.configured.clone();
        all.extend(self.members.iter().filter(is_new).cloned());
        all.retain(|it| !self.retired.contains(it));
        all
    }

    /// Returns the same addresses without their schemes.
    #[must_use]
    pub fn bare_addresses(&self) -> Vec<String> {
        self.addresses().iter().map(|it| bare(it).to_owned()).collect()
    }

    /// Returns whether the context follows the members, unlike one that has only a shared address.
    #[must_use]
    pub const fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// Returns the addresses that the members are about to take.
    #[must_use]
    pub fn announced(&self) -> &[String] {
        &self.announced
    }

    /// Replaces the announced addresses.
    pub fn announce(&mut self, addresses: Vec<String>) {
        if self.has_members() {
            self.announced = addresses;
        }
    }

    /// Takes each member's address, if the leader knows it.
    pub fn update(&mut self, listed: &[Option<String>]) {
        let mut members: Vec<String> = listed.iter().flatten().cloned().collect();
        let has = |list: &[String], address: &str| list.iter().any(|it| it == bare(address));
        // The masters behind a load balancer or a shared name may be unreachable from here.
        let is_shared = matches!(&self.configured[..], [only] if !has(&members, only));
        let advertise_one = (1..members.len()).any(|at| members[..at].contains(&members[at]));
        if members.is_empty() || advertise_one || is_shared && self.members.is_empty() {
            return;
        }
        if listed.contains(&None) {
            self.members.retain(|it| !members.contains(it));
            members.append(&mut self.members);
        }
        let has_left = |it: &&String| {
            (has(&self.members, it) || self.retired.contains(it)) && !has(&members, it)
        };
        self.retired = self.configured.iter().filter(has_left).cloned().collect();
        self.members = members;
    }
}

/// Returns the `host:port` of a value of `--master`.
fn bare(master: &str) -> &str {
    master.split_once("://").map_or(master, |(_, rest)| rest).trim().trim_end_matches('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_followed_and_other_addresses_kept() {
        let list = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        for (configured, history, expected) in [
            ("b", "a b c", "b a c"),
            ("https://a/", "a b, ", "https://a/ b"),
            ("a", "a b c, b c d, d e f", "d e f"),
            ("a b", "a b, b c, a c", "a c"),
            ("a b", "a b, ? b c", "a b c"),
            ("shared", "shared shared, a b", "shared"),
            ("balancer", "a b c, d e f", "balancer"),
            ("balancer a", "a b, b c", "balancer b c"),
        ] {
            let mut masters = Masters::load(None, &list(configured));
            for members in history.split(',') {
                let listed = list(members).into_iter().map(|it| (it != "?").then_some(it));
                masters.update(&listed.collect::<Vec<_>>());
            }
            assert_eq!(masters.addresses(), list(expected), "{configured}: {history}");
        }
    }
}
