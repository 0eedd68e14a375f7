//! Checks the location of a repository, and lists the repositories below one. restic cannot list
//! them, so this file makes the one S3 request that is needed.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use agent_protocol::backup::Repository;
use jiff::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use reqwest::Url;
use ring::digest::{SHA256, digest};
use ring::hmac;
use tokio::sync::oneshot;

use super::{fail, spawn, within};
use crate::config::backups::BackupConfig;
use crate::exec::fetch::{describe, http_client};
use crate::secrets::SecretValues;

/// Repositories of one service. S3 returns this many names in one response.
const NAMES_MAX: usize = 1_000;
const RESPONSE_BYTES_MAX: usize = 4 << 20;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// A location that this agent may use.
pub(super) enum Target {
    /// A path without links, and its file system.
    Directory {
        path: PathBuf,
        device: u64,
    },
    S3(Bucket),
}

pub(super) struct Bucket {
    /// `[SCHEME://]HOST/BUCKET/PREFIX`
    location: String,
    access_key: String,
    secret_key: String,
    region: Option<String>,
}

impl Target {
    pub(super) async fn open(
        config: &BackupConfig,
        repository: &Repository,
        secrets: &SecretValues,
    ) -> io::Result<Self> {
        let location = repository.to_string();
        let Some(location) = location.strip_prefix("s3:") else {
            let (allowed, path) = (config.dirs.clone(), PathBuf::from(&location));
            let resolved = unless_stalled(config.timeout, move || resolve(&path, &allowed)).await;
            return resolved.or_else(|error| fail(format!("cannot use {location}: {error}")));
        };
        // With a missing or empty key, restic would look for the machine's own cloud credentials.
        let key = |name: &Option<String>| match name.as_ref().map(|name| secrets.text(name)) {
            None | Some(Ok("")) => {
                fail("an S3 target needs access_key and secret_key, and neither may be empty")
            }
            Some(value) => value.map(str::to_owned).or_else(fail),
        };
        Ok(Self::S3(Bucket {
            location: location.to_owned(),
            access_key: key(&repository.access_key)?,
            secret_key: key(&repository.secret_key)?,
            region: repository.region.clone(),
        }))
    }

    /// Returns the variables that lead restic here.
    pub(super) fn variables(&self) -> Vec<(&'static str, String)> {
        match self {
            Self::Directory { path, .. } => {
                vec![("RESTIC_REPOSITORY", format!("local:{}", path.display()))]
            }
            Self::S3(Bucket { location, access_key, secret_key, region }) => vec![
                ("RESTIC_REPOSITORY", format!("s3:{location}")),
                ("AWS_ACCESS_KEY_ID", access_key.clone()),
                ("AWS_SECRET_ACCESS_KEY", secret_key.clone()),
                ("AWS_DEFAULT_REGION", region.clone().unwrap_or_default()),
            ],
        }
    }

    /// Returns the sorted names of the directories directly below.
    pub(super) async fn list(&self, timeout: Duration) -> io::Result<Vec<String>> {
        let mut names = match self {
            Self::Directory { path, .. } => {
                let path = path.clone();
                unless_stalled(timeout, move || subdirectories(&path)).await?
            }
            Self::S3(bucket) => bucket.list(timeout).await?,
        };
        if names.len() >= NAMES_MAX {
            return fail(format!("it has {NAMES_MAX} entries or more"));
        }
        names.sort();
        Ok(names)
    }
}

/// Runs `work` on another thread, because calls on a dead network file system never return.
async fn unless_stalled<T: Send + 'static>(
    timeout: Duration,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, result) = oneshot::channel();
    spawn(move || drop(sender.send(work())))?;
    match tokio::time::timeout(timeout, result).await {
        Ok(Ok(result)) => result,
        _ => fail(format!("its file system did not answer within {timeout:?}")),
    }
}

/// Resolves the links in a path, whose end need not exist, and checks it against `--backup-dirs`.
pub(super) fn resolve(path: &Path, allowed: &[PathBuf]) -> io::Result<Target> {
    if path.is_relative() || path.components().any(|part| part == Component::ParentDir) {
        return fail("a directory must be absolute, without '..'");
    }
    let existing = path.ancestors().find(|it| it.symlink_metadata().is_ok()).unwrap_or(path);
    let mut real = existing.canonicalize().map_err(within(existing.display()))?;
    if !allowed.iter().any(|dir| dir.canonicalize().is_ok_and(|dir| real.starts_with(dir))) {
        // It is not created, because it may be on a disk that is not mounted.
        if let Some(dir) = allowed.iter().find(|dir| path.starts_with(dir) && !dir.exists()) {
            return fail(format!(
                "{} does not exist on the agent; create or mount it",
                dir.display()
            ));
        }
        let dirs: Vec<_> = allowed.iter().map(|dir| dir.display().to_string()).collect();
        let dirs = if dirs.is_empty() { "not set".to_owned() } else { dirs.join(",") };
        return fail(format!("it is not under the agent's --backup-dirs ({dirs}); add it there"));
    }
    let device = real.metadata()?.dev();
    real.extend(path.components().skip(existing.components().count()));
    Ok(Target::Directory { path: real, device })
}

