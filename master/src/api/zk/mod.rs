//! Leader detection for clients that know only `zk://…/mesos`: as much of a ZooKeeper server as
//! they read (`proto::zk`), with nothing behind it but who leads. Nothing is stored here and no
//! master knows another one's sessions.
//!
//! ```text
//! /mesos                         its children are masters; the one with the lowest number leads
//! /mesos/json.info_0000001200    MasterInfo of the leader, as JSON; the only child ever there
//! ```
//!
//! Reading order: `tree.rs` (what one client sees), `session.rs` (requests in, answers and events
//! out; both pure), `badge.rs` (how a session is known again elsewhere), `notice.rs` (who leads, as
//! clients are told), `server.rs` (sockets). Next: `../lib.rs`.

mod leader_info;
mod password;
mod server;
mod session;
mod tree;

pub(crate) use server::Server;

#[cfg(test)]
mod tests;
