//! The messages that a ZooKeeper server sends.

use bytes::{BufMut, Bytes, BytesMut};

use super::jute::{Malformed, Reader, put_buffer, put_texts};
use super::request::{Request, xid};

/// Length of every session's password.
pub const PASSWORD_BYTES: usize = 16;

/// The response to [`Connect`](super::Connect).
///
/// ```text
/// protocol version i32 (0) · timeout in ms i32 · session i64 · password buffer
/// [· the server is read-only boolean]
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Connected {
    /// The session timeout; 0 if the session has expired.
    pub timeout_ms: i32,
    /// The session id.
    pub session_id: i64,
    /// The password for resuming the session.
    pub password: [u8; PASSWORD_BYTES],
    /// Whether the server is read-only for lack of a quorum. Sent only if the client sent the flag.
    pub is_read_only: Option<bool>,
}

impl Connected {
    /// Decodes a frame.
    ///
    /// # Errors
    /// Fails if the record is malformed.
    pub fn decode(frame: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(frame);
        reader.int()?;
        Ok(Self {
            timeout_ms: reader.int()?,
            session_id: reader.long()?,
            password: reader.buffer()?.try_into().map_err(|_| Malformed::Short)?,
            is_read_only: if reader.is_at_end() { None } else { Some(reader.boolean()?) },
        })
    }

    /// Encodes the frame, without its length prefix.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut record = BytesMut::new();
        record.put_i32(0);
        record.put_i32(self.timeout_ms);
        record.put_i64(self.session_id);
        put_buffer(&mut record, &self.password);
        if let Some(is_read_only) = self.is_read_only {
            record.put_u8(is_read_only.into());
        }
        record.freeze()
    }
}

/// A ZooKeeper error code. Only codes that all clients know are used, as some abort on others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorCode {
    /// The operation is not supported.
    Unimplemented,
    /// The arguments are invalid.
    BadArguments,
    /// There is no such node.
    NoNode,
    /// The client may not do this.
    NoAuth,
    /// The node already exists.
    NodeExists,
}

impl ErrorCode {
    const ALL: [Self; 5] =
        [Self::Unimplemented, Self::BadArguments, Self::NoNode, Self::NoAuth, Self::NodeExists];

    /// The number on the wire.
    #[must_use]
    pub const fn code(self) -> i32 {
        match self {
            Self::Unimplemented => -6,
            Self::BadArguments => -8,
            Self::NoNode => -101,
            Self::NoAuth => -102,
            Self::NodeExists => -110,
        }
    }
}

/// The metadata of a node. Times and versions are always 0 here and have no field.
///
/// ```text
/// czxid i64 · mzxid i64 · ctime i64 · mtime i64 · version i32 · cversion i32 · aversion i32 ·
/// ephemeralOwner i64 · dataLength i32 · numChildren i32 · pzxid i64
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stat {
    /// The zxid of the node's creation, which is also that of its last data change.
    pub created: i64,
    /// The zxid of the last change to its children.
    pub children_changed: i64,
    /// Length of its data.
    pub data_bytes: i32,
    /// Number of its children.
    pub children: i32,
}

impl Stat {
    fn put(self, record: &mut BytesMut) {
        record.put_i64(self.created);
        record.put_i64(self.created);
        record.put_bytes(0, 36);
        record.put_i32(self.data_bytes);
        record.put_i32(self.children);
        record.put_i64(self.children_changed);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let created = reader.long()?;
        for _ in 0..3 {
            reader.long()?;
        }
        for _ in 0..3 {
            reader.int()?;
        }
        reader.long()?;
        let (data_bytes, children) = (reader.int()?, reader.int()?);
        Ok(Self { created, children_changed: reader.long()?, data_bytes, children })
    }
}

/// The type of a watch event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// The node was created.
    Created,
    /// The node was deleted.
    Deleted,
    /// The node's children changed.
    Children,
}

impl Change {
    const ALL: [Self; 3] = [Self::Created, Self::Deleted, Self::Children];

