//! Reads the user, environment and command of an image from its OCI layout.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::path::Path;

use resources::types::truncate;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::exec::fetch::is_sha256;

/// Maximum size of an index, a manifest or a configuration.
const JSON_BYTES_MAX: u64 = 8 << 20;

/// The settings of an image that a task may override.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Defaults {
    /// The image's `USER`, if it has one.
    pub(crate) user: Option<ImageUser>,
    pub(crate) environment: BTreeMap<String, String>,
    pub(crate) entrypoint: Vec<String>,
    pub(crate) cmd: Vec<String>,
    pub(crate) working_dir: Option<String>,
    #[serde(default)]
    stop_signal: Option<String>,
    /// The paths of `VOLUME`. `None` if an older release stored the image, without its stop signal.
    #[serde(default)]
    pub(crate) volumes: Option<Vec<String>>,
}

impl Defaults {
    /// Adds the stop signal and the volumes of an image's configuration.
    pub(super) fn complete(&mut self, config: &Value) {
        self.stop_signal =
            config["StopSignal"].as_str().filter(|it| !it.is_empty()).map(Into::into);
        let volumes = config["Volumes"].as_object().into_iter().flat_map(|all| all.keys());
        self.volumes = Some(volumes.cloned().collect());
    }

    /// Returns the image's `STOPSIGNAL`, or why it cannot be used.
    pub(crate) fn stop_signal(&self) -> Result<Signal, String> {
        if self.volumes.is_none() {
            return Err("the image's STOPSIGNAL is unknown until its registry answers".to_owned());
        }
        let Some(text) = &self.stop_signal else { return Ok(Signal::TERM) };
        parse_signal(text).ok_or_else(|| {
            format!("the image's STOPSIGNAL {} is not supported", truncate::text(text))
        })
    }
}

/// Parses the name or number of a signal.
pub(crate) fn parse_signal(text: &str) -> Option<Signal> {
    let name = format!("SIG{}", text.to_ascii_uppercase().trim_start_matches("SIG"));
    let named = || (1..32).find(|it| signal_hook::low_level::signal_name(*it) == Some(&name));
    let signal = text.parse().ok().or_else(named).and_then(Signal::from_named_raw);
    signal.or((name == "SIGPWR").then_some(Signal::POWER))
}

/// A user, resolved with the image's own `/etc/passwd` and `/etc/group`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImageUser {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    #[serde(default, alias = "additionalGids")]
    pub(crate) groups: Vec<u32>,
}

/// Reads the defaults of the only image in `layout`. `runtime_config` returns umoci's runtime
/// configuration, which is needed only to resolve a user.
pub(super) fn read(
    layout: &Path,
    runtime_config: impl FnOnce() -> io::Result<Value>,
) -> io::Result<Defaults> {
    let blob = |descriptor: &Value| {
        let digest = descriptor["digest"].as_str().and_then(|it| it.strip_prefix("sha256:"));
        let digest = digest.filter(|hex| is_sha256(hex));
        let digest =
            digest.ok_or_else(|| io::Error::other("the manifest has no SHA-256 digest"))?;
        read_json(&layout.join("blobs/sha256").join(digest))
    };
    let manifest = blob(&read_json(&layout.join("index.json"))?["manifests"][0])?;
    let image = blob(&manifest["config"])?;
    let config = &image["config"];
    let text = |name: &str| config[name].as_str().filter(|text| !text.is_empty());
    let list = |name: &str| -> io::Result<Vec<String>> {
        Ok(Option::<Vec<String>>::deserialize(&config[name])?.unwrap_or_default())
    };
    let user = match text("User") {
        Some(_) => Some(ImageUser::deserialize(&runtime_config()?["process"]["user"])?),
        None => None,
    };
    let variables = list("Env")?;
    let variables = variables.iter().filter_map(|variable| variable.split_once('='));
    let mut defaults = Defaults {
        user,
        environment: variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        entrypoint: list("Entrypoint")?,
        cmd: list("Cmd")?,
        working_dir: text("WorkingDir").map(str::to_owned),
        ..Defaults::default()
    };
    defaults.complete(config);
    Ok(defaults)
}

pub(super) fn read_json(path: &Path) -> io::Result<Value> {
    Ok(serde_json::from_reader(BufReader::new(File::open(path)?.take(JSON_BYTES_MAX)))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_signals_are_names_or_numbers() {
        for (text, expected) in [
            ("", Some(Signal::TERM)),
            ("SIGINT", Some(Signal::INT)),
            ("quit", Some(Signal::QUIT)),
            ("2", Some(Signal::INT)),
            ("0", None),
            ("SIGRTMIN+3", None),
        ] {
            let mut defaults = Defaults::default();
            defaults.complete(&serde_json::json!({"StopSignal": text}));
            assert_eq!(defaults.stop_signal().ok(), expected, "{text}");
        }
    }
}
