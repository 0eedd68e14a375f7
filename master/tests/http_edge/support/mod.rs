//! Test support: in-process masters, an HTTP client, and an in-memory agent that speaks the real
//! protocol. `calls.rs` builds requests.

pub(crate) mod calls;

use std::collections::BTreeMap;
use std::time::Duration;

use agent_protocol::message::{AgentInfo, AgentMessage, MasterMessage, Registration};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clap::Parser;
use master::config::{Config, Flags};
use proto::convert::agent::master_from_wire;
use proto::holdfast::agent::agent_service_client::AgentServiceClient;
use resources::types::id::{AgentId, CheckpointId, Seq};
use resources::types::role::Role;
use serde_json::Value;
use tempfile::TempDir;
use test_support::ports::free_address;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;

const DEADLINE: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(10);

/// The flag that enables the audit log.
const AUDIT_FLAG: &str = "--audit-trail-mb";

#[derive(Parser)]
#[command(no_binary_name = true)]
struct CommandLine {
    #[command(flatten)]
    flags: Flags,
}

/// The masters of one cluster. They are stopped on drop.
pub(crate) struct Cluster {
    pub(crate) addresses: Vec<String>,
    _folder: TempDir,
    masters: Vec<JoinHandle<()>>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for master in &self.masters {
            master.abort();
        }
    }
}

impl Cluster {
    /// Configures `members` masters with `extra_flags`, and starts the first `started`.
    pub(crate) async fn start(members: usize, started: usize, extra_flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let peer_addresses: Vec<String> = (0..members).map(|_| free_address()).collect();
        let peers: Vec<String> =
            (0..members).map(|n| format!("{}={}", n + 1, peer_addresses[n])).collect();
        let peers = peers.join(",");
        let mut cluster = Self { addresses: Vec::new(), _folder: folder, masters: Vec::new() };
        for (n, peer_address) in peer_addresses.iter().take(started).enumerate() {
            let address = free_address();
            let work_dir = cluster._folder.path().join(format!("m{n}"));
            let args = [
                format!("--id={}", n + 1),
                format!("--listen={address}"),
                format!("--peer-listen={peer_address}"),
                format!("--peers={peers}"),
                format!("--work-dir={}", work_dir.display()),
            ];
            // Tests use the log length to check that nothing was proposed. The audit log would add
            // entries for rejected requests, so it is off unless a test enables it.
            let sets_audit_log = extra_flags.iter().any(|flag| flag.starts_with(AUDIT_FLAG));
            let audit_off = (!sets_audit_log).then_some("--audit-trail-mb=0");
            let args =
                args.iter().map(String::as_str).chain(extra_flags.iter().copied()).chain(audit_off);
            let flags =
                CommandLine::try_parse_from(args).unwrap_or_else(|error| panic!("{error}")).flags;
            let config: Config = flags.into_config().unwrap();
            cluster.addresses.push(address);
            cluster.masters.push(tokio::spawn(async move {
                master::run(config, None).await.unwrap_or_else(|error| panic!("{error}"));
            }));
        }
        for address in &cluster.addresses {
            until("the port is served", async || get(address, "/health").await.is_ok()).await;
        }
        cluster
    }

    /// Waits for a serving leader at the highest feature level, and returns its address. From then
    /// on, only a test's own calls add log entries.
    pub(crate) async fn leader(&self) -> String {
        until_some("a leader", async || {
            for address in &self.addresses {
                let server = json(address, "/api/v1/server").await?;
                let is_settled = server["level"] == server["level_known"];
                if server["role"] == "leader"
                    && is_settled
                    && get(address, "/slaves").await.ok()?.0 == 200
                {
                    return Some(address.clone());
                }
            }
            None
        })
        .await
    }
}

/// Polls until the condition is true.
pub(crate) async fn until(description: &str, mut condition: impl AsyncFnMut() -> bool) {
    until_some(description, async || condition().await.then_some(())).await;
}

