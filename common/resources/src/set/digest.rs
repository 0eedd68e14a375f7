//! A hash of a set of resources that master and agent compare at registration. Both compute
//! it from the same bytes, so an unequal hash means unequal sets. No defence against forgers.
//! `stable.rs` makes names of the same hash.
//!
//! There are two kinds. That of the texts is what every version knows. It takes milliseconds for
//! each megabyte, and masters compare on the thread that also answers their leader. So a large set
//! is told by a quick one, of the bytes that it is ordered by anyway. Neither may ever change: they
//! stand in the log.

use std::fmt::{self, Write};
use std::hash::Hasher as _;

use twox_hash::XxHash64;

use crate::resource::sort_key::Encoder;
use crate::resource::{Resource, VolumeMode};
use crate::set::Resources;
use crate::types::id::Principal;

/// Bytes of all identities of a set from which on it is large.
const LARGE_BYTES: usize = 256 << 10;

const OFFSET_BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;

impl Resources {
    /// FNV-1a (128 bits) over the sorted texts of its entries, one a line.
    #[must_use]
    pub fn digest(&self) -> u128 {
        let mut lines: Vec<String> =
            self.entries().map(|(resource, count)| line(resource, count)).collect();
        lines.sort_unstable();
        fnv(lines.iter().flat_map(|line| line.bytes()))
    }

    /// XXH64 over its entries in their order, at the speed at which memory is read. Tells apart
    /// what [`Self::digest`] does.
    #[must_use]
    pub fn quick_digest(&self) -> u128 {
        let (mut hasher, mut encoder) = (XxHash64::with_seed(0), Encoder::new());
        for held in self.held() {
            encoder.identity(&held.resource);
            beside_identity(&mut encoder, &held.resource);
            hasher.write(encoder.as_bytes());
            hasher.write(&held.count.to_be_bytes());
        }
        hasher.finish().into()
    }

    /// What an agent tells of this total: the quick digest where it is large.
    #[must_use]
    pub fn told_digest(&self) -> u128 {
        let (mut encoder, mut bytes) = (Encoder::new(), 0);
        let is_large = self.held().any(|held| {
            bytes += encoder.identity(&held.resource).len();
            bytes >= LARGE_BYTES
        });
        if is_large { self.quick_digest() } else { self.digest() }
    }

    /// Whether this is its digest, of either kind. Costs what that kind does.
    #[must_use]
    pub fn has_digest(&self, digest: u128) -> bool {
        digest == if is_quick(digest) { self.quick_digest() } else { self.digest() }
    }
}

/// Whether a digest is a quick one: those have 64 bits. One of texts is as short once in 2^64.
#[must_use]
pub const fn is_quick(digest: u128) -> bool {
    digest >> u64::BITS == 0
}

/// What of a resource its key leaves out.
fn beside_identity(encoder: &mut Encoder, resource: &Resource) {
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

/// The text of the resource, with what that leaves out.
fn line(resource: &Resource, count: u64) -> String {
    let mut line = String::new();
    write_line(&mut line, resource, count).expect("a String takes every write");
    line
}

fn write_line(line: &mut String, resource: &Resource, count: u64) -> fmt::Result {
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
