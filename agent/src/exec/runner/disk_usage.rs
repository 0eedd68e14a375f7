//! Moved to `storage/usage/`.
