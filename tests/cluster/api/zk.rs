//! Tests leader detection through `zk://`: watchers learn of a new leader, also after reconnecting
//! to another master, and malformed input affects no other client.

use chaos::cluster::Member;
use chaos::cluster::process::Signal;
use proto::zk::{Body, Call, Connect, Connected, Reply, Request, Watches, xid};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::harness::{DEADLINE, DevCluster};
use crate::support::wait;

const GROUP: &str = "/mesos";

/// A minimal ZooKeeper client.
struct Client {
    stream: TcpStream,
    session: Connected,
    last_zxid: i64,
}

impl Client {
    /// Opens a session, or resumes the session of `previous`.
    async fn connect(address: &str, previous: Option<&Self>) -> std::io::Result<Self> {
        let mut stream = TcpStream::connect(address).await?;
        let last_zxid = previous.map_or(0, |previous| previous.last_zxid);
        let connect = Connect {
            last_zxid,
            timeout_ms: 10_000,
            session_id: previous.map_or(0, |previous| previous.session.session_id),
            password: previous.map_or_else(|| vec![0; 16], |b| b.session.password.to_vec()),
            accepts_read_only: Some(false),
        };
        write(&mut stream, &connect.encode()).await?;
        let session =
            Connected::decode(&read(&mut stream).await?).map_err(std::io::Error::other)?;
        Ok(Self { stream, session, last_zxid })
    }

    /// Reads the next frame and decodes it as a reply to `request`.
    async fn next(&mut self, request: &Request) -> std::io::Result<Reply> {
        let frame = read(&mut self.stream).await?;
        let reply = Reply::decode(&frame, request).map_err(std::io::Error::other)?;
        self.last_zxid = self.last_zxid.max(reply.zxid);
        Ok(reply)
    }

    async fn call(&mut self, request: Request) -> std::io::Result<Body> {
        let call = Call { xid: 1, request };
        write(&mut self.stream, &call.encode()).await?;
        loop {
            let reply = self.next(&call.request).await?;
            if reply.xid != xid::EVENT {
                return reply.outcome.map_err(|error| std::io::Error::other(format!("{error:?}")));
            }
        }
    }

    /// Returns the leader's address, or `None` if there is no leader, and sets a watch on the
    /// group.
    async fn leader(&mut self) -> std::io::Result<Option<String>> {
        let path = GROUP.to_owned();
        let children = Request::GetChildren { path, watch: true, with_stat: false };
        let Body::Children(names, _) = self.call(children).await? else { panic!("no children") };
        let Some(name) = names.first() else { return Ok(None) };
        let data = Request::GetData { path: format!("{GROUP}/{name}"), watch: false };
        let Body::Data(data, _) = self.call(data).await? else { panic!("no data") };
        let info: Value = serde_json::from_slice(&data).unwrap();
        Ok(Some(format!("{}:{}", info["address"]["ip"].as_str().unwrap(), info["port"])))
    }

    /// Follows watch events until `address` is the leader.
    async fn wait_for_leader(&mut self, address: &str) {
        let watch_loop = async {
            while self.leader().await.unwrap().as_deref() != Some(address) {
                let event = self.next(&Request::Ping).await.unwrap();
                assert_eq!(event.xid, xid::EVENT);
            }
        };
        tokio::time::timeout(DEADLINE, watch_loop).await.unwrap();
    }
}

async fn write(stream: &mut TcpStream, record: &[u8]) -> std::io::Result<()> {
    let length = u32::try_from(record.len()).unwrap().to_be_bytes();
    stream.write_all(&[&length, record].concat()).await
}

async fn read(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut record = vec![0; stream.read_u32().await?.try_into().unwrap()];
    stream.read_exact(&mut record).await?;
    Ok(record)
}

fn zk_address(dev: &DevCluster, master: usize) -> String {
    dev.cluster.listen_addresses(Member::Master(master)).last().unwrap().to_string()
}

#[tokio::test]
async fn clients_of_zk_learn_of_the_next_leader() {
    let dev = DevCluster::start(3, 0);
    let leader = dev.leader().await;
    let masters = dev.cluster.masters();
    let mut clients = Vec::new();
    for master in 0..3 {
        let mut client = Client::connect(&zk_address(&dev, master), None).await.unwrap();
        client.wait_for_leader(&masters[leader]).await;
        clients.push(client);
    }
    dev.cluster.signal(Member::Master(leader), Signal::KILL).unwrap();
    let next = wait::until("the next leader", DEADLINE, async || {
        let next = dev.leader().await;
        (next != leader).then_some(next).ok_or_else(|| "the dead one".to_owned())
    });
    let next = next.await.unwrap();
    for master in (0..3).filter(|master| *master != leader) {
        clients[master].wait_for_leader(&masters[next]).await;
    }
    // The dead leader's client resumes its session on another master, which sends the missed event.
    let previous = &clients[leader];
    let mut client = Client::connect(&zk_address(&dev, next), Some(previous)).await.unwrap();
    assert_eq!(client.session, previous.session);
    let children = vec![GROUP.to_owned()];
    let last_zxid = client.last_zxid;
    let set_watches = Request::SetWatches(Watches { last_zxid, children, ..Watches::default() });
    let call = Call { xid: xid::SET_WATCHES, request: set_watches };
    write(&mut client.stream, &call.encode()).await.unwrap();
    assert_eq!(client.next(&call.request).await.unwrap().xid, xid::EVENT);
    assert_eq!(client.next(&call.request).await.unwrap().xid, xid::SET_WATCHES);
    client.wait_for_leader(&masters[next]).await;

    // A master without contact cannot tell whether the leader is well. It sends no event, closes
    // the connection, and does not resume the session.
    let survivor = 3 - leader - next;
    let client = &mut clients[survivor];
    client.wait_for_leader(&masters[next]).await;
    dev.cluster.signal(Member::Master(next), Signal::KILL).unwrap();
    tokio::time::timeout(DEADLINE, client.next(&Request::Ping)).await.unwrap().unwrap_err();
    assert!(Client::connect(&zk_address(&dev, survivor), Some(&*client)).await.is_err());
    dev.assert_no_errors();
}

#[tokio::test]
async fn malformed_zk_input_affects_no_other_client() {
    let dev = DevCluster::start(1, 0);
    let address = zk_address(&dev, 0);
    let mut idle = Vec::new();
    for _ in 0..100 {
        idle.push(TcpStream::connect(&address).await.unwrap());
    }
    let mut established = Client::connect(&address, None).await.unwrap();
    for garbage in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        &[0, 0, 0, 0],
        &[0, 0, 0, 4, 1, 2, 3, 4],
        &[0x7f, 0xff, 0xff, 0xff, 1],
        &[0xff; 64],
    ] {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        stream.write_all(garbage).await.unwrap();
        // The server closes the connection, with a reset if input was left unread.
        let _ = stream.read_to_end(&mut Vec::new()).await;
        let mut client = Client::connect(&address, None).await.unwrap();
        client.stream.write_all(garbage).await.unwrap();
        let _ = client.stream.read_to_end(&mut Vec::new()).await;
    }
    established.wait_for_leader(&dev.cluster.masters()[0]).await;
    for mut stream in idle {
        assert_eq!(
            stream.read_to_end(&mut Vec::new()).await.unwrap(),
            0,
            "an idle client received data"
        );
    }
    let warnings = std::fs::read_to_string(dev.cluster.log(Member::Master(0))).unwrap();
    assert!(!warnings.contains(" WARN "), "{warnings}");
}
