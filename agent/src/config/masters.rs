//! Parses `--master`: a list of addresses, or a `zk://` URL.

use edge::input;

use super::{Address, ConfigError, address, invalid_flag, missing_flag};

const FLAG: &str = "master";
const ZK_SCHEME: &str = "zk://";

/// The place where the masters publish their leader by the ZooKeeper protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZkUrl {
    /// The masters' `--zk-listen` addresses.
    pub servers: Vec<Address>,
    /// The node whose child describes the leader.
    pub path: String,
}

/// Returns either the masters' addresses or the URL.
pub(super) fn parse(text: &str) -> Result<(Vec<Address>, Option<ZkUrl>), ConfigError> {
    let text = without_credentials(text);
    let Some(rest) = text.strip_prefix(ZK_SCHEME) else { return Ok((addresses(&text)?, None)) };
    let (servers, path) = rest
        .trim_end_matches('/')
        .split_once('/')
        .ok_or_else(|| invalid_flag(FLAG, format!("'{text}'"), "zk://HOST:PORT,…/mesos"))?;
    Ok((Vec::new(), Some(ZkUrl { servers: addresses(servers)?, path: format!("/{path}") })))
}

/// Removes the `user:secret@` of a URL. The masters do not ask for it, and it must not be shown.
pub(super) fn without_credentials(text: &str) -> String {
    match text.split_at_checked(ZK_SCHEME.len()) {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case(ZK_SCHEME) => {
            format!("{ZK_SCHEME}{}", rest.rsplit('@').next().unwrap_or(rest))
        }
        _ => text.to_owned(),
    }
}

fn addresses(text: &str) -> Result<Vec<Address>, ConfigError> {
    let mut masters = Vec::new();
    for part in input::list(text) {
        let master = address(FLAG, part.trim_start_matches("master@"))?;
        if !masters.contains(&master) {
            masters.push(master);
        }
    }
    if masters.is_empty() {
        return Err(missing_flag(FLAG, "the masters' addresses, HOST:PORT,HOST:PORT,…"));
    }
    Ok(masters)
}
