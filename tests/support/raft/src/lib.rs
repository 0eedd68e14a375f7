//! Test doubles for the `raft` crate's environment, shared by its tests and by the whole-cluster
//! simulation in `tests/sim/`.
//!
//! - `register`: a key-value state machine
//! - `disk`: an in-memory disk that loses unsynced writes
//! - `stall`: a disk whose fsyncs block
//! - `network`: simulated TCP
//! - `faulty`: a network wrapper that injects faults
//! - `recorder`: a fatal hook that records errors

pub mod disk;
pub mod faulty;
pub mod network;
pub mod recorder;
pub mod register;
pub mod stall;
