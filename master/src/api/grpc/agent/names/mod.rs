//! Serves the streams in `holdfast/names.proto`. One task derives all names from the state, and
//! each stream sends its agent the changes of the services that it covers.
//!
//! - `catalog.rs`: the names of all services, and the task that refreshes them
//! - `subscription.rs`: the services of one stream, and the updates for them

mod catalog;
mod subscription;

use std::sync::{Arc, OnceLock};

use futures::stream::{self, BoxStream, StreamExt as _};
use proto::holdfast::agent::name_service_server::NameService;
use proto::holdfast::agent::{NamesRequest, NamesUpdate};
use resources::types::id::AgentId;
use tonic::{Request, Response, Status, Streaming};

use self::catalog::Feed;
use self::subscription::Subscription;
use super::admission::Admission;
use crate::api::request::ClientCertified;
use crate::leader::{Consistency, Handle};

/// `holdfast.agent.NameService`.
pub(crate) struct NameGrpcService {
    handle: Handle,
    admission: Arc<Admission>,
    /// Started by the first stream.
    feed: OnceLock<Feed>,
}

impl NameGrpcService {
    pub(super) fn new(handle: Handle, admission: Arc<Admission>) -> Self {
        Self { handle, admission, feed: OnceLock::new() }
    }
}

#[tonic::async_trait]
impl NameService for NameGrpcService {
    type WatchStream = BoxStream<'static, Result<NamesUpdate, Status>>;

    async fn watch(
        &self,
        request: Request<Streaming<NamesRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (metadata, extensions, mut requests) = request.into_parts();
        let (source, header) = (super::source(&extensions), super::authorization(&metadata)?);
        let certified = extensions.get::<ClientCertified>();
        let principal = self.admission.authenticate(&source, certified, header.as_deref()).await?;
        let first = requests.message().await?.unwrap_or_default();
        let unknown = || Status::unavailable("the agent has no session with this master");
        let agent_id = AgentId::parse(first.agent_id.as_str()).map_err(|_| unknown())?;
        let found = self.handle.agent(&agent_id, Consistency::Stale).await;
        let agent = found.ok().and_then(|it| it.agent).ok_or_else(unknown)?;
        self.admission.check_owner(&source, principal.as_ref(), &agent.checkpoint_id)?;

        let watcher = Watcher {
            requests: stream::iter([Ok(first)]).chain(requests).boxed(),
            feed: self.feed.get_or_init(|| Feed::start(self.handle.clone())).clone(),
            subscription: Subscription::new(agent_id),
        };
        let updates =
            stream::unfold(watcher, |mut it| async move { Some((Ok(it.update().await?), it)) });
        Ok(Response::new(updates.boxed()))
    }
}

/// One stream. An update is computed only when the agent can take it, so nothing is queued.
struct Watcher {
    requests: BoxStream<'static, Result<NamesRequest, Status>>,
    feed: Feed,
    subscription: Subscription,
}

impl Watcher {
    /// Returns the next update, or `None` if the agent has left or this master does not lead.
    async fn update(&mut self) -> Option<NamesUpdate> {
        loop {
            let request = tokio::select! {
                biased;
                request = self.requests.next() => Some(request?.ok()?),
                changed = self.feed.catalog.changed() => changed.ok().map(|()| None)?,
            };
            if request.is_some() {
                self.feed.refresh().await?;
            }
            let catalog = self.feed.catalog.borrow_and_update().clone()?;
            let update = self.subscription.update(&catalog, request.map(|it| it.services));
            if update != NamesUpdate::default() {
                return Some(update);
            }
        }
    }
}
