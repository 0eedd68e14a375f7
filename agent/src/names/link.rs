//! The agent's side of the stream in `holdfast/names.proto`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use proto::holdfast::agent::NamesRequest;
use proto::holdfast::agent::name_service_client::NameServiceClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status};
use tracing::debug;

use super::directory::{Directory, Question};

/// Maximum number of lookups that wait for the next request. Further ones fail at once.
const QUESTIONS_MAX: usize = 1_024;
const UPDATE_BYTES_MAX: usize = 16 << 20;
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl Directory {
    /// Follows the names on the connection of a session, with which it must be dropped. The
    /// session's fence has shown that this master is the leader.
    pub(crate) async fn follow(
        self: Arc<Self>,
        channel: Channel,
        authorization: Option<AsciiMetadataValue>,
        agent_id: String,
    ) {
        while let Err(status) = self.watch(channel.clone(), authorization.clone(), &agent_id).await
        {
            debug!(%status, "the stream of names has ended");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn watch(
        &self,
        channel: Channel,
        authorization: Option<AsciiMetadataValue>,
        agent_id: &str,
    ) -> Result<(), Status> {
        let closed = || Status::unavailable("the stream was closed");
        let (sender, mut questions) = mpsc::channel(QUESTIONS_MAX);
        *self.questions.lock() = Some(sender);
        let (requests, outgoing) = mpsc::channel(1);
        let send = |agent_id: &str, services| {
            let request = NamesRequest { agent_id: agent_id.to_owned(), services };
            requests.try_send(request).map_err(|_| closed())
        };
        send(agent_id, self.zone.read().services.keys().cloned().collect())?;
        let mut request = Request::new(ReceiverStream::new(outgoing));
        if let Some(value) = authorization {
            request.metadata_mut().insert("authorization", value);
        }
        let mut client =
            NameServiceClient::new(channel).max_decoding_message_size(UPDATE_BYTES_MAX);
        let mut updates = client.watch(request).await?.into_inner();
        // One request is outstanding at a time, so a burst of lookups shares the next one.
        let (mut asked, mut is_waiting) = (Vec::<Question>::new(), true);
        loop {
            tokio::select! {
                update = updates.message() => {
                    let update = update?.ok_or_else(closed)?;
                    is_waiting &= !update.is_reply;
                    self.apply(update).await;
                    if !is_waiting {
                        asked.drain(..).for_each(|(_, reply)| _ = reply.send(()));
                    }
                }
                count = questions.recv_many(&mut asked, QUESTIONS_MAX), if !is_waiting => {
                    // The stream of a newer session has taken over.
                    if count == 0 {
                        return Ok(());
                    }
                    let services: BTreeSet<_> = asked.iter().map(|(it, _)| it.clone()).collect();
                    send("", services.into_iter().collect())?;
                    is_waiting = true;
                }
            }
        }
    }
}
