//! A master's certificates, keys and trusted authorities on disk. After the first rotation, they
//! are all derived from `rotation.json`, so an interrupted change is completed at the next call.

use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use durable::Draft;
use tls::Files;
use tls::join::{Authorities, Holder, Leaf, SigningRequest, Subject, generate_key};

use super::rotation::{Port, Rotation, Signer};
use crate::state::agents::tokens::RotationStep;

/// The file in `--issuer-dir` with the latest step of a rotation.
pub(crate) const ROTATION: &str = "rotation.json";
/// The file in `--issuer-dir` that makes a cluster self-managed.
pub(crate) const PEER_ISSUER: &str = "peer-issuer.pem";

/// The files of one port.
pub(crate) struct PortFiles {
    certificate: PathBuf,
    key: PathBuf,
    trusted: PathBuf,
    signer: PathBuf,
    signer_key: PathBuf,
    /// The hosts that the certificate must name, the master's own first.
    pub(super) hosts: Vec<String>,
}

pub(crate) struct Store {
    rotation: PathBuf,
    /// The public port, and the Raft port.
    pub(super) ports: [PortFiles; 2],
}

impl Store {
    /// Returns `None` unless both ports have all three TLS flags.
    pub(crate) fn new(issuer_dir: &Path, [public, peer]: [&Files; 2]) -> Option<Self> {
        let port = |files: &Files, signer: &str| {
            Some(PortFiles {
                certificate: files.cert.clone()?,
                key: files.key.clone()?,
                trusted: files.ca.clone()?,
                signer: issuer_dir.join(format!("{signer}.pem")),
                signer_key: issuer_dir.join(format!("{signer}-key.pem")),
                hosts: Vec::new(),
            })
        };
        let ports = [port(public, "issuer")?, port(peer, "peer-issuer")?];
        Some(Self { rotation: issuer_dir.join(ROTATION), ports })
    }

    /// Stores `offered` if it is a later step, and returns the stored rotation.
    pub(crate) fn accept(&self, offered: Option<Rotation>) -> Result<Option<Rotation>, String> {
        let path = self.rotation.display();
        let stored = match edge::input::read_file(&self.rotation) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(format!("{path}: {error}")),
            // The parser's error could quote a key.
            Ok(text) => Some(serde_json::from_str::<Rotation>(&text).map_err(|_| {
                format!("{path} is damaged; copy it from another master, or delete it")
            })?),
        };
        let is_later = |it: &Rotation| stored.as_ref().is_none_or(|old| old.step < it.step);
        let Some(later) = offered.filter(is_later) else { return Ok(stored) };
        self.record(&later)?;
        Ok(Some(later))
    }

    /// Brings a stopped master to a step that may be several rotations ahead.
    pub(crate) fn adopt(&self, rotation: &Rotation, now: SystemTime) -> Result<(), String> {
        self.maintain(Some(rotation), now)?;
        // The first phase keeps the certificates, but these may be from an even earlier authority.
        self.ports.iter().try_for_each(|it| it.renew(true, now).map(drop))?;
        // This comes last, so that an interrupted restore still finds the host outdated.
        self.record(rotation)
    }

    fn record(&self, rotation: &Rotation) -> Result<(), String> {
        write(&self.rotation, &serde_json::to_string(rotation).map_err(|it| it.to_string())?)
            .map(drop)
    }

    /// Reads the authorities from the files that the ports use, as the start of a rotation.
    pub(crate) fn current(&self, step: RotationStep) -> Result<Rotation, String> {
        let [public, peer] = self.ports.each_ref().map(|port| {
            let trusted = Authorities::parse(&read(&port.trusted)?)?.pem();
            let (retired, signer) = (String::new(), port.read_signer()?);
            Ok::<_, String>(Port { trusted, retired, signer, next: None })
        });
        Ok(Rotation { step, ports: [public?, peer?] })
    }

    /// Writes the files that are outdated, and returns whether there were any.
    pub(crate) fn maintain(
        &self,
        rotation: Option<&Rotation>,
        now: SystemTime,
    ) -> Result<bool, String> {
        let mut is_changed = false;
        for (at, files) in self.ports.iter().enumerate() {
            if let Some(port) = rotation.map(|it| &it.ports[at]) {
                if write(&files.trusted, &port.trusted)? {
                    let file = files.trusted.display();
                    tracing::info!(%file, "wrote the trusted authorities from {ROTATION}");
                    is_changed = true;
                }
                write(&files.signer_key, &port.signer.key)?;
                write(&files.signer, &port.signer.certificate)?;
            }
            is_changed |= files.renew(rotation.is_some_and(Rotation::checks_issuer), now)?;
        }
        Ok(is_changed)
    }
}

