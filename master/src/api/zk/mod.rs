//! Leader detection for clients that support only `zk://…/mesos`. It implements the read-only
//! subset of ZooKeeper that they use (`proto::zk`). Nothing is stored, and sessions are not
//! replicated.
//!
//! The tree has two nodes below the root:
//!
//! - `/mesos`: its children are masters, and the one with the lowest number leads
//! - `/mesos/json.info_0000001200`: the only child, with the leader's `MasterInfo` as JSON
//!
//! Files:
//!
//! - `tree.rs`: the tree as one client sees it
//! - `session.rs`: requests and watches, without I/O
//! - `password.rs`: lets any master resume a session
//! - `leader_info.rs`: tracks the leader
//! - `server.rs`: the listener, limited to 4,096 connections

mod leader_info;
mod password;
mod server;
mod session;
mod tree;

pub(crate) use server::Server;

#[cfg(test)]
mod tests;
