//! Tests: nested containers and attach.
