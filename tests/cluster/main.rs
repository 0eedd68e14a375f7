//! End-to-end tests with real `holdfast` processes, the public API and files on disk. Each test has
//! its own cluster, ports and directory.
//!
//! - `support/`: the cluster harness and test clients
//! - `agents/`: agent identity, volumes and tasks
//! - `api/`: the HTTP API, security and `zk://`
//! - `cli/`: the command line, drills and benchmarks
//! - `containers/`: isolation, images, the fetcher and exec
//! - `services/`: stateful services
//! - `volumes/`: usage, hard sizes, backup and moves
//! - `masters/`: consensus, membership, backup and recovery
//! - `field_reports/`: regression tests for the problems in `tests/field-reports.md`

mod agents;
mod api;
mod cli;
mod containers;
mod field_reports;
mod masters;
mod services;
mod support;
mod volumes;
