//! Sends executor events to the event loop. They share its one queue with all other inputs, which
//! keeps their order, but the runner does not know the type of those.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::mpsc;

use crate::core::tasks::event::TaskEvent;

#[derive(Clone)]
pub(crate) struct EventSender(Arc<dyn Fn(TaskEvent) -> BoxFuture<'static, bool> + Send + Sync>);

impl EventSender {
    pub(crate) fn new<T: Send + 'static>(queue: mpsc::Sender<T>, wrap: fn(TaskEvent) -> T) -> Self {
        Self(Arc::new(move |event| {
            let queue = queue.clone();
            Box::pin(async move { queue.send(wrap(event)).await.is_ok() })
        }))
    }

    pub(super) async fn send(&self, event: TaskEvent) {
        if !(self.0)(event).await {
            tracing::debug!("the agent's event loop has stopped");
        }
    }
}
