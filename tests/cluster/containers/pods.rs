//! Tests: task groups with shared volumes.
