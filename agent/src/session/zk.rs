//! Looks up the leader at a `zk://` URL. A registered agent stores the list of masters, so it needs
//! the URL only at its first start and while none of those masters accepts it.

use std::io;
use std::time::Duration;

use proto::mesos::v1::MasterInfo;
use proto::zk::{Body, Call, Connect, Connected, PASSWORD_BYTES, Reply, Request};
use tls::Tls;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::warn;

use crate::config::{Address, Config, ZkUrl};

/// Time limit for a lookup on one server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Minimum time from the end of one lookup to the next.
const LOOKUP_PAUSE: Duration = Duration::from_secs(1);
/// Maximum size of a response.
const FRAME_BYTES_MAX: u32 = 64 << 10;

/// Asks the servers of a URL for the leader.
pub(super) struct Detector<'a> {
    url: &'a ZkUrl,
    tls: Option<&'a Tls>,
    next_lookup: Instant,
    is_failing: bool,
}

impl<'a> Detector<'a> {
    /// Returns `None` unless `--master` is a `zk://` URL.
    pub(super) fn new(config: &'a Config) -> Option<Self> {
        let (url, tls) = (config.zk.as_ref()?, config.identity.as_ref().map(|own| &own.tls));
        Some(Self { url, tls, next_lookup: Instant::now(), is_failing: false })
    }

    /// Returns whether [`Self::leader`] would start without a pause.
    pub(super) fn is_due(&self) -> bool {
        self.next_lookup <= Instant::now()
    }

    /// Asks all servers at once, and returns the first leader that one of them names.
    pub(super) async fn leader(&mut self) -> Option<Address> {
        sleep_until(self.next_lookup).await;
        let lookups: Vec<_> =
            self.url.servers.iter().map(|server| Box::pin(self.ask(server))).collect();
        let found = futures::future::select_ok(lookups).await.map(|(leader, _)| leader);
        self.next_lookup = Instant::now() + LOOKUP_PAUSE;
        if let (Err(reason), false) = (&found, self.is_failing) {
            warn!(
                %reason,
                "no leader at the zk:// URL of --master yet; it must name the masters' \
                 --zk-listen addresses and the path /mesos"
            );
        }
        self.is_failing = found.is_err();
        found.ok()
    }

    async fn ask(&self, server: &Address) -> io::Result<Address> {
        let address = server.to_string();
        tls::connect::resolve(&address).await?;
        let connect = || tls::connect::tcp(&address);
        let attempts = async {
            // The URL does not say whether the masters have `--zk-tls`. An unprotected answer is
            // harmless, because the session verifies the certificate of the leader.
            match (lookup(connect().await?, &self.url.path).await, self.tls) {
                (Err(error), Some(tls)) if error.kind() != io::ErrorKind::NotFound => {
                    lookup(tls.connect(connect().await?, &server.host).await?, &self.url.path).await
                }
                (result, _) => result,
            }
        };
        let result = timeout(LOOKUP_TIMEOUT, attempts).await.unwrap_or_else(|it| Err(it.into()));
        result.map_err(|error| io::Error::other(format!("{server}: {error}")))
    }
}

async fn lookup(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    path: &str,
) -> io::Result<Address> {
    let not_found = |text: String| io::Error::new(io::ErrorKind::NotFound, text);
    let connect = Connect {
        last_zxid: 0,
        timeout_ms: 10_000,
        session_id: 0,
        password: vec![0; PASSWORD_BYTES],
        accepts_read_only: None,
    };
    let connected = exchange(&mut stream, &connect.encode()).await?;
    Connected::decode(&connected).map_err(io::Error::other)?;
    let request = Request::GetChildren { path: path.to_owned(), watch: false, with_stat: false };
    let Some(Body::Children(names, _)) = call(&mut stream, Call { xid: 1, request }).await? else {
        return Err(not_found(format!("there is no node {path}")));
    };
    let child = names.into_iter().filter(|name| name.starts_with("json.info_")).min();
    let child = child.ok_or_else(|| not_found("no leader is elected".to_owned()))?;
    let request = Request::GetData { path: format!("{path}/{child}"), watch: false };
    let Some(Body::Data(data, _)) = call(&mut stream, Call { xid: 2, request }).await? else {
        return Err(not_found("the leader has just changed".to_owned()));
    };
    let info: MasterInfo = proto::json::decode(&data).map_err(io::Error::other)?;
    info.pid().trim_start_matches("master@").parse().map_err(io::Error::other)
}

/// Returns `None` if the server answers with an error code.
async fn call(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    call: Call,
) -> io::Result<Option<Body>> {
    let frame = exchange(stream, &call.encode()).await?;
    Ok(Reply::decode(&frame, &call.request).map_err(io::Error::other)?.outcome.ok())
}

/// Sends one frame and receives one.
async fn exchange(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    frame: &[u8],
) -> io::Result<Vec<u8>> {
    let length = u32::try_from(frame.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], frame].concat()).await?;
    stream.flush().await?;
    let length = stream.read_u32().await?;
    if length > FRAME_BYTES_MAX {
        return Err(io::Error::other("the response is not in the ZooKeeper protocol"));
    }
    let mut response = vec![0; length as usize];
    stream.read_exact(&mut response).await?;
    Ok(response)
}
