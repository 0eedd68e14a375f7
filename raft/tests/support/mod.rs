//! Shared test support: a state machine, simulated and stalling disks, a faulty network and a
//! recorder of fatal errors. The whole-cluster simulation in `tests/sim/` also uses the simulated
//! disk, the network and the recorder.

pub(crate) mod disk;
pub(crate) mod faulty;
mod recorder;
pub(crate) mod register;
pub(crate) mod stall;

pub(crate) use recorder::Recorder;
