//! Compares a backup with the keys that the restored master will have. The log and the key files go
//! back in time separately, so either can be ahead of the other.
//!
//! - `tests.rs`: tables of older, newer and foreign keys

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use agent_protocol::rotated::RotatedSecrets;
use edge::input;
use schema::MasterFiles;
use thiserror::Error;
use tls::join::{Authorities, Issuer, SigningRequest, Subject, generate_key};

use super::guards;
use super::owner::as_owner;
use crate::authorities::rotation::Rotation;
use crate::authorities::store::{self, ROTATION};
use crate::config::Flags;
use crate::keyring::Keyring;
use crate::rotated_secrets;
use crate::state::State;
use crate::state::agents::tokens::{RotationPhase, RotationStep};

/// The name of the secrets' key file in [`MasterFiles::files`].
pub const SECRETS_KEY: &str = "secrets.key";

/// The keys of a host or of a saved file. It has no `Debug`, so that no key reaches a log.
#[derive(Clone, Default)]
pub struct Keys {
    /// The origin, for messages.
    source: String,
    /// The clusters that have used the authorities. Empty if that is unknown.
    pub clusters: Vec<String>,
    /// `None` without the authorities of a self-managed cluster.
    pub step: Option<RotationStep>,
    /// `None` before the first rotation.
    rotation: Option<Rotation>,
    /// The text of a valid key file for secrets, or nothing.
    pub secrets: String,
    /// The Unix time at which a host's key file for secrets was last changed.
    changed_at: Option<u64>,
    /// The current secrets of `operator` and the like, if they have been rotated.
    credentials: RotatedSecrets,
}

impl Keys {
    /// Reads a host's files. An unusable file counts as missing, so that saved keys can replace it.
    #[must_use]
    pub fn of_host(flags: &Flags) -> Self {
        let (store, path) = (flags.tls.store(), secrets_path(flags));
        let rotation = store.as_ref().and_then(|it| it.accept(None).ok()?);
        let modified = path.and_then(|it| it.metadata().ok()?.modified().ok());
        Self {
            source: "this host".to_owned(),
            clusters: guards::clusters(&flags.tls.issuer_dir()),
            step: store.map(|_| rotation.as_ref().map(|it| it.step).unwrap_or_default()),
            rotation,
            secrets: path.and_then(read_secrets).unwrap_or_default(),
            changed_at: modified.and_then(|it| Some(it.duration_since(UNIX_EPOCH).ok()?.as_secs())),
            credentials: rotated_secrets::read(&flags.tls.issuer_dir()).unwrap_or_default(),
        }
    }

    /// Reads the output of `snapshot keys`, which it also returns, or a key file for secrets.
    ///
    /// # Errors
    /// Fails if the file or any key in it is unusable. No error quotes the file.
    pub fn read(path: &Path) -> Result<(Self, Option<MasterFiles>), String> {
        const EXPECTED: &str = "expected the output of `holdfast snapshot keys`";
        let text = as_owner(path, |it| input::read_file(it));
        let text = text.map_err(|it| format!("{it}; {EXPECTED}"))?;
        let keys = Self { source: path.display().to_string(), ..Self::default() };
        if !input::trim(&text).starts_with('{') {
            Keyring::parse(&text)
                .map_err(|reason| format!("{EXPECTED}, or a key file for secrets ({reason})"))?;
            return Ok((Self { secrets: text, ..keys }, None));
        }
        let saved: MasterFiles = serde_json::from_str(input::trim(&text)).map_err(|error| {
            let state = if error.is_eof() { "truncated" } else { "damaged" };
            format!("it is {state} in line {}; {EXPECTED}", error.line())
        })?;
        if saved.names.is_empty() {
            return Err(EXPECTED.to_owned());
        }
        Ok((keys.with_files(&saved)?, Some(saved)))
    }

