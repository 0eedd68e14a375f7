//! Basic value types.
//!
//! - `id`, `role`: validated ids and role names
//! - `time`: timestamps
//! - `shared_str`, `raw_message`: cheaply cloned strings and encoded messages
//! - `truncate`: bounded quoting of user input in error messages

pub mod id;
pub mod raw_message;
pub mod role;
pub mod shared_str;
pub mod time;
pub mod truncate;
