//! Non-cryptographic hashes of a resource set, which master and agent compare at registration.
//!
//! The text digest is understood by every version, but takes milliseconds per megabyte, and masters
//! compute it on the thread that also responds to the leader. Large sets therefore use the quick
//! digest, which hashes the identity keys. Both are stored in the log and must never change.

use std::fmt::{self, Write};
use std::hash::Hasher as _;

use twox_hash::XxHash64;

use crate::resource::sort_key::Encoder;
use crate::resource::{Resource, VolumeMode};
use crate::set::Resources;
use crate::types::id::Principal;

/// Total size of the identity keys from which a set uses the quick digest.
const LARGE_BYTES: usize = 256 << 10;

const OFFSET_BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;

impl Resources {
    /// Returns 128-bit FNV-1a over the sorted text lines of the entries.
    #[must_use]
    pub fn digest(&self) -> u128 {
        let mut lines: Vec<String> =
            self.entries().map(|(resource, count)| format_entry(resource, count)).collect();
        lines.sort_unstable();
        fnv(lines.iter().flat_map(|line| line.bytes()))
    }

    /// Returns XXH64 over the encoded entries. It covers the same fields as [`Self::digest`] and is
    /// much faster.
    #[must_use]
    pub fn quick_digest(&self) -> u128 {
        let (mut hasher, mut encoder) = (XxHash64::with_seed(0), Encoder::new());
        for entry in self.set_entries() {
            encoder.identity(&entry.resource);
            encode_remaining_fields(&mut encoder, &entry.resource);
            hasher.write(encoder.as_bytes());
            hasher.write(&entry.count.to_be_bytes());
        }
        hasher.finish().into()
    }

    /// Returns the digest that an agent reports: the quick one if the set is large.
    #[must_use]
    pub fn reported_digest(&self) -> u128 {
        let (mut encoder, mut bytes) = (Encoder::new(), 0);
        let is_large = self.set_entries().any(|entry| {
            bytes += encoder.identity(&entry.resource).len();
            bytes >= LARGE_BYTES
        });
        if is_large { self.quick_digest() } else { self.digest() }
    }

    /// Returns whether `digest` matches, computing only the kind that it belongs to.
    #[must_use]
    pub fn has_digest(&self, digest: u128) -> bool {
        digest == if is_quick(digest) { self.quick_digest() } else { self.digest() }
    }
}

/// Returns whether a digest is a quick one, which has 64 bits. A text digest is that small with
/// probability 2^-64.
#[must_use]
pub const fn is_quick(digest: u128) -> bool {
    digest >> u64::BITS == 0
}

/// Encodes the fields that the identity key omits.
fn encode_remaining_fields(encoder: &mut Encoder, resource: &Resource) {
    encoder.value(&resource.value);
    encoder.optional_text(resource.creator().map(Principal::as_str));
    let mount = resource.disk.as_ref().and_then(|disk| disk.volume.as_ref());
    encoder.optional(mount, |encoder, mount| {
        encoder.text(&mount.container_path);
        encoder.flag(mount.mode == VolumeMode::Ro);
    });
}

/// FNV-1a with 128 bits.
pub(crate) fn fnv(bytes: impl IntoIterator<Item = u8>) -> u128 {
    let step = |hash: u128, byte: u8| (hash ^ u128::from(byte)).wrapping_mul(PRIME);
    bytes.into_iter().fold(OFFSET_BASIS, step)
}

/// Formats an entry, including the fields that `Display` omits.
fn format_entry(resource: &Resource, count: u64) -> String {
    let mut line = String::new();
    write_entry(&mut line, resource, count).expect("writing to a String cannot fail");
    line
}

fn write_entry(line: &mut String, resource: &Resource, count: u64) -> fmt::Result {
    write!(line, "{resource}<{count}>")?;
    if let Some(provider) = &resource.provider_id {
        write!(line, " provider={provider}")?;
    }
    let disk = resource.disk.as_ref();
    if let Some(principal) = disk.and_then(|d| d.persistence.as_ref()?.principal.as_ref()) {
        write!(line, " creator={principal}")?;
    }
    if disk.and_then(|d| d.volume.as_ref()).is_some_and(|mount| mount.mode == VolumeMode::Ro) {
        line.push_str(" ro");
    }
    if let Some(source) = resource.disk_source().filter(|s| !s.metadata.is_empty()) {
        write!(line, " metadata={}", source.metadata)?;
    }
    line.push('\n');
    Ok(())
}
