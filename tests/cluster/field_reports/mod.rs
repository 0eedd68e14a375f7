//! Regression tests for problems reported against Mesos, grouped by subject. Each test starts with
//! the id of its report; `tests/field-reports.md` lists the reports.

mod agents;
mod events;
mod frameworks;
mod masters;
mod offers;
mod recovery;
mod reservations;
mod values;
mod volumes;