impl PortFiles {
    fn read_signer(&self) -> Result<Signer, String> {
        Ok(Signer { certificate: read(&self.signer)?, key: read(&self.signer_key)? })
    }

    /// Issues a certificate if the current one is old, lacks a host or has a replaced issuer.
    fn renew(&self, checks_issuer: bool, now: SystemTime) -> Result<bool, String> {
        let old = read(&self.certificate)?;
        let own = Leaf::from_pem(&old).filter(|it| it.holder == Holder::Master);
        let Some(own) = own else { return Ok(false) };
        let is_retired = checks_issuer && !old.ends_with(&read(&self.signer)?);
        let is_missing = |host: &String| !own.names_host(host);
        if !(is_retired || self.hosts.iter().any(is_missing) || own.is_due(now)) {
            return Ok(false);
        }
        // A new address takes the place of the old one. The other names are shared by all masters.
        let has_moved = self.hosts.first().is_some_and(is_missing);
        let mut names = Vec::new();
        for name in self.hosts.iter().chain(own.names.iter().skip(has_moved.into())) {
            if !names.contains(name) {
                names.push(name.clone());
            }
        }
        // Whoever has the old authority's key may have this host's old key too.
        let key = if is_retired { generate_key()? } else { read(&self.key)? };
        let (subject, request) =
            (Subject::Master(&names, own.lifetime), SigningRequest::of_key(&key)?);
        let new = self.read_signer()?.issuer()?.certify(subject, &request, now)?;
        let verified = Authorities::parse(&read(&self.trusted)?)?.verify(&new, now);
        verified.map_err(|reason| format!("{}: {reason}", self.signer.display()))?;
        // The certificate comes last, because it shows whether the work is done.
        write(&self.key, &key)?;
        write(&self.certificate, &new)?;
        tracing::info!(file = %self.certificate.display(), "renewed the certificate");
        Ok(true)
    }
}

pub(crate) fn read(path: &Path) -> Result<String, String> {
    edge::input::read_file(path).map_err(|error| format!("{}: {error}", path.display()))
}

