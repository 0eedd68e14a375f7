//! The application's own calls between members. Their payloads may hold keys, and are never logged.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::holdfast::raft as wire;
use resources::types::id::MasterId;
use tonic::{Code, Status};

use super::Mailbox;
use super::client::Lane;
use crate::adapter::env::BoxFuture;
use crate::machine::Machine;
use crate::node::Node;

const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a request, and of a response.
const BYTES_MAX: usize = 1 << 20;

/// Answers the requests of [`Node::call_member`].
pub type MemberCallHandler =
    Arc<dyn Fn(Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, String>> + Send + Sync>;

fn check_size(payload: Bytes) -> Result<Bytes, String> {
    match payload.len() {
        0..=BYTES_MAX => Ok(payload),
        bytes => Err(format!("the payload has {bytes} bytes; the limit is {BYTES_MAX}")),
    }
}

impl Mailbox {
    pub(super) async fn answer(&self, call: wire::Opaque) -> Result<wire::Opaque, Status> {
        let handler = self.handler.lock().clone();
        let handler = handler.ok_or_else(|| Status::unavailable("it serves no such calls"))?;
        let request = check_size(call.payload).map_err(Status::invalid_argument)?;
        let response = handler(request.into()).await.and_then(|it| check_size(it.into()));
        Ok(wire::Opaque { payload: response.map_err(Status::aborted)? })
    }
}

impl<M: Machine> Node<M> {
    /// Sends up to 1 MiB to the handler of another voter or learner, and returns its response.
    ///
    /// # Errors
    /// The handler's error, or why it gave no response within 5 s.
    pub async fn call_member(&self, id: MasterId, request: Vec<u8>) -> Result<Vec<u8>, String> {
        let peer = self.inner.dialer.member(id.0, Lane::Bulk).map_err(|it| it.to_string())?;
        let mut client = peer.client(Lane::Bulk).map_err(|it| it.to_string())?;
        let request = peer.request(wire::Opaque { payload: check_size(request.into())? });
        let call = async {
            let response = client.member_call(request).await?;
            self.inner.handshake.check(response.metadata())?;
            Ok::<_, Status>(response.into_inner().payload.into())
        };
        let response = tokio::time::timeout(TIMEOUT, call).await;
        let response = response.map_err(|_| format!("no response within {TIMEOUT:?}"))?;
        response.map_err(|status| match status.code() {
            Code::Unimplemented => "its version is too old".to_owned(),
            _ => status.message().to_owned(),
        })
    }

    /// Sets the handler for other members' [`Node::call_member`]. [`Node::shutdown`] drops it.
    pub fn serve_member_calls(&self, handler: MemberCallHandler) {
        *self.inner.mailbox.handler.lock() = Some(handler);
    }
}
