//! The wire formats of Holdfast and of the Mesos v1 API.
//!
//! - `mesos`, `holdfast`: types that `codegen/` generates from `proto/`
//! - `json`: Mesos' JSON mapping, and the check of required fields
//! - `limits`: size limits of a request
//! - `convert`: conversion between wire messages and domain types
//! - `recordio`: the framing of streamed responses
//! - `codec`: the gRPC codec
//! - `v0`: the messages of libmesos' drivers
//! - `zk`: ZooKeeper's client protocol
//! - `fields`, `writer`: low-level protobuf access and a streaming serializer

pub mod codec;
pub mod convert;
mod fields;
pub mod json;
pub mod limits;
pub mod recordio;
pub mod v0;
mod writer;
pub mod zk;

mod generated {
    #![allow(
        unreachable_pub,
        elided_lifetimes_in_paths,
        clippy::all,
        clippy::allow_attributes_without_reason,
        clippy::large_futures,
        clippy::too_many_lines,
        reason = "generated code"
    )]
    include!("../generated/packages.rs");
}

pub use generated::{holdfast, mesos};

/// The encoded `FileDescriptorSet` of `holdfast/operator.proto` and its imports.
pub static OPERATOR_DESCRIPTORS: &[u8] = include_bytes!("../generated/operator.binpb");
