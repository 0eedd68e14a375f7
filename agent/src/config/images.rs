//! Flags for pulling and collecting images, and the reader of Docker's `config.json`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clap::Args;
use edge::flag_value;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::fetcher::{absolute, given, timeout};
use super::{ConfigError, environment, invalid_flag};

/// The canonical name of Docker Hub.
pub(crate) const DOCKER_HUB: &str = "docker.io";
/// Maximum size of a Docker config.
const DOCKER_CONFIG_BYTES_MAX: usize = 1 << 20;
/// The longest default time between collections.
const GC_INTERVAL: Duration = Duration::from_secs(3_600);

/// Flags for images.
#[derive(Debug, Clone, Args)]
pub struct ImageFlags {
    /// Registry for image names without a host; an http URL allows plain HTTP
    #[arg(long, value_name = "URL", default_value = "https://registry-1.docker.io")]
    pub docker_registry: String,
    /// Registries that may use plain HTTP or an unverified certificate; loopback addresses always
    /// may
    #[arg(long, value_name = "HOST:PORT,…")]
    pub docker_insecure_registries: Option<String>,
    /// Default registry credentials, as Docker's config.json or a file containing it
    #[arg(long, value_name = "JSON|FILE")]
    pub docker_config: Option<String>,
    /// Directory for unpacked images; default: images in --work-dir
    #[arg(long, value_name = "DIR")]
    pub docker_store_dir: Option<String>,
    /// Time allowed for pulling and unpacking one image
    #[arg(long, value_name = "DURATION", default_value = "10mins")]
    pub image_pull_timeout: String,
    /// Time after its last use at which an image is removed
    #[arg(long, value_name = "DURATION", default_value = "1weeks")]
    pub image_gc_delay: String,
    /// Removal of unused images on a full disk, as Mesos' `ImageGcConfig` or a file containing it
    #[arg(long, value_name = "JSON|FILE")]
    pub image_gc_config: Option<String>,
}

/// The settings for images.
#[derive(Debug, Clone, PartialEq)]
pub struct ImageConfig {
    /// The directory of the image store.
    pub store_dir: PathBuf,
    /// The `host[:port]` for image names without one.
    pub default_registry: String,
    /// Registries whose TLS is not verified.
    pub insecure_registries: Vec<String>,
    /// Credentials for images that bring none.
    pub credentials: DockerConfig,
    /// Time allowed for pulling and unpacking one image.
    pub pull_timeout: Duration,
    /// The garbage collection policy.
    pub gc: ImageGcConfig,
}

/// The policy for removing unused images.
#[derive(Debug, Clone, PartialEq)]
pub struct ImageGcConfig {
    /// Time after its last use at which an image is removed.
    pub delay: Duration,
    /// Time between collections.
    pub interval: Duration,
    /// The free fraction of the disk below which all unused images are removed.
    pub headroom: f64,
    /// Names of images that are never removed.
    pub excluded: Vec<String>,
}

impl ImageFlags {
    pub(super) fn config(&self, work_dir: &Path) -> Result<ImageConfig, ConfigError> {
        let listed = self.docker_insecure_registries.as_deref().unwrap_or_default();
        let mut insecure_registries = edge::input::list(listed)
            .map(|text| registry("docker-insecure-registries", text))
            .collect::<Result<Vec<_>, _>>()?;
        let default_registry = registry("docker-registry", &self.docker_registry)?;
        if self.docker_registry.starts_with("http://") {
            insecure_registries.push(default_registry.clone());
        }
        let store_dir = given(self.docker_store_dir.as_deref());
        let store_dir = store_dir.unwrap_or_else(|| work_dir.join("images"));
        Ok(ImageConfig {
            store_dir: absolute("docker-store-dir", &store_dir)?,
            default_registry,
            insecure_registries,
            credentials: self.credentials()?,
            pull_timeout: timeout("image-pull-timeout", &self.image_pull_timeout)?,
            gc: self.gc()?,
        })
    }

    fn credentials(&self) -> Result<DockerConfig, ConfigError> {
        let Some(flag) = self.docker_config.as_deref().filter(|flag| !flag.is_empty()) else {
            return Ok(DockerConfig::default());
        };
        let text = flag_value::content(flag).map_err(|error| error.to_string());
        text.and_then(|text| DockerConfig::parse(text.as_bytes())).map_err(|reason| {
            let expected = r#"JSON such as {"auths":{"HOST":{"auth":"BASE64"}}}, or a file of it"#;
            let found = format!("{}: {reason}", environment::redacted(flag));
            invalid_flag("docker-config", found, expected)
        })
    }