fn subdirectories(path: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    let directories = entries.iter().filter(|entry| entry.path().is_dir());
    Ok(directories.filter_map(|entry| entry.file_name().into_string().ok()).collect())
}

impl Bucket {
    async fn list(&self, timeout: Duration) -> io::Result<Vec<String>> {
        let location = self.location.trim_start_matches('/');
        let scheme = if location.contains("://") { "" } else { "https://" };
        let mut url = Url::parse(&format!("{scheme}{location}")).map_err(io::Error::other)?;
        let path = percent_decode_str(url.path()).decode_utf8_lossy().into_owned();
        let mut parts = path.split('/').filter(|part| !part.is_empty());
        url.set_path(&format!("{}/", parts.next().unwrap_or_default()));
        let prefix: String = parts.flat_map(|part| [part, "/"]).collect();
        let prefix = utf8_percent_encode(&prefix, ESCAPED);
        // The signature needs the parameters in this order.
        url.set_query(Some(&format!("delimiter=%2F&list-type=2&prefix={prefix}")));
        let region = self.region.as_deref().unwrap_or("us-east-1");
        let (mut status, mut body) = self.get(&url, region, timeout).await?;
        // A server names its region when it refuses another.
        let expected = elements(&body, "Region").next().map(str::to_owned);
        if let Some(region) = expected.filter(|_| !status.is_success()) {
            (status, body) = self.get(&url, &region, timeout).await?;
        }
        if !status.is_success() {
            let message = elements(&body, "Message").next().unwrap_or_default();
            return fail(format!("the server answered {status}: {message:.300}"));
        }
        if elements(&body, "IsTruncated").any(|it| it == "true") {
            return fail("it has more entries than the server lists at once");
        }
        let prefixes = elements(&body, "CommonPrefixes").flat_map(|it| elements(it, "Prefix"));
        let names = prefixes.filter_map(|it| it.trim_end_matches('/').rsplit('/').next());
        Ok(names.map(str::to_owned).collect())
    }

    /// Sends a request with AWS Signature Version 4.
    async fn get(
        &self,
        url: &Url,
        region: &str,
        timeout: Duration,
    ) -> io::Result<(reqwest::StatusCode, String)> {
        const SIGNED: &str = "host;x-amz-content-sha256;x-amz-date";
        let hash = |text: &str| hex::encode(digest(&SHA256, text.as_bytes()));
        let sign = |key: Vec<u8>, text: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
        };
        let (time, empty) = (Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string(), hash(""));
        let scope = format!("{time:.8}/{region}/s3/aws4_request");
        let (host, path, query) = (url.authority(), url.path(), url.query().unwrap_or_default());
        let headers = format!("host:{host}\nx-amz-content-sha256:{empty}\nx-amz-date:{time}\n");
        let request = hash(&format!("GET\n{path}\n{query}\n{headers}\n{SIGNED}\n{empty}"));
        let key = scope.split('/').fold(format!("AWS4{}", self.secret_key).into_bytes(), sign);
        let signature =
            hex::encode(sign(key, &format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{request}")));
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={SIGNED}, Signature={signature}",
            self.access_key
        );
        let request = http_client()?.get(url.clone()).timeout(timeout);
        let request = request.header("x-amz-content-sha256", empty).header("x-amz-date", time);
        let mut response =
            request.header("authorization", authorization).send().await.map_err(describe)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(describe)? {
            body.extend(chunk);
            if body.len() > RESPONSE_BYTES_MAX {
                return fail("the server's answer exceeds 4 MiB");
            }
        }
        Ok((response.status(), String::from_utf8_lossy(&body).into_owned()))
    }
}

/// Returns the contents of the XML elements with this name, which must have no attributes.
fn elements<'a>(xml: &'a str, name: &str) -> std::vec::IntoIter<&'a str> {
    let (start, end) = (format!("<{name}>"), format!("</{name}>"));
    let contents = xml.split(&start).skip(1).filter_map(|rest| Some(rest.split_once(&end)?.0));
    contents.collect::<Vec<_>>().into_iter()
}
