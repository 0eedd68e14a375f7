//! The simulated machines. Each runs the real master or agent code and outlives its restarts.
//!
//! - `master.rs`, `agent.rs`: the two kinds of machine
//! - `hints.rs`: a leader's calls to the agents
//! - `probes.rs`: the masters' probes of the paths to and from the agents
//! - `processes.rs`: an agent's simulated executors and tasks
//! - `threads.rs`: a master's blocking thread pool, with random delays

pub(crate) mod agent;
mod hints;
pub(crate) mod master;
mod probes;
pub(crate) mod processes;
pub(crate) mod threads;
