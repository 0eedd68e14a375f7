//! SHA-256 from `ring`. On a processor without SHA instructions, it is twice as fast as `sha2`.

use ring::digest::{Context, SHA256};

/// The size of a hash.
pub(crate) const CHECKSUM_BYTES: usize = 32;

/// A SHA-256 hash.
pub(crate) type Checksum = [u8; CHECKSUM_BYTES];

/// A hash in progress.
#[derive(Clone)]
pub(crate) struct Sha256(Context);

impl Default for Sha256 {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl Sha256 {
    pub(crate) fn update(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.update(bytes.as_ref());
    }

    pub(crate) fn finalize(self) -> Checksum {
        self.0.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}

pub(crate) fn checksum(bytes: &[u8]) -> Checksum {
    let mut hash = Sha256::default();
    hash.update(bytes);
    hash.finalize()
}