    const fn number(self) -> i32 {
        match self {
            Self::Created => 1,
            Self::Deleted => 2,
            Self::Children => 4,
        }
    }
}

/// The event of a one-shot watch.
///
/// ```text
/// change i32 · state of the session i32 (3, connected) · path ustring
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The type of the event.
    pub change: Change,
    /// The path of the node.
    pub path: String,
}

/// State of a session that is connected.
const STATE_CONNECTED: i32 = 3;

/// The record of a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Body {
    /// An empty response.
    Empty,
    /// The metadata of an existing node.
    Stat(Stat),
    /// Data of a node.
    Data(Bytes, Stat),
    /// Names of a node's children.
    Children(Vec<String>, Option<Stat>),
    /// The path of the request.
    Path(String),
    /// A watch event.
    Event(Event),
}

/// One frame of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// The xid of the request.
    pub xid: i32,
    /// The last change that the server has seen. Clients ignore −1.
    pub zxid: i64,
    /// The response record or error.
    pub outcome: Result<Body, ErrorCode>,
}

impl Reply {
    /// Encodes the frame, without its length prefix.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut record = BytesMut::new();
        record.put_i32(self.xid);
        record.put_i64(self.zxid);
        record.put_i32(self.outcome.as_ref().err().map_or(0, |error| error.code()));
        match &self.outcome {
            Err(_) | Ok(Body::Empty) => {}
            Ok(Body::Stat(stat)) => stat.put(&mut record),
            Ok(Body::Data(data, stat)) => {
                put_buffer(&mut record, data);
                stat.put(&mut record);
            }
            Ok(Body::Children(names, stat)) => {
                put_texts(&mut record, names);
                stat.iter().for_each(|stat| stat.put(&mut record));
            }
            Ok(Body::Path(path)) => put_buffer(&mut record, path.as_bytes()),
            Ok(Body::Event(event)) => {
                record.put_i32(event.change.number());
                record.put_i32(STATE_CONNECTED);
                put_buffer(&mut record, event.path.as_bytes());
            }
        }
        record.freeze()
    }

    /// Decodes the response to `request`, or a watch event.
    ///
    /// # Errors
    /// Fails if the frame is malformed or has a code that Holdfast never sends.
    pub fn decode(frame: &[u8], request: &Request) -> Result<Self, Malformed> {
        let mut reader = Reader::new(frame);
        let (xid, zxid, code) = (reader.int()?, reader.long()?, reader.int()?);
        let outcome = match ErrorCode::ALL.into_iter().find(|error| error.code() == code) {
            Some(error) => Err(error),
            None if code != 0 => return Err(Malformed::Number(code)),
            None if xid == xid::EVENT => Ok(Body::Event(event(&mut reader)?)),
            None => Ok(body(&mut reader, request)?),
        };
        Ok(Self { xid, zxid, outcome })
    }
}

fn event(reader: &mut Reader<'_>) -> Result<Event, Malformed> {
    let (number, _state) = (reader.int()?, reader.int()?);
    let change = Change::ALL.into_iter().find(|change| change.number() == number);
    Ok(Event { change: change.ok_or(Malformed::Number(number))?, path: reader.text()? })
}

fn body(reader: &mut Reader<'_>, request: &Request) -> Result<Body, Malformed> {
    Ok(match request {
        Request::Exists { .. } => Body::Stat(Stat::read(reader)?),
        Request::GetData { .. } => {
            let data = Bytes::copy_from_slice(reader.buffer()?);
            Body::Data(data, Stat::read(reader)?)
        }
        Request::GetChildren { with_stat, .. } => {
            let names = reader.texts()?;
            Body::Children(names, if *with_stat { Some(Stat::read(reader)?) } else { None })
        }
        Request::Sync { .. } => Body::Path(reader.text()?),
        Request::Ping
        | Request::Auth
        | Request::SetWatches(_)
        | Request::Create { .. }
        | Request::Write(_)
        | Request::Close
        | Request::Unknown(_) => Body::Empty,
    })
}
