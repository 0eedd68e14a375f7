//! Tests: `holdfast service`.
