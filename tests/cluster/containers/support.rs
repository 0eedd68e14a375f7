//! Tests: isolated agents and their tasks.
