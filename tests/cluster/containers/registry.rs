//! Tests: locally built images in a loopback registry.
