//! Tests: moves between agents.
