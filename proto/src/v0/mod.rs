//! The v0 protocol of libmesos' drivers, translated to and from v1 calls and events. Each party has
//! a [`Pid`], and each [`Message`] is a one-way HTTP request to the receiver's pid.
//!
//! - `scheduler.rs`: messages between a scheduler and the master
//! - `executor.rs`: messages between an executor and the agent

pub mod executor;
pub mod scheduler;

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use bytes::Bytes;
use resources::types::truncate;
use thiserror::Error;

use crate::json::{self, BinaryError};

/// The prefix of all message names except that of a scheduler's call.
const PACKAGE: &str = "mesos.internal.";
/// Maximum length of the name in a pid.
const NAME_BYTES_MAX: usize = 128;

/// The address of a libprocess actor, written `name@ip:port`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pid {
    /// Contains only characters that are safe in a request line.
    name: String,
    /// The address at which the actor receives messages.
    pub address: SocketAddr,
}

impl FromStr for Pid {
    type Err = InvalidMessage;

    fn from_str(text: &str) -> Result<Self, InvalidMessage> {
        let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.()".contains(&byte);
        text.split_once('@')
            .filter(|(name, _)| (1..=NAME_BYTES_MAX).contains(&name.len()))
            .filter(|(name, _)| name.bytes().all(is_safe))
            .and_then(|(name, address)| {
                Some(Self { name: name.to_owned(), address: address.parse().ok()? })
            })
            .ok_or_else(|| InvalidMessage::Pid(text.to_owned()))
    }
}

impl fmt::Display for Pid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.name, self.address)
    }
}

/// An encoded message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The full name of its protobuf type.
    pub name: String,
    /// The protobuf encoding.
    pub body: Bytes,
}

impl Message {
    /// Encodes a message.
    #[must_use]
    pub fn new<M: prost::Name>(message: &M) -> Self {
        Self { name: M::full_name(), body: message.encode_to_vec().into() }
    }

    /// Returns the HTTP request that delivers this message from the pid `sender`.
    #[must_use]
    pub fn to_request(&self, sender: &str, receiver: &Pid) -> Vec<u8> {
        let head = format!(
            "POST /{}/{} HTTP/1.1\r\nHost: {}\r\nUser-Agent: libprocess/{sender}\r\n\
             Libprocess-From: {sender}\r\nConnection: Keep-Alive\r\nContent-Length: {}\r\n\r\n",
            receiver.name,
            self.name,
            receiver.address,
            self.body.len()
        );
        [head.as_bytes(), &self.body[..]].concat()
    }

    fn decode<M: prost::Name + Default>(&self) -> Result<M, InvalidMessage> {
        Ok(json::decode_binary(&self.body)?)
    }
}

/// The reason why a message cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidMessage {
    /// A pid is malformed.
    #[error("Expected a pid of the form name@ip:port, found '{}'", truncate::text(.0))]
    Pid(String),
    /// The receiver takes no message of this name.
    #[error("Unsupported message '{}'", truncate::text(.0))]
    Unsupported(String),
    /// The body is malformed, incomplete or over a limit.
    #[error(transparent)]
    Body(#[from] BinaryError),
}
