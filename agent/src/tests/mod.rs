//! The agent as a whole, without sockets: killed at every step, damaged, restarted with other
//! flags, and led through the field's known failures. Each file is one theme; all use `rig`.

mod bad_input;
mod crash;
mod crash_tasks;
mod custom_executors;
mod field_reports;
pub(crate) mod harness;
pub(crate) mod live_agent;
mod restart;
mod restored_checkpoint;
#[cfg(test)]
mod script;
mod supervised;
mod task_termination;
mod task_users;
mod volume_reports;