    fn gc(&self) -> Result<ImageGcConfig, ConfigError> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct MesosConfig {
            image_disk_headroom: f64,
            image_disk_watch_interval: Interval,
            #[serde(default)]
            excluded_images: Vec<Value>,
        }
        #[derive(Deserialize)]
        struct Interval {
            nanoseconds: u64,
        }
        let delay = timeout("image-gc-delay", &self.image_gc_delay)?;
        let interval = delay.min(GC_INTERVAL);
        let Some(flag) = self.image_gc_config.as_deref().filter(|flag| !flag.is_empty()) else {
            return Ok(ImageGcConfig { delay, interval, headroom: 0.0, excluded: Vec::new() });
        };
        let fail = |reason: String| {
            let expected = "JSON with image_disk_headroom (0 to 1), image_disk_watch_interval \
                            (nanoseconds above 0) and optional excluded_images";
            invalid_flag("image-gc-config", reason, expected)
        };
        let text = flag_value::content(flag).map_err(|error| fail(format!("{flag}: {error}")))?;
        let parsed: MesosConfig =
            serde_json::from_str(&text).map_err(|error| fail(error.to_string()))?;
        let headroom = parsed.image_disk_headroom;
        let watch = Duration::from_nanos(parsed.image_disk_watch_interval.nanoseconds);
        if !(0.0..=1.0).contains(&headroom) || watch.is_zero() {
            return Err(fail(format!("headroom {headroom} with interval {watch:?}")));
        }
        let names = parsed.excluded_images.iter().map(|image| {
            let name = image["docker"]["name"].as_str().map(str::to_owned);
            name.ok_or_else(|| fail("an excluded image has no docker.name".to_owned()))
        });
        let excluded = names.collect::<Result<_, _>>()?;
        Ok(ImageGcConfig { delay, interval: interval.min(watch), headroom, excluded })
    }

    pub(super) fn values(&self) -> impl Iterator<Item = (String, String)> {
        let all = [
            ("docker_registry", Some(self.docker_registry.clone())),
            ("docker_insecure_registries", self.docker_insecure_registries.clone()),
            ("docker_config", self.docker_config.as_deref().map(environment::redacted)),
            ("docker_store_dir", self.docker_store_dir.clone()),
            ("image_pull_timeout", Some(self.image_pull_timeout.clone())),
            ("image_gc_delay", Some(self.image_gc_delay.clone())),
            ("image_gc_config", self.image_gc_config.clone()),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)))
    }
}

impl ImageConfig {
    /// Returns whether a registry may use plain HTTP. Loopback addresses may, as in Docker.
    pub(crate) fn is_insecure(&self, registry: &str) -> bool {
        let (host, _) = split_port(registry);
        host == "localhost"
            || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
            || self.insecure_registries.iter().any(|listed| listed == registry)
    }
}

fn registry(flag: &'static str, text: &str) -> Result<String, ConfigError> {
    let address = without_scheme(text).unwrap_or(text).trim_end_matches('/');
    canonical_registry(address).ok_or_else(|| {
        let found = if text.contains('@') { "a URL with credentials" } else { text };
        invalid_flag(flag, found, "a registry as HOST[:PORT], with an optional http:// or https://")
    })
}

fn without_scheme(text: &str) -> Option<&str> {
    text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"))
}

fn split_port(registry: &str) -> (&str, Option<&str>) {
    registry.split_once(':').map_or((registry, None), |(host, port)| (host, Some(port)))
}

/// Validates a `host[:port]`, and maps the aliases of Docker Hub to one name.
pub(crate) fn canonical_registry(address: &str) -> Option<String> {
    let address = address.to_ascii_lowercase();
    let (host, port) = split_port(&address);
    let is_valid = host.starts_with(|c: char| c.is_ascii_alphanumeric())
        && host.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-'))
        && port.is_none_or(|port| !port.starts_with('+') && port.parse::<u16>().is_ok());
    let is_hub = matches!(address.as_str(), "index.docker.io" | "registry-1.docker.io");
    is_valid.then(|| if is_hub { DOCKER_HUB.to_owned() } else { address })
}

/// The credential for one registry, in the form of an entry of `auths`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RegistryCredential {
    /// `user:password` in Base64.
    auth: String,
    /// An OAuth refresh token; empty if there is none.
    #[serde(rename = "identitytoken")]
    identity_token: String,
}

impl RegistryCredential {
    pub(crate) fn basic(user: &str, password: &str) -> Self {
        Self { auth: BASE64_STANDARD.encode(format!("{user}:{password}")), ..Self::default() }
    }