    fn with_files(mut self, saved: &MasterFiles) -> Result<Self, String> {
        let file = |name: &str| saved.files.get(name).ok_or_else(|| format!("it lacks {name}"));
        for (trusted, name) in [("ca.pem", "issuer/issuer"), ("peer-ca.pem", "issuer/peer-issuer")]
        {
            let (own, key) = (file(&format!("{name}.pem"))?, file(&format!("{name}-key.pem"))?);
            check_issuer(file(trusted)?, own, key).map_err(|reason| {
                format!("its {name}.pem does not work with {trusted}: {reason}")
            })?;
        }
        let damaged = |name: &str| format!("its issuer/{name} is damaged");
        if let Ok(text) = file(&format!("issuer/{}", guards::CLUSTERS)) {
            self.clusters = serde_json::from_str(text).map_err(|_| damaged(guards::CLUSTERS))?;
        }
        if let Ok(text) = file(&format!("issuer/{ROTATION}")) {
            let rotation: Rotation = serde_json::from_str(text).map_err(|_| damaged(ROTATION))?;
            for port in &rotation.ports {
                check_issuer(&port.trusted, &port.signer.certificate, &port.signer.key)
                    .map_err(|reason| format!("{}: {reason}", damaged(ROTATION)))?;
            }
            self.rotation = Some(rotation);
        }
        if let Ok(text) = file(&format!("issuer/{}", rotated_secrets::FILE)) {
            let parsed = rotated_secrets::parse(text);
            self.credentials = parsed.map_err(|_| damaged(rotated_secrets::FILE))?;
        }
        self.step = Some(self.rotation.as_ref().map(|it| it.step).unwrap_or_default());
        if let Ok(text) = file(SECRETS_KEY) {
            Keyring::parse(text).map_err(|reason| format!("its {SECRETS_KEY}: {reason}"))?;
            self.secrets.clone_from(text);
        }
        Ok(self)
    }

    /// Returns false if only other clusters are known to have used the authorities.
    #[must_use]
    pub fn may_be_of(&self, cluster: &str) -> bool {
        self.clusters.is_empty() || self.clusters.iter().any(|it| it == cluster)
    }

    fn keyring(&self) -> Keyring {
        Keyring::parse(&self.secrets).unwrap_or_default()
    }
}

fn secrets_path(flags: &Flags) -> Option<&Path> {
    flags.secrets_key.as_deref().map(|it| Path::new(edge::flag_value::path(it)))
}

fn read_secrets(path: &Path) -> Option<String> {
    input::read_file(path).ok().filter(|text| Keyring::parse(text).is_ok())
}

/// Issues a certificate, and verifies it as a peer would.
fn check_issuer(trusted: &str, certificate: &str, key: &str) -> Result<(), String> {
    let (now, names) = (SystemTime::now(), ["localhost".to_owned()]);
    let (subject, request) = (
        Subject::Master(&names, Duration::from_secs(3600)),
        SigningRequest::of_key(&generate_key()?)?,
    );
    let issued = Issuer::parse(certificate, key)?.certify(subject, &request, now)?;
    Authorities::parse(trusted)?.verify(&issued, now)
}

/// A reason why the restored cluster would not work.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Mismatch {
    /// No source has this key for secrets.
    #[error(
        "the secrets in the backup need the key {0}, which is missing, so instances that use them \
         cannot start; add --keys with a keys file from the time of the backup"
    )]
    MissingKey(String),
    /// This secret does not decrypt with its own key.
    #[error("the secret {0} in the backup is damaged; set it again after the restore")]
    DamagedSecret(String),
    /// The hosts in the backup had left these authorities behind.
    #[error(
        "the certificate authorities (generation {}, {}) are older than the backup (generation {}, \
         {}), so agents and clients will refuse the master; add --keys with a file from after \
         that `holdfast ca rotate`, or see \"Keys\" in docs/backups/restoring.md",
        keys.generation, keys.phase.name(), backup.generation, backup.phase.name()
    )]
    RetiredAuthorities {
        /// The step of the keys.
        keys: RotationStep,
        /// The step that the backup has recorded.
        backup: RotationStep,
    },
    /// The authorities have served only these other clusters.
    #[error(
        "the certificate authorities are those of the cluster {0}, so the agents in the backup may \
         refuse the master; restore on an empty host with --keys and --host"
    )]
    OtherCluster(String),
}

