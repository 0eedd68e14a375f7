//! A libprocess actor that writes requests as libmesos does and collects the messages for it.

use std::sync::Arc;

use prost::{Message as _, Name};
use proto::mesos::internal::{Subscribe, SubscribeCall};
use proto::mesos::v1;
use proto::v0::Message;
use proto::v0::scheduler::CALL;
use serde_json::{Value, json};
use tls::{Stream, Tls};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;

use crate::support::harness::DEADLINE;

pub(super) struct Driver {
    pub(super) pid: String,
    /// The pid of the master or agent.
    peer: String,
    tls: Option<Tls>,
    inbox: mpsc::UnboundedReceiver<Message>,
    /// Messages that arrived while another kind was expected.
    pending: Vec<Message>,
    close: Arc<Notify>,
}

/// Builds a message from its JSON form.
pub(super) fn wire<M: Name + Default>(value: &Value) -> M {
    proto::json::decode(value.to_string().as_bytes()).unwrap()
}

impl Driver {
    pub(super) async fn new(peer: &str, tls: Option<&Tls>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let pid = format!("driver(1)@{}", listener.local_addr().unwrap());
        let (received, inbox) = mpsc::unbounded_channel();
        let (peer, tls, close) = (peer.to_owned(), tls.cloned(), Arc::new(Notify::new()));
        let driver = Self {
            pid,
            peer: peer.clone(),
            tls: tls.clone(),
            inbox,
            pending: Vec::new(),
            close: Arc::clone(&close),
        };
        tokio::spawn(async move {
            while let Ok((socket, source)) = listener.accept().await {
                let stream = match &tls {
                    Some(tls) => tls.accept(socket, source).await.unwrap(),
                    None => Stream::from(socket),
                };
                let (peer, received, close) = (peer.clone(), received.clone(), Arc::clone(&close));
                tokio::spawn(async move {
                    tokio::select! {
                        () = close.notified() => {}
                        _ = receive(BufReader::new(stream), &peer, &received) => {}
                    }
                });
            }
        });
        driver
    }

    /// Closes the connections that the peer has opened.
    pub(super) fn close_links(&self) {
        self.close.notify_waiters();
    }

    /// Sends a message and returns the status of the response.
    pub(super) async fn post(&self, message: &Message) -> u16 {
        let (receiver, address) = self.peer.split_once('@').unwrap();
        let socket = TcpStream::connect(address).await.unwrap();
        let mut stream = match &self.tls {
            Some(tls) => tls.connect(socket, "127.0.0.1").await.unwrap(),
            None => Stream::from(socket),
        };
        let (pid, name, length) = (&self.pid, &message.name, message.body.len());
        let head = format!(
            "POST /{receiver}/{name} HTTP/1.1\r\nUser-Agent: libprocess/{pid}\r\n\
             Libprocess-From: {pid}\r\nHost: \r\nTransfer-Encoding: chunked\r\n\r\n{length:x}\r\n"
        );
        let request = [head.as_bytes(), &message.body[..], &b"\r\n0\r\n\r\n"[..]].concat();
        stream.write_all(&request).await.unwrap();
        stream.flush().await.unwrap();
        let (head, _) =
            timeout(DEADLINE, read(&mut BufReader::new(stream))).await.unwrap().unwrap();
        head.split(' ').nth(1).unwrap().parse().unwrap()
    }

    pub(super) async fn send<M: Name>(&self, message: &M) {
        assert_eq!(self.post(&Message::new(message)).await, 202, "{}", M::NAME);
    }

    pub(super) async fn call(&self, call: &Value) {
        let body = wire::<v1::scheduler::Call>(call).encode_to_vec().into();
        assert_eq!(self.post(&Message { name: CALL.to_owned(), body }).await, 202);
    }

    pub(super) async fn subscribe(&self, framework_info: v1::FrameworkInfo, force: bool) -> u16 {
        let subscribe = Subscribe { framework_info, force: Some(force), ..Default::default() };
        let mut body = wire::<v1::scheduler::Call>(&json!({"type": "SUBSCRIBE"})).encode_to_vec();
        body.extend(SubscribeCall { subscribe: Some(subscribe) }.encode_to_vec());
        self.post(&Message { name: CALL.to_owned(), body: body.into() }).await
    }

    /// Waits for the next message of this type.
    pub(super) async fn expect<M: Name + Default>(&mut self) -> M {
        loop {
            if let Some(index) = self.pending.iter().position(|it| it.name == M::full_name()) {
                return proto::json::decode_binary(&self.pending.remove(index).body).unwrap();
            }
            let Ok(Some(next)) = timeout(DEADLINE, self.inbox.recv()).await else {
                panic!("no {} among {:?}", M::NAME, self.pending);
            };
            self.pending.push(next);
        }
    }

    pub(super) fn has<M: Name>(&self) -> bool {
        self.pending.iter().any(|message| message.name == M::full_name())
    }
}

async fn receive(
    mut stream: BufReader<Stream>,
    peer: &str,
    received: &mpsc::UnboundedSender<Message>,
) -> Option<()> {
    loop {
        let (head, body) = read(&mut stream).await?;
        assert!(head.contains(&format!("Libprocess-From: {peer}\r\n")), "{head}");
        let name = head.split([' ', '/']).nth(3)?.to_owned();
        received.send(Message { name, body: body.into() }).ok()?;
    }
}

/// Reads the head and the body of a request or response.
async fn read(stream: &mut BufReader<Stream>) -> Option<(String, Vec<u8>)> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        stream.read_line(&mut head).await.ok().filter(|length| *length > 0)?;
    }
    let lowercase = head.to_lowercase();
    let length = lowercase.lines().find_map(|line| line.strip_prefix("content-length: "))?;
    let mut body = vec![0; length.parse().ok()?];
    stream.read_exact(&mut body).await.ok()?;
    Some((head, body))
}
