//! Flags of the fetcher, and the parsers for sizes and timeouts that images and logs also use.

use std::path::{self, Path, PathBuf};
use std::time::Duration;

use clap::Args;
use resources::format::parse;
use serde::{Deserialize, Serialize};

use super::{ConfigError, invalid_flag};

/// Flags for fetching the URIs of tasks.
#[derive(Debug, Clone, Args)]
pub struct FetcherFlags {
    /// Directory for the downloads of URIs with `cache`; default: fetcher-cache in --work-dir
    #[arg(long, value_name = "DIR")]
    pub fetcher_cache_dir: Option<String>,
    /// Size above which the least recently used downloads are evicted; 0 disables the cache
    #[arg(long, value_name = "SIZE", default_value = "2GB")]
    pub fetcher_cache_size: String,
    /// Time without data after which a download fails
    #[arg(long, value_name = "DURATION", default_value = "1mins")]
    pub fetcher_stall_timeout: String,
    /// Maximum size of one download, and of the extracted content of one archive
    #[arg(long, value_name = "SIZE", default_value = "10GB")]
    pub fetcher_max_size: String,
    /// Directory against which URIs that are relative paths are resolved
    #[arg(long, value_name = "DIR")]
    pub frameworks_home: Option<String>,
}

/// The settings of the fetcher.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetcherConfig {
    /// The cache directory.
    pub cache_dir: PathBuf,
    /// The capacity of the cache in bytes.
    pub cache_size: u64,
    /// Time without data after which a download fails.
    pub stall_timeout: Duration,
    /// The limit in bytes for one download and for one extraction.
    pub max_size: u64,
    /// The base of relative paths.
    pub frameworks_home: Option<PathBuf>,
}

impl FetcherFlags {
    pub(super) fn config(&self, work_dir: &Path) -> Result<FetcherConfig, ConfigError> {
        let max_size = size("fetcher-max-size", &self.fetcher_max_size)?;
        if max_size == 0 {
            return Err(invalid_flag("fetcher-max-size", &self.fetcher_max_size, "more than 0"));
        }
        let cache_dir = given(self.fetcher_cache_dir.as_deref());
        let cache_dir = cache_dir.unwrap_or_else(|| work_dir.join("fetcher-cache"));
        let home = given(self.frameworks_home.as_deref());
        Ok(FetcherConfig {
            cache_dir: absolute("fetcher-cache-dir", &cache_dir)?,
            cache_size: size("fetcher-cache-size", &self.fetcher_cache_size)?,
            stall_timeout: timeout("fetcher-stall-timeout", &self.fetcher_stall_timeout)?,
            max_size,
            frameworks_home: home.map(|home| absolute("frameworks-home", &home)).transpose()?,
        })
    }

    pub(super) fn values(&self) -> impl Iterator<Item = (String, String)> {
        let all = [
            ("fetcher_cache_dir", self.fetcher_cache_dir.clone()),
            ("fetcher_cache_size", Some(self.fetcher_cache_size.clone())),
            ("fetcher_stall_timeout", Some(self.fetcher_stall_timeout.clone())),
            ("fetcher_max_size", Some(self.fetcher_max_size.clone())),
            ("frameworks_home", self.frameworks_home.clone()),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)))
    }
}

/// Returns the path in an optional flag. An empty value counts as absent.
pub(super) fn given(text: Option<&str>) -> Option<PathBuf> {
    text.filter(|text| !text.is_empty()).map(|text| edge::flag_value::path(text).into())
}

/// Makes a path absolute, because supervisors have another working directory.
pub(super) fn absolute(flag: &'static str, path: &Path) -> Result<PathBuf, ConfigError> {
    path::absolute(path)
        .map_err(|error| invalid_flag(flag, format!("{}: {error}", path.display()), "a directory"))
}

pub(super) fn timeout(flag: &'static str, text: &str) -> Result<Duration, ConfigError> {
    let timeout = parse::duration(text).ok().filter(|timeout| !timeout.is_zero());
    timeout.ok_or_else(|| invalid_flag(flag, format!("'{text}'"), "a duration such as 30secs"))
}

/// Parses a number with a unit, such as `10MB`, `10MiB` or `10m`. Only 0 needs no unit.
pub(super) fn size(flag: &'static str, text: &str) -> Result<u64, ConfigError> {
    let expected = "a number with B, KB, MB, GB or TB, such as 10MB";
    edge::input::size::bytes(text).ok_or_else(|| invalid_flag(flag, format!("'{text}'"), expected))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_need_a_unit() {
        let cases = [("0", 0), ("1025B", 1025), ("2048 kb", 2 << 20), ("3GiB", 3 << 30)];
        for (text, expected) in cases.into_iter().chain([("10m", 10 << 20)]) {
            assert_eq!(size("flag", text).unwrap(), expected);
        }
        for text in ["", "10", "MB", "-1MB", "1,5GB", "1PB", "99999999999TB"] {
            assert!(size("flag", text).is_err(), "{text}");
        }
    }
}
