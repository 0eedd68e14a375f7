//! Starts a node, runs its background tasks and stops it.
//!
//! - `assembly.rs`: opens the files, starts the consensus core and the listener, and spawns the
//!   tasks
//! - `bootstrap.rs`: checks or writes the work directory's identity and initializes a new cluster
//! - `background.rs`: compacts the log by size and detects a dead consensus core
//! - `scrub.rs`: finds and repairs damage in the files
//! - `supervisor.rs`: makes the unexpected end of a task fatal

pub(crate) mod assembly;
mod background;
pub(crate) mod bootstrap;
mod scrub;
mod supervisor;
