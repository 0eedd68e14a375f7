//! Masters.

mod backups;
mod consensus;
mod disk_full;
mod divergence;
mod power_cut;
mod recovery;
mod release;
mod servers;
