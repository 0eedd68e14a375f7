//! Tests: containers under runc.
