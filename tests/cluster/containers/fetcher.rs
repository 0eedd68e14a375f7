//! Tests: downloads and archives.
