//! Tests: known faults of similar systems.
