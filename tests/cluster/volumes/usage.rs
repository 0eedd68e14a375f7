//! Tests: bytes and inodes in use.
