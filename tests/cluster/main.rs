//! The product as its users meet it: real processes of the built program, the public API, the
//! files on disk. Each test owns a cluster, its ports and its folder.
//!
//! Reading order: [`harness`], [`ask`], [`scheduler`], [`load`], then the tests by what they are
//! about.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod ask;
#[path = "../../tls/tests/handshakes/authority.rs"]
mod authority;
mod backups;
mod harness;
mod load;
mod logs;

mod agent_identity;
mod bad_input;
mod bundle;
mod clients;
mod consensus;
mod contexts;
mod dev_stop;
mod disk_full;
mod divergence;
mod doctor;
mod drill;
mod events;
mod frameworks;
mod groups;
mod http2;
mod idempotency;
mod lists;
mod observed;
mod operator;
mod power_cut;
mod purges;
mod reconcile;
mod recovery;
mod redirects;
mod refusals;
mod release;
mod reports_agents;
mod reports_events;
mod reports_masters;
mod reports_offers;
mod reports_recovery;
mod reports_reservations;
mod reports_streams;
mod reports_values;
mod reports_volumes;
mod request_limits;
mod resource_release;
mod rules;
mod scheduler;
mod security;
mod servers;
mod start_up;
mod task_security;
mod terminal;
mod tour;
mod transactions;
mod unavailable;
mod volume_safety;
mod volumes;
mod zk;
