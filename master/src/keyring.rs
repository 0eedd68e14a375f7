//! The keys of `--secrets-key`, and the encryption of secrets with AES-256-GCM. The file is read
//! for each use, so a rotation or repair needs no restart. A changed file is synced first, so
//! that a power failure cannot keep a secret and lose its key.
//!
//! A self-managed master also keeps the keys of the stored secrets in `FILE.needed`. No command
//! generates a file of that name, so copying another cluster's files over a master loses no key.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use edge::input;
use parking_lot::Mutex;
use resources::types::raw_message::RawMessage;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::{hkdf, hmac};

use crate::state::services::secrets::{Encrypted, Secret, SecretId};

const KEY_BYTES: usize = 32;
/// Maximum number of keys in a file.
const KEYS_MAX: usize = 16;

/// The key file that this process has synced last. Most reads find it unchanged, and do not wait
/// for the disk.
static SYNCED: Mutex<Option<FileVersion>> = Mutex::new(None);

#[derive(PartialEq, Eq)]
struct FileVersion {
    inode: u64,
    changed_at: (i64, i64),
    key_ids: Vec<String>,
}

/// Returns the text of a new key file.
#[must_use]
pub fn generate() -> String {
    format!("{}\n", hex::encode(random::<KEY_BYTES>()))
}

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("getrandom blocks instead of failing");
    bytes
}

/// The keys that are derived from one line of the file.
struct Key {
    id: String,
    bytes: [u8; KEY_BYTES],
    cipher: LessSafeKey,
    mac: hmac::Key,
}

impl Key {
    fn derive(bytes: &[u8; KEY_BYTES]) -> Self {
        const SHORT: &str = "one block is within HKDF's limit";
        let root = hkdf::Salt::new(hkdf::HKDF_SHA256, b"holdfast secrets").extract(bytes);
        let cipher = LessSafeKey::new(root.expand(&[b"cipher"], &AES_256_GCM).expect(SHORT).into());
        let mac = hmac::Key::from(root.expand(&[b"mac"], hmac::HMAC_SHA256).expect(SHORT));
        let id = hex::encode(&hmac::sign(&mac, b"id").as_ref()[..6]);
        Self { id, bytes: *bytes, cipher, mac }
    }

    fn fingerprint(&self, id: &SecretId, value: &[u8]) -> RawMessage {
        hmac::sign(&self.mac, &[context(id).as_bytes(), value].concat()).as_ref().into()
    }
}

/// Returns the associated data, which keeps a value from being used under another role or name.
fn context(id: &SecretId) -> String {
    format!("{}\0{}\0", id.role, id.name)
}

/// A master's keys. The first one encrypts, and all decrypt. Errors include the remedy.
#[derive(Default)]
pub(crate) struct Keyring {
    keys: Vec<Key>,
    /// Why there are no keys.
    error: Option<String>,
    /// The command that restores each key of `FILE.needed`, by its id.
    remedies: BTreeMap<String, String>,
}

impl Keyring {
    pub(crate) async fn load(path: Option<&PathBuf>) -> Self {
        let Some(path) = path.cloned() else {
            return Self::failed(
                "the master has no key; start every master with --secrets-key FILE, using the \
                 cluster's key file or, for its first secret, a new one from `openssl rand -hex 32`"
                    .to_owned(),
            );
        };
        let read = tokio::task::spawn_blocking(move || Self::read(&path)).await;
        read.unwrap_or_else(|error| Self::failed(error.to_string()))
    }

    fn read(path: &Path) -> Self {
        let copy = copy_path(path);
        let remedy = format!("cat {} >> {}", copy.display(), path.display());
        let saved = read_copy(&copy).unwrap_or_default().into_keys();
        let remedies = saved.map(|id| (id, remedy.clone())).collect();
        read_durable(path, &SYNCED, || durable::sync_with_ancestors(path))
            .map_or_else(Self::failed, |keys| Self { keys, error: None, remedies })
    }

