//! Additional processes inside a running task.
