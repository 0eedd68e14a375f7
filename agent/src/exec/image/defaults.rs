//! Reads the user, environment and command of an image from its OCI layout.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::path::Path;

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
    Ok(Defaults {
        user,
        environment: variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        entrypoint: list("Entrypoint")?,
        cmd: list("Cmd")?,
        working_dir: text("WorkingDir").map(str::to_owned),
    })
}

pub(super) fn read_json(path: &Path) -> io::Result<Value> {
    Ok(serde_json::from_reader(BufReader::new(File::open(path)?.take(JSON_BYTES_MAX)))?)
}
