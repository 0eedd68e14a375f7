//! Tests: invalid definitions.
