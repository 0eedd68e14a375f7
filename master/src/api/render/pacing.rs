//! Lets other tasks run between large reads. Many are rendered on the runtime's own threads, and
//! one read barrier releases them together, so the accept loop would otherwise wait for all.

use std::time::Duration;

use parking_lot::Mutex;
use proto::mesos::v1::master::call::Type;
use tokio::runtime::Handle as Runtime;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::api::request::ApiRequest;
use crate::api::request::route::{self, Target};

/// How long an endpoint is paced after a large response.
const PACED_TIME: Duration = Duration::from_secs(5);

/// The route, the call, and whether a query may narrow the response.
type Endpoint = (Option<Target>, Option<Type>, bool);

/// The endpoints with large responses, and the queue of their reads.
pub(crate) struct Pacing {
    /// One entry for each endpoint, with the end of its pacing.
    paced: Mutex<Vec<(Endpoint, Instant)>>,
    turns: Semaphore,
}

impl Pacing {
    pub(crate) fn new() -> Self {
        let half_of_threads = Runtime::current().metrics().num_workers().div_ceil(2);
        Self { paced: Mutex::default(), turns: Semaphore::new(half_of_threads) }
    }

    /// Records that a request had a large response.
    pub(crate) fn record(&self, request: &ApiRequest) {
        let (endpoint, mut paced) = (endpoint(request), self.paced.lock());
        paced.retain(|(it, _)| *it != endpoint);
        paced.push((endpoint, Instant::now() + PACED_TIME));
    }

    /// Waits until the request may be rendered.
    pub(crate) async fn wait(&self, request: &ApiRequest) {
        if self.is_paced(request) {
            let _turn = self.turns.acquire().await;
            // The runtime polls its sockets and timers before it resumes this task.
            tokio::task::yield_now().await;
        }
    }

    fn is_paced(&self, request: &ApiRequest) -> bool {
        let mut paced = self.paced.lock();
        paced.retain(|(_, end)| Instant::now() < *end);
        let own = (!paced.is_empty()).then(|| endpoint(request));
        paced.iter().any(|(it, _)| Some(*it) == own)
    }
}

fn endpoint(request: &ApiRequest) -> Endpoint {
    let route = route::resolve(&request.head.method, request.head.uri.path());
    (route.map(|(entry, _)| entry.target), request.call_type, request.head.uri.query().is_some())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::body::Body;
    use futures::FutureExt as _;

    use super::*;
    use crate::state::command::SourceAddr;

    fn get(path: &str) -> ApiRequest {
        let request = http::Request::get(path).body(Body::empty()).unwrap();
        ApiRequest::new(request, SourceAddr("test".into()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_read_overtakes_a_burst_of_large_ones() {
        let pacing = Arc::new(Pacing::new());
        let read = |path| {
            let pacing = Arc::clone(&pacing);
            tokio::spawn(async move { pacing.wait(&get(path)).await })
        };
        pacing.record(&get("/roles"));
        let large = ["/roles"; 40].map(read);
        read("/quota").await.unwrap();
        assert!(large.iter().filter(|it| it.is_finished()).count() <= 1);
        assert!(pacing.wait(&get("/quota")).now_or_never().is_some());
        futures::future::try_join_all(large).await.unwrap();
    }
}
