//! Api.

mod bad_input;
mod clients;
mod errors;
mod events;
mod http2;
mod idempotency;
mod mesos_bugs;
mod redirects;
mod request_limits;
mod security;
mod transactions;
mod zk;
