//! Tests: the files in `examples/`.
