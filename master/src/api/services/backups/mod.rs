//! The endpoints of backups and their jobs. The state machine checks a job; these files add the
//! ACLs and the leader's knowledge of its agents. See docs/backups/backups.md.
//!
//! - `read.rs`: backups, jobs and their health
//! - `warnings.rs`: the doubts that a job's description shows
//! - `parse.rs`: turns a request's body into a command
//! - `write.rs`: authorizes, starts and ends jobs

mod parse;
mod read;
mod warnings;
mod write;

pub(crate) use self::read::{health, job, jobs, list};
pub(crate) use self::write::{cancel, complete_upload, start, started};
