//! Tests: memory, CPU and disk limits.