    fn parse(entry: &Value) -> Result<Self, &'static str> {
        let field = |name: &str| entry[name].as_str().filter(|text| !text.is_empty());
        let mut credential = match (field("auth"), field("username"), field("password")) {
            (Some(auth), _, _) => {
                // The `base64` command wraps lines, and `echo` adds a line end to its input.
                let decoded = BASE64_STANDARD.decode(auth.split_whitespace().collect::<String>());
                let text = decoded.ok().and_then(|bytes| String::from_utf8(bytes).ok());
                let pair = text.as_deref().map(|text| text.trim_end_matches(['\r', '\n']));
                let (user, password) = pair
                    .and_then(|pair| pair.split_once(':'))
                    .ok_or("'auth' is not user:password in Base64")?;
                Self::basic(user, password)
            }
            (None, Some(user), Some(password)) => Self::basic(user, password),
            _ if field("identitytoken").is_some() => Self::basic("<token>", ""),
            _ => return Err("it has neither 'auth' nor 'username' and 'password'"),
        };
        field("identitytoken").unwrap_or_default().clone_into(&mut credential.identity_token);
        Ok(credential)
    }
}

/// Never shows the secret.
impl fmt::Debug for RegistryCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RegistryCredential")
    }
}

/// Registry credentials, by registry or by a repository prefix such as `host/team`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DockerConfig(BTreeMap<String, RegistryCredential>);

impl DockerConfig {
    /// Parses a `config.json`, or a `.dockercfg`, which lacks the `auths` level. Errors never quote
    /// a value.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, String> {
        if bytes.len() > DOCKER_CONFIG_BYTES_MAX {
            return Err(format!("it has {} bytes; the limit is 1MB", bytes.len()));
        }
        let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
        let top: Map<String, Value> = serde_json::from_slice(bytes).map_err(|error| {
            format!("invalid JSON at line {} column {}", error.line(), error.column())
        })?;
        // A helper is a program, which a task must not be able to make the agent run.
        for helper in ["credsStore", "credHelpers"] {
            let is_empty = |value: &Value| {
                value.is_null() || value == "" || value.as_object().is_some_and(Map::is_empty)
            };
            if !top.get(helper).is_none_or(is_empty) {
                return Err(format!("'{helper}' is not supported; put the credentials in 'auths'"));
            }
        }
        let entries = match top.get("auths") {
            Some(auths) => auths.as_object().ok_or("'auths' is not an object")?,
            None => &top,
        };
        let mut credentials = BTreeMap::new();
        for (key, entry) in entries {
            // A URL stands for the whole registry: Docker Hub's is `https://index.docker.io/v1/`.
            let url = without_scheme(key);
            let name = url.unwrap_or(key).trim_end_matches('/');
            let (address, path) = name.split_at(name.find('/').unwrap_or(name.len()));
            let registry = canonical_registry(address)
                .ok_or("a key of 'auths' is not a registry's HOST[:PORT] or URL")?;
            let credential = RegistryCredential::parse(entry)
                .map_err(|reason| format!("entry '{address}': {reason}"))?;
            let is_whole = url.is_some() || matches!(path, "/v1" | "/v2");
            credentials.insert(if is_whole { registry } else { registry + path }, credential);
        }
        Ok(Self(credentials))
    }

    /// Returns the most specific credential for `registry/repository`.
    pub(crate) fn find(&self, repository: &str) -> Option<&RegistryCredential> {
        let parents = repository.rmatch_indices('/').map(|(at, _)| &repository[..at]);
        [repository].into_iter().chain(parents).find_map(|prefix| self.0.get(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_docker_config_gives_the_same_credential() {
        let forms = [
            r#"{"auths":{"https://index.docker.io/v1/":{"auth":"bWU6cHc="}},"credsStore":""}"#,
            "\u{feff}{\"auths\":{\"docker.io\":{\"auth\":\"bWU6\\ncHcK\"}}}\r\n",
            r#"{"auths":{"docker.io/team":{"username":"me","password":"pw"}}}"#,
            r#"{"registry-1.docker.io":{"auth":"bWU6cHc=","email":"me@example.com"}}"#,
        ];
        for form in forms {
            let config = DockerConfig::parse(form.as_bytes()).unwrap();
            let expected = RegistryCredential::basic("me", "pw");
            assert_eq!(config.find("docker.io/team/app"), Some(&expected), "{form}");
            assert_eq!(config.find("docker.io.example.com/team/app"), None, "{form}");
        }
    }

    #[test]
    fn errors_name_the_cause_and_hide_values() {
        let cases = [
            (r#"{"auths":{"h":{"auth":"31337"}}}"#, "entry 'h': 'auth' is not"),
            (r#"{"auths":{"h":{"password":"31337"}}}"#, "neither"),
            (r#"{"auths":{"h":{}},"credsStore":"31337"}"#, "'credsStore' is not supported"),
            (r#"{"auths":{"https://me:31337@h":{}}}"#, "not a registry"),
            (r#""31337""#, "invalid JSON at line 1"),
        ];
        for (text, expected) in cases {
            let error = DockerConfig::parse(text.as_bytes()).unwrap_err();
            assert!(error.contains(expected) && !error.contains("31337"), "{error}");
        }
    }
}