    /// Parses the text of a key file.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        parse(text).map(|keys| Self { keys, ..Self::default() })
    }

    /// Returns the id of each key, and its line for a key file.
    pub(crate) fn lines(&self) -> impl Iterator<Item = (&String, String)> {
        self.keys.iter().map(|key| (&key.id, line(&key.id, &key.bytes)))
    }

    fn failed(error: String) -> Self {
        Self { error: Some(error), ..Self::default() }
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = &String> {
        self.keys.iter().map(|key| &key.id)
    }

    /// Checks that there are keys, including those of these secrets.
    pub(crate) fn check<'a>(
        &self,
        secrets: impl IntoIterator<Item = &'a Secret>,
    ) -> Result<(), String> {
        self.error.clone().map_or(Ok(()), Err)?;
        let needed: BTreeSet<&String> = secrets.into_iter().map(|it| &it.value.key_id).collect();
        needed.into_iter().try_for_each(|id| self.find(id).map(drop))
    }

    fn find(&self, id: &str) -> Result<&Key, String> {
        self.keys.iter().find(|key| key.id == id).ok_or_else(|| {
            let remedy = match self.remedies.get(id) {
                Some(command) => format!("it has kept that key, so run on its host: {command}"),
                None => "copy the cluster's key file to it or, if that is lost, set every secret \
                         again with --force"
                    .to_owned(),
            };
            self.error.clone().unwrap_or_else(|| {
                format!(
                    "the master has the wrong key, as its --secrets-key lacks the key {id}; \
                     {remedy}"
                )
            })
        })
    }

    pub(crate) fn fingerprints(&self, id: &SecretId, value: &[u8]) -> Vec<RawMessage> {
        self.keys.iter().map(|key| key.fingerprint(id, value)).collect()
    }

    pub(crate) fn encrypt(&self, id: &SecretId, value: &[u8]) -> Result<Encrypted, String> {
        let key = self.keys.first().ok_or_else(|| self.error.clone().unwrap_or_default())?;
        let (nonce, mut bytes) = (random::<NONCE_LEN>(), value.to_vec());
        let unique = Nonce::assume_unique_for_key(nonce);
        key.cipher
            .seal_in_place_append_tag(unique, Aad::from(context(id)), &mut bytes)
            .expect("values are far below GCM's limit");
        let bytes = [&nonce[..], &bytes].concat().into();
        Ok(Encrypted { key_id: key.id.clone(), fingerprint: key.fingerprint(id, value), bytes })
    }

    pub(crate) fn decrypt(&self, id: &SecretId, value: &Encrypted) -> Result<Vec<u8>, String> {
        let key = self.find(&value.key_id)?;
        let damaged = || format!("the secret {id} is damaged; set a new value");
        let (nonce, rest) = value.bytes.as_bytes().split_first_chunk().ok_or_else(damaged)?;
        let (nonce, mut bytes) = (Nonce::assume_unique_for_key(*nonce), rest.to_vec());
        let opened = key.cipher.open_in_place(nonce, Aad::from(context(id)), &mut bytes);
        Ok(opened.map_err(|_| damaged())?.to_vec())
    }
}

/// Keys by their ids.
type KeyBytes = BTreeMap<String, [u8; KEY_BYTES]>;

/// Maintains `FILE.needed`.
#[derive(Default)]
pub(crate) struct NeededKeys {
    /// The last `2 * KEYS_MAX` keys of the key file, newest first. The file may be overwritten
    /// before this master applies the first secret that uses one of its keys.
    seen: Vec<(String, [u8; KEY_BYTES])>,
}

impl NeededKeys {
    /// Saves the `needed` keys. Removes the others only if the state `is_current`, because a master
    /// that replays its log does not know all secrets yet.
    pub(crate) async fn update(
        &mut self,
        path: &PathBuf,
        needed: BTreeSet<String>,
        is_current: bool,
    ) -> Result<(), String> {
        for key in Keyring::load(Some(path)).await.keys {
            self.seen.retain(|(id, _)| *id != key.id);
            self.seen.insert(0, (key.id, key.bytes));
        }
        self.seen.truncate(2 * KEYS_MAX);
        let (copy, seen) = (copy_path(path), self.seen.clone());
        let update = move || {
            let old = read_copy(&copy)?;
            let mut new = old.clone();
            new.retain(|id, _| !is_current || needed.contains(id));
            new.extend(seen.into_iter().filter(|(id, _)| needed.contains(id)));
            if new == old { Ok(()) } else { write_copy(&copy, &new) }
        };
        let updated = tokio::task::spawn_blocking(update).await.map_err(io::Error::other);
        updated.flatten().map_err(|error| format!("{}: {error}", copy_path(path).display()))
    }
}

fn copy_path(path: &Path) -> PathBuf {
    path.with_added_extension("needed")
}

fn read_copy(copy: &Path) -> io::Result<KeyBytes> {
    let text = match input::read_file(copy) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        other => other?,
    };
    let keys = parse_lines(&text).map_err(io::Error::other)?;
    Ok(keys.into_iter().map(|key| (key.id, key.bytes)).collect())
}

fn line(id: &str, bytes: &[u8; KEY_BYTES]) -> String {
    format!("{} # {id}\n", hex::encode(bytes))
}

