//! The durable Raft log: a write-ahead journal in front of a redb database.
//!
//! An append goes into an in-memory cache and onto the writer's queue. The writer commits all
//! queued changes to the journal as one group, with one write and one fsync, and then acknowledges
//! them. The flusher copies them to the database in the background. At startup, the journal's tail
//! is replayed into the database. A full disk delays the flusher's writes, and later the writer's.
//! Any other write error is fatal.
//!
//! - `store/`: openraft's log storage interface and the cache
//! - `writer.rs`: group commit
//! - `times.rs`: measurements of the writes
//! - `journal/`: the journal's format and recovery
//! - `flusher.rs`: copies journal records to the database
//! - `rows.rs`: the database's tables
//! - `files.rs`: opens the database and the journal together
//! - `damage.rs`: records the damage that is found later, also for snapshots
//! - `database.rs`: opens and verifies a redb file, also for snapshots

pub(crate) mod damage;
pub(crate) mod database;
mod files;
mod flusher;
pub(crate) mod journal;
#[cfg(test)]
mod journal_tests;
pub(crate) mod rows;
#[cfg(test)]
pub(crate) mod storage_tests;
pub(crate) mod store;
mod times;
mod writer;
