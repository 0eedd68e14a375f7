//! Rotates `stdout` and `stderr`.