fn write_copy(copy: &Path, keys: &KeyBytes) -> io::Result<()> {
    if keys.is_empty() {
        return durable::remove_file(copy);
    }
    let lines: Vec<_> = keys.iter().map(|(id, bytes)| line(id, bytes)).collect();
    // With a comment first, the text can be appended to a file that lacks its last line end.
    durable::write(copy, format!("# Keys that stored secrets need\n{}", lines.concat()), 0o600)
}

/// Reads the keys, and calls `sync` unless this version of the file is synced already.
fn read_durable(
    path: &Path,
    synced: &Mutex<Option<FileVersion>>,
    sync: impl FnOnce() -> io::Result<()>,
) -> Result<Vec<Key>, String> {
    let keys = read(path)?;
    let failed = |error: io::Error| {
        format!("--secrets-key {}: cannot sync it: {error}; check its disk", path.display())
    };
    let metadata = fs::metadata(path).map_err(failed)?;
    let version = Some(FileVersion {
        inode: metadata.ino(),
        changed_at: (metadata.ctime(), metadata.ctime_nsec()),
        key_ids: keys.iter().map(|key| key.id.clone()).collect(),
    });
    // Opening a pipe a second time could block.
    if metadata.is_file() && *synced.lock() != version {
        sync().map_err(failed)?;
        *synced.lock() = version;
    }
    Ok(keys)
}

/// The file may well have the right keys, so the remedy must not overwrite it.
fn wrong_owner(path: &Path, error: &io::Error) -> String {
    let (path, uid) = (path.display(), uzers::get_effective_uid());
    let name = uzers::get_effective_username().and_then(|it| it.into_string().ok());
    let user = name.unwrap_or_else(|| uid.to_string());
    format!(
        "--secrets-key {path}: {error}; the master's user must own it, so run on its host: chown \
         {user}: {path}"
    )
}

fn read(path: &Path) -> Result<Vec<Key>, String> {
    let text = match input::read_file(path) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            return Err(wrong_owner(path, &error));
        }
        text => text.map_err(|error| error.to_string()),
    };
    text.and_then(|text| parse(&text)).map_err(|reason| {
        let (copy, path) = (copy_path(path), path.display());
        let mut text = format!("--secrets-key {path}: {reason}; copy the cluster's key file there");
        if copy.exists() {
            text = format!("{text}, or run on its host: cp -pb {} {path}", copy.display());
        }
        text
    })
}

/// Parses a key file. No error quotes it.
fn parse(text: &str) -> Result<Vec<Key>, String> {
    let count = input::lines(text).count();
    if !(1..=KEYS_MAX).contains(&count) {
        return Err(format!("expected 1 to {KEYS_MAX} keys, one per line, found {count}"));
    }
    parse_lines(text)
}

fn parse_lines(text: &str) -> Result<Vec<Key>, String> {
    let keys = input::lines(text).zip(1..).map(|(line, number)| {
        let (digits, mut bytes) = (line.split('#').next().unwrap_or(line), [0; KEY_BYTES]);
        hex::decode_to_slice(input::unquote(digits), &mut bytes)
            .map_err(|_| format!("key {number} is not {} hexadecimal digits", 2 * KEY_BYTES))?;
        Ok(Key::derive(&bytes))
    });
    keys.collect()
}

#[cfg(test)]
mod tests {
    use resources::types::role::Role;

    use super::*;

    fn keyring(text: &str) -> Keyring {
        Keyring::parse(text).unwrap()
    }

    fn id(role: &str, name: &str) -> SecretId {
        SecretId::new(&Role::parse(role).unwrap(), name)
    }

    #[test]
    fn a_value_needs_its_key_role_and_name() {
        let (old, new, own) = (generate(), generate(), id("db", "pw"));
        let value = keyring(&old).encrypt(&own, b"\0\xff\n").unwrap();
        let both = keyring(&format!("# new\n{new}\n {} # old", old.trim().to_uppercase()));
        assert_eq!(both.decrypt(&own, &value).unwrap(), b"\0\xff\n");
        assert_eq!(both.fingerprints(&own, b"\0\xff\n")[1], value.fingerprint);
        assert!(keyring(&new).decrypt(&own, &value).unwrap_err().contains("wrong key"));
        for other in [id("web", "pw"), id("db", "key"), id("d", "bpw")] {
            assert!(both.decrypt(&other, &value).unwrap_err().contains("damaged"));
            assert!(!both.fingerprints(&other, b"\0\xff\n").contains(&value.fingerprint));
        }
        assert_ne!(keyring(&old).encrypt(&own, b"\0\xff\n").unwrap().bytes, value.bytes);
    }

