//! Tests: pulling, caching and collecting images.
