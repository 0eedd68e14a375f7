//! The operator commands, one module per noun. Each defines its clap arguments and a `run` function
//! that calls the API through `Client` and prints through `output`. Doc comments on clap items are
//! the `--help` text.

pub(super) mod agent;
pub(super) mod apply;
pub(super) mod audit;
pub(super) mod auth;
pub(super) mod backup;
pub(super) mod ca;
pub(super) mod completion;
pub(super) mod context;
pub(super) mod debug;
pub(super) mod doctor;
pub(super) mod drill;
pub(super) mod events;
pub(super) mod explain;
pub(super) mod framework;
pub(super) mod heal;
pub(super) mod help;
pub(super) mod import;
pub(super) mod init;
mod jobs;
pub(super) mod maintenance;
pub(super) mod manual;
pub(super) mod operation;
pub(super) mod principal;
pub(super) mod purge;
pub(super) mod quota;
mod readdress;
pub(super) mod recover;
pub(super) mod reservation;
pub(super) mod restore;
pub(super) mod role;
pub(super) mod run;
pub(super) mod secret;
pub(super) mod server;
pub(super) mod service;
pub(super) mod settings;
pub(super) mod snapshot;
pub(super) mod status;
pub(super) mod task;
pub(super) mod team;
pub(super) mod token;
pub(super) mod top;
pub(super) mod upgrade;
pub(super) mod volume;
pub(super) mod weight;