    #[test]
    fn a_new_key_is_used_only_after_one_successful_sync() {
        let (file, synced) = (tempfile::NamedTempFile::new().unwrap(), Mutex::default());
        let failing = || Err(io::Error::other("I/O error"));
        for _ in 0..2 {
            fs::write(&file, generate()).unwrap();
            for _ in 0..2 {
                let error = read_durable(file.path(), &synced, failing).err().unwrap();
                assert!(error.contains("cannot sync it: I/O error"), "{error}");
            }
            read_durable(file.path(), &synced, || Ok(())).unwrap();
            read_durable(file.path(), &synced, failing).unwrap();
        }
    }

    #[test]
    fn an_unreadable_file_needs_its_owner_changed_and_no_other_keys() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o0)).unwrap();
        let denied = std::thread::spawn(move || {
            // This changes only the thread, and fails unless it is root.
            let _root = rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(54_321));
            (read(file.path()).err().unwrap(), file)
        });
        let (error, _file) = denied.join().unwrap();
        assert!(error.contains("run on its host: chown ") && !error.contains("cp "), "{error}");
    }

    #[tokio::test]
    async fn the_copy_has_exactly_the_needed_keys() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        let line = |name: char| name.to_string().repeat(2 * KEY_BYTES) + "\n";
        let ids = |names: &str| -> BTreeSet<String> {
            names.chars().map(|it| keyring(&line(it)).keys.remove(0).id).collect()
        };
        let mut keys = NeededKeys::default();
        for (step, file, needed, expected) in [
            ("no secrets", "a", "", ""),
            ("overwritten before the first secret is applied", "b", "a", "a"),
            ("restart", "b", "", "a"),
            ("caught up", "b", "a", "a"),
            ("emptied", "", "a", "a"),
            ("rekeying", "bac", "ab", "ab"),
            ("rekeyed", "bac", "b", "b"),
            ("secrets deleted", "b", "", ""),
        ] {
            if step == "restart" {
                keys = NeededKeys::default();
            }
            fs::write(&path, file.chars().map(line).collect::<String>()).unwrap();
            keys.update(&path, ids(needed), step != "restart").await.unwrap();
            let saved = read_copy(&copy_path(&path)).unwrap();
            assert_eq!(ids(expected), saved.into_keys().collect(), "{step}");
        }
        fs::write(copy_path(&path), "damaged").unwrap();
        assert!(keys.update(&path, ids("b"), true).await.unwrap_err().contains("key.needed"));
        assert_eq!(fs::read_to_string(copy_path(&path)).unwrap(), "damaged");
    }

    #[tokio::test]
    async fn the_command_in_the_error_restores_an_overwritten_key() {
        let folder = tempfile::tempdir().unwrap();
        let (path, own) = (folder.path().join("key"), id("db", "pw"));
        fs::write(&path, generate()).unwrap();
        let value = Keyring::read(&path).encrypt(&own, b"abc").unwrap();
        NeededKeys::default().update(&path, [value.key_id.clone()].into(), true).await.unwrap();
        assert_eq!(fs::metadata(copy_path(&path)).unwrap().mode() & 0o777, 0o600);
        for text in [generate().trim(), "", "other"] {
            fs::write(&path, text).unwrap();
            let error = Keyring::read(&path).decrypt(&own, &value).unwrap_err();
            let (_, command) = error.split_once("on its host: ").unwrap();
            std::process::Command::new("sh").args(["-c", command]).status().unwrap();
            assert_eq!(Keyring::read(&path).decrypt(&own, &value).unwrap(), b"abc");
        }
    }

    /// The derivation is a storage format. The expected values come from Node's crypto module.
    #[test]
    fn a_stored_value_stays_readable() {
        let keys = keyring(&"01".repeat(KEY_BYTES));
        let bytes = hex::decode("020202020202020202020202598e1ee1f553f08b7380c77157aab67d6d05c2")
            .unwrap()
            .into();
        let fingerprint = keys.fingerprints(&id("db", "pw"), b"abc").remove(0);
        assert!(hex::encode(fingerprint.as_bytes()).starts_with("2789a4b07629"));
        let value = Encrypted { key_id: "806ab800d92e".to_owned(), fingerprint, bytes };
        assert_eq!(keys.decrypt(&id("db", "pw"), &value).unwrap(), b"abc");
    }

    #[test]
    fn a_bad_file_is_refused_without_quoting_it() {
        let key = generate();
        for (text, error) in [
            ("# none\n".to_owned(), "expected 1 to 16 keys, one per line, found 0"),
            (key.repeat(17), "expected 1 to 16 keys, one per line, found 17"),
            (format!("{key}{}", &key[2..]), "key 2 is not 64 hexadecimal digits"),
            ("z".repeat(64), "key 1 is not 64 hexadecimal digits"),
        ] {
            assert_eq!(parse(&text).err().as_deref(), Some(error));
        }
    }
}
