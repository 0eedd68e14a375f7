//! The I/O shell around the core: turns input into events and executes actions. It makes no
//! decisions.
//!
//! - `event_loop.rs`: the loop's state, and the wait for input
//! - `backlog.rs`: admits calls in a fair order
//! - `inbox.rs`: converts messages, finished jobs and applied entries into events
//! - `step.rs`: runs the core and executes its actions, in time slices
//! - `term.rs`: leadership changes, the quorum check and shutdown
//! - `proposer.rs`: assigns ids and timestamps, and batches proposals
//! - `space.rs`: the commands that are refused while the disks are full
//! - `clock.rs`: cluster time and wall time
//! - `agent_reader.rs`, `agent_outbox.rs`: agent streams, inbound and outbound
//! - `scheduler_streams.rs`: outbound queues of schedulers
//! - `waiters.rs`: reply channels of pending calls

pub(super) mod agent_outbox;
pub(super) mod agent_reader;
pub(super) mod backlog;
pub(super) mod clock;
pub(super) mod event_loop;
pub(super) mod inbox;
mod proposer;
mod scheduler_streams;
pub(super) mod space;
mod step;
mod term;
pub(super) mod waiters;
