//! Validates a framework's URI and translates it into a plan for a supervisor.

use std::path::{Component, Path};
use std::time::Duration;

use proto::mesos::v1;
use reqwest::Url;
use resources::types::truncate;
use serde::{Deserialize, Serialize};

use super::budget::SizeLimit;
use super::cache::Cache;
use crate::config::fetcher::FetcherConfig;

/// A file to fetch into a sandbox. A supervisor of an older build reads the first four fields.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct FilePlan {
    /// An absolute path or an HTTP URL.
    pub(super) source: String,
    /// The path relative to the sandbox.
    pub(super) name: String,
    pub(super) is_executable: bool,
    /// Whether to extract the file if its name is that of an archive.
    pub(super) is_extracted: bool,
    #[serde(default = "no_limit")]
    pub(super) limit: SizeLimit,
    #[serde(default)]
    pub(super) stall_timeout: Duration,
    /// Set if the download goes through the cache.
    #[serde(default)]
    pub(super) cache: Option<Cache>,
}

/// An older agent sets no limit.
fn no_limit() -> SizeLimit {
    SizeLimit { bytes: u64::MAX, is_task_disk: false }
}

impl FilePlan {
    /// Lowers the size limit to the task's enforced disk resource.
    pub(crate) fn limit_size(&mut self, bytes: u64) {
        if bytes < self.limit.bytes {
            self.limit = SizeLimit { bytes, is_task_disk: true };
        }
    }

    /// Returns whether a supervisor of version 2, which only copies local files, can fetch this.
    pub(crate) fn is_plain_copy(&self) -> bool {
        self.is_local() && !self.name.contains('/')
    }

    pub(super) fn is_local(&self) -> bool {
        self.source.starts_with('/')
    }
}

/// Plans the fetch of one URI. The error is for the framework.
pub(crate) fn plan(
    uri: &v1::command_info::Uri,
    config: &FetcherConfig,
) -> Result<FilePlan, String> {
    let fail = |reason: String| format!("cannot fetch {}: {reason}", redacted(&uri.value));
    let (source, path) = locate(uri.value.trim_start(), config).map_err(fail)?;
    let name = match uri.output_file.as_deref().filter(|name| !name.is_empty()) {
        Some(name) if is_relative_file(name) => name,
        Some(name) => {
            let name = truncate::text(name);
            return Err(fail(format!("output_file '{name}' must be a file inside the sandbox")));
        }
        None => path
            .rsplit('/')
            .next()
            .filter(|name| is_relative_file(name))
            .ok_or_else(|| fail("it names no file; set output_file".to_owned()))?,
    };
    let cache = Cache { directory: config.cache_dir.clone(), size: config.cache_size };
    Ok(FilePlan {
        source,
        name: name.to_owned(),
        is_executable: uri.executable(),
        is_extracted: uri.extract() && !uri.executable(),
        limit: SizeLimit { bytes: config.max_size, is_task_disk: false },
        stall_timeout: config.stall_timeout,
        cache: (uri.cache() && cache.size > 0).then_some(cache),
    })
}

/// Returns the source of a URI and its path, without any query.
fn locate(value: &str, config: &FetcherConfig) -> Result<(String, String), String> {
    let scheme = value.split_once("://").filter(|(scheme, _)| !scheme.contains('/'));
    let path = match scheme.map(|(scheme, rest)| (scheme.to_ascii_lowercase(), rest)) {
        None if value.starts_with('/') => value.to_owned(),
        None => {
            let home = config.frameworks_home.as_ref();
            let home = home.ok_or("a relative path needs the agent's --frameworks-home")?;
            home.join(value).display().to_string()
        }
        Some((scheme, rest)) if scheme == "file" => {
            let path = rest.strip_prefix("localhost").unwrap_or(rest);
            if !path.starts_with('/') {
                return Err("a file URI needs an absolute path, as in file:///path".to_owned());
            }
            path.to_owned()
        }
        Some((scheme, rest)) if scheme == "http" || scheme == "https" => {
            let url = Url::parse(value).map_err(|error| format!("invalid URL: {error}"))?;
            // The parsed path is percent-encoded, but the task expects the name that it wrote.
            let rest = rest.trim_end().split(['?', '#']).next().unwrap_or_default();
            let path = rest.split_once('/').map_or("", |(_, path)| path);
            return Ok((url.to_string(), path.to_owned()));
        }
        Some((scheme, _)) => {
            let scheme = truncate::text(&scheme);
            return Err(format!("the scheme '{scheme}' is not supported; use http, https or file"));
        }
    };
    Ok((path.clone(), path))
}

fn is_relative_file(name: &str) -> bool {
    let is_inside = |part| matches!(part, Component::Normal(_) | Component::CurDir);
    Path::new(name).components().all(is_inside)
        && !matches!(name.rsplit('/').next(), Some("" | "."))
        && !name.contains('\0')
}

/// Removes the user, password and query of a URL, which may be secrets, for use in a message.
pub(super) fn redacted(source: &str) -> String {
    let Some((scheme, rest)) = source.split_once("://") else { return source.to_owned() };
    let rest = rest.split(['?', '#']).next().unwrap_or_default();
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    format!("{scheme}://{}{path}", authority.rsplit('@').next().unwrap_or_default())
}
