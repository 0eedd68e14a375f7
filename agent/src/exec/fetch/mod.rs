//! Downloads and extracts the URIs of a task.
