//! Tests: volumes as mounts.
