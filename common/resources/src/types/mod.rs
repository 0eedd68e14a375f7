//! Types.

pub mod id;
pub mod raw_message;
pub mod role;
pub mod shared_str;
pub mod time;
pub mod truncate;
