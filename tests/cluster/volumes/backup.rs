//! Tests: export and import.
