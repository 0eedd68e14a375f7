//! Provides an image from the store, pulling and unpacking it first if necessary.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use durable::Draft;
use serde_json::json;

use super::store::{DEFAULTS, ROOTFS, Store, read_digest, remove_tree};
use super::tool::{self, SKOPEO, UMOCI};
use super::{Image, ImagePlan, defaults};
use crate::exec::fetch::budget::check_free_space;
use crate::exec::fetch::lock::{self, Sharing};
use crate::exec::fetch::{Cancel, sha256};

/// Time allowed for fetching a manifest, so that a registry that hangs is noticed early.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);
/// The same for completing a stored image, which can also start without the answer.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(5);
/// The pauses before further attempts after a temporary failure, in units of `PAUSE`.
const RETRY_PAUSES: [u32; 4] = [5, 10, 20, 40];
const PAUSE: Duration = Duration::from_millis(100);
/// Parts of skopeo's messages for temporary failures. Its own `--retry-times` skips HTTP errors.
const TEMPORARY: [&str; 7] = [
    "internal server error",
    "bad gateway",
    "service unavailable",
    "gateway timeout",
    "too many requests",
    "connection reset",
    "unexpected eof",
];
/// The OCI layout in a staging directory, and the image in it.
const LAYOUT: &str = "layout";
const LAYOUT_IMAGE: &str = "layout:image";
const RUNTIME_CONFIG: &str = "runtime.json";

/// Returns the image of a plan. The error is for the framework.
pub(crate) fn acquire(plan: &ImagePlan, cancel: &Cancel) -> Result<Image, String> {
    let started = Instant::now();
    Store::open(&plan.store_dir)
        .and_then(|store| Pull { plan, store, cancel, started }.acquire())
        .map_err(|error| format!("cannot pull image {}: {error}", plan.reference))
}

struct Pull<'a> {
    plan: &'a ImagePlan,
    store: Store,
    cancel: &'a Cancel,
    started: Instant,
}

