//! The messages that a ZooKeeper client sends. Writes are decoded only as far as needed to reject
//! them.

use bytes::{BufMut, Bytes, BytesMut};

use super::jute::{Malformed, Reader, put_buffer, put_texts};

/// Reserved xids.
pub mod xid {
    /// An event of a watch.
    pub const EVENT: i32 = -1;
    /// A ping.
    pub const PING: i32 = -2;
    /// Credentials.
    pub const AUTH: i32 = -4;
    /// Restoring watches after a reconnect.
    pub const SET_WATCHES: i32 = -8;
}

/// Opcodes.
mod operation {
    pub(super) const CREATE: i32 = 1;
    pub(super) const EXISTS: i32 = 3;
    pub(super) const GET_DATA: i32 = 4;
    pub(super) const GET_CHILDREN: i32 = 8;
    pub(super) const SYNC: i32 = 9;
    pub(super) const PING: i32 = 11;
    pub(super) const GET_CHILDREN_2: i32 = 12;
    pub(super) const AUTH: i32 = 100;
    pub(super) const SET_WATCHES: i32 = 101;
    pub(super) const SET_WATCHES_2: i32 = 105;
    pub(super) const CLOSE: i32 = -11;
    /// The other forms of CREATE: create2, createContainer and createTTL.
    pub(super) const CREATES: [i32; 3] = [15, 19, 21];
    /// The other writes: delete, setData, setACL, multi, reconfig and deleteContainer.
    pub(super) const WRITES: [i32; 6] = [2, 5, 7, 14, 16, 20];
}

/// The first record of a connection.
///
/// ```text
/// protocol version i32 (0) · last zxid i64 · timeout in ms i32 · session i64 · password buffer
/// [· accepts read-only boolean]
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Connect {
    /// The last change that the client knows of.
    pub last_zxid: i64,
    /// The requested session timeout.
    pub timeout_ms: i32,
    /// The session to resume; 0 for a new one.
    pub session_id: i64,
    /// The session's password.
    pub password: Vec<u8>,
    /// Whether a read-only server is acceptable. Clients before 3.4 neither send nor expect this
    /// flag.
    pub accepts_read_only: Option<bool>,
}

impl Connect {
    /// Decodes a frame.
    ///
    /// # Errors
    /// Fails if the record is malformed.
    pub fn decode(frame: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(frame);
        reader.int()?;
        Ok(Self {
            last_zxid: reader.long()?,
            timeout_ms: reader.int()?,
            session_id: reader.long()?,
            password: reader.buffer()?.to_vec(),
            accepts_read_only: if reader.is_at_end() { None } else { Some(reader.boolean()?) },
        })
    }

    /// Encodes the frame, without its length prefix.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut record = BytesMut::new();
        record.put_i32(0);
        record.put_i64(self.last_zxid);
        record.put_i32(self.timeout_ms);
        record.put_i64(self.session_id);
        put_buffer(&mut record, &self.password);
        if let Some(accepts_read_only) = self.accepts_read_only {
            record.put_u8(accepts_read_only.into());
        }
        record.freeze()
    }
}

/// Watches that a client had before its connection was lost.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Watches {
    /// The last change that the client has seen. Later changes trigger the watches immediately.
    pub last_zxid: i64,
    /// Nodes whose data it watches.
    pub data: Vec<String>,
    /// Missing nodes whose creation it watches.
    pub creation: Vec<String>,
    /// Nodes whose children it watches.
    pub children: Vec<String>,
}

