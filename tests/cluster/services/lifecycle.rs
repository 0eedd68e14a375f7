//! Tests: placement, restarts, rolling updates and deletion.
