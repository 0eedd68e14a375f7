//! Identifies the node at an address with one `Greet` call on a new connection.

use std::io;

use bytes::Bytes;
use hyper_util::rt::TokioIo;
use proto::holdfast::raft as wire;
use proto::holdfast::raft::raft_service_client::RaftServiceClient;
use thiserror::Error;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Request, Response, Status};

use super::{CALL_TIMEOUT, Handshake};
use crate::adapter::env::{Network, Socket};

/// Failure to identify the expected node.
#[derive(Debug, Error)]
pub(crate) enum IdentifyError {
    /// There was no response.
    #[error("no response: {0}")]
    Unreachable(String),
    /// A process responded, but the handshake failed.
    #[error("{0}")]
    Mismatch(String),
}

/// Connects to `address` and checks that `node` responds there.
pub(crate) async fn identify(
    network: &dyn Network,
    handshake: &Handshake,
    node: u64,
    address: &str,
) -> Result<wire::Hello, IdentifyError> {
    identify_padded(network, handshake, node, address, Bytes::new()).await
}

pub(super) async fn identify_padded(
    network: &dyn Network,
    handshake: &Handshake,
    node: u64,
    address: &str,
    padding: Bytes,
) -> Result<wire::Hello, IdentifyError> {
    network.resolve(address).await;
    let call = async {
        let socket = network.connect(address.to_owned()).await;
        let socket = socket.map_err(|error| IdentifyError::Unreachable(error.to_string()))?;
        greet(handshake, socket, node, address, padding).await.map_err(|status| {
            match status.code() {
                Code::FailedPrecondition => IdentifyError::Mismatch(status.message().to_owned()),
                _ => IdentifyError::Unreachable(status.message().to_owned()),
            }
        })
    };
    let timed_out = |_| IdentifyError::Unreachable(format!("no response within {CALL_TIMEOUT:?}"));
    tokio::time::timeout(CALL_TIMEOUT, call).await.map_err(timed_out)?
}

/// Sends a greeting over a new connection and returns the peer's hello.
pub(crate) async fn greet(
    handshake: &Handshake,
    socket: Box<dyn Socket>,
    node: u64,
    address: &str,
    padding: Bytes,
) -> Result<wire::Hello, Status> {
    let mut request = Request::new(wire::Hello { padding, ..handshake.hello(node) });
    handshake.attach_hello(request.metadata_mut(), node);
    let response = client_on(socket, address).await?.greet(request).await?;
    if response.get_ref().node == handshake.node() {
        return Err(Status::failed_precondition(format!("it is master {}", handshake.node())));
    }
    handshake.check(response.metadata())?;
    Ok(response.into_inner())
}

/// The process at an address that is or was this node's own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occupant {
    This,
    /// Another process with the same store id.
    Duplicate,
    Neither,
}

/// Greets this node's own id at `address`.
pub(crate) async fn occupant(
    network: &dyn Network,
    handshake: &Handshake,
    address: &str,
) -> Occupant {
    let own = handshake.hello(handshake.node());
    let mut request = Request::new(own.clone());
    handshake.attach_hello(request.metadata_mut(), own.node);
    let call = Box::pin(async {
        let socket = network.connect(address.to_owned()).await?;
        client_on(socket, address).await?.greet(request).await.map(Response::into_inner)
    });
    match tokio::time::timeout(CALL_TIMEOUT, call).await {
        Ok(Ok(hello)) if hello.boot == own.boot => Occupant::This,
        Ok(Ok(hello)) if hello.store == own.store => Occupant::Duplicate,
        _ => Occupant::Neither,
    }
}

pub(super) async fn client_on(
    socket: Box<dyn Socket>,
    address: &str,
) -> Result<RaftServiceClient<Channel>, Status> {
    let unavailable = |error: tonic::transport::Error| Status::unavailable(error.to_string());
    let mut socket = Some(socket);
    let connector = tower::service_fn(move |_: Uri| {
        let socket = socket.take().map(TokioIo::new);
        // The socket is single use, so that tonic cannot silently reconnect.
        std::future::ready(socket.ok_or(io::Error::from(io::ErrorKind::NotConnected)))
    });
    let channel = Endpoint::from_shared(format!("http://{address}"))
        .map_err(unavailable)?
        .connect_with_connector(connector)
        .await
        .map_err(unavailable)?;
    Ok(RaftServiceClient::new(channel))
}