/// The keys that a restored master gets, and how they fit the backup.
pub struct Comparison {
    /// The keys, with everything that was taken from other sources.
    pub keys: Keys,
    /// One line for each thing that was taken.
    pub taken: Vec<String>,
    /// Empty if the keys fit.
    pub mismatches: Vec<Mismatch>,
    /// The operator's remaining work on the authorities.
    pub warning: Option<String>,
    /// Whether keys for secrets were taken.
    pub adds_secrets_keys: bool,
    replaces_authorities: bool,
    /// The rotated credentials that were taken.
    credentials: RotatedSecrets,
}

impl Comparison {
    /// Completes `own` from `offered`, for a backup of this state that was taken at `saved_at`.
    ///
    /// # Errors
    /// Fails if the key file for secrets would have too many keys.
    pub(super) fn new(
        state: &State,
        saved_at: Option<u64>,
        own: Keys,
        offered: &[Keys],
    ) -> Result<Self, String> {
        let cluster = state.cluster_id().map(ToString::to_string).unwrap_or_default();
        let needed: BTreeSet<_> = state.encrypted_values().map(|(_, it)| &it.key_id).collect();
        let predates_backup = own.changed_at.zip(saved_at).is_some_and(|(own, saved)| own < saved);
        let mut new = Self {
            keys: own,
            taken: Vec::new(),
            mismatches: Vec::new(),
            warning: None,
            adds_secrets_keys: false,
            replaces_authorities: false,
            credentials: RotatedSecrets::default(),
        };
        for other in offered {
            let is_same_cluster = new.keys.may_be_of(&cluster) && other.may_be_of(&cluster);
            let is_newer = is_same_cluster && new.take_authorities(other);
            new.take_secrets_keys(other, &needed, is_newer, predates_backup)?;
            if is_same_cluster && new.keys.step.is_some() {
                new.take_credentials(other);
            }
        }
        new.check_secrets(state);
        new.check_authorities(&cluster, state.rotation_step());
        Ok(new)
    }

    /// Takes authorities from a later step of a rotation, and returns whether it did.
    fn take_authorities(&mut self, other: &Keys) -> bool {
        let is_later = |it: &&Rotation| self.keys.step.is_some_and(|own| own < it.step);
        let Some(later) = other.rotation.as_ref().filter(is_later) else { return false };
        (self.keys.step, self.keys.rotation) = (Some(later.step), Some(later.clone()));
        self.replaces_authorities = true;
        let (generation, source) = (later.step.generation, &other.source);
        self.taken.push(format!("the authorities of generation {generation} from {source}"));
        true
    }

    fn take_credentials(&mut self, other: &Keys) {
        if other.credentials.later_than(&self.keys.credentials).next().is_some() {
            self.keys.credentials.merge(&other.credentials);
            self.credentials.merge(&other.credentials);
            self.taken.push(format!("the rotated credentials from {}", other.source));
        }
    }