/// Replaces a file unless it has this text, and returns whether it did.
pub(crate) fn write(path: &Path, text: &str) -> Result<bool, String> {
    if read(path).is_ok_and(|old| old == text) {
        return Ok(false);
    }
    let replace = || {
        let old = path.metadata().ok();
        let draft = Draft::create(path, old.as_ref().map_or(0o600, |it| it.mode() & 0o777))?;
        // A restore runs as root, and the master's user must still be able to read the file.
        let is_root = draft.file().metadata()?.uid() == 0;
        let owner = old.or_else(|| path.parent()?.metadata().ok());
        if let Some(owner) = owner.filter(|it| is_root && (it.uid(), it.gid()) != (0, 0)) {
            fchown(draft.file(), Some(owner.uid()), Some(owner.gid()))?;
        }
        draft.commit_with(text)
    };
    replace().map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tempfile::TempDir;

    use super::*;
    use crate::state::agents::tokens::RotationPhase;

    const MINUTE: Duration = Duration::from_secs(60);

    fn master(now: SystemTime) -> (TempDir, Store) {
        let dir = tempfile::tempdir().unwrap();
        let files = ["host", "peer"].map(|port| {
            let [cert, key, ca] =
                ["cert", "key", "ca"].map(|it| Some(dir.path().join(format!("{port}-{it}"))));
            Files { cert, key, ca }
        });
        let store = Store::new(dir.path(), files.each_ref()).unwrap();
        for port in &store.ports {
            let (root, signer) = Signer::generate("first", now).unwrap();
            let (key, names) = (generate_key().unwrap(), ["10.0.0.1", "api"].map(String::from));
            let request = SigningRequest::of_key(&key).unwrap();
            let own =
                signer.issuer().unwrap().certify(Subject::Master(&names, MINUTE), &request, now);
            write(&port.certificate, &own.unwrap()).unwrap();
            write(&port.key, &key).unwrap();
            write(&port.trusted, &root.pem()).unwrap();
            write(&port.signer, &signer.certificate).unwrap();
            write(&port.signer_key, &signer.key).unwrap();
        }
        (dir, store)
    }

    /// Returns the trusted roots and the certificate of each port.
    fn loaded(store: &Store) -> [(Authorities, String); 2] {
        store.ports.each_ref().map(|port| {
            let own = read(&port.certificate).unwrap();
            let key = SigningRequest::of_key(&read(&port.key).unwrap()).unwrap().key();
            assert_eq!(Leaf::from_pem(&own).unwrap().key, key);
            (Authorities::parse(&read(&port.trusted).unwrap()).unwrap(), own)
        })
    }

    #[test]
    fn renews_after_expiry_and_for_a_new_address() {
        let now = SystemTime::now();
        let (_dir, mut store) = master(now);
        assert_eq!(store.maintain(None, now), Ok(false));
        let later = now + 4 * MINUTE;
        assert_eq!(store.maintain(None, later), Ok(true));
        for (trusted, own) in loaded(&store) {
            assert_eq!(trusted.verify(&own, later), Ok(()));
        }
        store.ports[0].hosts = vec!["fd00::1".to_owned()];
        assert_eq!([(); 2].map(|()| store.maintain(None, later)), [Ok(true), Ok(false)]);
        let own = Leaf::from_pem(&loaded(&store)[0].1).unwrap();
        assert_eq!((own.names.join(" "), own.lifetime), ("fd00::1 api".to_owned(), MINUTE));
    }

    #[test]
    fn a_master_that_missed_rotations_adopts_any_phase() {
        let now = SystemTime::now();
        let mut rotation = master(now).1.current(RotationStep::default()).unwrap();
        for _ in 0..6 {
            rotation = rotation.next(RotationStep::default(), now).unwrap();
            let (_dir, store) = master(now);
            store.adopt(&rotation, now).unwrap();
            assert_eq!(store.accept(None).unwrap().unwrap().step, rotation.step);
            for ((_, own), port) in loaded(&store).iter().zip(&rotation.ports) {
                assert_eq!(Authorities::parse(&port.trusted).unwrap().verify(own, now), Ok(()));
            }
        }
    }

    #[test]
    fn adjacent_steps_accept_each_other_and_the_last_refuses_the_first() {
        let now = SystemTime::now();
        let (_dir, store) = master(now);
        let (corporate, _) = Signer::generate("corporate", now).unwrap();
        let first = loaded(&store);
        write(&store.ports[0].trusted, &first[0].0.clone().with(&corporate).pem()).unwrap();
        let mut rotation = store.current(RotationStep::default()).unwrap();
        for _ in 0..8 {
            let (before, earlier) = (loaded(&store), rotation.clone());
            store.accept(Some(rotation.next(RotationStep::default(), now).unwrap())).unwrap();
            rotation = store.accept(Some(earlier)).unwrap().unwrap();
            if rotation.step.phase == RotationPhase::Issuing {
                // A power failure between the new key and its certificate.
                write(&store.ports[0].key, &generate_key().unwrap()).unwrap();
            }
            store.maintain(Some(&rotation), now).unwrap();
            assert_eq!(store.maintain(Some(&rotation), now), Ok(false));
            for (old, new) in before.iter().zip(loaded(&store)) {
                assert_eq!(
                    [old.0.verify(&new.1, now), new.0.verify(&old.1, now)],
                    [Ok(()), Ok(())]
                );
            }
        }
        assert_eq!(rotation.step, RotationStep { generation: 2, phase: RotationPhase::Finished });
        let last = loaded(&store);
        assert!(last[0].0.overlaps(&corporate));
        for (old, new) in first.iter().zip(&last) {
            new.0.verify(&old.1, now).unwrap_err();
        }
    }
}
