//! What the HTTP sides of masters and agents have in common: who asks and what they may do, how
//! long they may take, what a URL and the content types of a request say, files that are shown, and
//! how much is logged (spec §5.2, §6, §9). Must not know what either of them is.
//!
//! Reading order: [`auth`], [`patience`], [`line`](mod@line), [`given`], [`form`], [`media`],
//! [`files`], [`system`], [`verbosity`].

pub mod auth;
pub mod files;
pub mod flag_value;
pub mod form;
pub mod keepalive;
pub mod media;
pub mod system;
pub mod timeouts;
pub mod verbosity;