/// Polls until `find` returns `Some`.
pub(crate) async fn until_some<T>(
    description: &str,
    mut find: impl AsyncFnMut() -> Option<T>,
) -> T {
    let search = async {
        loop {
            if let Some(found) = find().await {
                return found;
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    tokio::time::timeout(DEADLINE, search)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting for: {description}"))
}

/// Builds a client that does not follow redirects.
pub(crate) fn client() -> reqwest::Client {
    reqwest::Client::builder()
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy()
        .timeout(DEADLINE)
        .build()
        .unwrap()
}

/// Sends a GET and returns the status and body.
pub(crate) async fn get(address: &str, path: &str) -> Result<(u16, String), reqwest::Error> {
    let response = client().get(format!("http://{address}{path}")).send().await?;
    Ok((response.status().as_u16(), response.text().await?))
}

/// Sends a GET and returns its JSON body, or `None` unless the status is 200.
pub(crate) async fn json(address: &str, path: &str) -> Option<Value> {
    let (status, text) = get(address, path).await.ok()?;
    (status == 200).then(|| serde_json::from_str(&text).unwrap())
}

/// A fake agent with an open session. It confirms orders while `confirm_orders` is true.
pub(crate) struct Agent {
    pub(crate) id: AgentId,
    pub(crate) confirm_orders: watch::Sender<bool>,
    session: JoinHandle<()>,
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.session.abort();
    }
}

impl Agent {
    /// Registers an agent with these resources.
    pub(crate) async fn register(address: &str, name: &str, resources: &str) -> Self {
        Self::register_as(address, None, name, resources).await
    }

    /// Registers an agent that presents this credential.
    pub(crate) async fn register_as(
        address: &str,
        credential: Option<(&str, &str)>,
        name: &str,
        resources: &str,
    ) -> Self {
        Self::try_register_as(address, credential, name, resources).await.unwrap()
    }

    fn registration(name: &str, resources: &str) -> Registration {
        let declared = resources::format::parse::resources_text(resources, &Role::star()).unwrap();
        Registration {
            checkpoint_id: CheckpointId::parse(format!("checkpoint-{name}")).unwrap(),
            boot_counter: 1,
            copies: Vec::new(),
            process_nonce: None,
            seen_version: None,
            ahead_of: None,
            transfer_scheme: None,
            features: Default::default(),
            imported: None,
            agent_id: None,
            fence: None,
            info: AgentInfo {
                hostname: name.to_owned(),
                host: "127.0.0.1".to_owned(),
                port: agent_port(),
                version: "1.11.0".to_owned(),
                attributes: resources::format::parse::attributes("rack:r1;level:3").unwrap(),
                resources: declared.iter().cloned().collect(),
                shortfall: Vec::new(),
                domain: None,
            },
            applied_seq: Seq(0),
            resources_digest: declared.digest(),
            settled: Vec::new(),
            unavailable: Vec::new(),
            unavailable_bits: Vec::new(),
            failed_disks: Vec::new(),
            tasks: Vec::new(),
            executors: Vec::new(),
        }
    }

    /// Registers an agent, or returns the status that ended its stream. A rejected registration is
    /// `ABORTED`.
    pub(crate) async fn try_register_as(
        address: &str,
        credential: Option<(&str, &str)>,
        name: &str,
        resources: &str,
    ) -> Result<Self, tonic::Status> {
        Self::open(address, credential, Self::registration(name, resources)).await
    }

    /// Registers an agent whose disk has other resources than it declares.
    pub(crate) async fn register_diverged(address: &str, name: &str) -> Self {
        let resources_digest = Self::registration(name, "cpus:2").resources_digest;
        let registration = Registration {
            resources_digest,
            applied_seq: Seq(1),
            ..Self::registration(name, "cpus:1")
        };
        Self::open(address, None, registration).await.unwrap()
    }

    async fn open(
        address: &str,
        credential: Option<(&str, &str)>,
        registration: Registration,
    ) -> Result<Self, tonic::Status> {
        let mut client = AgentServiceClient::connect(format!("http://{address}")).await.unwrap();
        let (tx, rx) = mpsc::channel(64);
        let first = AgentMessage::Register(Box::new(registration));
        tx.send((&first).into()).await.unwrap();
        let mut request = tonic::Request::new(ReceiverStream::new(rx));
        if let Some((principal, secret)) = credential {
            let basic =
                format!("Basic {}", BASE64_STANDARD.encode(format!("{principal}:{secret}")));
            request.metadata_mut().insert("authorization", basic.parse().unwrap());
        }
        let mut stream = client.session(request).await?.into_inner();
        let reply = stream.message().await?.expect("an answer");
        let id = match master_from_wire(reply).unwrap().1 {
            MasterMessage::Welcome { agent_id, .. } => agent_id,
            refused @ MasterMessage::Refused { .. } => {
                return Err(tonic::Status::aborted(format!("{refused:?}")));
            }
            other => panic!("neither a welcome nor a refusal: {other:?}"),
        };
        let (confirm_orders, mut may_confirm) = watch::channel(true);
        let session = tokio::spawn(async move {
            while let Ok(Some(envelope)) = stream.message().await {
                let reply = match master_from_wire(envelope).unwrap().1 {
                    MasterMessage::Orders(orders) => {
                        if may_confirm.wait_for(|confirm_orders| *confirm_orders).await.is_err() {
                            return;
                        }
                        let upto = orders.last().expect("orders are never empty").seq;
                        AgentMessage::Report { upto, exceptions: BTreeMap::new() }
                    }
                    MasterMessage::Ping => AgentMessage::Pong,
                    _ => continue,
                };
                if tx.send((&reply).into()).await.is_err() {
                    return;
                }
            }
        });
        Ok(Self { id, confirm_orders, session })
    }
}

/// Returns the port that fake agents advertise. It is held, so that the masters' probes reach no
/// other process, and it refuses connections.
pub(crate) fn agent_port() -> u16 {
    static SOCKET: std::sync::LazyLock<tokio::net::TcpSocket> = std::sync::LazyLock::new(|| {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        socket
    });
    SOCKET.local_addr().unwrap().port()
}