/// A client request.
///
/// ```text
/// EXISTS, GET_DATA, GET_CHILDREN(_2)   path ustring · watch boolean
/// CREATE                               path ustring · …
/// SYNC                                 path ustring
/// AUTH                                 type i32 · scheme ustring · credentials buffer
/// SET_WATCHES(_2)                      last zxid i64 · data, creation, children vectors of ustring
///                                      [· persistent, recursive vectors of ustring]
/// PING, CLOSE                          nothing
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Checks whether a node exists.
    Exists {
        /// The node.
        path: String,
        /// Whether to watch for its creation, change or deletion.
        watch: bool,
    },
    /// The data of a node.
    GetData {
        /// The node.
        path: String,
        /// Whether to watch for its change or deletion.
        watch: bool,
    },
    /// The names of a node's children.
    GetChildren {
        /// The node.
        path: String,
        /// Whether to watch for changes to the children.
        watch: bool,
        /// Whether the response includes the node's [`Stat`](super::Stat).
        with_stat: bool,
    },
    /// Waits until the server has caught up.
    Sync {
        /// Echoed in the response.
        path: String,
    },
    /// Keeps the session alive.
    Ping,
    /// Credentials, which are ignored.
    Auth,
    /// Restores watches after a reconnect.
    SetWatches(Watches),
    /// Creates a node.
    Create {
        /// The node.
        path: String,
    },
    /// Any other write, by opcode.
    Write(i32),
    /// Ends the session.
    Close,
    /// An unknown opcode.
    Unknown(i32),
}

/// A request with its xid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// The request id, echoed in the response.
    pub xid: i32,
    /// The request.
    pub request: Request,
}

impl Call {
    /// Decodes a frame, ignoring trailing bytes.
    ///
    /// # Errors
    /// Fails if the record is malformed.
    pub fn decode(frame: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(frame);
        let xid = reader.int()?;
        let request = match reader.int()? {
            operation::EXISTS => Request::Exists { path: reader.text()?, watch: reader.boolean()? },
            operation::GET_DATA => {
                Request::GetData { path: reader.text()?, watch: reader.boolean()? }
            }
            number @ (operation::GET_CHILDREN | operation::GET_CHILDREN_2) => {
                Request::GetChildren {
                    path: reader.text()?,
                    watch: reader.boolean()?,
                    with_stat: number == operation::GET_CHILDREN_2,
                }
            }
            operation::SYNC => Request::Sync { path: reader.text()? },
            operation::PING => Request::Ping,
            operation::AUTH => Request::Auth,
            // SET_WATCHES_2 adds persistent watches, which are unsupported and so cannot exist.
            operation::SET_WATCHES | operation::SET_WATCHES_2 => Request::SetWatches(Watches {
                last_zxid: reader.long()?,
                data: reader.texts()?,
                creation: reader.texts()?,
                children: reader.texts()?,
            }),
            operation::CLOSE => Request::Close,
            number if number == operation::CREATE || operation::CREATES.contains(&number) => {
                Request::Create { path: reader.text()? }
            }
            number if operation::WRITES.contains(&number) => Request::Write(number),
            number => Request::Unknown(number),
        };
        Ok(Self { xid, request })
    }

    /// Encodes the frame, without its length prefix. Writes include only what [`Call::decode`]
    /// reads.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut record = BytesMut::new();
        record.put_i32(self.xid);
        record.put_i32(self.request.operation());
        match &self.request {
            Request::Exists { path, watch }
            | Request::GetData { path, watch }
            | Request::GetChildren { path, watch, .. } => {
                put_buffer(&mut record, path.as_bytes());
                record.put_u8((*watch).into());
            }
            Request::Sync { path } | Request::Create { path } => {
                put_buffer(&mut record, path.as_bytes());
            }
            Request::SetWatches(watches) => {
                record.put_i64(watches.last_zxid);
                for paths in [&watches.data, &watches.creation, &watches.children] {
                    put_texts(&mut record, paths);
                }
            }
            Request::Ping
            | Request::Auth
            | Request::Write(_)
            | Request::Close
            | Request::Unknown(_) => {}
        }
        record.freeze()
    }
}

impl Request {
    const fn operation(&self) -> i32 {
        match self {
            Self::Exists { .. } => operation::EXISTS,
            Self::GetData { .. } => operation::GET_DATA,
            Self::GetChildren { with_stat: false, .. } => operation::GET_CHILDREN,
            Self::GetChildren { with_stat: true, .. } => operation::GET_CHILDREN_2,
            Self::Sync { .. } => operation::SYNC,
            Self::Ping => operation::PING,
            Self::Auth => operation::AUTH,
            Self::SetWatches(_) => operation::SET_WATCHES,
            Self::Create { .. } => operation::CREATE,
            Self::Close => operation::CLOSE,
            Self::Write(number) | Self::Unknown(number) => *number,
        }
    }
}