impl Pull<'_> {
    fn acquire(&self) -> io::Result<Image> {
        let mut pauses = RETRY_PAUSES.into_iter();
        let mut image = loop {
            let error = match self.attempt() {
                Ok(image) => break image,
                Err(error) => error,
            };
            let text = error.to_string().to_lowercase();
            let is_temporary =
                text.starts_with(SKOPEO) && TEMPORARY.iter().any(|it| text.contains(it));
            for _ in 0..pauses.next().filter(|_| is_temporary).ok_or(error)? {
                self.check()?;
                std::thread::sleep(PAUSE);
            }
        };
        if image.defaults.volumes.is_none() {
            // After a failure the task gets a warning, and the next launch tries again.
            let _completed = self.complete(&mut image);
        }
        Ok(image)
    }

    /// Fetches the settings that an older release did not store.
    fn complete(&self, image: &mut Image) -> io::Result<()> {
        let source = format!("docker://{}@{}", self.plan.reference.repository(), image.digest);
        let answer = self.inspect(&["--config", &source], COMPLETION_TIMEOUT)?;
        image.defaults.complete(&serde_json::from_slice::<serde_json::Value>(&answer)?["config"]);
        self.write(&image.rootfs.with_file_name(DEFAULTS), &serde_json::to_vec(&image.defaults)?)
    }

    /// Replaces a file of the store. Its draft is staged, out of reach of a collection.
    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let staging = Staging::create(&self.store, || self.check())?;
        Draft::create_at(staging.path.join("draft"), path, 0o644)?.commit_with(bytes)
    }

    fn inspect(&self, arguments: &[&str], timeout: Duration) -> io::Result<Vec<u8>> {
        let (mut command, asked) = (self.skopeo("inspect", "--tls-verify")?, Instant::now());
        tool::run(command.arg("--raw").args(arguments), self.cancel, || {
            if asked.elapsed() > timeout {
                let text = format!("the registry did not answer within {timeout:?}");
                return Err(io::Error::other(text));
            }
            self.check()
        })
    }

    fn attempt(&self) -> io::Result<Image> {
        if let Some(image) = self.cached()? {
            return Ok(image);
        }
        let name_file = self.store.name_file(&self.plan.reference);
        let _lock =
            lock::wait(&name_file, Sharing::Exclusive, lock::open_or_create, || self.check())?;
        // The previous holder of the lock may have pulled it.
        if let Some(image) = self.cached()? {
            return Ok(image);
        }
        let digest = self.look_up()?;
        let image = match self.store.use_image(&digest, || self.check())? {
            Some(image) => image,
            None => self.download(&digest)?,
        };
        // If a power failure lost the name, the task could restart with another image.
        if read_digest(&name_file).as_ref() != Some(&digest) {
            self.write(&name_file, digest.as_bytes())?;
        }
        Ok(image)
    }

    fn check(&self) -> io::Result<()> {
        self.cancel.check()?;
        let limit = self.plan.timeout;
        if self.started.elapsed() > limit {
            return Err(io::Error::other(format!(
                "timed out after {limit:?} (--image-pull-timeout)"
            )));
        }
        Ok(())
    }

    fn cached(&self) -> io::Result<Option<Image>> {
        match self.store.digest_of(&self.plan.reference).filter(|_| !self.plan.is_forced) {
            Some(digest) => self.store.use_image(&digest, || self.check()),
            None => Ok(None),
        }
    }

    /// Asks the registry for the digest of the reference.
    fn look_up(&self) -> io::Result<String> {
        let reference = &self.plan.reference;
        let manifest = self.inspect(&[&format!("docker://{reference}")], LOOKUP_TIMEOUT)?;
        let digest = sha256(&manifest);
        if reference.digest.as_ref().is_some_and(|wanted| *wanted != digest) {
            return Err(io::Error::other(format!("the registry sent sha256:{digest} instead")));
        }
        Ok(digest)
    }

    fn download(&self, digest: &str) -> io::Result<Image> {
        let staging = Staging::create(&self.store, || self.check())?;
        self.fill(&staging, digest)?;
        // One sync for all files, so that a power failure cannot damage a published image.
        rustix::fs::syncfs(&staging.directory)?;
        loop {
            // The lock moves with the directory, so the image cannot be collected in between.
            match durable::rename(&staging.path, self.store.images.join(digest)) {
                // Another supervisor has pulled the same image under another name.
                Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {}
                renamed => renamed?,
            }
            if let Some(image) = self.store.use_image(digest, || self.check())? {
                return Ok(image);
            }
            self.check()?;
        }
    }

    fn fill(&self, staging: &Staging, digest: &str) -> io::Result<()> {
        // Paths are relative, because both tools split their arguments at colons.
        let run = |command: &mut Command| {
            command.current_dir(&staging.path).env("TMPDIR", &staging.path);
            let check = || self.check().and_then(|()| check_free_space(&staging.directory));
            tool::run(command, self.cancel, check).map(drop)
        };
        let umoci = |arguments: &[&str]| {
            let mut command = Command::new(UMOCI);
            run(command.args(["--log", "error", "raw"]).args(arguments).stdin(Stdio::null()))
        };
        // Pulling by digest makes skopeo verify the content, even if the tag moves meanwhile.
        let source = format!("docker://{}@sha256:{digest}", self.plan.reference.repository());
        let mut copy = self.skopeo("copy", "--src-tls-verify")?;
        // umoci 0.4 cannot read zstd layers.
        copy.args(["--quiet", "--remove-signatures", "--dest-compress-format", "gzip"]);
        run(copy.arg(source).arg(format!("oci:{LAYOUT_IMAGE}")))?;
        umoci(&["unpack", "--image", LAYOUT_IMAGE, ROOTFS])?;
        let layout = staging.path.join(LAYOUT);
        let defaults = defaults::read(&layout, || {
            umoci(&[
                "runtime-config",
                "--image",
                LAYOUT_IMAGE,
                "--rootfs",
                ROOTFS,
                RUNTIME_CONFIG,
            ])?;
            defaults::read_json(&staging.path.join(RUNTIME_CONFIG))
        })?;
        fs::write(staging.path.join(DEFAULTS), serde_json::to_vec(&defaults)?)?;
        remove_tree(&layout)
    }

    /// Prepares a skopeo command. It reads the credential from a file in memory, so that the secret
    /// is neither on a command line nor on disk. An empty list hides root's own credentials.
    fn skopeo(&self, subcommand: &str, verify_flag: &str) -> io::Result<Command> {
        let ImagePlan { reference, credential, is_insecure, .. } = self.plan;
        let auths = credential.as_ref().map_or(json!({}), |it| json!({&reference.registry: it}));
        let mut auth_file = tool::memory_file()?;
        auth_file.write_all(json!({"auths": auths}).to_string().as_bytes())?;
        let mut command = Command::new(SKOPEO);
        command.args(["--insecure-policy", subcommand, "--authfile", "/proc/self/fd/0"]);
        command.arg(format!("{verify_flag}={}", !is_insecure)).stdin(auth_file);
        Ok(command)
    }
}

/// A locked directory in `staging/`, which is removed unless it was renamed.
struct Staging {
    path: PathBuf,
    directory: File,
}

impl Staging {
    fn create(store: &Store, check: impl Fn() -> io::Result<()>) -> io::Result<Self> {
        let path = store.new_staging_path();
        // A collection may remove the directory until it is locked.
        let open = |path: &Path| loop {
            fs::create_dir_all(path)?;
            match File::open(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                opened => return opened,
            }
        };
        Ok(Self { directory: lock::wait(&path, Sharing::Shared, open, check)?, path })
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // The next collection removes anything that remains.
        let _removed = remove_tree(&self.path);
    }
}
