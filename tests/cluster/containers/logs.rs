//! Tests: log rotation.