    /// Adds the `needed` keys, and removes none: the data that is set aside may need the others.
    fn take_secrets_keys(
        &mut self,
        other: &Keys,
        needed: &BTreeSet<&String>,
        is_newer: bool,
        predates_backup: bool,
    ) -> Result<(), String> {
        let (own, offered) = (self.keys.keyring(), other.keyring());
        let is_missing = |id: &String| needed.contains(id) && own.ids().all(|it| it != id);
        // The first key encrypts, so a retired one must not get there. Keys have no date, but a
        // file that is older than the backup and lacks one of its keys has missed a rotation.
        let is_outdated = is_newer || predates_backup && offered.ids().any(is_missing);
        for (at, (id, line)) in offered.lines().enumerate() {
            let secrets = &mut self.keys.secrets;
            if at == 0 && is_outdated && own.ids().next().is_some_and(|first| first != id) {
                secrets.insert_str(0, &line);
            } else if is_missing(id) {
                let is_open = !secrets.is_empty() && !secrets.ends_with('\n');
                secrets.extend([if is_open { "\n" } else { "" }, &line]);
            } else {
                continue;
            }
            Keyring::parse(secrets).map_err(|it| format!("cannot add the key {id}: {it}"))?;
            self.adds_secrets_keys = true;
            self.taken.push(format!("the secrets' key {id} from {}", other.source));
        }
        Ok(())
    }

    fn check_secrets(&mut self, state: &State) {
        let keyring = self.keys.keyring();
        for (id, value) in state.encrypted_values() {
            let mismatch = match keyring.decrypt(id, value) {
                Ok(_) => continue,
                Err(_) if keyring.ids().any(|it| *it == value.key_id) => {
                    Mismatch::DamagedSecret(id.to_string())
                }
                Err(_) => Mismatch::MissingKey(value.key_id.clone()),
            };
            if !self.mismatches.contains(&mismatch) {
                self.mismatches.push(mismatch);
            }
        }
    }

    fn check_authorities(&mut self, cluster: &str, backup: RotationStep) {
        let Some(keys) = self.keys.step else { return };
        if !self.keys.may_be_of(cluster) {
            self.mismatches.push(Mismatch::OtherCluster(self.keys.clusters.join(", ")));
        } else if keys < backup && !(accepts(keys, backup) && accepts(backup, keys)) {
            self.mismatches.push(Mismatch::RetiredAuthorities { keys, backup });
        } else if keys < backup {
            self.warning = Some(
                "the keys are from an earlier phase of a rotation than the backup; they work only \
                 if that rotation never went on, so prefer --keys with a newer file"
                    .to_owned(),
            );
        } else if keys.phase != RotationPhase::Finished {
            self.warning = Some(format!(
                "the keys are from an unfinished rotation ({}); if it has ended since, add --keys \
                 with a newer file, and otherwise finish it with `holdfast ca rotate`",
                keys.phase.name()
            ));
        }
    }

    /// Writes the keys that were taken into the files of a stopped master.
    ///
    /// # Errors
    /// Fails if a file cannot be written. The call can be repeated.
    pub fn store(&self, flags: &Flags) -> Result<(), String> {
        if let Some(path) = secrets_path(flags).filter(|_| self.adds_secrets_keys) {
            // A damaged file may still have the only copy of some key.
            if path.exists() && read_secrets(path).is_none() {
                let kept = durable::rename(path, path.with_added_extension("damaged"));
                kept.map_err(|error| format!("{}: {error}", path.display()))?;
            }
            store::write(path, &self.keys.secrets)?;
        }
        if !self.credentials.is_empty() {
            rotated_secrets::merge(&flags.tls.issuer_dir(), &self.credentials)?;
        }
        // The authorities come last, because they show a repeated call that the host is outdated.
        let rotation = self.keys.rotation.as_ref().filter(|_| self.replaces_authorities);
        match flags.tls.store().zip(rotation) {
            Some((store, rotation)) => store.adopt(rotation, SystemTime::now()),
            None => Ok(()),
        }
    }
}

/// Returns whether a host at the step `own` trusts the certificate of a host at the step `other`.
fn accepts(own: RotationStep, other: RotationStep) -> bool {
    let before =
        |step: RotationStep, phase| step.generation.saturating_sub((step.phase < phase).into());
    let trusted = before(own, RotationPhase::Dropping)..=own.generation;
    trusted.contains(&before(other, RotationPhase::Issuing))
}

#[cfg(test)]
mod tests;
