//! Field reports.

mod agents;
mod events;
mod frameworks;
mod masters;
mod offers;
mod recovery;
mod reservations;
mod values;
mod volumes;
